//! Group discovery messages: super-peers' adverts, and the state of nodes that are searching for a
//! group.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    advert_signature::AdvertSignature,
    founding::{BootstrapNodes, CONTACTS_MAX, Candidacy},
    profile::{GroupProfile, Zone},
};
use crate::{
    model::{address, node_id::NodeId, time::UnixSecs, truncate::truncate},
    world::{Extent, Position, SIDE_MAX, World},
};

/// Maximum adverts per response. A node knows all groups, up to
/// [`GROUPS_MAX`](crate::model::GROUPS_MAX).
pub const ADVERTS_MAX: usize = 64;
/// Maximum group size; the upper bound of `node.maxPeers`.
pub const CAPACITY_MAX: u32 = 1024;
/// Maximum length of a group name.
pub const GROUP_NAME_MAX: usize = 64;

/// A DNS name of 253 characters, brackets, a colon and a port.
const ADDRESS_MAX: usize = 262;

/// A group, as advertised by its super-peer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GroupAdvert {
    pub group: String,
    pub super_peer: NodeId,
    /// The super-peer's peer listener, as `host:port`.
    pub peer: String,
    /// The super-peer's position, which defines the group's cell.
    pub site: Position,
    pub members: u32,
    /// Maximum number of members; 0 if the group is draining.
    pub capacity: u32,
    /// Whether the super-peer is permanent, that is, started as a super-peer.
    pub permanent: bool,
    /// Wall-clock time at which the super-peer joined or founded the group. Of two groups of equal
    /// size, the younger merges into the older.
    pub since: UnixSecs,
    /// Whether all its objects are published to their holders. Until then it may be the home of any
    /// object.
    pub is_published: bool,
    /// The group's epoch. Of two adverts for one group, the higher epoch is newer.
    pub epoch: u64,
    /// Per-super-peer sequence number, increasing across restarts; set by the overlay. Orders
    /// adverts of one super-peer, and adverts of one epoch.
    pub seq: u64,
    /// The world of the group's members.
    pub world: World,
    /// The area that its objects occupy or recently occupied; `None` means anywhere. May not yet
    /// include objects that arrived in the group's own cell.
    pub extent: Option<Extent>,
    /// It travels beside the advert, in [`Announcement`](super::announcement::Announcement) and
    /// [`OverlayResponse`], and is empty elsewhere.
    #[serde(skip)]
    pub profile: GroupProfile,
}

/// An invalid advert. Offending strings are truncated.
#[derive(Debug, Clone, PartialEq, Error)]
pub enum AdvertError {
    #[error("the group name {given:?} is not 1 to {GROUP_NAME_MAX} of a-z A-Z 0-9 . _ -")]
    Name { given: String },
    #[error("the address {given:?} is not host:port")]
    Address { given: String },
    #[error("the position ({x}, {y}) is outside every valid world")]
    Site { x: f64, y: f64 },
    #[error("the world {0} is invalid")]
    World(World),
    #[error(
        "invalid group size {members} or capacity {capacity}: the range is 1 to {CAPACITY_MAX}"
    )]
    Size { members: u32, capacity: u32 },
    #[error("the label or the zones are invalid")]
    Profile,
}

impl AsRef<GroupAdvert> for GroupAdvert {
    fn as_ref(&self) -> &GroupAdvert {
        self
    }
}

impl GroupAdvert {
    /// The first advert of a group of one at the origin of a 10 by 10 world, for tests in any crate.
    #[doc(hidden)]
    pub fn example(group: String, super_peer: NodeId, peer: String) -> Self {
        Self {
            group,
            super_peer,
            peer,
            site: Position::default(),
            members: 1,
            capacity: 5,
            permanent: false,
            since: UnixSecs(1),
            is_published: false,
            epoch: 1,
            seq: 1,
            world: World::plane(10.0, 10.0),
            extent: None,
            profile: GroupProfile::default(),
        }
    }

    /// Returns how many more members the group can admit.
    pub fn free_slots(&self) -> u32 {
        self.capacity.saturating_sub(self.members)
    }

