//! The chosen events of one trigger that wait at this node (trigger rule 5).
//!
//! Invariant: a subject's events are handed out from its oldest, and to one consumer at a time.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use super::{DispatcherEffect, QueueStatus};
use crate::{
    model::{
        backoff,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
    },
    trigger::{Event, Rule, SubjectEvent, Tracking},
};

const RECENT_MAX: usize = 256;
/// Maximum number of subjects whose events are being posted, and of the events in one turn.
const POSTS_MAX: usize = 32;
const POST_EVENTS_MAX: usize = 16;
/// After this many failures in a row, the receiver gets one request at a time, with pauses.
const FAILURES_MAX: u32 = 8;
const PAUSE_US: (u64, u64) = (100_000, 5_000_000);
/// The first and the longest wait of a subject whose event was refused.
const RETRY_US: (u64, u64) = (500_000, 60_000_000);
/// The time for the round that acknowledges posted events.
const ACKNOWLEDGE_US: u64 = 3_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Available since this time.
    Ready(MonotonicUs),
    /// Handed out up to the sequence number `last`.
    Leased {
        until: MonotonicUs,
        last: u64,
    },
    Posting,
    Backoff {
        until: MonotonicUs,
    },
}

#[derive(Debug)]
struct Pending {
    /// A chosen tracking with events for this trigger.
    chosen: Tracking,
    state: State,
    failures: u32,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    trigger: Version,
    pending: BTreeMap<ObjectId, Pending>,
    ready: BTreeSet<(MonotonicUs, ObjectId)>,
    timers: BTreeSet<(MonotonicUs, ObjectId)>,
    /// The last events that were found, oldest first.
    recent: VecDeque<SubjectEvent>,
    posts: usize,
    /// Failed posts in a row.
    failures: u32,
    paused_until: Option<MonotonicUs>,
    status: QueueStatus,
}

impl Queue {
    pub fn new(trigger: Version) -> Self {
        Self { trigger, ..Self::default() }
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.timers.first().map(|(at, _)| *at).into_iter().chain(self.paused_until).min()
    }

    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub fn recent(&self) -> impl Iterator<Item = &SubjectEvent> {
        self.recent.iter()
    }

    pub fn status(&self) -> QueueStatus {
        let logs = || self.pending.values().map(|pending| pending.chosen.events(self.trigger));
        let oldest: Option<UnixMs> = logs().filter_map(|it| Some(it.first()?.stored_at)).min();
        QueueStatus {
            waiting: logs().map(|it| it.len() as u64).sum(),
            oldest,
            ..self.status.clone()
        }
    }

    /// Moves a subject between the indexes; `None` removes it.
    fn set_state(&mut self, id: &ObjectId, state: Option<State>) {
        let Some(pending) = self.pending.get_mut(id) else { return };
        match pending.state {
            State::Ready(at) => drop(self.ready.remove(&(at, id.clone()))),
            State::Leased { until, .. } | State::Backoff { until } => {
                self.timers.remove(&(until, id.clone()));
            }
            State::Posting => {}
        }
        let Some(state) = state else { return drop(self.pending.remove(id)) };
        pending.state = state;
        match state {
            State::Ready(at) => drop(self.ready.insert((at, id.clone()))),
            State::Leased { until, .. } | State::Backoff { until } => {
                self.timers.insert((until, id.clone()));
            }
            State::Posting => {}
        }
    }

    pub fn remove(&mut self, id: &ObjectId) {
        self.set_state(id, None);
    }

    /// Takes a subject's chosen tracking.
    pub fn set(&mut self, now: MonotonicUs, id: &ObjectId, chosen: &Tracking) {
        let events = chosen.events(self.trigger);
        let Some(first) = events.first() else { return self.remove(id) };
        self.remember(id, events);
        let new = || Pending { chosen: chosen.clone(), state: State::Ready(now), failures: 0 };
        let is_new = !self.pending.contains_key(id);
        let pending = self.pending.entry(id.clone()).or_insert_with(new);
        pending.chosen = chosen.clone();
        if is_new || matches!(pending.state, State::Leased { last, .. } if last < first.sequence) {
            self.set_state(id, Some(State::Ready(now)));
        }
    }

    fn remember(&mut self, id: &ObjectId, events: &[Event]) {
        let known = self.pending.get(id).and_then(|it| it.chosen.events(self.trigger).last());
        let known = known.map_or(0, |event| event.sequence);
        let last = events.iter().skip(events.len().saturating_sub(RECENT_MAX));
        for event in last.filter(|event| event.sequence > known) {
            if self.recent.iter().all(|it| it.event.key != event.key) {
                self.recent.drain(..self.recent.len().saturating_sub(RECENT_MAX - 1));
                self.recent.push_back(SubjectEvent { subject: id.clone(), event: event.clone() });
            }
        }
    }

