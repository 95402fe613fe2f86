//! Leadership transfer: the leader pauses its heartbeats and announces the target to all voters,
//! and the others refrain from campaigning.
//!
//! Without the announcement, the next voter in election order would win when the lease expires. It
//! might transfer again at once, to a voter that does the same, indefinitely.

use std::sync::Arc;

use futures::future::join_all;
use tokio::time::Instant;
use tracing::debug;

use super::{
    raft_consensus::{RaftContext, RaftReading},
    rpc::{RaftResponse, Rpc},
    types::{Participant, RaftVote},
};
use nomad_core::model::node_id::NodeId;

/// Attempts to notify an unresponsive voter.
const NOTIFY_ATTEMPTS_MAX: u32 = 3;

/// The voter that the leader has chosen as its successor.
#[derive(Debug, Clone, Copy)]
pub struct TransferTarget {
    /// Vote of the leader that chose the target. The choice is void under any other vote.
    vote: RaftVote,
    target: u64,
    /// Other voters defer to the target until this instant.
    until: Instant,
}

impl RaftContext {
    /// Pauses heartbeats in favor of `target`, or resumes them if it is `None`.
    pub fn set_transfer_target(self: &Arc<Self>, target: Option<NodeId>) {
        self.pause(target.is_some());
        if let Some(target) = target {
            let context = Arc::clone(self);
            tokio::spawn(async move { context.announce_transfer_target(target).await });
        }
    }

    async fn announce_transfer_target(&self, target: NodeId) {
        let Some(reading) = self.read_state().await.filter(|reading| reading.leads) else { return };
        let voters = || reading.membership.voter_ids();
        let named = |number| reading.membership.get_node(&number).copied();
        let Some(target) = voters().filter_map(named).find(|voter| voter.node == target) else {
            return;
        };
        let (vote, me) = (reading.vote, self.caller.me);
        self.record_transfer_target(vote, target.raft_id()).await;
        let others = voters().filter_map(named).filter(|voter| *voter != me);
        join_all(others.map(|voter| self.notify_transfer_target(voter, vote, target))).await;
    }

    async fn notify_transfer_target(
        &self,
        voter: Participant,
        vote: RaftVote,
        target: Participant,
    ) {
        for _ in 0..NOTIFY_ATTEMPTS_MAX {
            let (rpc, limit) =
                (Rpc::TransferLeader { vote, target: target.raft_id() }, self.times.rpc_limit);
            match self.caller.ask(voter, &vote, rpc, limit).await {
                Ok(RaftResponse::TransferLeader) => return,
                response => {
                    debug!(voter = %voter.node, answer = ?response, "failed to announce the transfer target");
                    tokio::time::sleep(limit / 4).await;
                }
            }
        }
    }

    /// Records the transfer target for a limited time, provided `vote` is the current leader's.
    pub async fn record_transfer_target(&self, vote: RaftVote, target: u64) {
        if self.read_state().await.is_none_or(|reading| reading.vote != vote) {
            return;
        }
        let until = now() + self.times.election_min + self.times.election_max;
        *self.transfer_target.lock() = Some(TransferTarget { vote, target, until });
        if target == self.caller.me.raft_id() {
            self.campaign.notify_one();
        }
    }

    /// Returns the unexpired transfer target chosen under the current vote.
    pub fn transfer_target(&self, reading: &RaftReading) -> Option<u64> {
        let target = *self.transfer_target.lock();
        target
            .filter(|target| target.vote == reading.vote && now() < target.until)
            .map(|target| target.target)
    }
}

#[expect(clippy::disallowed_methods, reason = "tokio's clock, which openraft reads too")]
pub fn now() -> Instant {
    Instant::now()
}
