//! Extent: the squares of a quadtree that contain a group's objects. It is small, rarely changes as
//! objects move, and the members' extents merge by union.
//!
//! The smallest squares are numbered along the Z-order curve, so that any square is a range of
//! numbers. An extent may contain more squares than are occupied, but never fewer.

use std::{cmp::Reverse, collections::BinaryHeap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{Bounds, Geometry, Origin, Position, World};
use crate::model::time::MonotonicUs;

/// Maximum number of ranges in an extent that is sent to another node.
const RANGES_MAX: usize = 40;
/// Maximum number of squares of one size that are divided further.
const DIVIDED_MAX: usize = 256;
/// The depth of the quadtree on a plane: 32 by 32 squares.
const PLANE_DEPTH: u32 = 5;
/// The depth on Earth, where a square is 611 m high and at most 1,222 m wide.
const EARTH_DEPTH: u32 = 15;
/// Minimum time for which a square stays in the extent after it was last occupied.
const RETENTION_US: u64 = 300_000_000;

/// The numbers of the first and the last of consecutive smallest squares.
type Range = (u32, u32);

/// A set of squares. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "Vec<Range>", into = "Vec<Range>")]
pub struct Extent(Arc<[Range]>); // invariant: sorted, with gaps between them

/// How much of a square belongs to a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overlap {
    /// Nothing of it does.
    None,
    /// Some or all of it may.
    Partial,
    /// All of it does, or it is not worth dividing.
    Whole,
}

impl Overlap {
    /// Returns `Partial` or `None`.
    pub fn partial_if(may_overlap: bool) -> Self {
        if may_overlap { Self::Partial } else { Self::None }
    }
}

/// A node of the quadtree.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Square {
    level: u32,
    column: u32,
    row: u32,
    /// Its number among the squares of its level.
    number: u32,
}

fn depth(world: World) -> u32 {
    match world.geometry {
        Geometry::Plane => PLANE_DEPTH,
        Geometry::Earth => EARTH_DEPTH,
    }
}

impl Square {
    fn children(self) -> [Self; 4] {
        [0, 1, 2, 3].map(|index| Self {
            level: self.level + 1,
            column: 2 * self.column + index % 2,
            row: 2 * self.row + index / 2,
            number: 4 * self.number + index,
        })
    }

    fn range(self, world: World) -> Range {
        let shift = 2 * (depth(world) - self.level);
        (self.number << shift, ((self.number + 1) << shift) - 1)
    }

    fn bounds(self, world: World) -> Bounds {
        let count = f64::from(1 << self.level);
        let corner = |by: u32| Position {
            x: world.min.x + world.width * f64::from(self.column + by) / count,
            y: world.min.y + world.height * f64::from(self.row + by) / count,
        };
        Bounds { min: corner(0), max: corner(1) }
    }
}

impl From<Vec<Range>> for Extent {
    fn from(ranges: Vec<Range>) -> Self {
        Self::from_ranges(ranges).coarsened()
    }
}

impl From<Extent> for Vec<Range> {
    fn from(extent: Extent) -> Self {
        extent.coarsened().0.to_vec()
    }
}

impl Extent {
    /// Returns the whole world.
    pub fn everywhere() -> Self {
        Self(Arc::new([(0, u32::MAX)]))
    }

    /// Returns the width and height of the smallest squares.
    pub fn resolution(world: World) -> (f64, f64) {
        let count = f64::from(1 << depth(world));
        (world.width / count, world.height / count)
    }

    /// Returns the squares that a rectangle touches.
    pub fn around(world: World, bounds: &Bounds) -> Self {
        Self::find(world, |square| Overlap::partial_if(square.touches(bounds)))
    }

    /// Finds the squares of a set by dividing those that it overlaps partially.
    pub fn find(world: World, mut overlap: impl FnMut(&Bounds) -> Overlap) -> Self {
        let (mut found, mut squares) = (Vec::new(), vec![Square::default()]);
        for level in 0..=depth(world) {
            squares.retain(|square| {
                let overlap = overlap(&square.bounds(world));
                found.extend((overlap == Overlap::Whole).then_some(*square));
                overlap == Overlap::Partial
            });
            if level == depth(world) || squares.len() > DIVIDED_MAX {
                break;
            }
            squares = squares.into_iter().flat_map(Square::children).collect();
        }
        Self::from_ranges(found.into_iter().chain(squares).map(|it| it.range(world)).collect())
    }

