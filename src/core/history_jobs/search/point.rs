//! Positions as Cartesian points. A distance then needs no trigonometry, and a mean is right across the antimeridian.

use std::ops::{Add, Mul, Sub};

use crate::{
    model::position::Position,
    world::{EARTH_RADIUS_M, Geometry},
};

/// Up to this length, a chord differs from its arc by a millimetre.
const CHORD_EXACT_M: f64 = 10_000.0;
/// A mean on Earth is rounded to a centimetre.
const STEPS_PER_DEGREE: f64 = 1e7;

/// On Earth, in metres from its centre.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Point {
    x: f64,
    y: f64,
    z: f64,
}

/// Returns the lower median; 0 for no numbers.
pub(super) fn median(numbers: &mut [f64]) -> f64 {
    let middle = numbers.len().checked_sub(1).map(|last| last / 2);
    middle.map_or(0.0, |middle| *numbers.select_nth_unstable_by(middle, f64::total_cmp).1)
}

impl Point {
    pub fn of(geometry: Geometry, at: Position) -> Self {
        if geometry == Geometry::Plane {
            return Self { x: at.x, y: at.y, z: 0.0 };
        }
        let (sin_lon, cos_lon) = libm::sincos(at.x.to_radians());
        let (sin_lat, cos_lat) = libm::sincos(at.y.to_radians());
        let parallel = EARTH_RADIUS_M * cos_lat;
        Self { x: parallel * cos_lon, y: parallel * sin_lon, z: EARTH_RADIUS_M * sin_lat }
    }

    pub fn position(self, geometry: Geometry) -> Position {
        let Self { x, y, z } = self;
        let degrees =
            |angle: f64| (angle.to_degrees() * STEPS_PER_DEGREE).round() / STEPS_PER_DEGREE;
        match geometry {
            Geometry::Plane => Position { x, y },
            Geometry::Earth => Position {
                x: degrees(libm::atan2(y, x)),
                y: degrees(libm::atan2(z, libm::hypot(x, y))),
            },
        }
    }

    /// On Earth, along the great circle.
    pub fn distance(self, other: Self, geometry: Geometry) -> f64 {
        let chord = (self - other).length();
        match geometry {
            Geometry::Earth if chord > CHORD_EXACT_M => {
                2.0 * EARTH_RADIUS_M * libm::asin((chord / (2.0 * EARTH_RADIUS_M)).min(1.0))
            }
            _ => chord,
        }
    }

    /// Returns the point at this fraction of the way to another.
    pub fn towards(self, other: Self, fraction: f64) -> Self {
        self + (other - self) * fraction
    }

    pub fn dot(self, other: Self) -> f64 {
        self.x * other.x + self.y * other.y + self.z * other.z
    }

    pub fn length(self) -> f64 {
        self.dot(self).sqrt()
    }

    /// The mean of equal points is exact.
    pub fn mean(mut points: impl ExactSizeIterator<Item = Self>) -> Option<Self> {
        let count = points.len() as f64;
        let first = points.next()?;
        Some(first + points.fold(Self::default(), |sum, it| sum + (it - first)) * count.recip())
    }

    /// Returns the median of each coordinate.
    pub fn median<const N: usize>(points: [Self; N]) -> Self {
        let middle = |coordinate: fn(Self) -> f64| median(&mut points.map(coordinate));
        Self { x: middle(|it| it.x), y: middle(|it| it.y), z: middle(|it| it.z) }
    }
}

impl Add for Point {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { x: self.x + other.x, y: self.y + other.y, z: self.z + other.z }
    }
}

impl Sub for Point {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self { x: self.x - other.x, y: self.y - other.y, z: self.z - other.z }
    }
}

impl Mul<f64> for Point {
    type Output = Self;

    fn mul(self, factor: f64) -> Self {
        Self { x: self.x * factor, y: self.y * factor, z: self.z * factor }
    }
}
