//! Line segments with a radius, and an index that finds whether another one meets any of them.
//!
//! A side is straight in x and y, also on Earth. Distances there are measured on chords through the globe,
//! which are halved until they follow the sides closely enough to decide.

use libm::sin;
use rstar::{
    AABB, RTree,
    primitives::{GeomWithData, Rectangle},
};

use super::{
    Bounds, Circle, EARTH_RADIUS_M, Geometry, Position,
    geometry::{cos_latitude, unit_vector},
    polygons::turned,
    simple_polygon::segments_intersect,
    steps::StepBudget,
};

/// The accuracy of a distance from a side on Earth, a millimetre, in radians.
const TOLERANCE: f64 = 0.001 / EARTH_RADIUS_M;
/// The cost of comparing two chords, which needs trigonometry.
const CHORD_STEPS: usize = 8;

type Segment = (Position, Position);
type Vector = [f64; 3];

/// The points within a radius of a segment.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Side {
    pub from: Position,
    pub to: Position,
    /// 1 if it crosses the antimeridian eastwards, -1 if westwards, and else 0.
    pub turn: i32,
    pub radius: f64,
}

impl Side {
    pub fn new(from: Position, to: Position, turn: i32) -> Self {
        Self { from, to, turn, radius: 0.0 }
    }

    /// Returns the segment on a plane, moved east by some turns.
    pub fn segment(&self, turns: i32) -> Segment {
        (turned(self.from, turns), turned(self.to, turns + self.turn))
    }

    /// Returns the copies of the segment that touch the map.
    fn segments(&self, geometry: Geometry) -> impl Iterator<Item = Segment> {
        let turns = if geometry == Geometry::Earth { -1..=1 } else { 0..=0 };
        turns.map(|turns| self.segment(turns)).filter(move |(a, b)| {
            geometry == Geometry::Plane || a.x.min(b.x) <= 180.0 && a.x.max(b.x) >= -180.0
        })
    }

    /// Returns rectangles that contain its points.
    pub fn rectangles(&self, geometry: Geometry) -> Vec<Bounds> {
        let (a, b) = self.segment(0);
        let corners = [a, b, Position { x: a.x, y: b.y }, Position { x: b.x, y: a.y }];
        let circles =
            corners.map(|centre| geometry.circle_bounds(Circle { centre, radius: self.radius }));
        let all = Bounds::around(circles.iter().flat_map(|it| [it.min, it.max]));
        all.map(|all| geometry.rectangles(all)).unwrap_or_default()
    }

    fn is_point(&self) -> bool {
        self.from == self.to && self.turn == 0
    }

    /// Returns whether two sides have a point in common.
    fn meets(&self, other: &Self, geometry: Geometry, budget: &mut StepBudget) -> bool {
        if !budget.spend(1) {
            return true;
        }
        let distance = self.radius + other.radius;
        if self.is_point() && other.is_point() {
            return geometry.distance(self.from, other.from) <= distance;
        }
        let crosses = |own| other.segments(geometry).any(|it| segments_intersect(own, it));
        if self.segments(geometry).any(crosses) {
            return true;
        }
        let (own, other) = (self.segment(0), other.segment(0));
        match geometry {
            Geometry::Plane => {
                let flat = |(a, b): Segment| ([a.x, a.y, 0.0], [b.x, b.y, 0.0]);
                distance > 0.0 && segment_distance(flat(own), flat(other)) <= distance
            }
            Geometry::Earth if distance == 0.0 => [-90.0, 90.0]
                .into_iter()
                .any(|pole| [own, other].iter().all(|(a, b)| a.y == pole || b.y == pole)),
            Geometry::Earth => {
                let angle = (distance / EARTH_RADIUS_M).min(std::f64::consts::PI);
                is_within(Chord::of(own), Chord::of(other), 2.0 * sin(angle / 2.0), budget)
            }
        }
    }
}

/// The straight line between the ends of a segment on the unit sphere.
#[derive(Clone, Copy)]
struct Chord {
    segment: Segment,
    ends: (Vector, Vector),
    /// An upper bound on its distance from the segment, either way.
    deviation: f64,
}

impl Chord {
    fn of(segment @ (a, b): Segment) -> Self {
        let (along, up) = ((b.x - a.x).abs().to_radians(), (b.y - a.y).abs().to_radians());
        let widest = if a.y * b.y <= 0.0 { 1.0 } else { cos_latitude(a.y.abs().min(b.y.abs())) };
        // A curve is within an eighth of its greatest second derivative of its linear interpolation.
        let deviation = (up * up + 2.0 * up * along + widest * along * along) / 8.0;
        Self { segment, ends: (unit_vector(a), unit_vector(b)), deviation }
    }

