//! Stages changes to the outbox.

use std::collections::{BTreeMap, btree_map::Entry};

use bytes::Bytes;

use super::BatchBuilder;
use crate::{
    format::records::{
        SalvagedParts, decode_outbox, decode_salvaged, encode_outbox, outbox_bytes, outbox_key,
    },
    table::RecordTable,
};
use nomad_core::{
    model::object::{ObjectId, Version},
    register::Value,
};
use nomad_ports::object_store::{OutboxChange, StoreError};

/// An entry before and after a change.
struct Slot {
    before: Option<Bytes>,
    after: Option<Bytes>,
}

impl<T: RecordTable> BatchBuilder<'_, T> {
    pub(super) fn outbox(&mut self, change: OutboxChange) -> Result<(), StoreError> {
        let OutboxChange { put, version_vectors: salvaged, carried, remove, watermark } = change;
        if put.iter().any(|(_, value)| matches!(value, Value::Live(_))) {
            self.ensure_space()?;
        }
        let versions: Vec<_> = put.iter().filter_map(|(_, value)| value.version()).collect();
        let mut slots = BTreeMap::new();
        // An entry may replace one with a higher version if the same job removes that one.
        let is_removed = |id: &ObjectId, held: Option<Version>| {
            remove.iter().any(|(removed, version)| removed == id && Some(*version) == held)
        };
        for (id, value) in put {
            let slot = self.slot(&mut slots, &id)?;
            let held = entry_version(&id, slot.after.as_ref());
            if value.version() > held || is_removed(&id, held) {
                let parts = salvaged_parts(&id, slot.after.as_ref());
                slot.after = encode_outbox(&value, &parts)?.map(Bytes::from);
            }
        }
        let has_salvaged = !salvaged.is_empty();
        for (id, more) in salvaged {
            let slot = self.slot(&mut slots, &id)?;
            let Some(record) = &slot.after else { continue };
            let mut parts = salvaged_parts(&id, Some(record));
            parts.version_vector.merge(&more);
            slot.after = encode_outbox(&decode_outbox(&id, record)?, &parts)?.map(Bytes::from);
        }
        for (id, later) in carried {
            let slot = self.slot(&mut slots, &id)?;
            let Some(record) = &slot.after else { continue };
            let mut parts = salvaged_parts(&id, Some(record));
            parts.carried = Some(match parts.carried {
                Some(earlier) => earlier.followed_by(later),
                None => later,
            });
            slot.after = encode_outbox(&decode_outbox(&id, record)?, &parts)?.map(Bytes::from);
        }
        for (id, version) in remove {
            let slot = self.slot(&mut slots, &id)?;
            if entry_version(&id, slot.after.as_ref()) == Some(version) {
                slot.after = None;
            }
        }
        // From here on nothing fails.
        for (id, slot) in slots {
            self.set_entry(&id, slot);
        }
        self.staged.metadata.has_salvaged |= has_salvaged;
        versions.into_iter().chain(watermark).for_each(|version| self.clock.observe(version));
        self.staged.persists_clock |= watermark.is_some();
        Ok(())
    }

    fn slot<'a>(
        &self,
        slots: &'a mut BTreeMap<ObjectId, Slot>,
        id: &ObjectId,
    ) -> Result<&'a mut Slot, StoreError> {
        match slots.entry(id.clone()) {
            Entry::Occupied(slot) => Ok(slot.into_mut()),
            Entry::Vacant(vacant) => {
                let is_empty = self.staged.metadata.outbox_entries == 0;
                let before = if is_empty { None } else { self.record(&outbox_key(id))? };
                Ok(vacant.insert(Slot { after: before.clone(), before }))
            }
        }
    }

    fn set_entry(&mut self, id: &ObjectId, Slot { before, after }: Slot) {
        if before == after {
            return;
        }
        let len = before.as_ref().map(Bytes::len);
        let bytes = |record: Bytes| outbox_bytes(id.as_str().len(), record.len());
        let metadata = &mut self.staged.metadata;
        if let Some(before) = before {
            metadata.outbox_entries = metadata.outbox_entries.saturating_sub(1);
            metadata.outbox_bytes = metadata.outbox_bytes.saturating_sub(bytes(before));
        }
        if let Some(after) = &after {
            metadata.outbox_entries += 1;
            metadata.outbox_bytes += bytes(after.clone());
        }
        metadata.has_salvaged &= metadata.outbox_entries > 0;
        self.replace(outbox_key(id), len, after.as_deref());
    }
}

/// Empty if the entry is corrupt.
fn salvaged_parts(id: &ObjectId, record: Option<&Bytes>) -> SalvagedParts {
    record.and_then(|record| decode_salvaged(id, record).ok()).unwrap_or_default()
}

/// An entry's version. A corrupt entry has none, so any write replaces it.
fn entry_version(id: &ObjectId, record: Option<&Bytes>) -> Option<Version> {
    decode_outbox(id, record?).ok()?.version()
}
