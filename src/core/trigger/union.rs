//! Unites the logs that a subject has had in two places, or under two identities of a rule (trigger rules 14 and 15).

use std::{collections::BTreeSet, sync::Arc};

use super::{
    Catalog, Cause, Event, EventKind, Observation, Rule, Tracking, TriggerLog,
    evaluation::enforce_limits,
    tracking::{SubjectState, VISIT_BYTES_MAX, Visit},
};
use crate::model::object::{ObjectId, Version};

/// What a register knows about the logs that arrive.
#[derive(Clone, Copy)]
pub struct Arrival<'a> {
    /// Whether the subject's position has come with them.
    pub has_position: bool,
    /// Tells whether a log that ended with the event of this mark has arrived before. Its events may be acknowledged by now.
    pub is_known: &'a dyn Fn(u64) -> bool,
}

/// Two trackings, united.
pub struct Union {
    logs: Vec<TriggerLog>,
    /// The rules whose two logs were not one sequence, so that entries and exits may not alternate.
    diverged: BTreeSet<Version>,
    /// Whether a pending list had no room for all samples.
    has_overflowed: bool,
}

impl Arrival<'_> {
    pub const FIRST: Self = Arrival { has_position: false, is_known: &|_| false };
}

impl Union {
    fn of(logs: Vec<TriggerLog>) -> Self {
        Self { logs, diverged: BTreeSet::new(), has_overflowed: false }
    }

    fn add(&mut self, brought: &TriggerLog, arrival: Arrival<'_>) {
        let index = self.logs.partition_point(|log| log.created < brought.created);
        let Some(log) = self.logs.get_mut(index).filter(|log| log.created == brought.created)
        else {
            let mut log = brought.clone();
            log.events = brought.events_since_last_arrival(arrival).to_vec();
            return self.logs.insert(index, log);
        };
        match log.state.pending.as_ref().zip(brought.state.pending.as_ref()) {
            Some((list, other)) => {
                let united = list.united(other);
                self.has_overflowed |= united.dropped > list.dropped.max(other.dropped);
                *log = log.with_pending(united);
            }
            None => {
                if !log.append(brought, arrival) {
                    self.diverged.insert(log.created);
                }
            }
        }
    }

    pub fn has_diverged(&self) -> bool {
        !self.diverged.is_empty()
    }

    /// Returns the tracking without any notice.
    pub fn into_tracking(self) -> Tracking {
        self.logs.into()
    }

    /// Returns the tracking with a `gap` in each log that has diverged, and the number of events that were dropped at a limit.
    pub(crate) fn announced(mut self, seen: &Observation<'_>) -> (Tracking, u64) {
        for log in self.logs.iter_mut().filter(|log| self.diverged.contains(&log.created)) {
            log.push_gap(Cause::Merged, seen);
        }
        let dropped = enforce_limits(&mut self.logs, seen);
        (self.logs.into(), dropped)
    }
}

impl Tracking {
    /// Adds the logs of another register of the subject. Returns `None` if a pending list must be flushed first.
    pub fn united(&self, brought: &Self, arrival: Arrival<'_>) -> Option<Union> {
        Some(self.united_up_to_limit(brought, arrival)).filter(|union| !union.has_overflowed)
    }

    /// Like [`united`](Self::united), but drops and counts the samples for which a list has no room.
    pub fn united_up_to_limit(&self, brought: &Self, arrival: Arrival<'_>) -> Union {
        let mut union = Union::of(self.logs().to_vec());
        brought.logs().iter().for_each(|log| union.add(log, arrival));
        union
    }

    /// Returns the mark of each log's last event.
    pub fn last_keys(&self) -> impl Iterator<Item = u64> {
        self.logs().iter().filter_map(|log| Some(log.events.last()?.mark()))
    }
}

impl TriggerLog {
    pub(super) fn push_gap(&mut self, cause: Cause, seen: &Observation<'_>) {
        self.sequence += 1;
        self.events.push(self.new_event(self.sequence, (EventKind::Gap, cause), seen));
    }

    fn events_since_last_arrival(&self, arrival: Arrival<'_>) -> &[Event] {
        self.events.rsplit(|event| (arrival.is_known)(event.mark())).next().unwrap_or_default()
    }

    /// Appends the events that this log lacks. They keep their ids. Returns whether one log was the start of the other.
    fn append(&mut self, brought: &Self, arrival: Arrival<'_>) -> bool {
        let Self { name: _, created: _, sequence, visits, exits, state, events: _ } = brought;
        let SubjectState { is_overfull: _, silence, pending: _ } = state;
        let keys = BTreeSet::from_iter(self.events.iter().map(|event| event.key));
        let mut added = brought.events_since_last_arrival(arrival).to_vec();
        added.retain(|event| !keys.contains(&event.key));
        let is_one_sequence = match added.first() {
            Some(first) => first.sequence == self.sequence + 1,
            None => *sequence <= self.sequence,
        };
        // A consumer goes by the last event of each fence. The next evaluation compares that with the position.
        for Event { kind, fence, .. } in &added {
            // An alert has one visit, and its events have no fence.
            let is_meant = |visit: &Visit| fence.as_ref().is_none_or(|it| *it == visit.fence);
            match (kind, visits.iter().find(|visit| is_meant(visit))) {
                (EventKind::Exit, _) => self.visits.retain(|visit| !is_meant(visit)),
                (EventKind::Enter, Some(visit)) => self.add_visit(visit),
                _ => {}
            }
        }
        if arrival.has_position {
            visits.iter().for_each(|visit| self.add_visit(visit));
            self.exits.clone_from(exits);
        }
        if arrival.has_position || added.iter().any(|event| event.kind.is_of_silence()) {
            self.state.silence = *silence;
        }
        for event in added {
            self.sequence = event.sequence.max(self.sequence + 1);
            self.events.push(Event { sequence: self.sequence, ..event });
        }
        self.sequence = self.sequence.max(*sequence);
        is_one_sequence
    }

    fn add_visit(&mut self, visit: &Visit) {
        let fences = || self.visits.iter().map(|it| &it.fence);
        let size_bytes: usize = fences().chain([&visit.fence]).map(Visit::size_bytes).sum();
        if size_bytes <= VISIT_BYTES_MAX && fences().all(|fence| *fence != visit.fence) {
            self.visits.push(visit.clone());
        }
    }
}

impl Catalog {
    /// Returns the rule that continues a log which has another identity.
    fn successor(&self, id: &ObjectId, log: &TriggerLog) -> Option<&Arc<Rule>> {
        let owner = self.rules().owner(&log.name, log.created).filter(|rule| !rule.is_deleted())?;
        let rule = if owner.spec.history.is_some() { self.history_of(id)? } else { owner };
        (rule.created != log.created).then_some(rule)
    }

    /// Gives each log the identity of the rule that continues it. Returns `None` if all have it, or until a full pending list
    /// is flushed.
    pub(crate) fn take_over(&self, id: &ObjectId, tracking: &Tracking) -> Option<Union> {
        let has_successor = |log: &TriggerLog| self.successor(id, log).is_some();
        if !tracking.logs().iter().any(has_successor) {
            return None;
        }
        let (former, current): (Vec<_>, Vec<_>) =
            tracking.logs().iter().cloned().partition(has_successor);
        let mut union = Union::of(current);
        for log in former {
            let rule = self.successor(id, &log)?;
            let log = TriggerLog { name: Arc::clone(&rule.name), created: rule.created, ..log };
            union.add(&log, Arrival::FIRST);
        }
        Some(union).filter(|union| !union.has_overflowed)
    }
}