    fn halves(&self) -> [Self; 2] {
        let (a, b) = self.segment;
        let middle = Position { x: a.x.midpoint(b.x), y: a.y.midpoint(b.y) };
        [(a, middle), (middle, b)].map(Self::of)
    }
}

/// Returns whether two segments come within a distance through the unit sphere.
fn is_within(a: Chord, b: Chord, distance: f64, budget: &mut StepBudget) -> bool {
    if !budget.spend(CHORD_STEPS) {
        return true;
    }
    let (excess, error) = (segment_distance(a.ends, b.ends) - distance, a.deviation + b.deviation);
    if excess.abs() >= error || error <= TOLERANCE {
        return excess <= 0.0;
    }
    let (coarse, fine) = if a.deviation > b.deviation { (a, b) } else { (b, a) };
    coarse.halves().into_iter().any(|half| is_within(half, fine, distance, budget))
}

fn minus([a, b, c]: Vector, [x, y, z]: Vector) -> Vector {
    [a - x, b - y, c - z]
}

fn dot([a, b, c]: Vector, [x, y, z]: Vector) -> f64 {
    a * x + b * y + c * z
}

fn cross([a, b, c]: Vector, [x, y, z]: Vector) -> Vector {
    [b * z - c * y, c * x - a * z, a * y - b * x]
}

/// Returns the point at a fraction of a segment, or the nearer end. NaN stands for the start.
fn point_at((from, to): (Vector, Vector), fraction: f64) -> Vector {
    let fraction = if fraction > 0.0 { fraction.min(1.0) } else { 0.0 };
    minus(from, minus(from, to).map(|it| it * fraction))
}

/// The nearest points of two segments include an end, or else lie on the common perpendicular.
fn segment_distance(a: (Vector, Vector), b: (Vector, Vector)) -> f64 {
    let square = |point, segment @ (from, to)| {
        let direction = minus(to, from);
        let nearest =
            point_at(segment, dot(minus(point, from), direction) / dot(direction, direction));
        dot(minus(point, nearest), minus(point, nearest))
    };
    let normal = cross(minus(a.1, a.0), minus(b.1, b.0));
    let inner =
        point_at(a, dot(cross(minus(b.0, a.0), minus(b.1, b.0)), normal) / dot(normal, normal));
    let pairs = [(a.0, b), (a.1, b), (inner, b), (b.0, a), (b.1, a)];
    pairs
        .into_iter()
        .map(|(point, segment)| square(point, segment))
        .fold(f64::INFINITY, f64::min)
        .sqrt()
}

/// An index of sides.
#[derive(Debug)]
pub(super) struct Sides {
    geometry: Geometry,
    tree: RTree<GeomWithData<Rectangle<[f64; 2]>, Side>>,
}

fn envelope(Bounds { min, max }: Bounds) -> AABB<[f64; 2]> {
    AABB::from_corners([min.x, min.y], [max.x, max.y])
}

impl Sides {
    pub fn new(geometry: Geometry, sides: impl IntoIterator<Item = Side>) -> Self {
        let entries = sides.into_iter().flat_map(|side| {
            let rectangles = side.rectangles(geometry).into_iter();
            rectangles.map(move |it| GeomWithData::new(Rectangle::from_aabb(envelope(it)), side))
        });
        Self { geometry, tree: RTree::bulk_load(entries.collect()) }
    }

    /// Returns the lowest and the highest y of each side, with its radius.
    pub fn heights(&self) -> impl Iterator<Item = (f64, f64)> {
        self.tree.iter().map(|it| {
            let ([_, low], [_, high]) = (it.geom().lower(), it.geom().upper());
            (low, high)
        })
    }

    /// Returns whether a point lies on one of the sides, or within its radius.
    pub fn contain(&self, point: Position, budget: &mut StepBudget) -> bool {
        // The rectangles cover all coordinates that a point on Earth has.
        self.meet(&Side::new(point, point, 0), AABB::from_point([point.x, point.y]), budget)
    }

    /// Returns whether a side of each index meets one of the other.
    pub fn meet_any(&self, other: &Self, budget: &mut StepBudget) -> bool {
        let (few, many) =
            if self.tree.size() < other.tree.size() { (self, other) } else { (other, self) };
        few.tree.iter().any(|it| {
            many.meet(&it.data, AABB::from_corners(it.geom().lower(), it.geom().upper()), budget)
        })
    }

    fn meet(&self, side: &Side, within: AABB<[f64; 2]>, budget: &mut StepBudget) -> bool {
        self.tree
            .locate_in_envelope_intersecting(within)
            .any(|it| it.data.meets(side, self.geometry, budget))
    }
}
