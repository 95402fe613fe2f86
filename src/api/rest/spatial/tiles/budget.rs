//! Limits the work of drawing the shapes of a tile, and with it the tile's size.

use nomad_core::world::VERTICES_MAX;

/// About as many as 16 MiB of GeoJSON have. The size of the values is no bound, since a point with a radius becomes 64.
pub const TILE_VERTICES_MAX: usize = 10 * VERTICES_MAX;

pub struct DrawingBudget<'a> {
    vertices_left: usize,
    has_time: &'a dyn Fn() -> bool,
    has_refused: bool,
}

impl<'a> DrawingBudget<'a> {
    pub fn new(has_time: &'a dyn Fn() -> bool) -> Self {
        Self { vertices_left: TILE_VERTICES_MAX, has_time, has_refused: false }
    }

    /// Returns whether another shape or part may be drawn. The last one may exceed the limit.
    pub fn admit(&mut self) -> bool {
        self.has_refused |= self.vertices_left == 0 || !(self.has_time)();
        !self.has_refused
    }

    pub fn charge(&mut self, vertices: usize) {
        self.vertices_left = self.vertices_left.saturating_sub(vertices);
    }

    /// Returns whether something was left out.
    pub fn has_refused(&self) -> bool {
        self.has_refused
    }
}
