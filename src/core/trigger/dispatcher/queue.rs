//! The chosen events of one trigger that wait at this node (trigger rule 5).
//!
//! Invariant: a subject's events are handed out from its oldest, and to one consumer at a time.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound,
    sync::Arc,
};

use super::{
    DispatcherEffect, QueueStatus, StuckSubject, WebhookProblems,
    pacing::{self, Pacing},
};
use crate::{
    access::IdSet,
    model::{
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
    },
    state_machine::Now,
    trigger::{Event, EventId, PostFailure, Rule, SubjectEvent, Tracking},
};

const RECENT_MAX: usize = 256;
/// Maximum number of a subject's events that are posted in one turn.
const POST_EVENTS_MAX: usize = 16;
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
    /// The failed posts of the oldest event.
    failures: u32,
    /// The status with which the receiver has last refused that event.
    refusal: Option<u16>,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    trigger: Version,
    pending: BTreeMap<ObjectId, Pending>,
    ready: BTreeSet<(MonotonicUs, ObjectId)>,
    timers: BTreeSet<(MonotonicUs, ObjectId)>,
    /// The last events that were found, oldest first.
    recent: VecDeque<SubjectEvent>,
    /// The version of the rule.
    version: Version,
    /// The number of subjects whose events are being posted.
    posts: u32,
    pacing: Pacing,
    status: QueueStatus,
}

impl Queue {
    pub fn new(trigger: Version) -> Self {
        Self { trigger, ..Self::default() }
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.timers.first().map(|(at, _)| *at).into_iter().chain(self.pacing.next_due()).min()
    }

