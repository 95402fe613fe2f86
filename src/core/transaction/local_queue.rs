//! Orders this node's transactions on the same objects, so that they do not compete in rounds. It is
//! only an optimisation: the intents decide.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::object::ObjectId;

/// Entries are numbered in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct LocalQueue {
    by_object: BTreeMap<ObjectId, BTreeSet<u64>>,
    objects: BTreeMap<u64, Vec<ObjectId>>,
}

impl LocalQueue {
    /// Adds an entry. Returns whether it is the first on all its objects.
    pub fn push(&mut self, entry: u64, ids: Vec<ObjectId>) -> bool {
        for id in &ids {
            self.by_object.entry(id.clone()).or_default().insert(entry);
        }
        self.objects.insert(entry, ids);
        self.is_first(entry)
    }

    /// Removes an entry, if it is there. Returns those that have become the first on all their
    /// objects.
    pub fn remove(&mut self, entry: u64) -> BTreeSet<u64> {
        let mut next = BTreeSet::new();
        for id in self.objects.remove(&entry).unwrap_or_default() {
            let Some(queue) = self.by_object.get_mut(&id) else { continue };
            queue.remove(&entry);
            match queue.first() {
                Some(first) => next.extend((*first > entry).then_some(*first)),
                None => drop(self.by_object.remove(&id)),
            }
        }
        next.retain(|entry| self.is_first(*entry));
        next
    }

    fn is_first(&self, entry: u64) -> bool {
        let is_first = |id| self.by_object.get(id).and_then(BTreeSet::first) == Some(&entry);
        self.objects.get(&entry).is_some_and(|ids| ids.iter().all(is_first))
    }
}
