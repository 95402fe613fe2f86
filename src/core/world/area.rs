//! Query areas: a box, a circle or a simple polygon. An area includes its border.
//!
//! Orientation tests use exact arithmetic, so rounding never puts a corner both inside and outside.

use robust::{Coord, orient2d};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::Position;

/// Maximum number of corners of a polygon.
pub const CORNERS_MAX: usize = 1_000;
/// Maximum absolute value of an area's coordinates. Worlds are smaller.
const COORDINATE_MAX: f64 = 1e12;

/// An axis-aligned rectangle.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Bounds {
    /// The corner with the minimum x and y.
    pub min: Position,
    /// The corner with the maximum x and y.
    pub max: Position,
}

/// All points within a radius of a centre.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Circle {
    /// The centre of the circle.
    pub centre: Position,
    /// The maximum distance from the centre, inclusive.
    pub radius: f64,
}

/// An unvalidated area. [`Area::new`] validates it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Shape {
    /// An axis-aligned rectangle.
    Box(Bounds),
    /// A circle.
    Circle(Circle),
    /// A polygon, given by its corners in either winding order. The last corner may repeat the
    /// first.
    Polygon(Vec<Position>),
}

/// A validated area. Deserialization validates it too.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Shape", into = "Shape")]
pub struct Area {
    shape: Shape,
    bounds: Bounds, // invariant: the shape's bounding box
}

/// Reason why a [`Shape`] is not a valid area.
#[derive(Debug, Clone, PartialEq, Error)]
pub enum AreaError {
    /// A coordinate is NaN or out of range.
    #[error("{given} is not a valid coordinate of an area: it is not between -1e12 and 1e12")]
    Coordinate {
        /// The rejected coordinate.
        given: f64,
    },
    /// A box's `min` exceeds its `max`.
    #[error(
        "the box from ({}, {}) to ({}, {}) has no inside: the corner with the lower x and y comes first",
        .0.min.x, .0.min.y, .0.max.x, .0.max.y
    )]
    Inverted(Bounds),
    /// The radius is negative, too large or NaN.
    #[error("the radius {given} is not between 0 and 1e12")]
    Radius {
        /// The rejected radius.
        given: f64,
    },
    /// A polygon has too few or too many corners.
    #[error("a polygon has 3 to {CORNERS_MAX} distinct corners, this one has {given}")]
    Corners {
        /// The number of corners given.
        given: usize,
    },
    /// A polygon intersects itself.
    #[error(
        "the polygon crosses or touches itself: its sides {one} and {other} meet (side 1 goes from corner 1 to corner 2)"
    )]
    Crossed {
        /// The first of the intersecting sides, counted from 1.
        one: usize,
        /// The second of the intersecting sides, counted from 1.
        other: usize,
    },
}

impl Bounds {
    /// Returns the bounding box of `points`; `None` if there are none.
    pub fn around(points: impl IntoIterator<Item = Position>) -> Option<Self> {
        let mut points = points.into_iter();
        let first = points.next()?;
        let all = Self { min: first, max: first };
        Some(points.fold(all, |Self { min, max }, Position { x, y }| Self {
            min: Position { x: min.x.min(x), y: min.y.min(y) },
            max: Position { x: max.x.max(x), y: max.y.max(y) },
        }))
    }

    /// Returns whether the rectangle contains a point.
    pub fn contains(&self, point: Position) -> bool {
        (self.min.x..=self.max.x).contains(&point.x) && (self.min.y..=self.max.y).contains(&point.y)
    }

    /// Returns whether two rectangles have a point in common.
    pub fn touches(&self, other: &Self) -> bool {
        self.min.x <= other.max.x
            && other.min.x <= self.max.x
            && self.min.y <= other.max.y
            && other.min.y <= self.max.y
    }

    /// Returns the squared distance to a point; 0 if the point is inside.
    pub fn distance_squared(&self, point: Position) -> f64 {
        let x = point.x.max(self.min.x).min(self.max.x);
        let y = point.y.max(self.min.y).min(self.max.y);
        point.distance_squared(Position { x, y })
    }

