//! Type configuration for openraft.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use openraft::{EntryPayload, impls::leader_id_adv::LeaderId, type_config::alias};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::state_machine::TableStateMachine;
use nomad_core::{
    group::table::{Applied, GroupTable, TableCommand},
    model::node_id::NodeId,
};

openraft::declare_raft_types!(
    /// Openraft's type parameters. A Raft id is derived from a node id and an incarnation.
    pub Types:
        D = RaftRecord,
        R = Applied,
        NodeId = u64,
        Node = Participant,
);

pub type Raft = openraft::Raft<Types, TableStateMachine>;
pub type RaftLogId = alias::LogIdOf<Types>;
pub type RaftVote = alias::VoteOf<Types>;
pub type RaftEntry = openraft::Entry<LeaderId<u64, u64>, EntryPayload<RaftRecord, RaftMembership>>;
pub type RaftInstant = alias::InstantOf<Types>;
pub type RaftMembership = openraft::Membership<u64, Participant>;
pub type RaftMetrics = openraft::RaftMetrics<Types>;
pub type RaftSnapshot = alias::SnapshotOf<Types, Vec<u8>>;
pub type SnapshotMeta = openraft::SnapshotMeta<LeaderId<u64, u64>, RaftMembership>;
pub type StoredMembership = alias::StoredMembershipOf<Types>;

/// Payload of a log entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RaftRecord {
    /// The initial table, written once per group by its founder.
    Found(Arc<GroupTable>),
    Command(TableCommand),
}

impl fmt::Display for RaftRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Found(_) => "initial table",
            Self::Command(_) => "command",
        })
    }
}

/// A Raft participant: one node in one incarnation. Addresses are left to the link layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Participant {
    pub node: NodeId,
    pub incarnation: u64,
}

impl Participant {
    pub fn raft_id(&self) -> u64 {
        raft_id(self.node, self.incarnation)
    }
}

impl Default for Participant {
    /// Required by openraft for memberships built from ids alone.
    fn default() -> Self {
        Self { node: NodeId::from_key([0; 32]), incarnation: 0 }
    }
}

/// Returns a participant's Raft id: XXH3 (64 bits, seed 0) of the node's key and the little-endian
/// incarnation. A new incarnation has deleted its log and vote, so it must not share the old id.
pub fn raft_id(node: NodeId, incarnation: u64) -> u64 {
    xxh3_64(&[&node.key()[..], &incarnation.to_le_bytes()].concat())
}

pub fn log_id(term: u64, leader: u64, index: u64) -> RaftLogId {
    RaftLogId::new(LeaderId { term, node_id: leader }, index)
}

/// Returns a membership with one voter.
pub fn sole_voter(
    voter: Participant,
    learners: impl IntoIterator<Item = Participant>,
) -> RaftMembership {
    let nodes =
        BTreeMap::from_iter(learners.into_iter().chain([voter]).map(|it| (it.raft_id(), it)));
    // invariant: the voter is among the nodes.
    RaftMembership::new(vec![BTreeSet::from([voter.raft_id()])], nodes).unwrap_or_default()
}

/// Returns the initial entries of a new group: the founder as sole voter, then the table.
pub fn first_entries(founder: Participant, table: GroupTable) -> [RaftEntry; 2] {
    [
        RaftEntry {
            log_id: log_id(0, 0, 0),
            payload: EntryPayload::Membership(sole_voter(founder, [])),
        },
        RaftEntry {
            log_id: log_id(0, 0, 1),
            payload: EntryPayload::Normal(RaftRecord::Found(Arc::new(table))),
        },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raft_id_hashes_key_and_incarnation() {
        let key = std::array::from_fn(|at| at as u8);
        // Expected values come from an independent XXH3 implementation, python-xxhash.
        for (key, incarnation, number) in [
            ([0; 32], 0, 0x114d_dfda_264d_5aa9),
            ([1; 32], 1, 0x5a71_b5ff_6704_b817),
            ([1; 32], 2, 0x8958_ab52_f21f_59d0),
            ([7; 32], u64::MAX, 0x03c8_763a_ae11_8817),
            (key, 3, 0x84cf_d1d3_4c5d_2893),
        ] {
            assert_eq!(
                raft_id(NodeId::from_key(key), incarnation),
                number,
                "{key:?} {incarnation}"
            );
        }
    }
}
