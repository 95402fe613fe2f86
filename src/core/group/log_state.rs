//! One node's view of the group's Raft log: applied table, leader and voters. A plain value; the
//! log itself is behind `ports::Consensus`.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    group::{credentials::GroupCredentials, table::GroupTable},
    model::node_id::NodeId,
};

/// Local state of the Raft log.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct LogState {
    /// The table after the last applied entry; `None` without a group.
    pub table: Option<Arc<GroupTable>>,
    /// Index of the last applied entry.
    pub applied: u64,
    pub term: u64,
    /// Leader of the current term, if known.
    pub leader: Option<NodeId>,
    /// The voters; during a Raft membership change, both old and new.
    pub voters: BTreeSet<NodeId>,
    /// The voters; during a Raft membership change, only the old ones.
    pub stable_voters: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
    /// Leader only: time since a majority last confirmed its leadership.
    pub quorum_silent_ms: Option<u64>,
    /// Leader only: entries of earlier terms may not be applied yet.
    pub lags: bool,
    /// Leader only: members that lag by at most a few entries.
    pub caught_up: BTreeSet<NodeId>,
    /// `None` for a group founded by an earlier version.
    pub credentials: Option<Arc<GroupCredentials>>,
    /// The error, once the log's store has failed.
    pub failed: Option<String>,
}
