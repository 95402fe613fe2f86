//! Simple polygons on a plane.
//!
//! Orientation tests use exact arithmetic, so rounding never puts a corner both inside and outside.

use robust::{Coord, orient2d};

use super::{AreaError, Bounds, Position};

/// Maximum number of corners of a simple polygon.
pub(super) const CORNERS_MAX: usize = 1_000;

/// A line segment from one corner to the next.
type Side = (Position, Position);

/// Returns the sides of a polygon, in the order of its corners.
fn sides(corners: impl Iterator<Item = Position> + Clone) -> impl Iterator<Item = Side> + Clone {
    let next = corners.clone().cycle().skip(1);
    corners.zip(next)
}

/// Exact orientation of `point` relative to the line from `a` to `b`: positive means left, 0 means
/// collinear.
fn orientation(a: Position, b: Position, point: Position) -> f64 {
    let [a, b, point] = [a, b, point].map(|Position { x, y }| Coord { x, y });
    orient2d(a, b, point)
}

/// Returns whether two segments have a point in common.
pub(super) fn segments_intersect((a, b): Side, (c, d): Side) -> bool {
    let spans = |a: Position, b: Position| Bounds {
        min: Position { x: a.x.min(b.x), y: a.y.min(b.y) },
        max: Position { x: a.x.max(b.x), y: a.y.max(b.y) },
    };
    // A segment with both ends strictly on one side does not reach the other's line.
    let parts = |side: (f64, f64)| (side.0 > 0.0 && side.1 > 0.0) || (side.0 < 0.0 && side.1 < 0.0);
    spans(a, b).touches(&spans(c, d))
        && !parts((orientation(a, b, c), orientation(a, b, d)))
        && !parts((orientation(c, d, a), orientation(c, d, b)))
}

/// Point-in-polygon test by ray casting. The border counts as inside.
pub(super) fn encloses(corners: impl Iterator<Item = Position> + Clone, point: Position) -> bool {
    let mut is_inside = false;
    for (a, b) in sides(corners) {
        if segments_intersect((a, b), (point, point)) {
            return true;
        }
        if (a.y > point.y) != (b.y > point.y) && (orientation(a, b, point) > 0.0) == (b.y > a.y) {
            is_inside = !is_inside;
        }
    }
    is_inside
}

/// Returns whether two polygons have a point in common: a corner of one lies in the other, or two
/// sides intersect.
pub(super) fn polygons_intersect(one: &[Position], other: &[Position]) -> bool {
    let lies_in = |corners: &[Position], of: &[Position]| {
        corners.first().is_some_and(|corner| encloses(of.iter().copied(), *corner))
    };
    let others = sides(other.iter().copied());
    lies_in(one, other)
        || lies_in(other, one)
        || sides(one.iter().copied())
            .any(|side| others.clone().any(|other| segments_intersect(side, other)))
}

/// Validates a polygon, and returns its corners without repetitions.
pub(super) fn distinct_corners(corners: &[Position]) -> Result<Vec<Position>, AreaError> {
    // A repeated corner adds no side. The others retain their numbers, for errors.
    let sides = (1..).zip(sides(corners.iter().copied()));
    let sides: Vec<_> = sides.filter(|(_, (from, to))| from != to).collect();
    if !(3..=CORNERS_MAX).contains(&sides.len()) {
        return Err(AreaError::Corners { given: sides.len() });
    }
    check_simple(&sides)?;
    Ok(sides.into_iter().map(|(_, (from, _))| from).collect())
}

/// Checks that a polygon is simple: only adjacent sides meet, and only at their shared corner.
fn check_simple(sides: &[(usize, Side)]) -> Result<(), AreaError> {
    for (index, &(one, side)) in sides.iter().enumerate() {
        for (other_index, &(other, next)) in sides.iter().enumerate().skip(index + 1) {
            let is_next = other_index == index + 1;
            let is_last = index == 0 && other_index + 1 == sides.len();
            let is_crossed = match (is_next, is_last) {
                (false, false) => segments_intersect(side, next),
                // Adjacent sides share a corner, but must not overlap.
                (true, _) => doubles_back(side.0, side.1, next.1),
                (false, true) => doubles_back(next.0, side.0, side.1),
            };
            if is_crossed {
                return Err(AreaError::Crossed { one, other });
            }
        }
    }
    Ok(())
}

/// Returns whether the path `a`, `b`, `c` reverses onto itself.
fn doubles_back(a: Position, b: Position, c: Position) -> bool {
    let turns_back = (a.x - b.x) * (c.x - b.x) + (a.y - b.y) * (c.y - b.y) > 0.0;
    turns_back && orientation(a, b, c) == 0.0
}