    fn pending_of<'a>(
        &'a self,
        subjects: &'a IdSet,
    ) -> impl Iterator<Item = (&'a ObjectId, &'a Pending)> {
        subjects.ranges().iter().flat_map(move |range| {
            let later =
                self.pending.range::<str, _>((Bound::Included(&*range.text), Bound::Unbounded));
            later.take_while(move |(id, _)| range.contains(id.as_str()))
        })
    }

    /// Returns those of the subjects whose events are available, each with the time since when.
    fn ready_of<'a>(
        &'a self,
        subjects: &'a IdSet,
    ) -> impl Iterator<Item = (MonotonicUs, &'a ObjectId)> {
        self.pending_of(subjects).filter_map(|(id, pending)| match pending.state {
            State::Ready(since) => Some((since, id)),
            _ => None,
        })
    }

    pub fn has_ready(&self, subjects: &IdSet) -> bool {
        !self.ready.is_empty() && (subjects.is_all() || self.ready_of(subjects).next().is_some())
    }

    pub fn forget_recent(&mut self, subject: &ObjectId) {
        self.recent.retain(|it| it.subject != *subject);
    }

    pub fn recent(&self) -> impl Iterator<Item = &SubjectEvent> {
        self.recent.iter()
    }

    pub fn status(&self, subjects: &IdSet) -> QueueStatus {
        let logs =
            || self.pending_of(subjects).map(|(_, pending)| pending.chosen.events(self.trigger));
        let oldest: Option<UnixMs> = logs().filter_map(|it| Some(it.first()?.stored_at)).min();
        let stuck = self.pending_of(subjects).filter_map(|(id, pending)| {
            let (status, first) = (pending.refusal?, pending.chosen.events(self.trigger).first()?);
            let event = EventId { subject: id.clone(), key: first.key };
            Some(StuckSubject {
                stored_at: first.stored_at,
                event,
                status,
                attempts: pending.failures,
            })
        });
        let (stuck, mut status) = (Vec::from_iter(stuck), self.status.clone());
        status.problems.add(WebhookProblems {
            error: None,
            stuck_count: stuck.len() as u64,
            stuck,
        });
        QueueStatus { waiting: logs().map(|it| it.len() as u64).sum(), oldest, ..status }
    }

    /// After a change of the rule, the webhook is tried again at once.
    pub fn set_version(&mut self, now: MonotonicUs, version: Version) {
        if std::mem::replace(&mut self.version, version) == version {
            return;
        }
        (self.pacing, self.status.problems) = Default::default();
        let failed =
            self.pending.iter().filter(|(_, it)| matches!(it.state, State::Backoff { .. }));
        for id in Vec::from_iter(failed.map(|(id, _)| id.clone())) {
            self.set_state(&id, Some(State::Ready(now)));
        }
        self.pending
            .values_mut()
            .for_each(|pending| (pending.failures, pending.refusal) = (0, None));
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
        let state = State::Ready(now);
        let new = || Pending { chosen: Tracking::default(), state, failures: 0, refusal: None };
        let pending = self.pending.entry(id.clone()).or_insert_with(new);
        let before = std::mem::replace(&mut pending.chosen, chosen.clone());
        let before = before.events(self.trigger).first().map(|event| event.key);
        let is_other = before != Some(first.key);
        if is_other {
            (pending.failures, pending.refusal) = (0, None);
        }
        let is_ready = match pending.state {
            State::Leased { last, .. } => last < first.sequence,
            State::Backoff { .. } => is_other,
            State::Ready(_) | State::Posting => before.is_none(),
        };
        if is_ready {
            self.set_state(id, Some(state));
        }
    }

    /// Ends the lease that covers an event. Returns whether there was one. The subject must be read again, as after
    /// an expiry.
    pub fn release(&mut self, EventId { subject, key }: &EventId) -> bool {
        let is_leased = self.pending.get(subject).is_some_and(|pending| {
            let event = pending.chosen.events(self.trigger).iter().find(|it| it.key == *key);
            matches!((pending.state, event), (State::Leased { last, .. }, Some(it)) if it.sequence <= last)
        });
        if is_leased {
            self.remove(subject);
        }
        is_leased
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
                local.events.iter().map(Event::mark).eq(chosen.events.iter().map(Event::mark))
            }),
        }
    }

    /// Hands out up to `limit` events. Without a lease, they stay available.
    pub fn take(
        &mut self,
        subjects: &IdSet,
        limit: usize,
        until: Option<MonotonicUs>,
    ) -> Vec<SubjectEvent> {
        let (mut taken, mut leased) = (Vec::new(), Vec::new());
        let mut ready = match subjects.is_all() {
            true => Vec::from_iter(self.ready.iter().take(limit).map(|(since, id)| (*since, id))),
            false => Vec::from_iter(self.ready_of(subjects)),
        };
        ready.sort_unstable();
        for (_, id) in ready {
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
        self.pacing.run_timers(now);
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
        let Some(webhook) = &rule.spec.webhook else { return };
        while self.posts < self.pacing.concurrency(webhook.options.concurrency)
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
        now: Now,
        id: &ObjectId,
        accepted: &[Event],
        failure: Option<PostFailure>,
    ) {
        self.posts -= 1;
        self.status.posted += accepted.len() as u64;
        self.status.failures += u64::from(failure.is_some());
        // The reason for which the requests have stopped stays.
        if !self.pacing.is_gone {
            self.status.problems.error = failure.as_ref().map(|it| it.reason.clone());
        }
        self.pacing.on_posted(now, failure.as_ref());
        let Some(pending) = self.pending.get_mut(id).filter(|it| it.state == State::Posting) else {
            return;
        };
        let state = match (accepted.last(), failure) {
            (Some(last), _) => {
                (pending.failures, pending.refusal) = (0, None);
                State::Leased { until: now.monotonic.plus_us(ACKNOWLEDGE_US), last: last.sequence }
            }
            (None, Some(failure)) => {
                let until = pacing::retry_at(now, &failure, pending.failures);
                pending.failures = pending.failures.saturating_add(1);
                pending.refusal =
                    failure.status.filter(|_| !failure.is_outage() && !failure.is_gone());
                State::Backoff { until }
            }
            (None, None) => State::Ready(now.monotonic),
        };
        self.set_state(id, Some(state));
    }
}
