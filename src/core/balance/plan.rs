//! The sites and shares of the balanced groups, and the group that they give an object (balance rule 1).

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    model::{GroupName, object::ObjectId},
    network::assignment::Share,
    world::{Geometry, Origin, Position},
};

/// Returns the hash by which shares divide the ids. All nodes must compute the same.
pub fn id_hash(id: &ObjectId) -> u64 {
    xxh3_64(id.as_str().as_bytes())
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct PlannedGroup {
    pub name: GroupName,
    seed: u64,
    pub site: Position,
    pub share: Share,
}

impl PlannedGroup {
    pub fn new(name: GroupName, site: Position, share: Share) -> Self {
        Self { seed: xxh3_64(name.as_bytes()), name, site, share }
    }

    /// Returns a number that looks random, for an id's hash.
    fn score(&self, hash: u64) -> u64 {
        xxh3_64_with_seed(&hash.to_le_bytes(), self.seed)
    }

    pub fn takes(&self, hash: u64) -> bool {
        self.share >= Share::FULL || self.share.covers(self.score(hash))
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Plan {
    pub geometry: Geometry,
    /// Whether objects without a position spill too.
    pub spreads_all: bool,
    /// Sorted by name.
    pub groups: Vec<PlannedGroup>,
}

impl Plan {
    pub fn index_of(&self, group: &str) -> Option<usize> {
        self.groups.binary_search_by(|it| (*it.name).cmp(group)).ok()
    }

    /// Returns the index of the nearest group that passes a test. Groups with equal sites divide the ids evenly.
    pub fn nearest(
        &self,
        at: Position,
        hash: u64,
        test: impl Fn(&PlannedGroup) -> bool,
    ) -> Option<usize> {
        let (origin, mut least, mut nearest) =
            (Origin::new(self.geometry, at), f64::INFINITY, None);
        for (index, group) in self.groups.iter().enumerate() {
            let distance = origin.distance_squared(group.site);
            let wins_tie = || {
                nearest
                    .is_some_and(|(_, other)| PlannedGroup::score(other, hash) < group.score(hash))
            };
            if (distance < least || distance == least && wins_tie()) && test(group) {
                (least, nearest) = (distance, Some((index, group)));
            }
        }
        nearest.map(|(index, _)| index)
    }

    /// Returns the index of the group for an object that is in the group `home`, if that is a planned one,
    /// without a margin.
    pub fn target(&self, hash: u64, at: Option<Position>, home: Option<usize>) -> Option<usize> {
        let takes = |group: &PlannedGroup| group.takes(hash);
        let Some(at) = at else {
            let spilled = self.group(home).filter(|own| self.spreads_all && !takes(own));
            return spilled.and_then(|own| self.nearest(own.site, hash, takes)).or(home);
        };
        // There is no full share for a moment after its group has ended.
        self.nearest(at, hash, takes).or(home).or_else(|| self.nearest(at, hash, |_| true))
    }

    /// Returns `home` if that retains the object, or else `target`. A home that takes an object retains it
    /// until it is beyond their border by `margin` of half the distance between the two sites.
    pub fn with_margin(
        &self,
        (hash, at): (u64, Option<Position>),
        (home, target): (Option<usize>, Option<usize>),
        margin: f64,
    ) -> Option<usize> {
        let (Some(at), Some(own), Some(other)) = (at, self.group(home), self.group(target)) else {
            return target;
        };
        let square = |a, b| self.geometry.distance_squared(a, b);
        let is_near =
            square(at, own.site) - square(at, other.site) <= margin * square(own.site, other.site);
        if margin > 0.0 && is_near && own.takes(hash) { home } else { target }
    }

    pub fn group(&self, index: Option<usize>) -> Option<&PlannedGroup> {
        self.groups.get(index?)
    }
}
