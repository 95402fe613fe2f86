//! The objects for which a round of this node has ended with an unknown outcome (watch rule 2).

use std::collections::{BTreeMap, VecDeque};

use crate::model::{object::ObjectId, time::MonotonicUs};

/// Maximum number of objects, and of concurrent rounds for them.
const OBJECTS_MAX: usize = 16_384;
const IN_FLIGHT_MAX: usize = 32;
/// The pause after a round has failed.
const RETRY_DELAY_US: u64 = 250_000;
/// The time after which subscribers are warned.
const PATIENCE_US: u64 = 1_000_000;
/// How long a proposal is assumed to stay in transit. Relevant only without subscribers.
const TRANSIT_US: u64 = 60_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Queued,
    Running,
    /// It was added again while its round was running.
    Outdated,
}

/// An object has one round at a time. A round that times out adds its object again, so otherwise they
/// would multiply, and each would reach the register with too little time left to succeed.
#[derive(Debug, Default)]
pub(super) struct InDoubt {
    objects: BTreeMap<ObjectId, Stage>,
    queue: VecDeque<ObjectId>,
    in_flight: usize,
    retry_at: MonotonicUs,
    /// The last time that the set was empty or an object was resolved.
    progress_at: MonotonicUs,
    added_at: MonotonicUs,
}

impl InDoubt {
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    pub fn is_stuck(&self, now: MonotonicUs) -> bool {
        !self.is_empty() && now.since(self.progress_at) >= PATIENCE_US
    }

    /// Adds an object. Returns `false` if there are too many.
    pub fn add(&mut self, now: MonotonicUs, id: ObjectId) -> bool {
        if self.is_empty() {
            self.progress_at = now;
        }
        self.added_at = now;
        if self.objects.len() >= OBJECTS_MAX && !self.objects.contains_key(&id) {
            return false;
        }
        match self.objects.get_mut(&id) {
            None => self.enqueue(id),
            Some(Stage::Queued) => {}
            Some(stage) => *stage = Stage::Outdated,
        }
        true
    }

    fn enqueue(&mut self, id: ObjectId) {
        self.objects.insert(id.clone(), Stage::Queued);
        self.queue.push_back(id);
    }

    /// Returns the next object for which a round is to start.
    pub fn next(&mut self, now: MonotonicUs) -> Option<ObjectId> {
        self.next_due().filter(|due| *due <= now)?;
        let id = self.queue.pop_front()?;
        self.objects.insert(id.clone(), Stage::Running);
        self.in_flight += 1;
        Some(id)
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        (!self.queue.is_empty() && self.in_flight < IN_FLIGHT_MAX).then_some(self.retry_at)
    }

    /// Records the end of a round. An object that was added again meanwhile needs another one.
    pub fn on_round_ended(&mut self, now: MonotonicUs, id: ObjectId, is_resolved: bool) {
        self.in_flight = self.in_flight.saturating_sub(1);
        match self.objects.get(&id) {
            None | Some(Stage::Queued) => {}
            Some(Stage::Running) if is_resolved => {
                self.objects.remove(&id);
                self.progress_at = now;
            }
            Some(_) => {
                if !is_resolved {
                    (self.retry_at, self.added_at) = (now.plus_us(RETRY_DELAY_US), now);
                }
                self.enqueue(id);
            }
        }
    }

    /// Forgets all objects if their proposals can no longer arrive.
    pub fn forget_old(&mut self, now: MonotonicUs) {
        if now.since(self.added_at) >= TRANSIT_US {
            self.clear();
        }
    }

    pub fn clear(&mut self) {
        self.objects.clear();
        self.queue.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_has_one_resolving_round_at_a_time() {
        let (mut in_doubt, id) = (InDoubt::default(), ObjectId::parse("a").unwrap());
        let (start, later) = (MonotonicUs(0), MonotonicUs(RETRY_DELAY_US));
        in_doubt.add(start, id.clone());
        for (now, is_resolved) in [(start, false), (later, true)] {
            assert_eq!(in_doubt.next(now), Some(id.clone()));
            in_doubt.add(now, id.clone());
            assert_eq!(in_doubt.next(later), None);
            in_doubt.on_round_ended(now, id.clone(), is_resolved);
            assert_eq!(in_doubt.next_due(), Some(later));
        }
        assert_eq!(in_doubt.next(later), Some(id.clone()));
        in_doubt.on_round_ended(later, id, true);
        assert!(in_doubt.is_empty());
    }
}
