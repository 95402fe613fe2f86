//! The nodes and groups that one node takes for its network.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    group::view::{Liveness, View},
    model::{GroupName, node_id::NodeId},
    network::status::NetworkStatus,
};

/// Another member of this node's group, or another group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peer {
    Member(NodeId),
    Group(GroupName),
}

/// Identifies one membership of a node in a group, which lasts across restarts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipId {
    pub group: GroupName,
    pub incarnation: u64,
}

/// Hashes that differ between nodes which list other members, or other groups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterDigest {
    pub members: u64,
    pub groups: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Roster {
    /// `None` without a group.
    pub membership: Option<MembershipId>,
    /// Each with whether it is reachable.
    pub peers: BTreeMap<Peer, bool>,
    /// Whether the group is standalone, or the network table lists it.
    pub is_complete: bool,
    pub leads_group: bool,
    /// Whether this node leads the root group, or a standalone one.
    pub leads_network: bool,
    pub replication_factor: u32,
    pub digest: RosterDigest,
}

impl Peer {
    pub fn is_member(&self) -> bool {
        matches!(self, Self::Member(_))
    }
}

impl Roster {
    /// Lists the peers.
    pub fn new(view: &View, network: &NetworkStatus) -> Self {
        let this = view.this.node;
        let Some((group, entry)) = view.group().and_then(|it| Some((it, it.entries.get(&this)?)))
        else {
            return Self::default();
        };
        let (mut peers, mut digest) = (BTreeMap::new(), RosterDigest::default());

        for (node, entry) in &group.entries {
            let seed = digest.members ^ entry.incarnation;
            digest.members = xxh3_64_with_seed(node.key(), seed);
            let is_alive = view.observation(node).liveness == Liveness::Alive;
            peers.extend((*node != this).then_some((Peer::Member(*node), is_alive)));
        }
        let table = network.table.as_deref();
        for (name, _) in table.iter().flat_map(|table| table.live_groups()) {
            digest.groups = xxh3_64_with_seed(name.as_bytes(), digest.groups);
            if **name != *group.name {
                peers.insert(Peer::Group(name.clone()), !network.unreachable.contains_key(name));
            }
        }
        let leads_group = view.state.leads();
        Self {
            membership: Some(MembershipId {
                group: group.name.as_str().into(),
                incarnation: entry.incarnation,
            }),
            peers,
            is_complete: !view.is_federated() || table.is_some_and(|it| it.is_live(&group.name)),
            leads_group,
            leads_network: leads_group && table.is_none_or(|it| **it.root() == *group.name),
            replication_factor: group.configuration().replication_factor,
            digest,
        }
    }

    /// Returns the other members.
    pub fn members(&self) -> impl Iterator<Item = &Peer> + Clone {
        self.peers.keys().filter(|peer| peer.is_member())
    }

    pub fn groups(&self) -> impl Iterator<Item = &Peer> + Clone {
        self.peers.keys().filter(|peer| !peer.is_member())
    }

    pub fn is_reachable(&self, peer: &Peer) -> bool {
        self.peers.get(peer) == Some(&true)
    }

    /// Returns a group's name, or a member's as `group/node`.
    pub fn name(&self, peer: &Peer) -> String {
        match peer {
            Peer::Member(node) => {
                format!("{}/{node}", self.membership.as_ref().map_or("", |it| &it.group))
            }
            Peer::Group(group) => group.to_string(),
        }
    }
}
