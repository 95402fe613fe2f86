//! Hands the lead over to a chosen voter, the heir: the leader stops its heartbeats and tells the voters who the heir is, and
//! the others do not stand for election.
//!
//! Without that, the next voter in turn would win when the leader's lease ends. It might hand over again at once, to
//! another voter that does the same, and so on for ever.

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

/// How often a voter that does not answer is told.
const NOTIFY_ATTEMPTS_MAX: u32 = 3;

/// The member that the leader has named to lead next.
#[derive(Debug, Clone, Copy)]
pub struct TransferTarget {
    /// The vote of the leader that named it. Under any other vote the naming does not count.
    vote: RaftVote,
    target: u64,
    /// Until when the others make way.
    until: Instant,
}

impl RaftContext {
    /// Stops the heartbeats in favour of a voter, or starts them again.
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
                (Rpc::TransferLeader { vote, target: target.raft_id() }, self.times.heartbeat);
            match self.caller.ask(voter, &vote, rpc, limit).await {
                Ok(RaftResponse::TransferLeader) => return,
                response => {
                    debug!(voter = %voter.node, answer = ?response, "was not told who leads next");
                    tokio::time::sleep(limit / 4).await;
                }
            }
        }
    }

    /// Records the member that is to lead next, if the present leader says so. It is valid for a limited time.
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

    /// Returns who is to lead next, when the leader of this vote has named one lately.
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