    /// Former name of [`distance_squared`](Self::distance_squared).
    #[deprecated(since = "0.2.0", note = "renamed to `distance_squared`")]
    pub fn square_to(&self, point: Position) -> f64 {
        self.distance_squared(point)
    }

    /// Returns the corners, anticlockwise from `min`.
    pub fn corners(&self) -> [Position; 4] {
        let Self { min, max } = *self;
        [min, Position { x: max.x, y: min.y }, max, Position { x: min.x, y: max.y }]
    }
}

impl TryFrom<Shape> for Area {
    type Error = AreaError;

    fn try_from(shape: Shape) -> Result<Self, AreaError> {
        Self::new(shape)
    }
}

impl From<Area> for Shape {
    fn from(area: Area) -> Self {
        area.shape
    }
}

impl Area {
    /// Validates a shape.
    ///
    /// # Errors
    /// Fails if a coordinate or radius is out of range, a box is inverted, or a polygon intersects
    /// itself or has too few or too many corners.
    pub fn new(shape: Shape) -> Result<Self, AreaError> {
        match shape {
            Shape::Box(bounds) => {
                check([bounds.min, bounds.max])?;
                let Bounds { min, max } = bounds;
                if min.x > max.x || min.y > max.y {
                    return Err(AreaError::Inverted(bounds));
                }
                Ok(Self { shape, bounds })
            }
            Shape::Circle(Circle { centre, radius }) => {
                check([centre])?;
                if !(0.0..=COORDINATE_MAX).contains(&radius) {
                    return Err(AreaError::Radius { given: radius });
                }
                let corner = |by: f64| Position { x: centre.x + by, y: centre.y + by };
                let reach = Circle { centre, radius }.reach();
                let bounds = Bounds { min: corner(-reach), max: corner(reach) };
                Ok(Self { shape, bounds })
            }
            Shape::Polygon(corners) => {
                check(corners.iter().copied())?;
                // A repeated corner adds no side. The others retain their numbers, for errors.
                let sides = (1..).zip(sides(corners.iter().copied()));
                let sides: Vec<_> = sides.filter(|(_, (from, to))| from != to).collect();
                let corners: Vec<_> = sides.iter().map(|(_, (from, _))| *from).collect();
                let given = corners.len();
                let bounds = Bounds::around(corners.iter().copied());
                let bounds = bounds.filter(|_| (3..=CORNERS_MAX).contains(&given));
                let bounds = bounds.ok_or(AreaError::Corners { given })?;
                check_simple(&sides)?;
                Ok(Self { shape: Shape::Polygon(corners), bounds })
            }
        }
    }

    /// Returns the area's shape.
    pub fn shape(&self) -> &Shape {
        &self.shape
    }

    /// Returns the shape, if it is a circle.
    pub(crate) fn circle(&self) -> Option<Circle> {
        match self.shape {
            Shape::Circle(circle) => Some(circle),
            Shape::Box(_) | Shape::Polygon(_) => None,
        }
    }

    /// Returns the area's bounding box.
    pub fn bounds(&self) -> Bounds {
        self.bounds
    }

    /// Returns whether the area contains a point.
    pub fn contains(&self, point: Position) -> bool {
        match &self.shape {
            Shape::Box(bounds) => bounds.contains(point),
            Shape::Circle(circle) => circle.contains(point),
            Shape::Polygon(corners) => {
                self.bounds.contains(point) && encloses(corners.iter().copied(), point)
            }
        }
    }

    /// Returns whether the area has a point in common with a rectangle.
    pub fn touches(&self, bounds: &Bounds) -> bool {
        match &self.shape {
            Shape::Box(own) => own.touches(bounds),
            Shape::Circle(Circle { centre, radius }) => {
                bounds.distance_squared(*centre).sqrt() <= *radius
            }
            Shape::Polygon(_) => self.touches_polygon(&bounds.corners()),
        }
    }

