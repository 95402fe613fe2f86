//! Publishes this node's `LogState` whenever it changes.

use std::{sync::Arc, time::Duration};

use openraft::{Instant as _, ServerState, async_runtime::WatchReceiver as _};
use tokio::sync::watch;

use super::{
    raft_consensus::RaftContext,
    state_machine::AppliedState,
    types::{Participant, RaftInstant, RaftLogId, RaftMetrics},
};
use nomad_core::group::log_state::LogState;

/// Maximum lag, in entries, of a member that counts as caught up.
const BEHIND_MAX: u64 = 16;

/// Publishes state changes until Raft stops or fails.
pub async fn run(context: Arc<RaftContext>, log_state: watch::Sender<LogState>) {
    let (mut metrics, mut applied) = (context.raft.metrics(), context.applied.clone());
    let mut elected = None;
    loop {
        let (seen, state) =
            (metrics.borrow_and_update().clone(), applied.borrow_and_update().clone());
        *context.caller.learners.lock() =
            seen.membership_config.membership().non_write_voter_ids().collect();
        if elected.is_none_or(|(term, _)| term != seen.current_term) {
            // Only once per term: every read makes openraft report its metrics again.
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
            let last = metrics.borrow_watched().clone();
            let state = applied.borrow().clone();
            let mut next = context.log_state(&last, &state, None);
            next.failed.get_or_insert_with(|| context.failure());
            next.leader = None;
            return publish(&log_state, next);
        }
    }
}

/// Publishes `next` if it differs from the current state.
pub fn publish(log_state: &watch::Sender<LogState>, next: LogState) {
    log_state.send_if_modified(|state| {
        let is_same = is_same(state, &next);
        if !is_same {
            *state = next;
        }
        !is_same
    });
}

/// Compares two states, skipping the deep comparison of a shared table.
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

/// Returns the time since a majority has acknowledged this leader, if one has.
pub fn quorum_silence(metrics: &RaftMetrics) -> Option<Duration> {
    if metrics.membership_config.voter_ids().eq([metrics.id]) {
        return Some(Duration::ZERO);
    }
    metrics.last_quorum_acked.map(|at| at.elapsed())
}

impl RaftContext {
    /// Builds the log state from openraft's metrics. `since` is the vote's last update, sampled
    /// early in the current term.
    pub fn log_state(
        &self,
        metrics: &RaftMetrics,
        state: &AppliedState,
        since: Option<RaftInstant>,
    ) -> LogState {
        // Use the committed membership: an uncommitted change may never take effect.
        let membership = state.membership.membership();
        let leads = metrics.state == ServerState::Leader;
        // A new leader counts once a majority has acknowledged it.
        let is_confirmed = quorum_silence(metrics).is_some() || membership.voter_ids().count() == 1;
        let quorum_silent_ms = leads.then(|| self.quorum_silent_ms(metrics, since));
        // A participant whose incarnation differs from the table's is stale: the current member
        // counts as absent.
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
            learners: membership
                .non_write_voter_ids()
                .filter_map(|number| listed(&number))
                .collect(),
            quorum_silent_ms,
            lags: leads
                && state.applied.map(|applied| applied.leader_id.term)
                    != Some(metrics.current_term),
            credentials: self.store.read(|persisted| persisted.credentials.clone()),
            caught_up: replication.filter_map(is_caught_up).collect(),
            failed: metrics.running_state.is_err().then(|| self.failure()),
        }
    }

    /// Returns the time since the last quorum acknowledgement, or since the election if there was
    /// none. Below two round trips it is 0, so that a healthy group publishes no changes.
    fn quorum_silent_ms(&self, metrics: &RaftMetrics, since: Option<RaftInstant>) -> u64 {
        let silent =
            quorum_silence(metrics).or(since.map(|since| since.elapsed())).unwrap_or_default();
        let is_recent = silent < 2 * self.times.heartbeat.max(self.times.rpc_limit);
        if is_recent { 0 } else { silent.as_millis().try_into().unwrap_or(u64::MAX) }
    }
}
