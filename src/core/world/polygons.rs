//! Unions of polygons with holes, indexed for point-in-polygon tests.
//!
//! Sides are straight in x and y, also on Earth (RFC 7946). There, a ring is first made continuous:
//! each crossing of the antimeridian adds or subtracts a turn of 360 degrees. The index then has a
//! copy of it at each turn that overlaps the valid longitudes. The edges of the map are no borders, so
//! sides along them are moved outwards.

use std::{fmt, sync::Arc};

use geo::{
    Area as _, Coord, Intersects as _, Line, LineString, MultiPolygon, Orientation, Polygon,
    indexed::IntervalTreeMultiPolygon,
    kernels::{Kernel as _, RobustKernel},
};
use xxhash_rust::xxh3::Xxh3;

use super::{AreaError, Bounds, Geometry, Position, sides::Side, steps::CrossingCounts};

/// Maximum number of vertices of an area. The repetition of a ring's first vertex does not count.
pub const VERTICES_MAX: usize = 100_000;

/// Up to this many vertices, testing every side is quicker than an index, and takes a fifth of the memory.
pub const SMALL_VERTICES_MAX: usize = 64;

/// A polygon: its outer ring, then its holes.
pub(super) type Rings = Vec<Vec<Position>>;

/// A vertex, and the number of turns that are added to its x.
type TurnedVertex = (Position, i32);

pub(super) struct Polygons {
    /// As given.
    pub rings: Arc<[Rings]>,
    pub vertices: usize,
    /// A hash of `rings`, which stands for them in comparisons and fingerprints.
    digest: u64,
    /// Outer rings run anticlockwise and holes clockwise, so that exactly the points of the union
    /// have a winding number other than 0.
    index: Index,
    /// `None` if there is no index.
    crossings: Option<Box<CrossingCounts>>,
    /// The most sides that cross one y.
    pub crossings_max: usize,
    /// On Earth, the latitudes of the poles that are inside.
    pub poles: Vec<f64>,
}

enum Index {
    None(Box<[Polygon]>),
    Tree(IntervalTreeMultiPolygon<f64>),
}

impl Index {
    fn contains(&self, point: Coord) -> bool {
        let outlines = match self {
            Self::None(outlines) => outlines,
            Self::Tree(tree) => return tree.intersects(&point),
        };
        let is_between = |value, a: f64, b: f64| (a.min(b)..=a.max(b)).contains(&value);
        let sides = outlines.iter().flat_map(|it| it.exterior().lines());
        let mut winding = 0;
        for Line { start, end } in sides.filter(|it| is_between(point.y, it.start.y, it.end.y)) {
            match RobustKernel::orient2d(start, end, point) {
                Orientation::Collinear if is_between(point.x, start.x, end.x) => return true,
                Orientation::CounterClockwise if point.y < end.y => winding += 1,
                Orientation::Clockwise if point.y < start.y => winding -= 1,
                _ => {}
            }
        }
        winding != 0
    }
}

impl PartialEq for Polygons {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

impl fmt::Debug for Polygons {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Polygons({} vertices, {:016x})", self.vertices, self.digest)
    }
}