    /// Returns whether the queue has the events of the local replica. If that shows all of them as acknowledged, the
    /// subject leaves the queue, which saves a round.
    pub fn reconcile(&mut self, id: &ObjectId, local: &Tracking) -> bool {
        let chosen = self.pending.get(id).map_or(Tracking::NONE, |pending| &pending.chosen);
        let (chosen, local) = (chosen.log(self.trigger), local.log(self.trigger));
        match (chosen, local) {
            (None, local) => local.is_none_or(|local| local.events.is_empty()),
            (Some(chosen), Some(local))
                if local.events.is_empty() && local.sequence >= chosen.sequence =>
            {
                self.remove(id);
                true
            }
            (Some(chosen), local) => local.is_some_and(|local| {
                local.events.iter().map(|it| it.key).eq(chosen.events.iter().map(|it| it.key))
            }),
        }
    }

    /// Hands out up to `limit` events. Without a lease, they stay available.
    pub fn take(&mut self, limit: usize, until: Option<MonotonicUs>) -> Vec<SubjectEvent> {
        let (mut taken, mut leased) = (Vec::new(), Vec::new());
        for (_, id) in &self.ready {
            let events = self.pending.get(id).map_or(&[][..], |it| it.chosen.events(self.trigger));
            let events = events.get(..limit - taken.len()).unwrap_or(events);
            let Some(last) = events.last() else { break };
            leased.extend(
                until.map(|until| (id.clone(), State::Leased { until, last: last.sequence })),
            );
            taken.extend(
                events.iter().map(|it| SubjectEvent { subject: id.clone(), event: it.clone() }),
            );
        }
        leased.into_iter().for_each(|(id, state)| self.set_state(&id, Some(state)));
        taken
    }

    /// Ends the waits that are over. Returns the subjects whose leases have expired. They are read
    /// again, because this replica may have missed their acknowledgement.
    pub fn run_timers(&mut self, now: MonotonicUs) -> Vec<ObjectId> {
        self.paused_until.take_if(|until| *until <= now);
        let mut expired = Vec::new();
        while let Some((_, id)) = self.timers.first().filter(|(at, _)| *at <= now).cloned() {
            match self.pending.get(&id).map(|pending| pending.state) {
                Some(State::Backoff { .. }) => self.set_state(&id, Some(State::Ready(now))),
                _ => {
                    self.remove(&id);
                    expired.push(id);
                }
            }
        }
        expired
    }

    pub fn start_posts(&mut self, rule: &Arc<Rule>, out: &mut Vec<DispatcherEffect>) {
        let posts_max = if self.failures >= FAILURES_MAX { 1 } else { POSTS_MAX };
        while self.posts < posts_max
            && self.paused_until.is_none()
            && let Some((_, id)) = self.ready.first().cloned()
        {
            self.set_state(&id, Some(State::Posting));
            self.posts += 1;
            let events = self.pending.get(&id).map_or(&[][..], |it| it.chosen.events(self.trigger));
            let events = events.iter().take(POST_EVENTS_MAX).cloned().collect();
            out.push(DispatcherEffect::Post { rule: Arc::clone(rule), id, events });
        }
    }

    pub fn on_posted(
        &mut self,
        now: MonotonicUs,
        id: &ObjectId,
        accepted: &[Event],
        error: Option<String>,
    ) {
        self.posts -= 1;
        self.status.posted += accepted.len() as u64;
        self.status.failures += u64::from(error.is_some());
        self.status.error = error;
        self.failures = if accepted.is_empty() { self.failures.saturating_add(1) } else { 0 };
        self.paused_until = self
            .failures
            .checked_sub(FAILURES_MAX)
            .map(|more| now.plus_us(backoff::exponential(PAUSE_US.0, more / 16, PAUSE_US.1)));
        let Some(pending) = self.pending.get_mut(id).filter(|it| it.state == State::Posting) else {
            return;
        };
        let retry_us = backoff::exponential(RETRY_US.0, pending.failures, RETRY_US.1);
        pending.failures = if accepted.is_empty() { pending.failures.saturating_add(1) } else { 0 };
        let state = match accepted.last() {
            Some(last) => State::Leased { until: now.plus_us(ACKNOWLEDGE_US), last: last.sequence },
            None => State::Backoff { until: now.plus_us(retry_us) },
        };
        self.set_state(id, Some(state));
    }
}
