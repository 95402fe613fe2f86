//! Rectangles, circles, and the unvalidated shapes of areas.

use serde::{Deserialize, Serialize};

use super::{Geometry, Position};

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
    /// The maximum distance from the centre, inclusive. On Earth, in metres.
    pub radius: f64,
}

/// An unvalidated area. [`Area::new`](super::Area::new) validates it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Shape {
    /// An axis-aligned rectangle. On Earth, it crosses the antimeridian if `min.x` exceeds `max.x`.
    Box(Bounds),
    /// A circle.
    Circle(Circle),
    /// A polygon, given by its corners in either winding order. The last corner may repeat the
    /// first.
    Polygon(Vec<Position>),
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

    /// Returns the squared distance to a point on a plane; 0 if the point is inside.
    pub fn distance_squared(&self, point: Position) -> f64 {
        let x = point.x.max(self.min.x).min(self.max.x);
        let y = point.y.max(self.min.y).min(self.max.y);
        point.distance_squared(Position { x, y })
    }

    /// Returns the corners, anticlockwise from `min`.
    pub fn corners(&self) -> [Position; 4] {
        let Self { min, max } = *self;
        [min, Position { x: max.x, y: min.y }, max, Position { x: min.x, y: max.y }]
    }
}

impl Circle {
    /// Compares the distance as it is reported, so that a hit's distance works as a radius.
    pub(crate) fn contains(&self, geometry: Geometry, point: Position) -> bool {
        geometry.distance(self.centre, point) <= self.radius
    }

    /// Returns an upper bound on the exact distance of a contained point, despite rounding and
    /// underflow.
    pub(crate) fn reach(&self) -> f64 {
        self.radius * (1.0 + 4.0 * f64::EPSILON) + 1e-150
    }
}