    /// Returns whether a large group can do without announcing `new` in place of this advert: only a
    /// few members differ, which changes no node's choice of a group to join or to merge into. Otherwise
    /// every join and death anywhere would be gossiped to every node.
    pub fn is_close_to(&self, new: &Self) -> bool {
        let (tolerance, fewer) = (self.capacity / 8, self.members.min(new.members));
        let is_size_close = self.members == new.members
            || (fewer > self.capacity / 2
                && self.members.abs_diff(new.members) <= tolerance
                && self.free_slots().min(new.free_slots()) > 0);
        let profile = GroupProfile { zones: self.profile.zones.clone(), ..new.profile.clone() };
        tolerance > 0
            && is_size_close
            && self.profile.zones.keys().eq(new.profile.zones.keys())
            && *self == Self { members: self.members, epoch: self.epoch, profile, ..new.clone() }
    }

    /// Returns the squared distance of the group's site from a position, as measured in its world.
    pub fn distance_squared(&self, from: Position) -> f64 {
        self.world.geometry.distance_squared(from, self.site)
    }

    /// Returns whether the group is draining, and so accepts neither members nor objects.
    pub fn is_draining(&self) -> bool {
        self.capacity == 0
    }

    /// Validates a received advert and returns the first violation. Nodes may have different world
    /// sizes, so the site need only fit the largest possible world.
    pub fn check(&self) -> Result<(), AdvertError> {
        let truncated = |text| truncate(text, 80).into_owned();
        if !is_group_name(&self.group) {
            return Err(AdvertError::Name { given: truncated(&self.group) });
        }
        if !is_address(&self.peer) {
            return Err(AdvertError::Address { given: truncated(&self.peer) });
        }
        let Position { x, y } = self.site;
        if ![x, y].iter().all(|at| (-SIDE_MAX..=2.0 * SIDE_MAX).contains(at)) {
            return Err(AdvertError::Site { x, y });
        }
        if !self.world.is_valid() {
            return Err(AdvertError::World(self.world));
        }
        let Self { members, capacity, .. } = *self;
        if !(1..=CAPACITY_MAX).contains(&members) || capacity > CAPACITY_MAX {
            return Err(AdvertError::Size { members, capacity });
        }
        self.profile.is_valid().then_some(()).ok_or(AdvertError::Profile)
    }
}

/// Returns whether `text` is a valid group name.
pub fn is_group_name(text: &str) -> bool {
    (1..=GROUP_NAME_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn is_address(text: &str) -> bool {
    text.len() <= ADDRESS_MAX && address::is_host_and_port(text)
}

/// A node that is searching for a group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Seeker {
    pub node: NodeId,
    /// Whether it was started as a super-peer.
    pub permanent: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Zone>,
    /// `None` for the world's centre.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<Position>,
    /// `None` if the node knows of a network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub candidacy: Option<Candidacy>,
}

impl Seeker {
    /// Returns a seeker without a label, a zone or a position.
    pub fn new(node: NodeId, permanent: bool) -> Self {
        Self { node, permanent, label: None, zone: None, position: None, candidacy: None }
    }

    /// Gives the seeker the rank and the contacts that follow from its bootstrap addresses.
    #[must_use]
    pub fn ranked_by(mut self, bootstrap: &BootstrapNodes) -> Self {
        if let Some(candidacy) = &mut self.candidacy {
            candidacy.rank = bootstrap.rank(candidacy.rank);
            candidacy.contacts = bootstrap.connected.keys().take(CONTACTS_MAX).copied().collect();
        }
        self
    }
}

/// A node's response to a request for groups near a position.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct OverlayResponse {
    /// Known groups, at most [`ADVERTS_MAX`]. Those whose super-peer is linked to the responder
    /// come first; each part is sorted by distance.
    #[serde(rename = "offers")]
    pub adverts: Vec<GroupAdvert>,
    /// Signatures of `adverts`, in the same order.
    #[serde(default)]
    #[serde(rename = "seals")]
    pub signatures: Vec<Option<AdvertSignature>>,
    /// Set if the responder is itself searching for a group.
    pub seeker: Option<Seeker>,
    /// The responder's current address and group.
    #[serde(default)]
    pub whereabouts: Option<Whereabouts>,
    /// Profiles of `adverts`, in the same order.
    #[serde(default, skip_serializing_if = "are_empty")]
    pub profiles: Vec<GroupProfile>,
}

fn are_empty(profiles: &[GroupProfile]) -> bool {
    profiles.iter().all(GroupProfile::is_empty)
}

/// A node's current address and group. Lets a group reconnect after all its members restart with
/// new addresses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Whereabouts {
    pub node: NodeId,
    /// Its peer listener, as `host:port`.
    pub peer: String,
    /// The group that it belongs to or has been admitted to.
    pub group: String,
    /// That group's label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

