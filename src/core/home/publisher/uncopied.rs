//! The objects for which no holder has had space. They are published again in turn, a few at a time, which also
//! finds those that another member has published or deleted since.

use std::{collections::BTreeSet, mem, ops::Bound};

use crate::model::{object::ObjectId, time::MonotonicUs};

/// Maximum number of ids that are retained. Further objects are only counted, and left to a sweep.
const IDS_MAX: usize = 262_144;
/// Objects per attempt. While the holders are full, each attempt wastes the bandwidth of their values.
const ATTEMPT_IDS: usize = 16;
/// An attempt has two more for each success since the last one, up to this many.
const ATTEMPT_IDS_MAX: usize = 1_024;
/// Delay after an attempt that has changed nothing.
const ATTEMPT_US: u64 = 30_000_000;

#[derive(Debug, Default)]
pub(super) struct Uncopied {
    ids: BTreeSet<ObjectId>,
    /// The refusals beyond `IDS_MAX` since the last sweep began.
    overflow: u64,
    /// The last id of the last attempt.
    cursor: Option<ObjectId>,
    attempt_at: Option<MonotonicUs>,
    successes: usize,
}

impl Uncopied {
    pub fn count(&self) -> u64 {
        self.ids.len() as u64 + self.overflow
    }

    pub fn insert(&mut self, now: MonotonicUs, id: &ObjectId) {
        if self.ids.len() < IDS_MAX {
            self.ids.insert(id.clone());
        } else if !self.ids.contains(id) {
            self.overflow += 1;
        }
        self.attempt_at.get_or_insert(now.plus_us(ATTEMPT_US));
    }

    /// Records that an object has a copy or needs none. The next ones are then tried at once.
    pub fn remove(&mut self, now: MonotonicUs, id: &ObjectId) {
        if self.ids.remove(id) {
            self.successes += 1;
            self.retry_now(now);
        }
    }

    pub fn retry_now(&mut self, now: MonotonicUs) {
        self.attempt_at = (!self.ids.is_empty()).then_some(now);
    }

    /// Returns whether only a sweep can find the objects that are left.
    pub fn needs_sweep(&self) -> bool {
        self.ids.is_empty() && self.overflow > 0
    }

    /// The sweep counts the objects beyond the limit again.
    pub fn on_sweep(&mut self) {
        self.overflow = 0;
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.attempt_at
    }

    /// Returns the objects of the next attempt, if that is due.
    pub fn take_attempt(&mut self, now: MonotonicUs) -> Vec<ObjectId> {
        if self.attempt_at.is_none_or(|at| at > now) {
            return Vec::new();
        }
        let start = self.cursor.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let later = self.ids.range::<ObjectId, _>((start, Bound::Unbounded));
        let count = ATTEMPT_IDS + 2 * mem::take(&mut self.successes);
        let count = count.min(ATTEMPT_IDS_MAX).min(self.ids.len());
        let ids: Vec<_> = later.chain(&self.ids).take(count).cloned().collect();
        self.cursor = ids.last().cloned();
        self.attempt_at = (!ids.is_empty()).then(|| now.plus_us(ATTEMPT_US));
        ids
    }
}
