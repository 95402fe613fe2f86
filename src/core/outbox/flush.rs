//! Flushes: a write that must not overtake an object's entries waits for their merges (trigger rule 4).
//!
//! For a value, it also waits until the entry is removed. Otherwise the node's reads and fast writes would still
//! find that value after the write.

use std::collections::{BTreeMap, BTreeSet};

use super::{Outbox, OutboxEffect, OutboxRefusal};
use crate::{
    model::{
        object::{ObjectId, Version},
        time::MonotonicUs,
    },
    register::OpId,
};

/// Maximum number of flushes that wait.
const FLUSHES_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct Flushes {
    /// By the key of an entry: each flush that waits for it, with the version that must be merged.
    waiting: BTreeMap<ObjectId, BTreeMap<OpId, Version>>,
    requests: BTreeMap<OpId, Flush>,
    deadlines: BTreeSet<(MonotonicUs, OpId)>,
}

#[derive(Debug)]
struct Flush {
    until: MonotonicUs,
    /// The keys of the entries that are left.
    keys: Vec<ObjectId>,
}

impl Flushes {
    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.deadlines.first().map(|(until, _)| *until)
    }

    pub fn waits_for(&self, key: &ObjectId) -> bool {
        self.waiting.contains_key(key)
    }

    fn remove(&mut self, op: OpId) {
        let Some(Flush { until, keys }) = self.requests.remove(&op) else { return };
        self.deadlines.remove(&(until, op));
        for key in keys {
            let Some(waiting) = self.waiting.get_mut(&key) else { continue };
            waiting.remove(&op);
            if waiting.is_empty() {
                self.waiting.remove(&key);
            }
        }
    }
}

impl Outbox {
    pub(super) fn flush(&mut self, op: OpId, id: &ObjectId, until: MonotonicUs) {
        if self.flushes.requests.len() >= FLUSHES_MAX {
            return self.out.push(OutboxEffect::Refuse { op, refused: OutboxRefusal::Unordered });
        }
        let mut keys = Vec::new();
        for key in [id.clone(), id.of_move()] {
            // An object that was missing may exist by now, so its moves are tried once more.
            let entry = self.entries.get(&key);
            let removing = self.removing_value(&key);
            let Some(version) = entry.and_then(|it| it.unmerged()).or(removing) else { continue };
            self.flushes.waiting.entry(key.clone()).or_default().insert(op, version);
            self.merge_first(&key);
            keys.push(key);
        }
        if keys.is_empty() {
            return self.out.push(OutboxEffect::Flushed { op });
        }
        self.flushes.deadlines.insert((until, op));
        self.flushes.requests.insert(op, Flush { until, keys });
    }

    /// Returns the version of a value that is merged, and whose entry awaits its removal.
    fn removing_value(&self, key: &ObjectId) -> Option<Version> {
        self.entries.get(key).filter(|entry| entry.is_removing && key.moved().is_none())?.merged
    }

    /// Puts a queued entry at the head of its queue, and ends its backoff.
    fn merge_first(&mut self, key: &ObjectId) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        entry.attempts = 0;
        let Some(due) = entry.due else { return };
        let backlog = entry.backlog.as_ref().and_then(|group| self.backlogs.get_mut(group));
        backlog.map_or(&mut self.due, |backlog| &mut backlog.due).remove(&(due, key.clone()));
        self.schedule(key, MonotonicUs(0));
    }

    /// Continues what waits for an entry, which holds nothing up to `version` any more; `None` = it is gone.
    pub(super) fn on_settled(&mut self, key: &ObjectId, version: Option<Version>) {
        self.wake_other_entry(key);
        if self.removing_value(key).is_some() {
            return;
        }
        let Some(mut waiting) = self.flushes.waiting.remove(key) else { return };
        let is_covered = |_: &OpId, wanted: &mut Version| version.is_none_or(|it| *wanted <= it);
        for (op, _) in waiting.extract_if(.., is_covered) {
            let Some(flush) = self.flushes.requests.get_mut(&op) else { continue };
            flush.keys.retain(|left| left != key);
            if flush.keys.is_empty() {
                self.flushes.remove(op);
                self.out.push(OutboxEffect::Flushed { op });
            }
        }
        if !waiting.is_empty() {
            self.flushes.waiting.insert(key.clone(), waiting);
        }
    }

    pub(super) fn expire_flushes(&mut self, now: MonotonicUs) {
        while let Some(&(_, op)) = self.flushes.deadlines.first().filter(|(until, _)| *until <= now)
        {
            self.flushes.remove(op);
            self.out.push(OutboxEffect::Refuse { op, refused: OutboxRefusal::Unordered });
        }
    }
}
