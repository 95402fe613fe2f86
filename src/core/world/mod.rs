//! Geometry of the virtual world, a rectangle from (0, 0) to (width, height): positions, the
//! groups' cells, query areas and extents.

mod area;
mod cells;
mod extent;

pub use area::{Area, AreaError, Bounds, Circle, Shape};
pub use cells::{Cell, Cells, Site};
pub use extent::{Extent, RecentExtent};

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// A point in the world.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct Position {
    /// From 0 to the world's width.
    pub x: f64,
    /// From 0 to the world's height.
    pub y: f64,
}

impl Position {
    /// Returns the squared distance between two positions.
    pub fn distance_squared(self, other: Position) -> f64 {
        (self.x - other.x).powi(2) + (self.y - other.y).powi(2)
    }

    /// Returns whether `site` is nearer than `than` by the fraction `margin` of the distance
    /// (`spatial.margin`). A node or an object changes groups only then; this hysteresis prevents
    /// flapping along a border.
    pub fn is_nearer_by_margin(self, site: Position, than: Position, margin: f64) -> bool {
        self.distance_squared(site) < (1.0 - margin).powi(2) * self.distance_squared(than)
    }

    /// Former name of [`distance_squared`](Self::distance_squared).
    #[deprecated(since = "0.2.0", note = "renamed to `distance_squared`")]
    pub fn square_to(self, other: Position) -> f64 {
        self.distance_squared(other)
    }

    /// Former name of [`is_nearer_by_margin`](Self::is_nearer_by_margin).
    #[deprecated(since = "0.2.0", note = "renamed to `is_nearer_by_margin`")]
    pub fn is_well_nearer(self, site: Position, than: Position, margin: f64) -> bool {
        self.is_nearer_by_margin(site, than, margin)
    }
}

/// The dimensions of the world.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct World {
    /// The size along x.
    pub width: f64,
    /// The size along y.
    pub height: f64,
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} x {}", self.width, self.height)
    }
}

/// A point that is outside the world or NaN.
#[derive(Debug, Clone, Copy, PartialEq, Error)]
#[error(
    "the position ({x}, {y}) is not in the world, which reaches from (0, 0) to ({width}, {height})"
)]
pub struct PositionError {
    /// The rejected x coordinate.
    pub x: f64,
    /// The rejected y coordinate.
    pub y: f64,
    /// The world's width.
    pub width: f64,
    /// The world's height.
    pub height: f64,
}

impl World {
    /// Validates a point. The world includes its border.
    ///
    /// # Errors
    /// Fails if the point is outside the world or a coordinate is NaN.
    pub fn position(self, x: f64, y: f64) -> Result<Position, PositionError> {
        let World { width, height } = self;
        if (0.0..=width).contains(&x) && (0.0..=height).contains(&y) {
            Ok(Position { x, y })
        } else {
            Err(PositionError { x, y, width, height })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_outside_world_is_rejected() {
        let world = World { width: 10.0, height: 5.0 };
        assert!(world.position(0.0, 0.0).is_ok());
        assert!(world.position(10.0, 5.0).is_ok());
        for (x, y) in [(-0.1, 1.0), (10.1, 1.0), (1.0, 5.1), (f64::NAN, 1.0), (1.0, f64::INFINITY)]
        {
            assert!(world.position(x, y).is_err(), "({x}, {y})");
        }
    }
}
