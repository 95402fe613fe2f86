//! Distances on a plane and on Earth.
//!
//! Nodes compare each other's distances bit by bit, so the trigonometry comes from `libm`, which
//! gives the same results on every platform.

use libm::{asin, cos, sin};
use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr};

use super::{Bounds, Circle, Position};

/// The mean radius of the Earth, which is taken to be a sphere.
pub const EARTH_RADIUS_M: f64 = 6_371_008.8;
/// The relative margin by which bounds on Earth allow for rounding.
const ROUNDING: f64 = 1e-12;
/// About 11 m, and a few steps of a 32-bit float at 180.
const EXCESS_DEGREES_MAX: f64 = 1e-4;
/// Above this height, a rectangle's narrowest parallel says little about its distance.
const TALL_DEGREES: f64 = 1.0;

/// The kind of a world, which decides how distances are measured.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Default,
    Serialize,
    Deserialize,
    Display,
    EnumString,
    IntoStaticStr,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum Geometry {
    /// Euclidean distances, in the unit of the coordinates.
    #[default]
    Plane,
    /// x is the longitude and y the latitude, in degrees. Distances are metres on the great circle.
    Earth,
}

impl Geometry {
    /// Returns the name in the configuration and the APIs.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Returns the distance between two positions.
    pub fn distance(self, from: Position, to: Position) -> f64 {
        self.distance_squared(from, to).sqrt()
    }

    /// Returns the squared distance between two positions.
    pub fn distance_squared(self, from: Position, to: Position) -> f64 {
        Origin::new(self, from).distance_squared(to)
    }

    /// Returns whether `site` is nearer to a position than `than` by the fraction `margin` of the
    /// distance (`spatial.margin`). A node or an object changes groups only then; this hysteresis
    /// prevents flapping along a border.
    pub fn is_nearer_by_margin(
        self,
        to: Position,
        (site, than): (Position, Position),
        margin: f64,
    ) -> bool {
        let origin = Origin::new(self, to);
        origin.distance_squared(site) < (1.0 - margin).powi(2) * origin.distance_squared(than)
    }

    /// Moves a position to the edge of the Earth's map if it lies outside only by a rounding error.
    /// Published data has coordinates such as 180.0000004.
    pub fn clamp_rounding(self, at: Position) -> Position {
        let clamp = |number: f64, max: f64| match self == Self::Earth
            && number.abs() < max + EXCESS_DEGREES_MAX
        {
            true => number.clamp(-max, max),
            false => number,
        };
        Position { x: clamp(at.x, 180.0), y: clamp(at.y, 90.0) }
    }

    /// Returns a circle's bounding box. Across the antimeridian, its x runs past -180 or 180.
    pub(crate) fn circle_bounds(self, circle: Circle) -> Bounds {
        let Position { x, y } = circle.centre;
        let around = |dx: f64, dy: f64| Bounds {
            min: Position { x: x - dx, y: y - dy },
            max: Position { x: x + dx, y: y + dy },
        };
        if self == Self::Plane {
            return around(circle.reach(), circle.reach());
        }
        // Near the antipode, a distance has only half of its digits.
        let angle = circle.radius / EARTH_RADIUS_M * (1.0 + ROUNDING.sqrt()) + ROUNDING;
        let dy = angle.to_degrees();
        if y.abs() + dy >= 90.0 {
            let min = Position { x: -180.0, y: (y - dy).max(-90.0) };
            return Bounds { min, max: Position { x: 180.0, y: (y + dy).min(90.0) } };
        }
        around(asin((sin(angle) / cos_latitude(y)).min(1.0)).to_degrees(), dy)
    }

    /// Returns rectangles that contain all coordinates of the points in `bounds`. On Earth, x wraps
    /// around, -180 and 180 are one meridian, and a pole has every longitude.
    pub(crate) fn rectangles(self, bounds: Bounds) -> Vec<Bounds> {
        if self == Self::Plane {
            return vec![bounds];
        }
        let Bounds { min, max } = bounds;
        let (south, north) = (min.y.max(-90.0), max.y.min(90.0));
        let clipped = |(west, east): (f64, f64), (south, north): (f64, f64)| Bounds {
            min: Position { x: west.max(-180.0), y: south },
            max: Position { x: east.min(180.0), y: north },
        };
        if max.x - min.x >= 360.0 && south <= north {
            return vec![clipped((-180.0, 180.0), (south, north))];
        }
        let turns = [-360.0, 0.0, 360.0].into_iter();
        let turned = turns.map(|by| clipped((min.x + by, max.x + by), (south, north)));
        let poles = [-90.0, 90.0].into_iter().filter(|pole| (south..=north).contains(pole));
        let all = turned.chain(poles.map(|pole| clipped((-180.0, 180.0), (pole, pole))));
        all.filter(|Bounds { min, max }| min.x <= max.x && min.y <= max.y).collect()
    }
}

/// A position from which many distances are measured.
#[derive(Debug, Clone, Copy)]
pub struct Origin {
    at: Position,
    /// `None` on a plane.
    cos_latitude: Option<f64>,
}

impl Origin {
    /// Prepares the terms that depend only on `at`.
    pub fn new(geometry: Geometry, at: Position) -> Self {
        Self { at, cos_latitude: (geometry == Geometry::Earth).then(|| cos_latitude(at.y)) }
    }

    /// Returns the squared distance to a position.
    #[inline]
    pub fn distance_squared(&self, to: Position) -> f64 {
        let Some(own) = self.cos_latitude else { return self.at.distance_squared(to) };
        let along = haversine(longitude_difference(self.at.x, to.x));
        arc_squared(haversine(self.at.y - to.y) + own * cos_latitude(to.y) * along)
    }

