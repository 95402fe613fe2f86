//! The sites and shares of the balanced groups, and the group that they give an object (balance rule 1).

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    model::{GroupName, object::ObjectId},
    world::{Geometry, Origin, Position},
};

/// Which objects are spread over the groups.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, EnumString, IntoStaticStr,
)]
#[strum(serialize_all = "lowercase")]
#[serde(rename_all = "lowercase")]
pub enum BalanceMode {
    /// None: each group's site follows its super-peer.
    #[default]
    Off,
    /// Those with a position.
    Positions,
    /// Also those without one.
    All,
}

/// The network's settings, which its table records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalanceSettings {
    pub mode: BalanceMode,
    /// Whether the plan stays as it is, and no object is transferred for it.
    pub is_paused: bool,
}

/// The fraction of all ids that a group takes, in units of 1/10,000.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Share(u16);

/// A group's part of the plan.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Assignment {
    /// `None` until there are objects with a position. The group's own site counts meanwhile.
    pub site: Option<Position>,
    pub share: Share,
}

impl BalanceMode {
    /// Returns the mode's name in the API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

impl Share {
    /// The share of a group that takes every object.
    pub const FULL: Self = Self(10_000);

    pub fn fraction(self) -> f64 {
        f64::from(self.0) / f64::from(Self::FULL.0)
    }

    /// Multiplies the share by a factor of at most 1, and rounds down.
    #[must_use]
    pub fn scaled(self, factor: f64) -> Self {
        Self((f64::from(self.0) * factor.min(1.0)) as u16)
    }
}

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
        self.share >= Share::FULL
            || self.score(hash) % u64::from(Share::FULL.0) < u64::from(self.share.0)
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

    /// Returns the index of the group for an object that is in the group `home`, if that is a planned one.
    ///
    /// A home that takes the object retains it until it is beyond their border by `margin` of half the
    /// distance between the two sites.
    pub fn group_for(
        &self,
        hash: u64,
        at: Option<Position>,
        home: Option<usize>,
        margin: f64,
    ) -> Option<usize> {
        let own = home.and_then(|home| self.groups.get(home));
        let takes = |group: &PlannedGroup| group.takes(hash);
        let Some(at) = at else {
            let spilled = own.filter(|own| self.spreads_all && !takes(own));
            return spilled.and_then(|own| self.nearest(own.site, hash, takes)).or(home);
        };
        // There is no full share for a moment after its group has ended.
        let nearest =
            self.nearest(at, hash, takes).or(home).or_else(|| self.nearest(at, hash, |_| true))?;
        let (other, square) =
            (self.groups.get(nearest)?.site, |a, b| self.geometry.distance_squared(a, b));
        let stays = own.filter(|_| margin > 0.0).is_some_and(|own| {
            takes(own)
                && square(at, own.site) - square(at, other) <= margin * square(own.site, other)
        });
        if stays { home } else { Some(nearest) }
    }
}
