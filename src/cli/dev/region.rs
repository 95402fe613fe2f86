//! The part of the world that the demo fills.

use nomad_core::world::{Bounds, Geometry, Position, World};

/// From London to Vienna, and from Milan to Hamburg.
const EUROPE: Bounds =
    Bounds { min: Position { x: -1.0, y: 44.0 }, max: Position { x: 18.0, y: 55.0 } };
/// A square kilometre around Hyde Park in London.
const PARK: Bounds =
    Bounds { min: Position { x: -0.172, y: 51.503 }, max: Position { x: -0.1575, y: 51.512 } };

#[derive(Debug, Clone, Copy)]
pub(super) struct Region {
    pub geometry: Geometry,
    bounds: Bounds,
}

impl Region {
    /// Returns all of a plane, or a part of Europe.
    pub(super) fn of(world: World) -> Self {
        let bounds = if world.geometry == Geometry::Earth { EUROPE } else { world.bounds() };
        Self { geometry: world.geometry, bounds }
    }

    /// Returns where the game is played.
    pub(super) fn arena(self) -> Bounds {
        if self.geometry == Geometry::Earth { PARK } else { self.bounds }
    }

    /// The inverse of [`at`](Self::at).
    pub(super) fn fractions(self, Position { x, y }: Position) -> Position {
        let Bounds { min, max } = self.bounds;
        Position { x: (x - min.x) / (max.x - min.x), y: (y - min.y) / (max.y - min.y) }
    }

    /// Returns the point at these fractions of the width and the height.
    pub(super) fn at(self, x: f64, y: f64) -> Position {
        let Bounds { min, max } = self.bounds;
        let between = |min: f64, max: f64, fraction: f64| (min + fraction * (max - min)).min(max);
        Position { x: between(min.x, max.x, x), y: between(min.y, max.y, y) }
    }
}
