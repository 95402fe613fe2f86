//! What super-peers announce about their groups, and what a node that looks for a group says about itself.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::advert_signature::AdvertSignature;
use crate::{
    model::{address, node_id::NodeId, time::UnixSecs, truncate::truncate},
    world::{Extent, Position, World},
};

/// The most offers in one answer.
pub const ADVERTS_MAX: usize = 64;
/// The most members that a group may have, as `node.maxPeers` allows.
pub const CAPACITY_MAX: u32 = 1024;
/// The longest name of a group.
pub const GROUP_NAME_MAX: usize = 64;

/// A DNS name of 253 characters, brackets, a colon and a port.
const ADDRESS_MAX: usize = 262;
/// The greatest side that a world may have.
const SIDE_MAX: f64 = 1e9;

/// One group, as its super-peer announces it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GroupAdvert {
    /// The group's name.
    pub group: String,
    /// Its super-peer.
    pub super_peer: NodeId,
    /// Where the super-peer's peer listener is, as `host:port`.
    pub peer: String,
    /// Where the super-peer stands.
    pub site: Position,
    /// How many members it has.
    pub members: u32,
    /// The most that it may have; 0 = it ends.
    pub capacity: u32,
    /// Whether the super-peer was started as one.
    pub permanent: bool,
    /// Since when the super-peer has been in it, by its wall clock: for a group of one, when it was founded. Of two groups as
    /// large, the later one goes to the other.
    pub since: UnixSecs,
    /// Whether the holders of its objects know of all that it has. Until then it may be the home of any object.
    pub is_published: bool,
    /// The group's epoch; of two offers of a group the greater one is the newer.
    pub epoch: u64,
    /// Grows with the announcements of this super-peer, also over its restarts; of two offers of one super-peer, and of
    /// two offers of an epoch, the greater one is the newer. The overlay sets it.
    pub seq: u64,
    /// The world that its members stand in.
    pub world: World,
    /// Where its objects stand or did lately; `None` = perhaps anywhere. What has come to the group's own cell need not be in it yet.
    pub extent: Option<Extent>,
}

/// What a super-peer says to the whole network.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Announcement {
    /// It leads this group.
    #[serde(rename = "Offer")]
    Advert(GroupAdvert),
    /// It leads no group any more.
    Withdrawn {
        /// The super-peer that was.
        super_peer: NodeId,
        /// The number of this announcement among those of its super-peer.
        seq: u64,
    },
}

impl Announcement {
    /// Returns the super-peer that it describes. Only that node may send it.
    pub fn super_peer(&self) -> NodeId {
        match self {
            Self::Advert(advert) => advert.super_peer,
            Self::Withdrawn { super_peer, .. } => *super_peer,
        }
    }
}

/// An offer that no correct node makes.
#[derive(Debug, Clone, PartialEq, Error)]
pub enum AdvertError {
    /// The name.
    #[error("the group name {given:?} is not 1 to {GROUP_NAME_MAX} of a-z A-Z 0-9 . _ -")]
    Name {
        /// Its first characters.
        given: String,
    },
    /// The address.
    #[error("the address {given:?} is not host:port")]
    Address {
        /// Its first characters.
        given: String,
    },
    /// The position.
    #[error("the position ({x}, {y}) is in no world")]
    Site {
        /// The refused x.
        x: f64,
        /// The refused y.
        y: f64,
    },
    /// The world.
    #[error("a world of {0} is none")]
    World(World),
    /// The numbers.
    #[error(
        "{members} members of at most {capacity} are not what a group can have: 1 to {CAPACITY_MAX}"
    )]
    Size {
        /// The members.
        members: u32,
        /// The capacity.
        capacity: u32,
    },
}

impl AsRef<GroupAdvert> for GroupAdvert {
    fn as_ref(&self) -> &GroupAdvert {
        self
    }
}

impl GroupAdvert {
    /// Returns how many more members the group takes.
    pub fn free_slots(&self) -> u32 {
        self.capacity.saturating_sub(self.members)
    }

    /// Tells whether the group ends: then it takes nobody, and no objects.
    pub fn is_draining(&self) -> bool {
        self.capacity == 0
    }