impl Polygons {
    /// Indexes polygons with valid coordinates. Also returns their bounding box.
    pub fn new(geometry: Geometry, rings: Arc<[Rings]>) -> Result<(Self, Bounds), AreaError> {
        let vertices = rings.iter().flatten().map(|ring| open(ring).len()).sum();
        if vertices > VERTICES_MAX {
            return Err(AreaError::Vertices { given: vertices });
        }
        let (mut outlines, mut boxes, mut digest) = (Vec::new(), Vec::new(), Xxh3::new());
        for (polygon, number) in rings.iter().zip(1..) {
            let invalid = |ring, reason| AreaError::Ring { polygon: number, ring, reason };
            if polygon.is_empty() {
                return Err(invalid(1, "is missing"));
            }
            for (ring, index) in polygon.iter().zip(1..) {
                let numbers = ring.iter().flat_map(|at| [at.x, at.y].map(f64::to_bits));
                let numbers = [index as u64, ring.len() as u64].into_iter().chain(numbers);
                numbers.for_each(|number| digest.update(&number.to_le_bytes()));
                for copy in copies(geometry, open(ring)).map_err(|reason| invalid(index, reason))? {
                    boxes.extend(Bounds::around(copy.iter().copied()));
                    let copy =
                        if geometry == Geometry::Earth { off_the_edges(&copy) } else { copy };
                    outlines.push(oriented(&copy, index == 1));
                }
            }
        }
        let bounds = bounding_box(geometry, &boxes).ok_or(AreaError::Vertices { given: 0 })?;
        let heights = outlines.iter().flat_map(|it| it.exterior().lines());
        let heights = heights.map(|side| (side.start.y, side.end.y));
        let crossings =
            (vertices > SMALL_VERTICES_MAX).then(|| Box::new(CrossingCounts::new(heights)));
        let crossings_max = crossings.as_ref().map_or(vertices, |it| it.max());
        let index = match vertices {
            ..=SMALL_VERTICES_MAX => Index::None(outlines.into()),
            _ => Index::Tree(IntervalTreeMultiPolygon::new(&MultiPolygon(outlines))),
        };
        let is_inside = |pole: &f64| {
            let at_pole = rings.iter().flatten().flatten().find(|at| at.y == *pole);
            index.contains(coord(*at_pole.unwrap_or(&Position { x: 0.0, y: *pole })))
        };
        let poles = [-90.0, 90.0].into_iter().filter(is_inside).collect();
        let digest = digest.digest();
        Ok((Self { rings, vertices, digest, index, crossings, crossings_max, poles }, bounds))
    }

    /// Returns the number of sides that the test of a point at this y looks at.
    pub fn crossings_at(&self, y: f64) -> usize {
        self.crossings.as_ref().map_or(self.vertices, |it| it.at(y))
    }

    /// The border counts as inside.
    pub fn contains(&self, point: Position) -> bool {
        self.index.contains(coord(point))
    }
}

/// Adding 0 turns -0 into 0, which the index would take for different numbers.
fn coord(Position { x, y }: Position) -> Coord {
    Coord { x: x + 0.0, y: y + 0.0 }
}

/// Returns a ring without the repetition of its first vertex.
pub(super) fn open(ring: &[Position]) -> &[Position] {
    match ring.split_last() {
        Some((last, others)) if others.first() == Some(last) => others,
        _ => ring,
    }
}

fn oriented(ring: &[Position], is_anticlockwise: bool) -> Polygon {
    let closed = open(ring).iter().chain(ring.first()).copied().map(coord);
    let mut polygon = Polygon::new(LineString::from_iter(closed), vec![]);
    if (polygon.signed_area() > 0.0) != is_anticlockwise {
        polygon.exterior_mut(|ring| ring.0.reverse());
    }
    polygon
}

/// Returns the rings on a plane that stand for a ring.
pub(super) fn copies(
    geometry: Geometry,
    ring: &[Position],
) -> Result<Vec<Vec<Position>>, &'static str> {
    if ring.len() < 3 {
        return Err("has fewer than 3 vertices");
    }
    if geometry == Geometry::Plane {
        return Ok(vec![ring.to_vec()]);
    }
    let (vertices, turns) = continuous(ring);
    let range = vertices.iter().map(|(_, turn)| *turn).chain([turns]);
    let (least, most) = (range.clone().min().unwrap_or(0), range.max().unwrap_or(0));
    if turns.abs() > 1 || most - least > 2 {
        return Err("goes around the globe more than once");
    }
    let copy = |by: i32| vertices.iter().map(move |(at, turn)| turned(*at, turn + by));
    if turns == 0 {
        return Ok((-most..=-least).map(|by| copy(by).collect()).collect());
    }
    // The copies of a ring around a pole form one path. It is closed outside the map.
    let mut offsets: Vec<_> = (-most - 1..=1 - least).collect();
    offsets.sort_by_key(|by| by * turns);
    let mut path: Vec<_> = offsets.into_iter().flat_map(copy).collect();
    let pole = nearer_pole(copy(0).chain(copy(turns).take(1)));
    let ends = [path.last().copied(), path.first().copied()].into_iter().flatten();
    path.extend(ends.map(|end| Position { y: pole, ..end }));
    Ok(vec![path])
}

