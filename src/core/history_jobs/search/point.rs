//! Positions as Cartesian points. A distance then needs no trigonometry, and a mean is right across the antimeridian.

use std::{
    ops::{Add, Mul, Sub},
    sync::LazyLock,
};

use crate::{
    model::position::Position,
    world::{EARTH_RADIUS_M, Geometry},
};

/// Up to this length, a chord differs from its arc by a millimetre.
const CHORD_EXACT_M: f64 = 10_000.0;
/// A mean on Earth is rounded to a centimetre.
const STEPS_PER_DEGREE: f64 = 1e7;
/// Up to this length, comparing all pairs is faster than a selection, whose branches noise makes unpredictable.
const RANKED_LEN_MAX: usize = 16;

/// On Earth, in metres from its centre.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Point {
    x: f64,
    y: f64,
    z: f64,
}

/// Returns the lower median; 0 for no numbers.
#[inline]
pub(super) fn median(numbers: &mut [f64]) -> f64 {
    let Some(middle) = numbers.len().checked_sub(1).map(|last| last / 2) else { return 0.0 };
    if numbers.len() > RANKED_LEN_MAX {
        return *numbers.select_nth_unstable_by(middle, f64::total_cmp).1;
    }
    let rank = |number: f64| numbers.iter().filter(|it| **it < number).count();
    let lower = numbers.iter().map(|&it| if rank(it) <= middle { it } else { f64::MIN });
    lower.fold(f64::MIN, f64::max)
}

/// Returns the sine and the cosine of -180 to 180 degrees, from those of the nearest whole degree and a Taylor series for the rest.
/// That takes less than half the time of `libm::sincos`.
#[inline]
fn sin_cos(degrees: f64) -> (f64, f64) {
    static WHOLE: LazyLock<[(f64, f64); 361]> =
        LazyLock::new(|| std::array::from_fn(|it| libm::sincos((it as f64 - 180.0).to_radians())));
    let index = ((degrees + 180.5) as u16).min(360);
    let (sin, cos) = WHOLE.get(usize::from(index)).copied().unwrap_or_default();
    let rest = (degrees - (f64::from(index) - 180.0)).to_radians();
    let square = rest * rest;
    let sin_rest = rest + rest * square * (-1.0 / 6.0 + square * (1.0 / 120.0));
    let cos_rest = 1.0 + square * (-0.5 + square * (1.0 / 24.0 - square * (1.0 / 720.0)));
    (sin * cos_rest + cos * sin_rest, cos * cos_rest - sin * sin_rest)
}

impl Point {
    #[inline]
    pub fn of(geometry: Geometry, at: Position) -> Self {
        if geometry == Geometry::Plane {
            return Self { x: at.x, y: at.y, z: 0.0 };
        }
        let (sin_lon, cos_lon) = sin_cos(at.x);
        let (sin_lat, cos_lat) = sin_cos(at.y);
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

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;

    #[test]
    fn sine_and_cosine_are_those_of_the_library() {
        let mut rng = SmallRng::seed_from_u64(1);
        let random = (0..10_000).map(|_| rng.random_range(-180.0..=180.0));
        for degrees in random.chain((-360..=360).map(|halves| f64::from(halves) / 2.0)) {
            let (sin, cos) = sin_cos(degrees);
            let expected = libm::sincos(degrees.to_radians());
            assert!((sin - expected.0).abs().max((cos - expected.1).abs()) < 1e-15, "{degrees}");
        }
    }

    #[test]
    fn median_is_the_lower_middle_of_the_sorted_numbers() {
        let mut rng = SmallRng::seed_from_u64(1);
        for len in (0..=2 * RANKED_LEN_MAX).cycle().take(1_000) {
            let mut numbers = Vec::from_iter((0..len).map(|_| f64::from(rng.random_range(-5..5))));
            let found = median(&mut numbers.clone());
            numbers.sort_by(f64::total_cmp);
            let expected = numbers.get(len.saturating_sub(1) / 2).copied().unwrap_or(0.0);
            assert_eq!(found, expected, "{numbers:?}");
        }
    }
}
