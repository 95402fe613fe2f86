//! The `group_table` actor: runs the operations that `membership` requests on the group's Raft log,
//! one at a time per kind, and reopens the log after a failure.
//!
//! It makes no decisions. The group table is the log's state machine; `core::group::table` applies
//! the entries.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use strum::IntoStaticStr;

use super::membership::MembershipMsg;
use nomad_core::{
    group::{
        credentials::GroupCredentials,
        table::{GroupTable, TableCommand},
    },
    membership::{MembershipEvent, ProposeFailure, RecoveryEntries},
    model::node_id::NodeId,
    state_machine::Ticket,
};
use nomad_ports::{Consensus, consensus::ConsensusError};
use nomad_runtime::{
    ActorContext, ActorMessage, HandlerResult, Outcome, Traceable, Worker, driver::CompletionGuard,
};

/// Interval between attempts to reopen a failed log.
const RESUME_INTERVAL: Duration = Duration::from_secs(5);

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

/// Its tasks end with it; their completion guards then report failure.
pub struct GroupTableActor {
    consensus: Arc<dyn Consensus>,
}

impl Worker for GroupTableActor {
    type Msg = GroupTableMsg;
    type Args = Arc<dyn Consensus>;

    fn start(consensus: &Self::Args, cx: &ActorContext<'_, GroupTableMsg>) -> Result<Self, String> {
        cx.tick_after(RESUME_INTERVAL, GroupTableMsg::CheckLog);
        Ok(Self { consensus: Arc::clone(consensus) })
    }

    fn handle(&mut self, cx: &ActorContext<'_, Self::Msg>, message: Self::Msg) -> HandlerResult {
        match message {
            GroupTableMsg::Log { task, guard } => {
                let consensus = Arc::clone(&self.consensus);
                cx.tasks.spawn(async move { guard.complete(run(&*consensus, *task).await) });
                Ok(Outcome::Done("started"))
            }
            GroupTableMsg::Campaign => {
                self.consensus.campaign();
                Ok(Outcome::Done("started"))
            }
            GroupTableMsg::PauseHeartbeats(transfer_target) => {
                self.consensus.pause_heartbeats(transfer_target);
                Ok(Outcome::Done(if transfer_target.is_some() { "paused" } else { "resumed" }))
            }
            GroupTableMsg::CheckLog => {
                cx.tick_after(RESUME_INTERVAL, GroupTableMsg::CheckLog);
                if self.consensus.watch().borrow().failed.is_none() {
                    return Ok(Outcome::Done("log is healthy"));
                }
                let consensus = Arc::clone(&self.consensus);
                cx.tasks.spawn(async move {
                    if let Err(error) = consensus.resume().await {
                        tracing::error!(%error, "cannot open the group's log; retrying");
                    }
                });
                Ok(Outcome::Done("reopening the log"))
            }
        }
    }
}

async fn run(consensus: &dyn Consensus, task: LogTask) -> MembershipEvent {
    match task {
        LogTask::Propose { ticket, command } => {
            let outcome = consensus.propose(command).await.map_err(|error| match error {
                ConsensusError::NotLeader { .. } => ProposeFailure::NotLeader,
                ConsensusError::Unknown => ProposeFailure::Unknown,
                ConsensusError::NoGroup
                | ConsensusError::NotAMember { .. }
                | ConsensusError::Failed { .. } => ProposeFailure::NoLog,
            });
            MembershipEvent::Proposed { ticket, outcome }
        }
        LogTask::ChangeMembership { ticket, voters, learners } => {
            let done = consensus.change_membership(voters, learners).await.is_ok();
            MembershipEvent::MembershipChanged { ticket, done }
        }
        LogTask::Found { ticket, table } => log_ready_event(ticket, consensus.found(*table).await),
        LogTask::Follow { ticket, group, incarnation, credentials } => {
            log_ready_event(ticket, consensus.follow(group, incarnation, credentials).await)
        }
        LogTask::Recover { ticket, entries } => {
            log_ready_event(ticket, consensus.recover(*entries).await)
        }
        LogTask::Leave { ticket } => log_ready_event(ticket, consensus.leave().await),
    }
}

fn log_ready_event(ticket: Ticket, done: Result<(), ConsensusError>) -> MembershipEvent {
    if let Err(error) = &done {
        tracing::error!(%error, "the group's log is not ready");
    }
    MembershipEvent::LogReady { ticket, done: done.is_ok() }
}
