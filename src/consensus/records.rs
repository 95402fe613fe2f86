//! The stored and sent forms of entries, memberships and snapshot metadata. They are defined here, so that a release of
//! openraft cannot change them.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use super::types::{
    Participant, RaftEntry, RaftLogId, RaftMembership, RaftRecord, SnapshotMeta, StoredMembership,
};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EntryRecord {
    pub log_id: RaftLogId,
    pub payload: Payload,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Payload {
    Blank,
    Normal(RaftRecord),
    Membership(MembershipRecord),
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct MembershipRecord {
    /// The Raft ids of the voters: one set, or two during a change.
    pub configs: Vec<BTreeSet<u64>>,
    /// The voters and the learners.
    pub nodes: BTreeMap<u64, Participant>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MetaRecord {
    pub last_log_id: Option<RaftLogId>,
    /// The entry that has set the membership.
    pub membership_log_id: Option<RaftLogId>,
    pub membership: MembershipRecord,
    /// Written empty, and not read.
    pub snapshot_id: String,
}

impl From<RaftEntry> for EntryRecord {
    fn from(RaftEntry { log_id, payload }: RaftEntry) -> Self {
        let payload = match payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(record) => Payload::Normal(record),
            EntryPayload::Membership(membership) => Payload::Membership((&membership).into()),
        };
        Self { log_id, payload }
    }
}

impl TryFrom<EntryRecord> for RaftEntry {
    type Error = String;

    fn try_from(EntryRecord { log_id, payload }: EntryRecord) -> Result<Self, String> {
        let payload = match payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Normal(record) => EntryPayload::Normal(record),
            Payload::Membership(membership) => EntryPayload::Membership(membership.try_into()?),
        };
        Ok(Self { log_id, payload })
    }
}

impl From<&RaftMembership> for MembershipRecord {
    fn from(membership: &RaftMembership) -> Self {
        let nodes = membership.nodes().map(|(number, node)| (*number, *node)).collect();
        Self { configs: membership.get_joint_config().clone(), nodes }
    }
}

impl TryFrom<MembershipRecord> for RaftMembership {
    type Error = String;

    fn try_from(record: MembershipRecord) -> Result<Self, String> {
        Self::new(record.configs, record.nodes).map_err(|error| error.to_string())
    }
}

impl From<&SnapshotMeta> for MetaRecord {
    fn from(meta: &SnapshotMeta) -> Self {
        Self {
            last_log_id: meta.last_log_id,
            membership_log_id: *meta.last_membership.log_id(),
            membership: meta.last_membership.membership().into(),
            snapshot_id: String::new(),
        }
    }
}

impl TryFrom<MetaRecord> for SnapshotMeta {
    type Error = String;

    fn try_from(record: MetaRecord) -> Result<Self, String> {
        let membership = record.membership.try_into()?;
        let last_membership = StoredMembership::new(record.membership_log_id, membership);
        Ok(Self { last_log_id: record.last_log_id, last_membership })
    }
}
