//! Tracks corrupt objects of the group tier. Each is logged once, and remembered for repair until
//! it has been rewritten.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tracing::warn;

use super::reader;
use crate::{format::records::register_key, table::RecordTable};
use nomad_core::{
    model::object::{Object, ObjectId},
    register::Register,
};
use nomad_ports::object_store::{RegisterHead, StoreError, Tier};

/// Maximum number of tracked objects. Others are tracked when they are read again after these are
/// repaired.
const TRACKED_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub struct CorruptionTracker(Mutex<CorruptObjects>);

#[derive(Debug, Default)]
struct CorruptObjects {
    ids: BTreeSet<ObjectId>,
    count: u64,
}

impl CorruptionTracker {
    /// Reads an object, expired or not, and tracks it if it is corrupt. Fails like
    /// [`reader::object`].
    pub fn object(
        &self,
        table: &impl RecordTable,
        tier: Tier,
        id: &ObjectId,
    ) -> Result<Option<Object>, StoreError> {
        let object = reader::object(table, tier, id);
        if let Err(StoreError::Damaged { reason, .. }) = &object
            && tier == Tier::Group
        {
            self.record(id, reason);
        }
        object
    }

    /// Reads a register; of a corrupt one, the readable part. Fails only if the engine cannot read.
    pub fn register(
        &self,
        table: &impl RecordTable,
        id: &ObjectId,
        is_loose: bool,
    ) -> Result<Option<Register>, StoreError> {
        match reader::register(table, id, is_loose) {
            Err(StoreError::Damaged { reason, .. }) => {
                self.record(id, &reason);
                reader::damaged_register(table, id).map(Some)
            }
            Ok(Some(register)) if register.value.is_damaged() => {
                self.record(id, "its register marks it as damaged");
                Ok(Some(register))
            }
            register => register,
        }
    }

    /// Reads a register's head. It counts as damaged while the object is tracked.
    pub fn head(
        &self,
        table: &impl RecordTable,
        id: &ObjectId,
    ) -> Result<Option<RegisterHead>, StoreError> {
        let head =
            table.get(&register_key(id))?.map(|record| reader::register_head(id.clone(), &record));
        let is_tracked = self.0.lock().ids.contains(id);
        Ok(head.map(|head| RegisterHead { is_damaged: head.is_damaged || is_tracked, ..head }))
    }

    fn record(&self, id: &ObjectId, reason: &str) {
        let mut found = self.0.lock();
        if found.ids.len() < TRACKED_MAX && found.ids.insert(id.clone()) {
            found.count += 1;
            warn!(object = %id, reason, "an object is corrupt on this disk; it will be repaired from the other replicas");
        }
    }

    /// Returns the objects that are still corrupt.
    pub fn remaining(&self, table: &impl RecordTable, is_loose: bool) -> Vec<ObjectId> {
        let ids: Vec<_> = self.0.lock().ids.iter().cloned().collect();
        let is_intact = |id: &ObjectId| match reader::register(table, id, is_loose) {
            Ok(register) => register.is_none_or(|register| !register.value.is_damaged()),
            Err(_) => false,
        };
        let (intact, left): (Vec<_>, Vec<_>) = ids.into_iter().partition(is_intact);
        let mut found = self.0.lock();
        for id in &intact {
            found.ids.remove(id);
        }
        left
    }

    /// Returns the number found since startup, and the number still tracked.
    pub fn counts(&self) -> (u64, u64) {
        let found = self.0.lock();
        (found.count, found.ids.len() as u64)
    }
}
