//! The world, a rectangle on a plane or the Earth: positions, distances, the groups' cells, query
//! areas and extents.

mod area;
mod cells;
mod corridors;
mod earth_cells;
mod extent;
mod geojson;
mod geometry;
mod guards;
mod intersection;
mod near;
mod outline;
mod polygons;
mod ring_defects;
mod shape;
mod sides;
mod simple_polygon;
mod speed;
mod steps;

pub use crate::model::position::Position;
pub use area::{AREA_BYTES_MAX, Area, AreaError};
pub use cells::{Cell, Cells, Site};
pub use extent::{Extent, Overlap, RecentExtent};
pub use geojson::is_geojson_type;
pub use geometry::{EARTH_RADIUS_M, Geometry, Origin};
pub use intersection::PreparedArea;
#[doc(hidden)]
pub use outline::Outline;
pub use polygons::{SMALL_VERTICES_MAX, VERTICES_MAX};
pub use shape::{Bounds, Circle, Shape};
pub use steps::{STEPS_MAX, StepBudget};

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Maximum width and height of a world, and maximum magnitude of its origin.
pub const SIDE_MAX: f64 = 1e9;

impl Position {
    /// Returns the squared distance between two positions on a plane. See also [`Geometry::distance`].
    pub fn distance_squared(self, other: Position) -> f64 {
        (self.x - other.x).powi(2) + (self.y - other.y).powi(2)
    }

    /// Returns [`Geometry::is_nearer_by_margin`] on a plane.
    pub fn is_nearer_by_margin(self, site: Position, than: Position, margin: f64) -> bool {
        Geometry::Plane.is_nearer_by_margin(self, (site, than), margin)
    }
}

/// The valid positions, and how distances between them are measured.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct World {
    /// The kind of world.
    pub geometry: Geometry,
    /// The corner with the minimum x and y.
    pub min: Position,
    /// The size along x.
    pub width: f64,
    /// The size along y.
    pub height: f64,
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { geometry, min, width, height } = *self;
        match geometry {
            Geometry::Earth => f.write_str("the Earth"),
            Geometry::Plane if min == Position::default() => write!(f, "{width} x {height}"),
            Geometry::Plane => write!(f, "{width} x {height} from ({}, {})", min.x, min.y),
        }
    }
}

/// A point that is outside the world or NaN.
#[derive(Debug, Clone, Copy, PartialEq, Error)]
pub struct PositionError {
    /// The rejected x coordinate.
    pub x: f64,
    /// The rejected y coordinate.
    pub y: f64,
    /// The world's width.
    pub width: f64,
    /// The world's height.
    pub height: f64,
    geometry: Geometry,
    min: Position,
}

impl fmt::Display for PositionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { x, y, width, height, geometry, min } = *self;
        let is_on_earth = |x, y| World::EARTH.bounds().contains(Position { x, y });
        if geometry == Geometry::Plane {
            let Position { x: left, y: bottom } = min;
            let (right, top) = (left + width, bottom + height);
            write!(f, "the position ({x}, {y}) is not in the world, which reaches from ")?;
            write!(f, "({left}, {bottom}) to ({right}, {top})")?;
            let advice = "; longitudes and latitudes need a network with node.world.kind: earth";
            return f.write_str(if is_on_earth(x, y) { advice } else { "" });
        }
        write!(f, "the position ({x}, {y}) is not on Earth: ")?;
        f.write_str("x is the longitude, -180 to 180, and y the latitude, -90 to 90")?;
        if is_on_earth(y, x) {
            write!(f, "; they may be swapped, so try ({y}, {x})")
        } else if is_on_earth(x - 360.0, y) && x <= 360.0 {
            f.write_str("; subtract 360 from a longitude above 180")
        } else if x.abs().max(y.abs()) > 1_000.0 {
            f.write_str(
                "; these may be projected or scaled coordinates, so convert them to degrees",
            )
        } else {
            Ok(())
        }
    }
}

