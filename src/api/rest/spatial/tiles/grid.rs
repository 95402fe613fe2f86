//! The grid of tiles: Web Mercator on Earth. On a plane, tile 0/0/0 is the square from the world's lowest corner that
//! covers the world.

use std::f64::consts::{PI, TAU};

use nomad_core::world::{Bounds, Geometry, Position, World};

/// The side of a tile in its own coordinates, whose y grows downwards.
pub const EXTENT: f64 = 4096.0;
/// A tile also has what lies this far outside, so that symbols and outlines are not cut at its edge.
pub const BUFFER: f64 = 64.0;
pub const ZOOM_MAX: u32 = 24;

#[derive(Debug, Clone, Copy)]
pub struct Tile {
    pub world: World,
    /// The number of tiles along each side of the world.
    count: f64,
    column: f64,
    row: f64,
}

impl Tile {
    /// Parses `z/x/y`.
    pub fn parse(world: World, text: &str) -> Option<Self> {
        let numbers: Vec<u32> =
            text.split('/').map(|part| part.parse().ok()).collect::<Option<_>>()?;
        let [zoom @ ..=ZOOM_MAX, column, row] = *numbers else { return None };
        let count = 1_u32 << zoom;
        (column.max(row) < count).then(|| Self {
            world,
            count: count.into(),
            column: column.into(),
            row: row.into(),
        })
    }

    /// Converts a position in the world to the tile's coordinates.
    pub fn project(&self, Position { x, y }: Position) -> Position {
        let right = (x - self.world.min.x) / self.world_side();
        let down = match self.world.geometry {
            Geometry::Earth => 0.5 - y.to_radians().tan().asinh() / TAU,
            Geometry::Plane => 1.0 - (y - self.world.min.y) / self.world_side(),
        };
        Position {
            x: (right * self.count - self.column) * EXTENT,
            y: (down * self.count - self.row) * EXTENT,
        }
    }

    /// The inverse of `project`, limited to the grid.
    fn unproject(&self, x: f64, y: f64) -> Position {
        let right = ((self.column + x / EXTENT) / self.count).clamp(0.0, 1.0);
        let down = ((self.row + y / EXTENT) / self.count).clamp(0.0, 1.0);
        let y = match self.world.geometry {
            Geometry::Earth => (PI - TAU * down).sinh().atan().to_degrees(),
            Geometry::Plane => self.world.min.y + (1.0 - down) * self.world_side(),
        };
        Position { x: self.world.min.x + right * self.world_side(), y }
    }

    fn world_side(&self) -> f64 {
        self.world.width.max(self.world.height)
    }

    /// Returns the part of the world that a square in the tile's coordinates covers.
    pub fn square(&self, left: f64, top: f64, side: f64) -> Bounds {
        Bounds { min: self.unproject(left, top + side), max: self.unproject(left + side, top) }
    }

    /// Returns the part of the world that the tile and its buffer cover.
    pub fn bounds(&self) -> Bounds {
        self.square(-BUFFER, -BUFFER, EXTENT + 2.0 * BUFFER)
    }
}