/// Returns a ring whose sides along the edges of the map run a degree outside it instead.
fn off_the_edges(ring: &[Position]) -> Vec<Position> {
    let shift = |a: Position, b: Position| {
        let outwards =
            |a: f64, b: f64, edge| if a == b && a.abs() == edge { a.signum() } else { 0.0 };
        (outwards(a.x, b.x, 180.0), outwards(a.y, b.y, 90.0))
    };
    let from = |skipped: usize| ring.iter().copied().cycle().skip(skipped);
    let corners = from(ring.len().saturating_sub(1)).zip(ring).zip(from(1));
    let vertices = corners.flat_map(|((before, at), after)| {
        let (incoming, outgoing) = (shift(before, *at), shift(*at, after));
        let both = (incoming.0 + outgoing.0, incoming.1 + outgoing.1);
        [incoming, both, outgoing].map(|(x, y)| Position { x: at.x + x, y: at.y + y })
    });
    let mut vertices: Vec<_> = vertices.collect();
    vertices.dedup();
    vertices
}

pub(super) fn turned(Position { x, y }: Position, turns: i32) -> Position {
    Position { x: x + 360.0 * f64::from(turns), y }
}

/// Returns a ring's vertices with their turns, and the turns after its last side. Those are not 0
/// if it goes around a pole.
fn continuous(ring: &[Position]) -> (Vec<TurnedVertex>, i32) {
    let mut distinct = ring.to_vec();
    distinct.dedup();
    let ring = open(&distinct);
    let from = |skipped: usize| ring.iter().copied().cycle().skip(skipped);
    let sides = from(ring.len().saturating_sub(1)).zip(ring).zip(from(1).zip(from(2)));
    let mut turns = 0;
    let vertices = sides.map(|((before, start), (end, after))| {
        let vertex = (*start, turns);
        turns += turn([before, *start, end, after]);
        vertex
    });
    (vertices.collect(), turns)
}

/// Returns 1 if the side between the middle two vertices crosses the antimeridian eastwards, -1 if
/// westwards, and else 0.
pub(super) fn turn([before, start, end, after]: [Position; 4]) -> i32 {
    // A side from one edge of the map to the other spans the globe, unless the path only passes
    // from one name of a point to the other.
    let is_inward = |edge: Position, it: Position| it.x * edge.x > 0.0 && it.x.abs() < 180.0;
    let is_passing = start.y == end.y && is_inward(start, before) && is_inward(end, after);
    let apart = (end.x - start.x).abs();
    match apart > 180.0 && (apart < 360.0 || is_passing) {
        true if start.x > end.x => 1,
        true => -1,
        false => 0,
    }
}

pub(super) fn ring_sides(geometry: Geometry, ring: &[Position]) -> Vec<Side> {
    let (vertices, turns) = match geometry {
        Geometry::Plane => (open(ring).iter().map(|at| (*at, 0)).collect(), 0),
        Geometry::Earth => continuous(ring),
    };
    let ends = vertices.iter().copied().skip(1).chain(vertices.first().map(|(at, _)| (*at, turns)));
    vertices.iter().zip(ends).map(|(from, to)| Side::new(from.0, to.0, to.1 - from.1)).collect()
}

/// Returns the longitudes of a ring's first side that crosses the antimeridian.
pub(super) fn crossing_side(ring: &[Position]) -> Option<(f64, f64)> {
    let crossing = ring_sides(Geometry::Earth, ring).into_iter().find(|side| side.turn != 0);
    crossing.map(|side| (side.from.x, side.to.x))
}

/// Halves each side of more than 180 degrees, so that none of a ring crosses the antimeridian.
pub(super) fn with_short_sides(ring: &[Position]) -> Vec<Position> {
    let ring = open(ring);
    let mut path = with_short_steps(&[ring, ring.get(..1).unwrap_or_default()].concat());
    path.pop();
    path
}

