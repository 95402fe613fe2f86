//! Cache of the values that this node last wrote without being a replica, so that promises need not
//! carry them (rule 24). It is bounded and evicts the oldest entry.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use crate::{
    model::object::ObjectId,
    register::{Ballot, Lineage, RegisterOptions, Value, delta::base::Base},
};

#[derive(Debug, Default)]
pub(in crate::register) struct LastWritten {
    /// Keyed by a hash of the id, because comparing ids would dominate the cost. On a collision the
    /// later object wins.
    entries: BTreeMap<u64, Box<Entry>>,
    /// The hashes by age.
    ages: BTreeMap<u64, u64>,
    next_age: u64,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    id: ObjectId,
    age: u64,
    ballot: Ballot,
    /// The value that a quorum last accepted.
    value: Value,
    lineage: Lineage,
}

fn id_hash(id: &ObjectId) -> u64 {
    xxh3_64(id.as_str().as_bytes())
}

impl LastWritten {
    /// Records the ballot and value that an object's next round may build on.
    pub fn put(
        &mut self,
        options: &RegisterOptions,
        id: &ObjectId,
        ballot: Ballot,
        (value, lineage): (&Value, &Lineage),
    ) {
        let hash = id_hash(id);
        self.remove(hash);
        let len_bytes = value.len_bytes() + lineage.intent_bytes();
        if len_bytes > options.prepared_bytes_max {
            return;
        }
        self.bytes += len_bytes;
        self.next_age += 1;
        let (id, age) = (id.clone(), self.next_age);
        let entry = Entry { id, age, ballot, value: value.clone(), lineage: lineage.clone() };
        self.ages.insert(age, hash);
        self.entries.insert(hash, Box::new(entry));
        while self.entries.len() > options.prepared_max || self.bytes > options.prepared_bytes_max {
            let Some((_, oldest)) = self.ages.first_key_value() else { break };
            self.remove(*oldest);
        }
        debug_assert_eq!(self.entries.len(), self.ages.len(), "each entry has an age");
    }

    /// Removes and returns an object's entry. It is valid for one round.
    pub fn take(&mut self, id: &ObjectId) -> Option<Base> {
        if self.entries.is_empty() {
            debug_assert_eq!(self.bytes, 0);
            return None;
        }
        let entry = self.remove(id_hash(id)).filter(|entry| entry.id == *id)?;
        Some(Base { ballot: entry.ballot, value: entry.value, lineage: entry.lineage })
    }

    fn remove(&mut self, hash: u64) -> Option<Box<Entry>> {
        let entry = self.entries.remove(&hash)?;
        self.ages.remove(&entry.age);
        self.bytes -= entry.value.len_bytes() + entry.lineage.intent_bytes();
        Some(entry)
    }

    pub fn clear(&mut self) {
        let next_age = self.next_age;
        *self = Self { next_age, ..Self::default() };
    }
}
