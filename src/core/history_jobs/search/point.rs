//! Positions as Cartesian points. A distance then needs no trigonometry, and a mean is right across the antimeridian.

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
        let [x, y, z] = [self.x - other.x, self.y - other.y, self.z - other.z];
        let chord = (x * x + y * y + z * z).sqrt();
        match geometry {
            Geometry::Earth if chord > CHORD_EXACT_M => {
                2.0 * EARTH_RADIUS_M * libm::asin((chord / (2.0 * EARTH_RADIUS_M)).min(1.0))
            }
            _ => chord,
        }
    }

    /// Returns the point at this fraction of the way to another.
    pub fn towards(self, other: Self, fraction: f64) -> Self {
        let between = |own: f64, other: f64| own + (other - own) * fraction;
        Self {
            x: between(self.x, other.x),
            y: between(self.y, other.y),
            z: between(self.z, other.z),
        }
    }
}