impl Whereabouts {
    /// Returns whether the fields are well formed.
    pub fn check(&self) -> bool {
        is_group_name(&self.group)
            && is_address(&self.peer)
            && self.label.as_deref().is_none_or(is_group_name)
    }
}

/// Result of a search for groups.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct FoundGroups {
    pub adverts: Vec<GroupAdvert>,
    /// The first advert that the search has seen of each group.
    pub first_adverts: Vec<GroupAdvert>,
    /// Other nodes that were searching for a group when they responded.
    pub seekers: Vec<Seeker>,
    /// Current addresses and groups of the responders.
    pub whereabouts: Vec<Whereabouts>,
    /// Number of nodes that responded.
    pub responders: usize,
    /// Whether an unresponsive bootstrap address has not yet been tried for the whole discovery
    /// window.
    pub is_trying: bool,
    pub bootstrap: BootstrapNodes,
}

impl FoundGroups {
    /// Returns whether a member of `group` responded. A node belongs to one group, so it cannot
    /// vouch for many forged ones.
    pub fn has_live_member(&self, group: &str) -> bool {
        self.whereabouts.iter().any(|member| member.group == group)
    }

    /// Returns the adverts without the members that have joined during the search. A node is asked
    /// only once, so `seekers` may still have those.
    pub fn adverts_before_joins(&self) -> impl Iterator<Item = &GroupAdvert> {
        self.adverts.iter().map(|last| {
            let is_earlier = |first: &&GroupAdvert| {
                first.group == last.group
                    && first.super_peer == last.super_peer
                    && first.capacity == last.capacity
                    && first.members < last.members
            };
            self.first_adverts.iter().find(is_earlier).unwrap_or(last)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Invalidates one field of an advert.
    type Mutation = fn(&mut GroupAdvert);

    fn valid_advert() -> GroupAdvert {
        GroupAdvert {
            group: "group-x".into(),
            super_peer: NodeId::from_key([1; 32]),
            peer: "[::1]:5001".into(),
            site: Position { x: 1.0, y: 2.0 },
            members: 7,
            // The capacity may have been lowered below the current size.
            capacity: 5,
            permanent: false,
            since: UnixSecs(1),
            is_published: false,
            epoch: 3,
            seq: 1,
            world: crate::world::World::plane(10.0, 10.0),
            extent: None,
            profile: Default::default(),
        }
    }

    #[test]
    fn only_large_group_with_free_slots_skips_small_changes() {
        let advert = |members, capacity| GroupAdvert { members, capacity, ..valid_advert() };
        let is_skipped =
            |old, new, capacity| advert(old, capacity).is_close_to(&advert(new, capacity));
        assert!(is_skipped(25, 27, 30) && is_skipped(25, 22, 30));
        assert!(!is_skipped(25, 29, 30), "too large a change");
        assert!(!is_skipped(29, 30, 30) && !is_skipped(30, 29, 30), "it is or was full");
        assert!(!is_skipped(16, 15, 30), "it may merge");
        assert!(!is_skipped(4, 4, 5), "a small group announces every epoch");
        let moved = GroupAdvert { site: Position::default(), ..advert(25, 30) };
        assert!(!advert(25, 30).is_close_to(&moved));
    }

    #[test]
    fn invalid_adverts_are_rejected() {
        let good = valid_advert();
        assert_eq!(good.check(), Ok(()));
        assert_eq!(good.free_slots(), 0);
        let mutations: [Mutation; 16] = [
            |advert| advert.group = String::new(),
            |advert| advert.group = "a b".into(),
            |advert| advert.group = "a".repeat(65),
            |advert| advert.group = "gr\u{fc}ppe".into(),
            |advert| advert.peer = "nowhere".into(),
            |advert| advert.peer = ":80".into(),
            |advert| advert.peer = "host:0".into(),
            |advert| advert.peer = "host:+1".into(),
            |advert| advert.peer = format!("{}:80", "a".repeat(300)),
            |advert| advert.site.x = f64::NAN,
            |advert| advert.site.y = f64::INFINITY,
            |advert| advert.site.y = -2e9,
            |advert| advert.world.width = 0.0,
            |advert| advert.world.height = f64::NAN,
            |advert| advert.members = 0,
            |advert| advert.capacity = 1025,
        ];
        for (index, mutate) in mutations.iter().enumerate() {
            let mut advert = good.clone();
            mutate(&mut advert);
            assert!(advert.check().is_err(), "{index}: {advert:?}");
        }
    }
}