    /// Checks what another node wrote. Worlds may differ in size between nodes, so a site need only be possible.
    ///
    /// # Errors
    /// Names the first value that cannot be.
    pub fn check(&self) -> Result<(), AdvertError> {
        let truncated = |text| truncate(text, 80).into_owned();
        if !is_group_name(&self.group) {
            return Err(AdvertError::Name { given: truncated(&self.group) });
        }
        if !is_address(&self.peer) {
            return Err(AdvertError::Address { given: truncated(&self.peer) });
        }
        let Position { x, y } = self.site;
        if !(0.0..=SIDE_MAX).contains(&x) || !(0.0..=SIDE_MAX).contains(&y) {
            return Err(AdvertError::Site { x, y });
        }
        let World { width, height } = self.world;
        if ![width, height].into_iter().all(|side| side > 0.0 && side <= SIDE_MAX) {
            return Err(AdvertError::World(self.world));
        }
        let Self { members, capacity, .. } = *self;
        if !(1..=CAPACITY_MAX).contains(&members) || capacity > CAPACITY_MAX {
            return Err(AdvertError::Size { members, capacity });
        }
        Ok(())
    }
}

/// Tells whether a group can have this name.
pub fn is_group_name(text: &str) -> bool {
    (1..=GROUP_NAME_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn is_address(text: &str) -> bool {
    text.len() <= ADDRESS_MAX && address::is_host_and_port(text)
}

/// A node that looks for a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Seeker {
    /// The node.
    pub node: NodeId,
    /// Whether it was started as a super-peer.
    pub permanent: bool,
}

/// What one node answers to the question for groups near a position.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct OverlayResponse {
    /// The groups it knows, at most [`ADVERTS_MAX`]: first those whose super-peer it has a link to, of either kind the nearest first.
    #[serde(rename = "offers")]
    pub adverts: Vec<GroupAdvert>,
    /// What shows that these offers are true, in their order.
    #[serde(default)]
    #[serde(rename = "seals")]
    pub signatures: Vec<Option<AdvertSignature>>,
    /// Set when the node itself looks for a group.
    pub seeker: Option<Seeker>,
    /// Where the node can be reached now, and to which group it belongs.
    #[serde(default)]
    pub whereabouts: Option<Whereabouts>,
}

/// Where a node can be reached now. Lets a group find itself again when all its members came back with other addresses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Whereabouts {
    /// The node.
    pub node: NodeId,
    /// Where its peer listener is, as `host:port`.
    pub peer: String,
    /// The group that it belongs to, or that has said yes to it.
    pub group: String,
}

impl Whereabouts {
    /// Tells whether an honest node could have written it.
    pub fn check(&self) -> bool {
        is_group_name(&self.group) && is_address(&self.peer)
    }
}

/// What a search has found.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct FoundGroups {
    /// The groups.
    pub adverts: Vec<GroupAdvert>,
    /// The nodes that look for a group too.
    pub seekers: Vec<Seeker>,
    /// Where nodes that have answered are now.
    pub whereabouts: Vec<Whereabouts>,
    /// How many nodes have answered.
    pub responders: usize,
    /// Whether there is a configured place that has not answered, and was not tried for the whole discovery window yet.
    pub is_trying: bool,
}

impl FoundGroups {
    /// Tells whether a member of this group has answered. Each node belongs to one group, so that this cannot be said of many
    /// groups that are not there.
    pub fn has_live_member(&self, group: &str) -> bool {
        self.whereabouts.iter().any(|member| member.group == group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Changes one thing about an offer.
    type Mutation = fn(&mut GroupAdvert);

    #[test]
    fn invalid_adverts_are_rejected() {
        let good = GroupAdvert {
            group: "group-x".into(),
            super_peer: NodeId::from_key([1; 32]),
            peer: "[::1]:5001".into(),
            site: Position { x: 1.0, y: 2.0 },
            members: 7,
            // A capacity that was lowered below what is there.
            capacity: 5,
            permanent: false,
            since: UnixSecs(1),
            is_published: false,
            epoch: 3,
            seq: 1,
            world: crate::world::World { width: 10.0, height: 10.0 },
            extent: None,
        };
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
            |advert| advert.site.y = -1.0,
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
