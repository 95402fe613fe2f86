//! Calls elections: when the leader has been silent for its lease, the voters take turns by their numbers, and each asks
//! the others first whether they would vote for it. Also ends a pause of the heartbeats.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tracing::{debug, info};

use super::{
    options::RaftTimes,
    raft_consensus::{RaftContext, RaftReading},
    rpc::{RaftResponse, Rpc},
    types::{Participant, RaftLogId, RaftMembership},
};

/// How long after the lease the first turn is, so that the lease is over at the others too.
const MARGIN: Duration = Duration::from_millis(50);

/// When a voter stands for election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ElectionDue {
    /// Not while things are as they are.
    Never,
    In(Duration),
    Now,
}

/// Calls elections until the log stops.
pub async fn run(context: Arc<RaftContext>) {
    let mut first = false;
    let mut retry = None;
    while let Some(reading) = context.read_state().await {
        let due = retry.take().map_or_else(|| due(&reading, &context, first), ElectionDue::In);
        let wait = match due {
            ElectionDue::Never => {
                first = false;
                context.times.election_min
            }
            ElectionDue::In(wait) => wait,
            ElectionDue::Now => {
                if context.wins_pre_vote(&reading).await {
                    info!(group = context.group(), "stands for election");
                    let _ = context.raft.trigger().elect().await;
                }
                // Others may be asking for votes now: one turn for them.
                retry =
                    Some(context.times.heartbeat / 2 + election_delay(&reading, &context, first));
                continue;
            }
        };
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = context.campaign.notified() => first = true,
        }
    }
}

fn due(reading: &RaftReading, context: &RaftContext, first: bool) -> ElectionDue {
    let voters = reading.membership.voter_ids().count();
    if reading.leads
        || !reading.membership.voter_ids().any(|voter| voter == context.caller.me.raft_id())
    {
        return ElectionDue::Never;
    }
    if voters == 1 {
        return ElectionDue::Now;
    }
    let delay = election_delay(reading, context, first);
    // A vote that was not won is waited for no longer than a question takes.
    let lease = if reading.vote.committed { context.times.election_min } else { Duration::ZERO };
    match (lease + MARGIN + delay).checked_sub(reading.vote_age()) {
        Some(wait) if !wait.is_zero() => ElectionDue::In(wait),
        _ => ElectionDue::Now,
    }
}

/// Returns when this node's turn comes, after the first one's: by its place among the voters, the last leader left out.
fn election_delay(reading: &RaftReading, context: &RaftContext, first: bool) -> Duration {
    let RaftTimes { election_min, election_max, .. } = context.times;
    let turns = election_max.saturating_sub(election_min);
    let leader = reading.vote.committed.then_some(reading.vote.leader_id.node_id);
    let me = context.caller.me.raft_id();
    let voters = || reading.membership.voter_ids();
    let count = |count: usize| count.try_into().unwrap_or(u32::MAX);
    match context.transfer_target(reading) {
        Some(transfer_target) if transfer_target == me => Duration::ZERO,
        Some(_) => turns,
        None if first => Duration::ZERO,
        None => {
            let before = voters().filter(|voter| *voter < me && Some(*voter) != leader).count();
            turns / count(voters().count().max(1)) * count(before)
        }
    }
}

impl RaftContext {
    /// Tells whether this node would vote for `candidate`, whose log ends with `last_log_id`: no leader is heard, none has
    /// named another heir, and that log is no shorter.
    pub async fn grants_pre_vote(
        &self,
        candidate: Participant,
        last_log_id: Option<RaftLogId>,
    ) -> bool {
        let Some(reading) = self.read_state().await else { return false };
        if self
            .transfer_target(&reading)
            .is_some_and(|transfer_target| transfer_target != candidate.raft_id())
        {
            return false;
        }
        !self.has_live_leader(&reading)
            && self.store.read(|persisted| persisted.last_log_id()) <= last_log_id
    }

    /// Tells whether there is a leader, which this node may be itself: one that was heard within its lease.
    pub fn has_live_leader(&self, reading: &RaftReading) -> bool {
        if reading.leads {
            let silent = self.raft.metrics().borrow().millis_since_quorum_ack;
            let lease = self.times.election_min.as_millis();
            !*self.paused.borrow() && silent.is_some_and(|silent| u128::from(silent) < lease)
        } else {
            reading.vote.committed && reading.vote_age() <= self.times.election_min
        }
    }

    /// Asks all voters at once whether they would vote for this node. Nothing changes by being asked.
    async fn wins_pre_vote(&self, reading: &RaftReading) -> bool {
        let last_log_id = self.store.read(|persisted| persisted.last_log_id());
        let me = self.caller.me.raft_id();
        let mut granted = vec![me];
        let others = reading.membership.voter_ids().filter(|voter| *voter != me);
        let mut asked: FuturesUnordered<_> = others
            .filter_map(|voter| Some((voter, *reading.membership.get_node(&voter)?)))
            .map(async |(voter, participant)| {
                let rpc = Rpc::PreVote { last_log_id };
                let reply =
                    self.caller.ask(participant, &reading.vote, rpc, self.times.heartbeat).await;
                matches!(reply, Ok(RaftResponse::PreVote(true))).then_some(voter)
            })
            .collect();
        while !is_majority(&reading.membership, &granted) {
            match asked.next().await {
                Some(Some(voter)) => granted.push(voter),
                Some(None) => {}
                None => {
                    debug!(group = self.group(), agreed = granted.len(), "no majority would vote");
                    return false;
                }
            }
        }
        true
    }
}

/// Tells whether these voters are a majority: in a joint membership, of both halves.
fn is_majority(membership: &RaftMembership, voters: &[u64]) -> bool {
    let has_majority = |config: &std::collections::BTreeSet<u64>| {
        2 * config.iter().filter(|voter| voters.contains(voter)).count() > config.len()
    };
    membership.get_joint_config().iter().all(has_majority)
}

/// Ends pauses of the heartbeats: with the leadership, or when it has led to nothing.
pub async fn end_pauses(context: Arc<RaftContext>) {
    let mut paused = context.paused.subscribe();
    let mut metrics = context.raft.metrics();
    while paused.wait_for(|paused| *paused).await.is_ok() {
        tokio::select! {
            () = tokio::time::sleep(3 * context.times.election_max) => {}
            _ = metrics.wait_for(|metrics| !metrics.state.is_leader()) => {}
            _ = paused.wait_for(|paused| !*paused) => {}
        }
        context.pause(false);
    }
}
