//! The part of the world that the demo fills.

use nomad_core::world::{Bounds, Geometry, Position, World};

/// Inner London: about 17 km each way, on both sides of the prime meridian.
const CITY: Bounds =
    Bounds { min: Position { x: -0.22, y: 51.44 }, max: Position { x: 0.02, y: 51.59 } };

#[derive(Debug, Clone, Copy)]
pub(super) struct Region {
    pub geometry: Geometry,
    bounds: Bounds,
}

impl Region {
    /// Returns all of a plane, or one city of the Earth.
    pub(super) fn of(world: World) -> Self {
        let bounds = if world.geometry == Geometry::Earth { CITY } else { world.bounds() };
        Self { geometry: world.geometry, bounds }
    }

    /// Returns the point at these fractions of the width and the height.
    pub(super) fn at(self, x: f64, y: f64) -> Position {
        let Bounds { min, max } = self.bounds;
        let between = |min: f64, max: f64, fraction: f64| (min + fraction * (max - min)).min(max);
        Position { x: between(min.x, max.x, x), y: between(min.y, max.y, y) }
    }
}