/// The same for a line.
pub(super) fn with_short_steps(line: &[Position]) -> Vec<Position> {
    let steps = line.iter().zip(line.iter().skip(1)).flat_map(|(start, end)| {
        let middle = Position { x: start.x.midpoint(end.x), y: start.y.midpoint(end.y) };
        [((end.x - start.x).abs() > 180.0).then_some(middle), Some(*end)]
    });
    line.first().copied().into_iter().chain(steps.flatten()).collect()
}

/// Returns the corners of a ring on Earth as a polygon on a plane; `None` if it goes around a pole.
pub(super) fn continuous_corners(ring: &[Position]) -> Option<Vec<Position>> {
    let (vertices, turns) = continuous(ring);
    (turns == 0).then(|| vertices.into_iter().map(|(at, turn)| turned(at, turn)).collect())
}

/// Returns the latitude of the pole that is nearer to a path around the globe, on average.
fn nearer_pole(points: impl Iterator<Item = Position> + Clone) -> f64 {
    let sides = points.clone().zip(points.skip(1));
    let (sum, length) = sides.fold((0.0, 0.0), |(sum, length), (a, b)| {
        (sum + (b.x - a.x) * (a.y + b.y), length + (b.x - a.x))
    });
    if sum / length >= 0.0 { 90.0 } else { -90.0 }
}

/// Returns a box around others. On Earth it crosses the antimeridian if that makes it narrower.
pub(super) fn bounding_box(geometry: Geometry, boxes: &[Bounds]) -> Option<Bounds> {
    let corners = |it: &Bounds| [it.min, it.max];
    if geometry == Geometry::Plane {
        return Bounds::around(boxes.iter().flat_map(corners));
    }
    let clipped = |Position { x, y }| Position { x: x.clamp(-180.0, 180.0), y };
    let boxes = boxes.iter().map(|it| corners(it).map(clipped));
    let direct = Bounds::around(boxes.clone().flatten())?;
    let eastwards = |[min, max]: [Position; 2]| {
        let turns = i32::from(min.x + max.x < 0.0);
        let (min, max) = (turned(min, turns), turned(max, turns));
        [Position { x: min.x.next_down(), ..min }, Position { x: max.x.next_up(), ..max }]
    };
    let across = Bounds::around(boxes.flat_map(eastwards))?;
    let width = |it: Bounds| it.max.x - it.min.x;
    Some(if width(across) < width(direct) { across } else { direct })
}

#[cfg(test)]
mod tests {
    use crate::world::{AREA_BYTES_MAX, Area};

    use super::*;

    fn ring(vertices: &[(i32, i32)]) -> Vec<Position> {
        vertices.iter().map(|(x, y)| Position { x: f64::from(*x), y: f64::from(*y) }).collect()
    }

    /// Returns which of the points a ring on Earth contains, after checking both winding orders.
    fn contained(vertices: &[(i32, i32)], points: &[(i32, i32)]) -> Vec<bool> {
        let test = |vertices: Vec<Position>| {
            let area = Area::from_polygons(Geometry::Earth, vec![vec![vertices]]).unwrap();
            let is_covered = |at| area.rectangles().iter().any(|it| it.contains(at));
            let found = ring(points).into_iter().map(|at| (area.contains(at), is_covered(at)));
            let found: Vec<_> = found.collect();
            assert!(!found.contains(&(true, false)), "{area:?}: {found:?}");
            found.into_iter().map(|(is_inside, _)| is_inside).collect::<Vec<_>>()
        };
        let found = test(ring(vertices));
        assert_eq!(found, test(ring(vertices).into_iter().rev().collect()));
        found
    }

    #[test]
    fn test_of_every_side_agrees_with_the_index() {
        use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
        let rng = &mut SmallRng::seed_from_u64(1);
        for _ in 0..500 {
            // On a small grid, sides cross and overlap, and many points lie on them.
            let outline = |index| {
                let mut vertex = || Position {
                    x: rng.random_range(0..7).into(),
                    y: rng.random_range(0..7).into(),
                };
                oriented(&[(); 5].map(|()| vertex()), index != 1)
            };
            let outlines: Vec<_> = (0..3).map(outline).collect();
            let tree = Index::Tree(IntervalTreeMultiPolygon::new(&MultiPolygon(outlines.clone())));
            let plain = Index::None(outlines.clone().into());
            for point in (0..169)
                .map(|at| Coord { x: f64::from(at % 13) / 2.0, y: f64::from(at / 13) / 2.0 })
            {
                assert_eq!(
                    plain.contains(point),
                    tree.contains(point),
                    "{point:?} in {outlines:?}"
                );
            }
        }
    }

