//! The index of the registers that have an intent. It is persisted with them, and read from memory:
//! a scan of the engine would pass over the many entries that were removed.

use std::{collections::BTreeMap, ops::Bound};

use parking_lot::RwLock;

use super::{format::decode_version, table::RecordTable};
use nomad_core::model::object::{ObjectId, Version};
use nomad_ports::object_store::{ListingQuery, StoreError};

const TAG_INTENT: u8 = 11;

/// The lock number of each object's intent; `None` if it is removed.
pub type IntentChanges = BTreeMap<ObjectId, Option<Version>>;

#[derive(Debug, Default)]
pub struct IntentIndex(RwLock<BTreeMap<ObjectId, Version>>);

pub fn key(id: &ObjectId) -> Vec<u8> {
    [&[TAG_INTENT][..], id.as_str().as_bytes()].concat()
}

impl IntentIndex {
    /// Reads the persisted index. Corrupt entries are skipped: an operation on the object still
    /// resolves its intent.
    pub fn load(table: &impl RecordTable) -> Result<Self, StoreError> {
        let mut intents = BTreeMap::new();
        for entry in table.range(vec![TAG_INTENT], vec![TAG_INTENT + 1]) {
            let (key, lock) = entry?;
            let id = ObjectId::read(key.get(1..).unwrap_or_default()).ok();
            intents.extend(id.zip(decode_version(&lock)));
        }
        Ok(Self(RwLock::new(intents)))
    }

    pub fn replace(&self, loaded: Self) {
        *self.0.write() = loaded.0.into_inner();
    }

    /// Applies committed changes.
    pub fn apply(&self, changes: IntentChanges) {
        for (id, lock) in changes {
            match lock {
                Some(lock) => self.0.write().insert(id, lock),
                None => self.0.write().remove(&id),
            };
        }
    }

    pub fn count(&self) -> u64 {
        self.0.read().len() as u64
    }

    pub fn list(&self, query: &ListingQuery) -> Vec<(ObjectId, Version)> {
        let start = match query.after.as_deref() {
            Some(after) if *after >= *query.prefix => Bound::Excluded(after),
            _ => Bound::Included(&*query.prefix),
        };
        let intents = self.0.read();
        let range = intents.range::<str, _>((start, Bound::Unbounded));
        let matches = range.take_while(|(id, _)| id.as_str().starts_with(&query.prefix));
        matches.take(query.limit).map(|(id, lock)| (id.clone(), *lock)).collect()
    }
}