    /// Returns whether the area has a point in common with a simple polygon.
    pub(super) fn touches_polygon(&self, corners: &[Position]) -> bool {
        let Some(bounds) = Bounds::around(corners.iter().copied()) else { return false };
        if !self.bounds.touches(&bounds) {
            return false;
        }
        match &self.shape {
            Shape::Box(own) => polygons_intersect(&own.corners(), corners),
            Shape::Circle(circle) => {
                encloses(corners.iter().copied(), circle.centre)
                    || sides(corners.iter().copied()).any(|side| circle.intersects_side(side))
            }
            Shape::Polygon(own) => polygons_intersect(own, corners),
        }
    }
}

impl Circle {
    /// Compares the distance as it is reported, so that a hit's distance works as a radius.
    pub(crate) fn contains(&self, point: Position) -> bool {
        self.centre.distance_squared(point).sqrt() <= self.radius
    }

    /// Returns an upper bound on the exact distance of a contained point, despite rounding and
    /// underflow.
    pub(crate) fn reach(&self) -> f64 {
        self.radius * (1.0 + 4.0 * f64::EPSILON) + 1e-150
    }

    /// Returns whether the circle has a point in common with a line segment.
    fn intersects_side(&self, (a, b): Side) -> bool {
        let (dx, dy) = (b.x - a.x, b.y - a.y);
        let along = (self.centre.x - a.x) * dx + (self.centre.y - a.y) * dy;
        let length = dx * dx + dy * dy;
        let part = if length > 0.0 { (along / length).clamp(0.0, 1.0) } else { 0.0 };
        self.contains(Position { x: a.x + part * dx, y: a.y + part * dy })
    }
}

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
fn segments_intersect((a, b): Side, (c, d): Side) -> bool {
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
fn encloses(corners: impl Iterator<Item = Position> + Clone, point: Position) -> bool {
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
fn polygons_intersect(one: &[Position], other: &[Position]) -> bool {
    let lies_in = |corners: &[Position], of: &[Position]| {
        corners.first().is_some_and(|corner| encloses(of.iter().copied(), *corner))
    };
    let others = sides(other.iter().copied());
    lies_in(one, other)
        || lies_in(other, one)
        || sides(one.iter().copied())
            .any(|side| others.clone().any(|other| segments_intersect(side, other)))
}

fn check(points: impl IntoIterator<Item = Position>) -> Result<(), AreaError> {
    let mut numbers = points.into_iter().flat_map(|Position { x, y }| [x, y]);
    let wrong = numbers.find(|number| !(-COORDINATE_MAX..=COORDINATE_MAX).contains(number));
    wrong.map_or(Ok(()), |given| Err(AreaError::Coordinate { given }))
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

#[cfg(test)]
mod tests {
    use super::*;

    fn at(x: f64, y: f64) -> Position {
        Position { x, y }
    }

    fn polygon(corners: &[(f64, f64)]) -> Result<Area, AreaError> {
        Area::new(Shape::Polygon(corners.iter().map(|(x, y)| at(*x, *y)).collect()))
    }

    fn bounds(min: (f64, f64), max: (f64, f64)) -> Bounds {
        Bounds { min: at(min.0, min.1), max: at(max.0, max.1) }
    }

    #[test]
    fn invalid_shape_is_rejected_with_reason() {
        let circle = |radius| Area::new(Shape::Circle(Circle { centre: at(1.0, 1.0), radius }));
        let text = |area: Result<Area, AreaError>| area.unwrap_err().to_string();
        assert!(text(circle(-1.0)).contains("radius -1"));
        assert!(text(circle(f64::NAN)).contains("radius NaN"));
        assert!(text(Area::new(Shape::Box(bounds((2.0, 0.0), (1.0, 5.0))))).contains("no inside"));
        let infinite = bounds((0.0, 0.0), (f64::INFINITY, 5.0));
        assert!(text(Area::new(Shape::Box(infinite))).contains("inf is not a valid coordinate"));
        assert!(text(polygon(&[(0.0, 0.0), (1.0, f64::NAN), (2.0, 2.0)])).contains("NaN"));
        assert!(text(polygon(&[(0.0, 0.0), (1.0, 1.0)])).contains("this one has 2"));
        let many: Vec<_> = (0..1_001).map(|n| (f64::from(n), f64::from(n * n))).collect();
        assert!(text(polygon(&many)).contains("this one has 1001"));
        assert!(polygon(&many[1..]).is_ok());
    }

    #[test]
    fn self_intersecting_polygon_is_rejected() {
        let bow_tie = [(0.0, 0.0), (2.0, 2.0), (2.0, 0.0), (0.0, 2.0)];
        assert_eq!(polygon(&bow_tie), Err(AreaError::Crossed { one: 1, other: 3 }));
        for (name, corners) in [
            ("flat", vec![(0.0, 0.0), (1.0, 1.0), (2.0, 2.0)]),
            ("a spike", vec![(0.0, 0.0), (4.0, 0.0), (2.0, 0.0), (2.0, 3.0)]),
            (
                "a corner on a side",
                vec![(0.0, 0.0), (4.0, 0.0), (4.0, 4.0), (2.0, 0.0), (0.0, 4.0)],
            ),
        ] {
            assert!(matches!(polygon(&corners), Err(AreaError::Crossed { .. })), "{name}");
        }
        let closed = [(0.0, 0.0), (4.0, 0.0), (4.0, 4.0), (0.0, 0.0)];
        assert_eq!(polygon(&closed), polygon(&closed[..3]));
    }

    #[test]
    fn polygon_contains_border_but_not_notch() {
        let notched = [(0.0, 0.0), (4.0, 0.0), (4.0, 4.0), (2.0, 1.0), (0.0, 4.0)];
        let mut backwards = notched;
        backwards.reverse();
        for corners in [notched, backwards] {
            let area = polygon(&corners).unwrap();
            for inside in [(1.0, 1.0), (0.0, 0.0), (2.0, 0.0), (4.0, 2.0), (2.0, 1.0), (3.0, 2.5)] {
                assert!(area.contains(at(inside.0, inside.1)), "{inside:?}");
            }
            for outside in [(2.0, 1.1), (-0.1, 0.0), (5.0, 0.0), (2.0, 4.0), (2.0, -1.0)] {
                assert!(!area.contains(at(outside.0, outside.1)), "{outside:?}");
            }
            assert!(!area.touches(&bounds((1.9, 1.5), (2.1, 3.0))), "in the notch");
            assert!(area.touches(&bounds((1.9, 0.5), (2.1, 3.0))));
            assert!(area.touches(&bounds((-9.0, -9.0), (9.0, 9.0))), "around it");
            assert!(area.touches(&bounds((0.5, 0.5), (0.6, 0.6))), "within it");
        }
    }

    #[test]
    fn circle_touches_shapes_within_radius() {
        let circle =
            Area::new(Shape::Circle(Circle { centre: at(0.0, 0.0), radius: 5.0 })).unwrap();
        assert!(circle.contains(at(3.0, 4.0)) && !circle.contains(at(3.1, 4.0)));
        assert!(circle.touches(&bounds((3.0, 4.0), (9.0, 9.0))));
        assert!(!circle.touches(&bounds((3.1, 4.1), (9.0, 9.0))), "only their bounds touch");
        let triangle = [at(5.0, -9.0), at(5.0, 9.0), at(9.0, 0.0)];
        assert!(circle.touches_polygon(&triangle));
        let point = Area::new(Shape::Circle(Circle { centre: at(6.0, 0.0), radius: 0.0 })).unwrap();
        assert!(point.touches_polygon(&triangle) && point.contains(at(6.0, 0.0)));
    }

    #[test]
    fn deserialized_area_is_validated() {
        let area = polygon(&[(0.0, 0.0), (4.0, 0.0), (4.0, 4.0)]).unwrap();
        let bytes = postcard::to_allocvec(&area).unwrap();
        assert_eq!(postcard::from_bytes::<Area>(&bytes), Ok(area));
        let wrong = Shape::Circle(Circle { centre: at(0.0, 0.0), radius: -1.0 });
        let bytes = postcard::to_allocvec(&wrong).unwrap();
        assert!(postcard::from_bytes::<Area>(&bytes).is_err());
    }
}
