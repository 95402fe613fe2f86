//! Election timer and pre-vote.
//!
//! Once the leader's lease expires, voters campaign one after another in Raft id order, each after
//! a successful pre-vote. Also sends the leader's heartbeats, and resumes paused ones.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::MissedTickBehavior;
use tracing::{debug, info};

use super::{
    observer::quorum_silence,
    options::RaftTimes,
    raft_consensus::{RaftContext, RaftReading},
    rpc::{RaftResponse, Rpc},
    types::{Participant, RaftLogId, RaftMembership, RaftVote},
};

/// Delay after the lease before the first campaign, so that the lease has expired on the other
/// voters too.
const MARGIN: Duration = Duration::from_millis(50);

/// Time until this node's next campaign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ElectionDue {
    /// Not in the current state: this node leads, or is not a voter.
    Never,
    In(Duration),
    Now,
}

/// Runs the election timer until Raft stops.
pub async fn run(context: Arc<RaftContext>) {
    // A leader that has restarted campaigns first.
    let vote = context.store.read(|persisted| persisted.vote);
    let mut first = vote.is_some_and(|vote| is_leader(&vote, context.caller.me));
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
                // Another voter may have begun an election during the pre-vote.
                if context.wins_pre_vote(&reading).await
                    && context.read_state().await.is_some_and(|now| now.vote == reading.vote)
                {
                    info!(group = context.group(), "starting an election");
                    let _ = context.raft.trigger().elect(false).await;
                }
                // Other voters may be campaigning now; wait one turn for them.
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

fn is_leader(vote: &RaftVote, participant: Participant) -> bool {
    vote.committed && vote.leader_id.node_id == participant.raft_id()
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
    // An uncommitted vote has no lease: wait only for about one round trip.
    let lease = if reading.vote.committed { context.times.election_min } else { Duration::ZERO };
    match (lease + MARGIN + delay).checked_sub(reading.vote_age()) {
        Some(wait) if !wait.is_zero() => ElectionDue::In(wait),
        _ => ElectionDue::Now,
    }
}

/// Returns this node's delay after the first campaign slot, by its rank among the voters, excluding
/// the last leader.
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
    /// Grants a pre-vote if no other node is a live leader or the transfer target, and the
    /// candidate's log is at least as up to date as this one.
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
        // A leader refuses the vote itself until its lease has ended, even if it has paused its heartbeats.
        let has_lease = self.has_live_leader(&reading) || reading.leads && self.has_quorum_lease();
        (is_leader(&reading.vote, candidate) || !has_lease)
            && self.store.read(|persisted| persisted.last_log_id()) <= last_log_id
    }

    /// Returns whether some leader, possibly this node, is within its lease.
    pub fn has_live_leader(&self, reading: &RaftReading) -> bool {
        if reading.leads {
            !*self.paused.borrow() && self.has_quorum_lease()
        } else {
            reading.vote.committed && reading.vote_age() <= self.times.election_min
        }
    }

    fn has_quorum_lease(&self) -> bool {
        let silent = quorum_silence(&self.raft.metrics().borrow_watched());
        silent.is_some_and(|silent| silent < self.times.election_min)
    }

    /// Runs a pre-vote against all voters in parallel. A pre-vote changes no state.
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
                    self.caller.ask(participant, &reading.vote, rpc, self.times.rpc_limit).await;
                matches!(reply, Ok(RaftResponse::PreVote(true))).then_some(voter)
            })
            .collect();
        while !is_majority(&reading.membership, &granted) {
            match asked.next().await {
                Some(Some(voter)) => granted.push(voter),
                Some(None) => {}
                None => {
                    debug!(
                        group = self.group(),
                        agreed = granted.len(),
                        "pre-vote found no majority"
                    );
                    return false;
                }
            }
        }
        true
    }
}

/// Returns whether `voters` form a majority; in a joint configuration, of both voter sets.
fn is_majority(membership: &RaftMembership, voters: &[u64]) -> bool {
    let has_majority = |config: &std::collections::BTreeSet<u64>| {
        2 * config.iter().filter(|voter| voters.contains(voter)).count() > config.len()
    };
    membership.get_joint_config().iter().all(has_majority)
}

/// Sends the leader's heartbeats until Raft stops. Openraft skips one for a member whose last heartbeat
/// is still in flight.
pub async fn send_heartbeats(context: Arc<RaftContext>) {
    let mut interval = tokio::time::interval(context.times.heartbeat);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        let is_due =
            !*context.paused.borrow() && context.raft.metrics().borrow_watched().state.is_leader();
        if is_due && context.raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// Resumes paused heartbeats when leadership is lost or the transfer times out.
pub async fn end_pauses(context: Arc<RaftContext>) {
    let mut paused = context.paused.subscribe();
    let mut metrics = context.raft.metrics();
    while paused.wait_for(|paused| *paused).await.is_ok() {
        tokio::select! {
            () = tokio::time::sleep(3 * context.times.election_max) => {}
            _ = metrics.wait_until(|metrics| !metrics.state.is_leader()) => {}
            _ = paused.wait_for(|paused| !*paused) => {}
        }
        context.pause(false);
    }
}
