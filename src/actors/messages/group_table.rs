//! The messages of the `group_table` actor.

use std::collections::BTreeSet;

use strum::IntoStaticStr;

use super::membership::MembershipMsg;
use nomad_core::{
    group::{
        credentials::GroupCredentials,
        table::{GroupTable, TableCommand},
    },
    membership::RecoveryEntries,
    model::node_id::NodeId,
    state_machine::Ticket,
};
use nomad_runtime::{ActorMessage, Traceable, driver::CompletionGuard};

/// An operation on the log. Its completion carries the ticket back to `membership`.
#[derive(Debug, IntoStaticStr)]
pub enum LogTask {
    /// Appends an entry.
    Propose { ticket: Ticket, command: TableCommand },
    /// Changes the Raft membership.
    ChangeMembership { ticket: Ticket, voters: BTreeSet<NodeId>, learners: BTreeSet<NodeId> },
    /// Initializes the log of a new group.
    Found { ticket: Ticket, table: Box<GroupTable> },
    /// Prepares the log to receive entries from the group's leader.
    Follow {
        ticket: Ticket,
        group: String,
        /// The incarnation under which the group admitted this node.
        incarnation: u64,
        credentials: Option<Box<GroupCredentials>>,
    },
    /// Takes the log over from a lost majority.
    Recover { ticket: Ticket, entries: Box<RecoveryEntries> },
    /// Stops the log and deletes it.
    Leave { ticket: Ticket },
}

#[derive(Debug, IntoStaticStr)]
pub enum GroupTableMsg {
    /// Tell: runs a task.
    Log {
        task: Box<LogTask>,
        /// Reports the result to `membership`.
        guard: Box<CompletionGuard<MembershipMsg>>,
    },
    /// Tell: starts an election.
    Campaign,
    /// Tell: pauses heartbeats for a leadership transfer to the given node; `None` resumes them.
    PauseHeartbeats(Option<NodeId>),
    /// Timer: checks whether the log has failed.
    CheckLog,
}

impl Traceable for GroupTableMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Log { task, .. } => (&**task).into(),
            other => other.into(),
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Log { task, .. } => format!("{task:?}"),
            Self::Campaign | Self::PauseHeartbeats(_) | Self::CheckLog => format!("{self:?}"),
        }
    }
}

impl ActorMessage for GroupTableMsg {}
