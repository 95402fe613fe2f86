//! The `group_table` actor: runs the operations that `membership` requests on the group's Raft log,
//! one at a time per kind, and reopens the log after a failure.
//!
//! It makes no decisions. The group table is the log's state machine; `core::group::table` applies
//! the entries.

use std::{sync::Arc, time::Duration};

use crate::messages::group_table::{GroupTableMsg, LogTask};
use nomad_core::{
    membership::{MembershipEvent, ProposeFailure},
    state_machine::Ticket,
};
use nomad_ports::{Consensus, consensus::ConsensusError};
use nomad_runtime::{ActorContext, HandlerResult, Outcome, Worker};

/// Interval between attempts to reopen a failed log.
const RESUME_INTERVAL: Duration = Duration::from_secs(5);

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