    fn from_ranges(mut ranges: Vec<Range>) -> Self {
        ranges.retain(|(first, last)| first <= last);
        ranges.sort_unstable();
        ranges.dedup_by(|next, merged| {
            let is_adjacent = next.0 <= merged.1.saturating_add(1);
            if is_adjacent {
                merged.1 = merged.1.max(next.1);
            }
            is_adjacent
        });
        Self(ranges.into())
    }

    /// Fills the smallest gaps, until the extent fits into a message.
    #[must_use]
    pub fn coarsened(self) -> Self {
        let Some(excess) = self.0.len().checked_sub(RANGES_MAX) else { return self };
        let pairs = self.0.iter().zip(self.0.iter().skip(1));
        let mut gaps: Vec<_> = pairs.map(|(before, after)| (before.1, after.0)).collect();
        gaps.sort_by_key(|(first, last)| last - first);
        Self::from_ranges(gaps.into_iter().take(excess).chain(self.0.iter().copied()).collect())
    }

    /// Returns the encoding used in signatures.
    pub fn to_bytes(&self) -> Vec<u8> {
        let ranges = Vec::from(self.clone());
        let numbers = ranges.iter().flat_map(|(first, last)| [*first, *last]);
        [ranges.len() as u32].into_iter().chain(numbers).flat_map(u32::to_be_bytes).collect()
    }

    /// Returns the union of two extents.
    #[must_use]
    pub fn union(self, other: &Self) -> Self {
        Self::from_ranges([&*self.0, &*other.0].concat())
    }

    /// Returns the squares that both extents have.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let common = self.0.iter().flat_map(|(first, last)| {
            let later = other.0.iter().skip(other.0.partition_point(|range| range.1 < *first));
            later
                .take_while(move |range| range.0 <= *last)
                .map(move |it| (it.0.max(*first), it.1.min(*last)))
        });
        Self::from_ranges(common.collect())
    }

    fn overlap(&self, world: World, square: Square) -> Overlap {
        let (first, last) = square.range(world);
        match self.0.get(self.0.partition_point(|range| range.1 < first)) {
            Some(range) if range.0 <= first && last <= range.1 => Overlap::Whole,
            range => Overlap::partial_if(range.is_some_and(|range| range.0 <= last)),
        }
    }

    /// Returns whether one of the squares touches one of the rectangles.
    pub fn touches(&self, world: World, rectangles: &[Bounds]) -> bool {
        self.touches_within(world, rectangles, Square::default())
    }

    fn touches_within(&self, world: World, rectangles: &[Bounds], square: Square) -> bool {
        let (overlap, bounds) = (self.overlap(world, square), square.bounds(world));
        let touches = |child| self.touches_within(world, rectangles, child);
        overlap != Overlap::None
            && rectangles.iter().any(|rectangle| rectangle.touches(&bounds))
            && (overlap == Overlap::Whole || square.children().into_iter().any(touches))
    }

    /// Returns a lower bound of the squared distance from a point to the squares; infinite if the
    /// extent is empty.
    pub fn distance_squared(&self, world: World, point: Position) -> f64 {
        let origin = Origin::new(world.geometry, point);
        let entry = |square: Square| {
            let overlap = self.overlap(world, square);
            // The bit patterns of non-negative floats sort like the numbers.
            let distance = || origin.min_distance_squared(&square.bounds(world)).to_bits();
            (overlap != Overlap::None)
                .then(|| Reverse((distance(), overlap == Overlap::Partial, square)))
        };
        let mut nearest = BinaryHeap::from_iter(entry(Square::default()));
        while let Some(Reverse((distance, is_partial, square))) = nearest.pop() {
            let distance = f64::from_bits(distance);
            // Dividing a square that is small for its distance would hardly raise the bound.
            let is_small = || {
                let Bounds { min, max } = square.bounds(world);
                100.0 * world.geometry.distance_squared(min, max) < distance
            };
            if !is_partial || square.level >= PLANE_DEPTH && is_small() {
                return distance;
            }
            nearest.extend(square.children().into_iter().filter_map(entry));
        }
        f64::INFINITY
    }
}

