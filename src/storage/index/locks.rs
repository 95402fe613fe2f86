//! The index of the registers that have an intent or a seal. It is persisted with them, and read from
//! memory: a scan of the engine would pass over the many entries that were removed.

use std::{collections::BTreeMap, ops::Bound};

use parking_lot::RwLock;

use crate::{
    format::{
        decode_version,
        records::{RegisterRecord, register_key},
    },
    table::RecordTable,
};
use nomad_core::{
    home::OwnershipPhase,
    model::object::{ObjectId, Version},
    register::Lineage,
};
use nomad_ports::object_store::{ListingQuery, StoreError};

/// Why a register's value may not be its object's current one. The number is the tag of its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockKind {
    Intent = 11,
    Seal = 12,
}

/// The new number of each lock; `None` if it is removed.
pub type LockChanges = BTreeMap<(LockKind, ObjectId), Option<Version>>;

#[derive(Debug, Default)]
pub struct LockIndex(RwLock<BTreeMap<LockKind, BTreeMap<ObjectId, Version>>>);

impl LockKind {
    pub const ALL: [Self; 2] = [Self::Intent, Self::Seal];

    pub fn key(self, id: &ObjectId) -> Vec<u8> {
        [&[self as u8][..], id.as_str().as_bytes()].concat()
    }

    /// Returns the lock number of a register's intent, or the home epoch for which it is sealed.
    pub fn number_in(self, lineage: &Lineage) -> Option<Version> {
        match (self, lineage.ownership().map(|ownership| &ownership.phase)) {
            (Self::Intent, _) => lineage.intent().map(|intent| intent.lock),
            (Self::Seal, Some(OwnershipPhase::Sealed { next, .. })) => Some(next.0),
            (Self::Seal, _) => None,
        }
    }
}

impl LockIndex {
    /// Reads the persisted index. Corrupt entries are skipped: an operation on the object still
    /// resolves its lock.
    pub fn load(table: &impl RecordTable) -> Result<Self, StoreError> {
        let mut locks = LockChanges::new();
        for kind in LockKind::ALL {
            for entry in table.range(vec![kind as u8], vec![kind as u8 + 1]) {
                let (key, number) = entry?;
                let Ok(id) = ObjectId::read(key.get(1..).unwrap_or_default()) else { continue };
                // Release 28ebe2e5 opens the same format, but does not maintain the index of the seals.
                let record = table.get(&register_key(&id))?;
                let record = record.map(|record| RegisterRecord::decode(&id, &record));
                let number = match record {
                    Some(Ok(record)) => kind.number_in(&record.lineage),
                    Some(Err(_)) => decode_version(&number),
                    None => None,
                };
                locks.insert((kind, id), number);
            }
        }
        let index = Self::default();
        index.apply(locks);
        Ok(index)
    }

    pub fn replace(&self, loaded: Self) {
        *self.0.write() = loaded.0.into_inner();
    }

    /// Applies committed changes.
    pub fn apply(&self, changes: LockChanges) {
        for ((kind, id), number) in changes {
            let mut all = self.0.write();
            let locks = all.entry(kind).or_default();
            match number {
                Some(number) => locks.insert(id, number),
                None => locks.remove(&id),
            };
        }
    }

    pub fn count(&self, kind: LockKind) -> u64 {
        self.0.read().get(&kind).map_or(0, |locks| locks.len() as u64)
    }

    pub fn list(&self, kind: LockKind, query: &ListingQuery) -> Vec<(ObjectId, Version)> {
        let start = match query.after.as_deref() {
            Some(after) if *after >= *query.prefix => Bound::Excluded(after),
            _ => Bound::Included(&*query.prefix),
        };
        let all = self.0.read();
        let Some(locks) = all.get(&kind) else { return Vec::new() };
        let range = locks.range::<str, _>((start, Bound::Unbounded));
        let matches = range.take_while(|(id, _)| id.as_str().starts_with(&query.prefix));
        matches.take(query.limit).map(|(id, number)| (id.clone(), *number)).collect()
    }
}
