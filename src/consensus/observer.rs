//! Publishes the state of the log at this node whenever it changes.

use std::{sync::Arc, time::Duration};

use openraft::ServerState;
use tokio::{sync::watch, time::Instant};

use super::{
    raft_consensus::RaftContext,
    state_machine::AppliedState,
    types::{Participant, RaftLogId, RaftMetrics},
};
use nomad_core::group::log_state::LogState;

/// A member that lacks at most so many entries counts as caught up.
const BEHIND_MAX: u64 = 16;

/// Publishes until the log stops or fails.
pub async fn run(context: Arc<RaftContext>, log_state: watch::Sender<LogState>) {
    let (mut metrics, mut applied) = (context.raft.metrics(), context.applied.clone());
    let mut elected = None;
    loop {
        let (seen, state) =
            (metrics.borrow_and_update().clone(), applied.borrow_and_update().clone());
        if elected.is_none_or(|(term, _)| term != seen.current_term) {
            // Not each time: openraft reports anew whenever it is looked at.
            elected = context.read_state().await.map(|reading| (seen.current_term, reading.since));
        }
        let next = context.log_state(&seen, &state, elected.and_then(|(_, since)| since));
        let is_over = next.failed.is_some();
        publish(&log_state, next);
        let is_open = !is_over
            && tokio::select! {
                changed = metrics.changed() => changed.is_ok(),
                changed = applied.changed() => changed.is_ok(),
            };
        if !is_open {
            let last = metrics.borrow().clone();
            let state = applied.borrow().clone();
            let mut next = context.log_state(&last, &state, None);
            next.failed.get_or_insert_with(|| context.failure());
            next.leader = None;
            return publish(&log_state, next);
        }
    }
}

/// Publishes a state unless it is the same.
pub fn publish(log_state: &watch::Sender<LogState>, next: LogState) {
    log_state.send_if_modified(|state| {
        let is_same = is_same(state, &next);
        if !is_same {
            *state = next;
        }
        !is_same
    });
}

/// Compares without a look into a table that is the same one.
fn is_same(a: &LogState, b: &LogState) -> bool {
    let same_table = match (&a.table, &b.table) {
        (Some(a), Some(b)) => Arc::ptr_eq(a, b) || a == b,
        (None, None) => true,
        _ => false,
    };
    let rest = |state: &LogState| {
        let LogState { applied, term, leader, quorum_silent_ms, lags, .. } = state;
        (*applied, *term, *leader, *quorum_silent_ms, *lags)
    };
    same_table
        && rest(a) == rest(b)
        && (&a.voters, &a.stable_voters, &a.learners, &a.caught_up, &a.failed)
            == (&b.voters, &b.stable_voters, &b.learners, &b.caught_up, &b.failed)
}

impl RaftContext {
    /// Makes the state of what openraft reports. `since` is when the vote of this term was last heard of, early in it.
    pub fn log_state(
        &self,
        metrics: &RaftMetrics,
        state: &AppliedState,
        since: Option<Instant>,
    ) -> LogState {
        // What is committed: a change that a leader has only begun may never come to be.
        let membership = state.membership.membership();
        let leads = metrics.state == ServerState::Leader;
        // A leader that was restarted takes itself for one still, until a majority says so or names another.
        let is_confirmed =
            metrics.millis_since_quorum_ack.is_some() || membership.voter_ids().count() == 1;
        let quorum_silent_ms = leads.then(|| self.quorum_silent_ms(metrics, since));
        // A node under an older claim than its seat's is another participant: as the member that it is now it is missing.
        let is_present = |participant: &&Participant| {
            let member_entry =
                state.table.as_ref().and_then(|table| table.entries.get(&participant.node));
            member_entry
                .is_none_or(|member_entry| member_entry.incarnation == participant.incarnation)
        };
        let listed = |number: &u64| {
            membership.get_node(number).filter(is_present).map(|participant| participant.node)
        };
        let last = metrics.last_log_index.unwrap_or_default();
        let replication = metrics.replication.iter().filter(|_| leads).flatten();
        let is_caught_up = |(number, matched): (&u64, &Option<RaftLogId>)| {
            let behind = last.saturating_sub(matched.as_ref()?.index);
            if behind <= BEHIND_MAX { listed(number) } else { None }
        };
        let stable = membership.get_joint_config().first().into_iter().flatten();
        LogState {
            table: state.table.clone(),
            applied: state.applied.map_or(0, |applied| applied.index),
            term: metrics.current_term,
            leader: self.leader_in(metrics).filter(|_| !leads || is_confirmed),
            voters: membership.voter_ids().filter_map(|number| listed(&number)).collect(),
            stable_voters: stable.filter_map(listed).collect(),
            learners: membership.learner_ids().filter_map(|number| listed(&number)).collect(),
            quorum_silent_ms,
            lags: leads
                && state.applied.map(|applied| applied.leader_id.term)
                    != Some(metrics.current_term),
            credentials: self.store.read(|persisted| persisted.credentials.clone()),
            caught_up: replication.filter_map(is_caught_up).collect(),
            failed: metrics.running_state.is_err().then(|| self.failure()),
        }
    }

    /// Until the first member has answered, it counts from the election on. Up to two heartbeats it is 0, so that a healthy group
    /// does not publish a change all the time.
    fn quorum_silent_ms(&self, metrics: &RaftMetrics, since: Option<Instant>) -> u64 {
        let silent = metrics.millis_since_quorum_ack.unwrap_or_else(|| {
            let silent = since.map_or(Duration::ZERO, |since| since.elapsed());
            silent.as_millis().try_into().unwrap_or(u64::MAX)
        });
        let is_recent = u128::from(silent) < 2 * self.times.heartbeat.as_millis();
        if is_recent { 0 } else { silent }
    }
}