    /// Returns a lower bound of `distance_squared` over the valid positions in a rectangle. On a
    /// plane it is exact.
    #[inline]
    pub fn min_distance_squared(&self, bounds: &Bounds) -> f64 {
        let Some(own) = self.cos_latitude else { return bounds.distance_squared(self.at) };
        let (Position { x, y }, Bounds { min, max }) = (self.at, bounds);
        let mut sum = haversine((min.y - y).max(y - max.y).max(0.0));
        if !(min.x..=max.x).contains(&x) {
            let (west, east) = (min.x.max(-180.0), max.x.min(180.0));
            let apart = longitude_difference(x, west).min(longitude_difference(x, east));
            let narrowest = cos_latitude(min.y.abs().max(max.y.abs()).min(90.0));
            sum += own * narrowest * haversine(apart);
            if max.y - min.y > TALL_DEGREES {
                // The haversine of the distance to the nearer meridian, by the first terms of its series.
                let sine = own * sin(apart.min(90.0).to_radians());
                let square = sine * sine / 4.0;
                sum = sum.max(square + square * square);
            }
        }
        arc_squared(sum * (1.0 - ROUNDING))
    }

    /// Returns an upper bound of `distance_squared` over the valid positions in a rectangle.
    pub(crate) fn max_distance_squared(&self, &Bounds { min, max }: &Bounds) -> f64 {
        let Some(own) = self.cos_latitude else {
            let farther = |at: f64, min: f64, max: f64| if at - min > max - at { min } else { max };
            let (x, y) = (farther(self.at.x, min.x, max.x), farther(self.at.y, min.y, max.y));
            return self.at.distance_squared(Position { x, y }) * (1.0 + ROUNDING);
        };
        let Position { x, y } = self.at;
        let (up, along) = ((y - min.y).max(max.y - y), (x - min.x).max(max.x - x));
        let widest = cos_latitude(0.0_f64.clamp(min.y, max.y).clamp(-90.0, 90.0));
        let sum = haversine(up.min(180.0)) + own * widest * haversine(along.min(180.0));
        arc_squared(sum * (1.0 + ROUNDING.sqrt()))
    }
}

/// Returns the unit vector of a position on Earth.
pub(super) fn unit_vector(Position { x, y }: Position) -> [f64; 3] {
    let (radius, x) = (cos_latitude(y), x.to_radians());
    [radius * cos(x), radius * sin(x), sin(y.to_radians())]
}

/// Exactly 0 at the poles, where the longitude then has no effect.
pub(super) fn cos_latitude(degrees: f64) -> f64 {
    sin((90.0 - degrees.abs()).to_radians())
}

/// Returns the smaller angle between two meridians, in degrees.
fn longitude_difference(one: f64, other: f64) -> f64 {
    let apart = (one - other).abs();
    // Each term is exact near the antimeridian.
    if apart > 180.0 { (180.0 - one.abs()) + (180.0 - other.abs()) } else { apart }
}

fn haversine(degrees: f64) -> f64 {
    let sine = sin(degrees.to_radians() / 2.0);
    sine * sine
}

/// Returns the squared length of the arc whose angle has this haversine.
fn arc_squared(haversine: f64) -> f64 {
    let arc = 2.0 * EARTH_RADIUS_M * asin(haversine.min(1.0).sqrt());
    arc * arc
}

#[cfg(test)]
pub(super) mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;

    /// Returns a position that is often at or near a pole or the antimeridian.
    pub fn on_earth(rng: &mut SmallRng) -> Position {
        let mut draw = |max: f64| {
            let sign = if rng.random() { 1.0 } else { -1.0 };
            sign * match rng.random_range(0..8) {
                0 => max,
                1 | 2 => max - 10f64.powf(rng.random_range(-9.0..1.0)),
                _ => rng.random_range(0.0..max),
            }
        };
        Position { x: draw(180.0), y: draw(90.0) }
    }

    #[test]
    fn distances_of_a_rectangle_bound_those_of_its_points() {
        let rng = &mut SmallRng::seed_from_u64(1);
        for _ in 0..50_000 {
            let (origin, point) = (Origin::new(Geometry::Earth, on_earth(rng)), on_earth(rng));
            for other in [point, on_earth(rng)] {
                let bounds = Bounds::around([point, other]).unwrap();
                let least = origin.min_distance_squared(&bounds);
                let range = least..=origin.max_distance_squared(&bounds);
                assert!(range.contains(&origin.distance_squared(point)), "{origin:?} {bounds:?}");
            }
        }
    }

    #[test]
    fn rectangle_that_reaches_a_pole_is_as_far_as_its_meridian() {
        let (at, corner) = (Position { x: 0.1, y: 51.5 }, Position { x: 0.0, y: 90.0 });
        let west = Bounds { min: Position { x: -90.0, y: 0.0 }, max: corner };
        let least = Origin::new(Geometry::Earth, at).min_distance_squared(&west).sqrt();
        let distance = Geometry::Earth.distance(at, Position { x: 0.0, ..at });
        assert!((0.999 * distance..=distance).contains(&least), "{least} of {distance}");
    }

    #[test]
    fn rectangles_of_a_circle_contain_its_border() {
        let (rng, earth) = (&mut SmallRng::seed_from_u64(2), Geometry::Earth);
        for _ in 0..50_000 {
            let (centre, point) = (on_earth(rng), on_earth(rng));
            let circle = Circle { centre, radius: earth.distance(centre, point) };
            let rectangles = earth.rectangles(earth.circle_bounds(circle));
            assert!(rectangles.iter().any(|it| it.contains(point)), "{circle:?} {point:?}");
        }
    }
}
