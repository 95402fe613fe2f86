//! Objects that are to be published, each once, by when.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{object::ObjectId, pause, time::MonotonicUs};

/// How long a change waits for others of its object.
const COALESCE_US: u64 = 1_000_000;
/// The most objects that wait. Those that find no place are left to the next sweep.
const WAITING_MAX: usize = 65_536;
/// The first and the longest pause after a failure.
const PAUSE_US: u64 = 1_000_000;
const PAUSE_US_MAX: u64 = 300_000_000;

/// An object that waits, or is being published.
#[derive(Debug, Clone, Copy)]
struct Waiting {
    /// Since when there is something that its holders do not have.
    since: MonotonicUs,
    /// `None` while it is being published.
    due: Option<MonotonicUs>,
    /// Whether it has changed since that began.
    is_stale: bool,
    failures: u32,
}

/// The queue.
#[derive(Debug, Default)]
pub struct PublishQueue {
    objects: BTreeMap<ObjectId, Waiting>,
    due: BTreeSet<(MonotonicUs, ObjectId)>,
    since: BTreeSet<(MonotonicUs, ObjectId)>,
}

impl PublishQueue {
    /// Takes note of a change. False: there is no place.
    pub fn change(&mut self, now: MonotonicUs, id: ObjectId) -> bool {
        if let Some(waiting) = self.objects.get_mut(&id) {
            waiting.is_stale |= waiting.due.is_none();
            return true;
        }
        let has_place = self.objects.len() < WAITING_MAX;
        if has_place {
            self.wait(id, now, now.plus_us(COALESCE_US), 0);
        }
        has_place
    }

    /// Begins with an object that is not in the queue. False: it is.
    pub fn begin(&mut self, now: MonotonicUs, id: &ObjectId) -> bool {
        if self.objects.contains_key(id) {
            return false;
        }
        self.wait(id.clone(), now, now, 0);
        self.take(id);
        true
    }

    /// Takes the object that is due.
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

    /// Takes note that an object has been published, or that this has failed.
    pub fn end(&mut self, now: MonotonicUs, id: ObjectId, is_done: bool, entropy: u64) {
        let Some(waiting) = self.objects.remove(&id) else { return };
        self.since.remove(&(waiting.since, id.clone()));
        if !is_done {
            let pause_us = pause::doubled(PAUSE_US, waiting.failures, PAUSE_US_MAX);
            let due = now.plus_us(pause_us / 2 + entropy % (pause_us / 2 + 1));
            self.wait(id, waiting.since, due, waiting.failures.saturating_add(1));
        } else if waiting.is_stale {
            self.wait(id, now, now.plus_us(COALESCE_US), 0);
        }
    }

    fn wait(&mut self, id: ObjectId, since: MonotonicUs, due: MonotonicUs, failures: u32) {
        self.since.insert((since, id.clone()));
        self.due.insert((due, id.clone()));
        self.objects.insert(id, Waiting { since, due: Some(due), is_stale: false, failures });
    }

    /// Returns when the next one is due.
    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Returns since when there is something that the holders do not have.
    pub fn oldest(&self) -> Option<MonotonicUs> {
        self.since.first().map(|(since, _)| *since)
    }

    /// Returns how many objects there are, waiting or being published.
    pub fn len(&self) -> usize {
        self.objects.len()
    }

    /// Returns those that are being published.
    pub fn begun(&self) -> BTreeSet<ObjectId> {
        let begun = self.objects.iter().filter(|(_, waiting)| waiting.due.is_none());
        begun.map(|(id, _)| id.clone()).collect()
    }

    /// Returns how many are being published.
    pub fn active(&self) -> usize {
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
    fn changes_of_an_object_are_published_together_and_none_is_missed() {
        let mut queue = PublishQueue::default();
        for ms in [0, 400, 900] {
            assert!(queue.change(at(ms), id(1)));
        }
        assert_eq!((queue.next(at(999)), queue.next(at(1_000))), (None, Some(id(1))));
        assert_eq!((queue.next(at(5_000)), queue.active()), (None, 1));
        // One comes while the one before is on its way.
        queue.change(at(1_100), id(1));
        queue.end(at(1_200), id(1), true, 0);
        assert_eq!((queue.len(), queue.next(at(2_200))), (1, Some(id(1))));
        queue.end(at(2_300), id(1), true, 0);
        assert_eq!((queue.len(), queue.oldest(), queue.next_due()), (0, None, None));
    }

    #[test]
    fn what_fails_is_tried_again_and_remembers_since_when() {
        let mut queue = PublishQueue::default();
        queue.change(at(0), id(1));
        let mut now = at(1_000);
        let mut pauses = Vec::new();
        for _ in 0..12 {
            assert_eq!(queue.next(now), Some(id(1)));
            queue.end(now, id(1), false, u64::MAX);
            let due = queue.next_due().unwrap();
            pauses.push(due.since(now));
            now = due;
        }
        assert!(pauses[0] <= PAUSE_US && pauses[11] >= PAUSE_US_MAX / 2, "{pauses:?}");
        assert_eq!(queue.oldest(), Some(at(0)));
    }

    #[test]
    fn a_full_queue_says_so() {
        let mut queue = PublishQueue::default();
        assert!((0..WAITING_MAX).all(|n| queue.change(at(0), id(n))));
        assert!(!queue.change(at(0), id(WAITING_MAX)) && queue.change(at(0), id(0)));
        assert!(!queue.begin(at(0), &id(0)));
    }
}
