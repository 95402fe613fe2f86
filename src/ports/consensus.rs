//! Port of the group's replicated log. It is implemented with Raft, of which only the terms are
//! exposed.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use thiserror::Error;
use tokio::sync::watch;

pub use nomad_core::group::log_state::LogState;
use nomad_core::{
    group::{
        credentials::GroupCredentials,
        table::{Applied, GroupTable, TableCommand},
    },
    membership::RecoveryEntries,
    model::node_id::NodeId,
};

/// Failure of an operation on the log.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ConsensusError {
    /// This node is not the leader. Nothing was written.
    #[error("this node does not lead the group")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<NodeId>,
    },
    /// A proposed voter or learner is not in the group table. Nothing was written.
    #[error("{node} is not a member of the group; it can vote once it has joined")]
    NotAMember { node: NodeId },
    /// This node has no log.
    #[error("this node belongs to no group")]
    NoGroup,
    /// The outcome is unknown: the entry may have been written.
    #[error("no majority of the group's voters answered in time")]
    Unknown,
    /// The log's store failed. This node takes no part in the log until it is restarted or resumed.
    #[error("the group's log cannot be persisted: {reason}")]
    Failed { reason: String },
}

/// The group's replicated log.
pub trait Consensus: Send + Sync + 'static {
    /// Subscribes to the state of the log.
    fn watch(&self) -> watch::Receiver<LogState>;

    /// Starts the log of a group that this node founds. The node is the only voter, under its
    /// incarnation in `table`.
    fn found(&self, table: GroupTable) -> BoxFuture<'static, Result<(), ConsensusError>>;

    /// Prepares to follow the leader of `group`, which has admitted this node under `incarnation`
    /// and sent it the group's credentials. Messages are accepted from any node that has those.
    ///
    /// The log of any other group or incarnation is deleted first. Each incarnation is a distinct
    /// Raft participant, so one whose log was deleted must never be reused.
    fn follow(
        &self,
        group: String,
        incarnation: u64,
        credentials: Option<Box<GroupCredentials>>,
    ) -> BoxFuture<'static, Result<(), ConsensusError>>;

    /// Appends a recovery's entries to the stored log, commits them without a majority, and restarts the log (rule 32).
    fn recover(&self, entries: RecoveryEntries) -> BoxFuture<'static, Result<(), ConsensusError>>;

    /// Appends an entry; leader only. Returns the entry's result once this node has applied it.
    fn propose(&self, command: TableCommand)
    -> BoxFuture<'static, Result<Applied, ConsensusError>>;

    /// Sets the voters and learners; leader only. All of them are members or about to join.
    /// Idempotent: after an error the change may be partly done, and a retry completes it.
    fn change_membership(
        &self,
        voters: BTreeSet<NodeId>,
        learners: BTreeSet<NodeId>,
    ) -> BoxFuture<'static, Result<(), ConsensusError>>;

    /// Makes this voter campaign as soon as the last leader's lease has expired, ahead of the other
    /// voters if it wins the pre-vote. A live leader that reaches a majority is not disturbed.
    fn campaign(&self);

    /// Pauses the leader's heartbeats for a leadership transfer to `transfer_target`, to which the
    /// other voters defer; `None` resumes them. The pause also ends with the leadership, or if no
    /// election succeeds within a few leases.
    fn pause_heartbeats(&self, transfer_target: Option<NodeId>);

    /// Leaves the group: stops the log and deletes it.
    fn leave(&self) -> BoxFuture<'static, Result<(), ConsensusError>>;

    /// Reloads the log from disk after its store has failed. Does nothing otherwise.
    fn resume(&self) -> BoxFuture<'static, Result<(), ConsensusError>>;

    /// Returns the group whose log is stored here, even before its first entry has arrived.
    fn group(&self) -> Option<String>;
}
