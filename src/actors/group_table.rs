//! Owns this node's part in the group's log: carries out what membership decides about it, one task at a time per kind.
//!
//! The table itself is what the log says; `core::table` applies it. Nothing is decided here.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use strum::IntoStaticStr;

use super::membership::MembershipMsg;
use nomad_core::{
    group::{
        credentials::GroupCredentials,
        table::{GroupTable, TableCommand},
    },
    membership::{MembershipEvent, ProposeFailure},
    model::node_id::NodeId,
    state_machine::Ticket,
};
use nomad_ports::{Consensus, consensus::ConsensusError};
use nomad_runtime::{
    ActorContext, ActorMessage, HandlerResult, Outcome, Traceable, Worker, driver::CompletionGuard,
};

/// How soon a log whose store has failed is tried again.
const RESUME_INTERVAL: Duration = Duration::from_secs(5);

// ---- messages ----

/// A task whose end membership waits for.
#[derive(Debug, IntoStaticStr)]
pub enum LogTask {
    /// Write an entry.
    Propose {
        /// Named by the answer.
        ticket: Ticket,
        /// The entry.
        command: TableCommand,
    },
    /// Set who votes and who follows.
    ChangeMembership {
        /// Named by the answer.
        ticket: Ticket,
        /// Who votes.
        voters: BTreeSet<NodeId>,
        /// Who follows.
        learners: BTreeSet<NodeId>,
    },
    /// Start the log of a new group.
    Found {
        /// Named by the answer.
        ticket: Ticket,
        /// Its table.
        table: Box<GroupTable>,
    },
    /// Make ready to be fed.
    Follow {
        /// Named by the answer.
        ticket: Ticket,
        /// The group.
        group: String,
        /// The claim under which it took this node in.
        incarnation: u64,
        /// The group's deed.
        credentials: Option<Box<GroupCredentials>>,
    },
    /// Stop, and delete the log.
    Leave {
        /// Named by the answer.
        ticket: Ticket,
    },
}

/// What the group table can be told.
#[derive(Debug, IntoStaticStr)]
pub enum GroupTableMsg {
    /// Tell: carry this out.
    Log {
        /// What.
        task: Box<LogTask>,
        /// Who waits for its end.
        guard: Box<CompletionGuard<MembershipMsg>>,
    },
    /// Tell: start an election.
    Campaign,
    /// Tell: stop the heartbeats, or start them again.
    PauseHeartbeats(Option<NodeId>),
    /// Timer: look whether the log's store has failed.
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

// ---- arguments ----

/// What the actor is started with.
#[derive(Clone)]
pub struct GroupTableArgs {
    /// The log. It outlives the actor.
    pub consensus: Arc<dyn Consensus>,
}

// ---- state ----

/// The actor. Its tasks end with it, and with them what they owe.
pub struct GroupTableActor {
    consensus: Arc<dyn Consensus>,
}

// ---- handler ----

impl Worker for GroupTableActor {
    type Msg = GroupTableMsg;
    type Args = GroupTableArgs;

    fn start(args: &GroupTableArgs, cx: &ActorContext<'_, GroupTableMsg>) -> Result<Self, String> {
        cx.tick_after(RESUME_INTERVAL, GroupTableMsg::CheckLog);
        Ok(Self { consensus: Arc::clone(&args.consensus) })
    }

    fn handle(&mut self, cx: &ActorContext<'_, Self::Msg>, message: Self::Msg) -> HandlerResult {
        match message {
            GroupTableMsg::Log { task, guard } => {
                let consensus = Arc::clone(&self.consensus);
                cx.tasks.spawn(async move { guard.complete(run(&*consensus, *task).await) });
                Ok(Outcome::Done("begun"))
            }
            GroupTableMsg::Campaign => {
                self.consensus.campaign();
                Ok(Outcome::Done("begun"))
            }
            GroupTableMsg::PauseHeartbeats(transfer_target) => {
                self.consensus.pause_heartbeats(transfer_target);
                Ok(Outcome::Done(if transfer_target.is_some() { "paused" } else { "resumed" }))
            }
            GroupTableMsg::CheckLog => {
                cx.tick_after(RESUME_INTERVAL, GroupTableMsg::CheckLog);
                if self.consensus.watch().borrow().failed.is_none() {
                    return Ok(Outcome::Done("the log is well"));
                }
                let consensus = Arc::clone(&self.consensus);
                cx.tasks.spawn(async move {
                    if let Err(error) = consensus.resume().await {
                        tracing::error!(%error, "the group's log cannot be opened; trying again");
                    }
                });
                Ok(Outcome::Done("the log is opened again"))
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
        LogTask::Leave { ticket } => log_ready_event(ticket, consensus.leave().await),
    }
}

fn log_ready_event(ticket: Ticket, done: Result<(), ConsensusError>) -> MembershipEvent {
    if let Err(error) = &done {
        tracing::error!(%error, "the group's log is not ready");
    }
    MembershipEvent::LogReady { ticket, done: done.is_ok() }
}
