//! How many objects stand where: for a map, when there are too many to draw each of them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::world::{Position, World};

/// How many squares there are along each side of the world.
const SIDE: u16 = 64;

/// How many objects stand in each square of the world.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Density {
    /// By the number of the square: row by row from the bottom, from the left. None has 0.
    squares: BTreeMap<u16, u32>,
}

impl Density {
    /// Counts objects.
    pub fn from_positions(world: World, positions: impl IntoIterator<Item = Position>) -> Self {
        let at = |side: f64, coordinate: f64| {
            ((coordinate / side * f64::from(SIDE)) as u16).min(SIDE - 1)
        };
        let mut density = Self::default();
        for Position { x, y } in positions {
            let square = at(world.height, y) * SIDE + at(world.width, x);
            *density.squares.entry(square).or_default() += 1;
        }
        density
    }

    /// Adds what somebody else has counted. Squares that there are not are left out.
    pub fn add(&mut self, other: &Self) {
        for (square, count) in other.squares.range(..SIDE * SIDE) {
            let sum = self.squares.entry(*square).or_default();
            *sum = sum.saturating_add(*count);
        }
    }

    /// Multiplies all numbers. What was there does not vanish.
    pub fn scale(&mut self, by: f64) {
        for count in self.squares.values_mut() {
            *count = ((f64::from(*count) * by).round() as u32).max(1);
        }
    }

    /// Returns how many objects there are.
    pub fn total(&self) -> u64 {
        self.squares.values().map(|count| u64::from(*count)).sum()
    }

    /// Returns the numbers on a grid of so many squares along each side: one of 1, 2, 4 and so on up to 64.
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
        let world = World { width: 64.0, height: 128.0 };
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