    #[test]
    fn long_side_crosses_the_antimeridian() {
        let points = [(175, 5), (-175, 5), (180, 10), (-180, 0), (0, 5), (0, 0), (-169, 5)];
        let expected = [true, true, true, true, false, false, false];
        assert_eq!(contained(&[(170, 0), (-170, 0), (-170, 10), (170, 10)], &points), expected);
        let passing = [(170, 0), (180, 0), (180, 0), (-180, 0), (-170, 0), (-170, 10), (170, 10)];
        assert_eq!(contained(&passing, &points), expected);
    }

    #[test]
    fn ring_around_the_globe_encloses_the_nearer_pole() {
        let points = [(10, -85), (-180, -81), (33, -90), (10, -79), (0, 90)];
        let expected = [true, true, true, false, false];
        assert_eq!(contained(&[(-120, -80), (0, -80), (120, -80)], &points), expected);
        let along_edges = [(-180, -80), (180, -80), (180, -90), (-180, -90)];
        assert_eq!(contained(&along_edges, &points), expected);
        let closed = [(-180, -80), (-60, -80), (60, -80), (180, -80), (-180, -80)];
        assert_eq!(contained(&closed, &points), expected);
    }

    #[test]
    fn edges_of_the_map_are_no_borders_of_a_hole() {
        let globe = ring(&[(-180, -90), (180, -90), (180, 90), (-180, 90)]);
        let across = ring(&[(170, -10), (-170, -10), (-170, 10), (170, 10)]);
        let polar = ring(&[(-120, 80), (0, 80), (120, 80)]);
        let area = Area::from_polygons(Geometry::Earth, vec![vec![globe, across, polar]]).unwrap();
        let contains =
            |points| ring(points).into_iter().map(|at| area.contains(at)).collect::<Vec<_>>();
        assert_eq!(contains(&[(180, 0), (-180, 0), (7, 90), (-120, 85), (180, 85)]), [false; 5]);
        assert_eq!(contains(&[(180, 10), (-180, 50), (7, -90), (-120, 80), (180, 80)]), [true; 5]);
    }

    #[test]
    fn polygon_fills_the_hole_of_another() {
        let square = |from, to| ring(&[(from, from), (to, from), (to, to), (from, to)]);
        let polygons = vec![vec![square(0, 10), square(2, 8)], vec![square(6, 12)]];
        let area = Area::from_polygons(Geometry::Plane, polygons).unwrap();
        let points = ring(&[(1, 1), (2, 5), (7, 7), (9, 9), (11, 11), (4, 4), (11, 1)]);
        let found: Vec<_> = points.into_iter().map(|at| area.contains(at)).collect();
        assert_eq!(found, [true, true, true, true, true, false, false]);
        assert!(area.contains(Position { x: 1.0, y: -0.0 }));
    }

    #[test]
    fn largest_area_fits_a_message_and_a_larger_one_is_refused() {
        let triangles = |count| vec![vec![ring(&[(0, 0), (1, 0), (0, 1), (0, 0)])]; count];
        let area = Area::from_polygons(Geometry::Earth, triangles(VERTICES_MAX / 3)).unwrap();
        let bytes = postcard::to_vec(&area).unwrap();
        assert!(bytes.len() <= AREA_BYTES_MAX, "{}", bytes.len());
        assert_eq!(postcard::from_bytes::<Area>(&bytes).unwrap(), area);
        let larger = Area::from_polygons(Geometry::Earth, triangles(VERTICES_MAX / 3 + 1));
        assert_eq!(larger, Err(AreaError::Vertices { given: VERTICES_MAX + 2 }));
    }
}
