//! Deduplicating queue of objects to publish, ordered by due time.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{backoff, object::ObjectId, time::MonotonicUs};

/// Delay that coalesces successive changes of one object.
const COALESCE_US: u64 = 1_000_000;
/// Queue capacity. Changes that overflow it are left to the next sweep.
const WAITING_MAX: usize = 65_536;
/// Initial and maximum backoff after a failure.
const BACKOFF_US: u64 = 1_000_000;
const BACKOFF_MAX_US: u64 = 300_000_000;

/// An object that is queued or in flight.
#[derive(Debug, Clone, Copy)]
struct Waiting {
    /// Time of the oldest unpublished change.
    since: MonotonicUs,
    /// `None` while the publication is in flight.
    due: Option<MonotonicUs>,
    /// Whether the object changed while its publication was in flight.
    is_stale: bool,
    failures: u32,
}

#[derive(Debug, Default)]
pub struct PublishQueue {
    objects: BTreeMap<ObjectId, Waiting>,
    due: BTreeSet<(MonotonicUs, ObjectId)>,
    since: BTreeSet<(MonotonicUs, ObjectId)>,
}

impl PublishQueue {
    /// Records a change. Returns `false` if the queue is full.
    pub fn mark_changed(&mut self, now: MonotonicUs, id: ObjectId) -> bool {
        if let Some(waiting) = self.objects.get_mut(&id) {
            waiting.is_stale |= waiting.due.is_none();
            return true;
        }
        let has_capacity = self.objects.len() < WAITING_MAX;
        if has_capacity {
            self.schedule(id, now, now.plus_us(COALESCE_US), 0);
        }
        has_capacity
    }

    /// Marks an object as in flight right away. Returns `false` if it is already in the queue.
    pub fn begin(&mut self, now: MonotonicUs, id: &ObjectId) -> bool {
        if self.objects.contains_key(id) {
            return false;
        }
        self.schedule(id.clone(), now, now, 0);
        self.take(id);
        true
    }

    /// Takes the next due object and marks it as in flight.
    pub fn next(&mut self, now: MonotonicUs) -> Option<ObjectId> {
        let (at, id) = self.due.first()?;
        if *at > now {
            return None;
        }
        let id = id.clone();
        self.take(&id);
        Some(id)
    }

    fn take(&mut self, id: &ObjectId) {
        if let Some(waiting) = self.objects.get_mut(id)
            && let Some(due) = waiting.due.take()
        {
            self.due.remove(&(due, id.clone()));
        }
    }

    /// Records the end of a publication. Requeues the object if it failed or is stale.
    pub fn finish(&mut self, now: MonotonicUs, id: ObjectId, is_done: bool, entropy: u64) {
        let Some(waiting) = self.objects.remove(&id) else { return };
        self.since.remove(&(waiting.since, id.clone()));
        if !is_done {
            let backoff_us = backoff::exponential(BACKOFF_US, waiting.failures, BACKOFF_MAX_US);
            let due = now.plus_us(backoff_us / 2 + entropy % (backoff_us / 2 + 1));
            self.schedule(id, waiting.since, due, waiting.failures.saturating_add(1));
        } else if waiting.is_stale {
            self.schedule(id, now, now.plus_us(COALESCE_US), 0);
        }
    }

    fn schedule(&mut self, id: ObjectId, since: MonotonicUs, due: MonotonicUs, failures: u32) {
        self.since.insert((since, id.clone()));
        self.due.insert((due, id.clone()));
        self.objects.insert(id, Waiting { since, due: Some(due), is_stale: false, failures });
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Returns the time of the oldest unpublished change.
    pub fn oldest(&self) -> Option<MonotonicUs> {
        self.since.first().map(|(since, _)| *since)
    }

    /// Returns the number of objects that are queued or in flight.
    pub fn len(&self) -> usize {
        self.objects.len()
    }

    pub fn in_flight_ids(&self) -> BTreeSet<ObjectId> {
        let in_flight_ids = self.objects.iter().filter(|(_, waiting)| waiting.due.is_none());
        in_flight_ids.map(|(id, _)| id.clone()).collect()
    }

    pub fn in_flight(&self) -> usize {
        self.objects.len() - self.due.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: usize) -> ObjectId {
        ObjectId::parse(&format!("{n:06}")).unwrap()
    }

    fn at(ms: u64) -> MonotonicUs {
        MonotonicUs(ms * 1_000)
    }

    #[test]
    fn changes_are_coalesced_and_none_is_missed() {
        let mut queue = PublishQueue::default();
        for ms in [0, 400, 900] {
            assert!(queue.mark_changed(at(ms), id(1)));
        }
        assert_eq!((queue.next(at(999)), queue.next(at(1_000))), (None, Some(id(1))));
        assert_eq!((queue.next(at(5_000)), queue.in_flight()), (None, 1));
        // A change arrives while the previous one is in flight.
        queue.mark_changed(at(1_100), id(1));
        queue.finish(at(1_200), id(1), true, 0);
        assert_eq!((queue.len(), queue.next(at(2_200))), (1, Some(id(1))));
        queue.finish(at(2_300), id(1), true, 0);
        assert_eq!((queue.len(), queue.oldest(), queue.next_due()), (0, None, None));
    }

    #[test]
    fn failed_publish_backs_off_and_retains_age() {
        let mut queue = PublishQueue::default();
        queue.mark_changed(at(0), id(1));
        let mut now = at(1_000);
        let mut backoffs = Vec::new();
        for _ in 0..12 {
            assert_eq!(queue.next(now), Some(id(1)));
            queue.finish(now, id(1), false, u64::MAX);
            let due = queue.next_due().unwrap();
            backoffs.push(due.since(now));
            now = due;
        }
        assert!(backoffs[0] <= BACKOFF_US && backoffs[11] >= BACKOFF_MAX_US / 2, "{backoffs:?}");
        assert_eq!(queue.oldest(), Some(at(0)));
    }

    #[test]
    fn full_queue_rejects_new_objects() {
        let mut queue = PublishQueue::default();
        assert!((0..WAITING_MAX).all(|n| queue.mark_changed(at(0), id(n))));
        assert!(!queue.mark_changed(at(0), id(WAITING_MAX)) && queue.mark_changed(at(0), id(0)));
        assert!(!queue.begin(at(0), &id(0)));
    }
}
