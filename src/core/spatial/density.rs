//! Object density on a grid, for maps with too many objects to draw individually.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::world::{Position, World};

/// Number of grid squares along each side of the world.
const SIDE: u16 = 64;

/// Number of objects in each grid square.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Density {
    /// Keyed by square index, in row-major order from the bottom left. Empty squares are omitted.
    squares: BTreeMap<u16, u32>,
}

impl Density {
    /// Counts positions per square.
    pub fn from_positions(world: World, positions: impl IntoIterator<Item = Position>) -> Self {
        let at = |side: f64, coordinate: f64| {
            ((coordinate / side * f64::from(SIDE)) as u16).min(SIDE - 1)
        };
        let mut density = Self::default();
        for Position { x, y } in positions {
            let square =
                at(world.height, y - world.min.y) * SIDE + at(world.width, x - world.min.x);
            *density.squares.entry(square).or_default() += 1;
        }
        density
    }

    /// Adds another node's counts, ignoring out-of-range squares.
    pub fn add(&mut self, other: &Self) {
        for (square, count) in other.squares.range(..SIDE * SIDE) {
            let sum = self.squares.entry(*square).or_default();
            *sum = sum.saturating_add(*count);
        }
    }

    /// Scales all counts. An occupied square never drops to 0.
    pub fn scale(&mut self, by: f64) {
        for count in self.squares.values_mut() {
            *count = ((f64::from(*count) * by).round() as u32).max(1);
        }
    }

    /// Returns the total number of objects.
    pub fn total(&self) -> u64 {
        self.squares.values().map(|count| u64::from(*count)).sum()
    }

    /// Returns the counts on a grid with `side` squares per side, a power of two up to 64.
    pub fn squares(&self, side: u16) -> BTreeMap<u16, u32> {
        let size = SIDE / side.clamp(1, SIDE);
        let mut squares = BTreeMap::new();
        for (square, count) in &self.squares {
            let (row, column) = (square / SIDE / size, square % SIDE / size);
            let sum: &mut u32 = squares.entry(row * side + column).or_default();
            *sum = sum.saturating_add(*count);
        }
        squares
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn density_counts_per_square_including_upper_border() {
        let world = World::plane(64.0, 128.0);
        let positions = [(0.5, 1.0), (0.9, 0.0), (64.0, 128.0), (1.0, 2.0)];
        let positions = positions.map(|(x, y)| Position { x, y });
        let mut density = Density::from_positions(world, positions);
        assert_eq!(density.squares(64), [(0, 2), (65, 1), (4095, 1)].into());
        assert_eq!(density.squares(2), [(0, 3), (3, 1)].into());
        let strange = Density { squares: [(0, 1), (u16::MAX, 7)].into() };
        density.add(&strange);
        assert_eq!((density.total(), density.squares(1)), (5, [(0, 5)].into()));
        density.scale(0.4);
        assert_eq!(density.squares(64), [(0, 1), (65, 1), (4095, 1)].into());
    }
}