/// The squares that a node's objects occupied recently. Squares are added at once but removed only
/// after minutes, so an object that oscillates across an edge causes no updates.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RecentExtent {
    now: Extent,
    /// The union of `now` and of the previous period's squares.
    recent: Extent,
    /// Start of the period that `now` covers.
    since: MonotonicUs,
}

impl RecentExtent {
    /// Adds the current extent and returns the recent one.
    pub fn observe(&mut self, now: MonotonicUs, extent: &Extent) -> Extent {
        if now.since(self.since) >= RETENTION_US {
            (self.recent, self.since) = (std::mem::take(&mut self.now), now);
        }
        for squares in [&mut self.now, &mut self.recent] {
            *squares = std::mem::take(squares).union(extent).coarsened();
        }
        self.recent.clone()
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;
    use crate::world::geometry::tests::on_earth;

    fn squares(extent: &Extent) -> u32 {
        extent.0.iter().map(|(first, last)| last - first + 1).sum()
    }

    fn of_objects(world: World, objects: &[Position]) -> Extent {
        Extent::find(world, |it| Overlap::partial_if(objects.iter().any(|at| it.contains(*at))))
    }

    /// Goal: a group that is pruned has no object in the area. Method: random objects and
    /// rectangles, including on grid edges.
    #[test]
    fn extent_covers_every_object_in_area() {
        for seed in 0..2_000 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let side = [1e-3, 1.0, 7.0, 1e9][rng.random_range(0..4)];
            let min = Position { x: [0.0, -0.3 * side][rng.random_range(0..2)], y: 0.0 };
            let world = World { min, ..World::plane(side, side * rng.random_range(0.1..3.0)) };
            let mut draw = |side: f64| match rng.random_range(0..3) {
                0 => side * f64::from(rng.random_range(0..=32)) / 32.0,
                _ => rng.random_range(0.0..=side),
            };
            let mut point = || Position { x: min.x + draw(world.width), y: draw(world.height) };
            let objects: Vec<_> = (0..seed % 5).map(|_| point()).collect();
            let extent = of_objects(world, &objects);
            let area = Bounds::around([point(), point()]).unwrap();
            if objects.iter().any(|at| area.contains(*at)) {
                assert!(extent.touches(world, &[area]), "NOMAD_SEED={seed}");
            }
            let from = point();
            let nearest =
                objects.iter().map(|at| at.distance_squared(from)).fold(f64::INFINITY, f64::min);
            assert!(extent.distance_squared(world, from) <= nearest, "NOMAD_SEED={seed}");
            assert!(squares(&extent) as usize <= 4 * objects.len(), "NOMAD_SEED={seed}");
        }
    }

    #[test]
    fn sent_extent_on_earth_is_small_and_covers_every_object() {
        for seed in 0..100 {
            let (rng, world) = (&mut SmallRng::seed_from_u64(seed), World::EARTH);
            let objects: Vec<_> = (0..seed).map(|_| on_earth(rng)).collect();
            let bytes = postcard::to_vec(&of_objects(world, &objects)).unwrap();
            assert!(bytes.len() <= 1 + 10 * RANGES_MAX, "NOMAD_SEED={seed}");
            let (extent, from): (Extent, _) =
                (postcard::from_bytes(&bytes).unwrap(), on_earth(rng));
            let least = extent.distance_squared(world, from);
            for at in objects {
                assert!(extent.touches(world, &[Bounds { min: at, max: at }]), "NOMAD_SEED={seed}");
                assert!(least <= world.geometry.distance_squared(from, at), "NOMAD_SEED={seed}");
            }
        }
    }

    #[test]
    fn recent_extent_grows_immediately_and_shrinks_after_retention() {
        let world = World::plane(32.0, 32.0);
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
        let point = Position { x: 9.5, y: 0.5 };
        let right = [Bounds { min: point, max: point }];
        assert!(!at(0.5).touches(world, &right) && both.touches(world, &right));
    }
}
