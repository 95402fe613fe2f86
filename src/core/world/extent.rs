//! Extent: the squares of a coarse grid that contain a group's objects. It is small, rarely changes
//! as objects move, and the members' extents merge by union.

use serde::{Deserialize, Serialize};

use super::{Bounds, Position, World};
use crate::model::time::MonotonicUs;

/// Number of grid squares along each side of the world.
const SIDE: u8 = 32;
/// Minimum time for which a square stays in the extent after it was last occupied.
const RETENTION_US: u64 = 300_000_000;

/// A set of grid squares: one bitmap per row from the bottom, with one bit per column from the
/// left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Extent([u32; SIDE as usize]);

/// Returns the coordinate at which a column or row starts.
fn edge(side: f64, at: u8) -> f64 {
    side * f64::from(at) / f64::from(SIDE)
}

/// Returns the bitmap of the columns or rows that the interval `from..=to` touches.
fn touched(side: f64, from: f64, to: f64) -> u32 {
    let touches = |at: &u8| edge(side, *at) <= to && edge(side, at + 1) >= from;
    (0..SIDE).filter(touches).fold(0, |touched, at| touched | 1 << at)
}

impl Extent {
    /// The whole world.
    pub const EVERYWHERE: Self = Self([u32::MAX; SIDE as usize]);

    /// Returns the squares that a rectangle touches.
    pub fn around(world: World, bounds: &Bounds) -> Self {
        let columns = touched(world.width, bounds.min.x, bounds.max.x);
        let rows = touched(world.height, bounds.min.y, bounds.max.y);
        let mut extent = Self::default();
        for (row, at) in extent.0.iter_mut().zip(0..) {
            *row = if rows & 1 << at == 0 { 0 } else { columns };
        }
        extent
    }

    /// Finds the occupied squares by quadtree subdivision. `is_occupied` tests a rectangle and may
    /// return false positives.
    pub fn find(world: World, mut is_occupied: impl FnMut(&Bounds) -> bool) -> Self {
        let mut extent = Self::default();
        // Regions left to test: column, row, and side length in squares.
        let mut parts = vec![(0, 0, SIDE)];
        while let Some((column, row, size)) = parts.pop() {
            let corner =
                |column, row| Position { x: edge(world.width, column), y: edge(world.height, row) };
            let bounds =
                Bounds { min: corner(column, row), max: corner(column + size, row + size) };
            if !is_occupied(&bounds) {
                continue;
            }
            if size == 1 {
                extent.0.iter_mut().skip(row.into()).take(1).for_each(|row| *row |= 1 << column);
                continue;
            }
            let half = size / 2;
            let (right, upper) = (column + half, row + half);
            parts.extend(
                [(column, row), (right, row), (column, upper), (right, upper)]
                    .map(|(column, row)| (column, row, half)),
            );
        }
        extent
    }

    /// Returns the encoding used in signatures.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.map(u32::to_be_bytes).concat()
    }

    /// Returns the union of two extents.
    #[must_use]
    pub fn union(mut self, other: &Self) -> Self {
        self.0.iter_mut().zip(other.0).for_each(|(row, other)| *row |= other);
        self
    }

    /// Returns whether two extents have a square in common.
    pub fn intersects(&self, other: &Self) -> bool {
        self.0.iter().zip(other.0).any(|(row, other)| row & other != 0)
    }

    /// Returns the squared distance from a point to the nearest square; infinite if the extent is
    /// empty.
    pub fn distance_squared(&self, world: World, point: Position) -> f64 {
        let axis_distance = |side: f64, at: u8, to: f64| {
            let nearest = to.max(edge(side, at)).min(edge(side, at + 1));
            (to - nearest).powi(2)
        };
        let rows = self.0.iter().zip(0..).filter(|(row, _)| **row != 0);
        let distances = rows.flat_map(|(row, at)| {
            let up = axis_distance(world.height, at, point.y);
            let columns = (0..SIDE).filter(move |column| row & 1 << column != 0);
            columns.map(move |column| up + axis_distance(world.width, column, point.x))
        });
        distances.fold(f64::INFINITY, f64::min)
    }
}

/// The squares that a node's objects occupied recently. Squares are added at once but removed only
/// after minutes, so an object that oscillates across an edge causes no updates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RecentExtent {
    now: Extent,
    before: Extent,
    /// Start of the period that `now` covers.
    since: MonotonicUs,
}

impl RecentExtent {
    /// Adds the current extent and returns the recent one.
    pub fn observe(&mut self, now: MonotonicUs, extent: &Extent) -> Extent {
        if now.since(self.since) >= RETENTION_US {
            (self.before, self.now, self.since) = (self.now, Extent::default(), now);
        }
        self.now = self.now.union(extent);
        self.now.union(&self.before)
    }
}

#[cfg(test)]
mod tests {
    use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};

    use super::*;

    fn squares(extent: &Extent) -> u32 {
        extent.0.iter().map(|row| row.count_ones()).sum()
    }

    /// Goal: a group that is pruned has no object in the area. Method: random objects and
    /// rectangles, including on grid edges.
    #[test]
    fn extent_covers_every_object_in_area() {
        for seed in 0..2_000 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let side = [1e-3, 1.0, 7.0, 1e9][rng.random_range(0..4)];
            let world = World { width: side, height: side * rng.random_range(0.1..3.0) };
            let mut draw = |side: f64| match rng.random_range(0..3) {
                0 => edge(side, rng.random_range(0..=SIDE)),
                _ => rng.random_range(0.0..=side),
            };
            let mut point = || Position { x: draw(world.width), y: draw(world.height) };
            let objects: Vec<_> = (0..seed % 5).map(|_| point()).collect();
            let extent =
                Extent::find(world, |bounds| objects.iter().any(|at| bounds.contains(*at)));
            let area = Bounds::around([point(), point()]).unwrap();
            let asked = Extent::around(world, &area);
            if objects.iter().any(|at| area.contains(*at)) {
                assert!(extent.intersects(&asked), "NOMAD_SEED={seed}");
            }
            let from = point();
            let nearest =
                objects.iter().map(|at| at.distance_squared(from)).fold(f64::INFINITY, f64::min);
            assert!(extent.distance_squared(world, from) <= nearest, "NOMAD_SEED={seed}");
            assert!(squares(&extent) as usize <= 4 * objects.len(), "NOMAD_SEED={seed}");
        }
    }

    #[test]
    fn recent_extent_grows_immediately_and_shrinks_after_retention() {
        let world = World { width: 32.0, height: 32.0 };
        let at = |x| {
            let point = Position { x, y: 0.5 };
            Extent::around(world, &Bounds { min: point, max: point })
        };
        let now = |minutes: u64| MonotonicUs(RETENTION_US + minutes * 60_000_000);
        let mut recent = RecentExtent::default();
        assert_eq!(recent.observe(now(0), &at(0.5)), at(0.5));
        let both = at(0.5).union(&at(9.5));
        assert_eq!(recent.observe(now(1), &at(9.5)), both);
        assert_eq!(recent.observe(now(6), &at(9.5)), both);
        assert_eq!(recent.observe(now(12), &at(9.5)), at(9.5));
        assert!(!at(0.5).intersects(&at(9.5)) && both.intersects(&at(9.5)));
    }
}