impl World {
    /// The Earth, in degrees of longitude and latitude.
    pub const EARTH: Self = Self {
        geometry: Geometry::Earth,
        min: Position { x: -180.0, y: -90.0 },
        width: 360.0,
        height: 180.0,
    };

    /// Returns the plane from (0, 0) to (`width`, `height`).
    pub const fn plane(width: f64, height: f64) -> Self {
        Self { geometry: Geometry::Plane, min: Position { x: 0.0, y: 0.0 }, width, height }
    }

    /// Returns the rectangle of the valid positions.
    pub fn bounds(self) -> Bounds {
        let Self { min, width, height, .. } = self;
        Bounds { min, max: Position { x: min.x + width, y: min.y + height } }
    }

    /// Returns the centre of that rectangle.
    pub fn centre(self) -> Position {
        Position { x: self.min.x + self.width / 2.0, y: self.min.y + self.height / 2.0 }
    }

    /// Returns a position that is uniformly random if `seed` is, on a grid of 10,000 by 10,000.
    pub fn random_position(self, seed: u64) -> Position {
        const STEPS: u64 = 10_000;
        let part = |size: f64, step: u64| size * (step % STEPS) as f64 / STEPS as f64;
        Position {
            x: self.min.x + part(self.width, seed),
            y: self.min.y + part(self.height, seed / STEPS),
        }
    }

    /// Returns whether a node can be configured with this world.
    pub fn is_valid(self) -> bool {
        let Self { geometry, min, width, height } = self;
        match geometry {
            Geometry::Earth => self == Self::EARTH,
            Geometry::Plane => {
                [width, height].into_iter().all(|side| side > 0.0 && side <= SIDE_MAX)
                    && [min.x, min.y].into_iter().all(|at| at.abs() <= SIDE_MAX)
            }
        }
    }

    /// Validates a point. The world includes its border.
    ///
    /// # Errors
    /// Fails if the point is outside the world or a coordinate is NaN.
    pub fn position(self, x: f64, y: f64) -> Result<Position, PositionError> {
        let (Self { geometry, min, width, height }, at) = (self, Position { x, y });
        match self.bounds().contains(at) {
            true => Ok(at),
            false => Err(PositionError { x, y, width, height, geometry, min }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_outside_world_is_rejected() {
        let world = World::plane(10.0, 5.0);
        assert!(world.position(0.0, 0.0).is_ok());
        assert!(world.position(10.0, 5.0).is_ok());
        for (x, y) in [(-0.1, 1.0), (10.1, 1.0), (1.0, 5.1), (f64::NAN, 1.0), (1.0, f64::INFINITY)]
        {
            assert!(world.position(x, y).is_err(), "({x}, {y})");
        }
    }

    #[test]
    fn error_on_earth_suggests_the_cause() {
        let text = |x, y| World::EARTH.position(x, y).unwrap_err().to_string();
        assert!(text(35.7, 139.7).ends_with("swapped, so try (139.7, 35.7)"));
        assert!(text(286.0, 40.7).ends_with("subtract 360 from a longitude above 180"));
        assert!(text(-13_358.3, 6_710_219.0).ends_with("convert them to degrees"));
        assert!(text(f64::NAN, 0.0).ends_with("-90 to 90"));
        assert!(World::EARTH.position(-180.0, 90.0).is_ok());
    }

    #[test]
    fn plane_may_have_a_negative_origin() {
        let world = World { min: Position { x: -5.0, y: -1.0 }, ..World::plane(10.0, 2.0) };
        assert!(world.position(-5.0, 1.0).is_ok());
        let text = world.position(5.5, 0.0).unwrap_err().to_string();
        assert!(text.contains("reaches from (-5, -1) to (5, 1); longitudes"), "{text}");
        let text = world.position(500.0, 0.0).unwrap_err().to_string();
        assert!(text.ends_with("reaches from (-5, -1) to (5, 1)"), "{text}");
    }
}
