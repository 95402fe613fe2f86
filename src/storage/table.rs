//! The sorted key-value table that batch building and reads work on: fjall, or a map.

use std::collections::BTreeMap;

use bytes::Bytes;
use fjall::{Readable as _, Slice, Snapshot};

use super::engine::Engine;
use nomad_ports::object_store::StoreError;

/// A record's key and its bytes.
pub type RecordResult = Result<(Bytes, Bytes), StoreError>;

/// The final value of each key that a batch changes; `None` removes its record.
pub type RecordChanges = BTreeMap<Slice, Option<Slice>>;

/// Sorted records.
pub trait RecordTable {
    /// Reads one record.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError>;

    /// Reads the records in `start..end`, in key order.
    fn range(&self, start: Vec<u8>, end: Vec<u8>) -> impl Iterator<Item = RecordResult>;

    /// Like [`range`](Self::range), for records that are not retained. It ends once `visit` returns `false`.
    fn visit_range(
        &self,
        start: Vec<u8>,
        end: Vec<u8>,
        mut visit: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StoreError> {
        let ends = |entry: RecordResult| {
            entry.map(|(key, record)| (!visit(&key, &record)).then_some(())).transpose()
        };
        self.range(start, end).find_map(ends).unwrap_or(Ok(()))
    }
}

/// An in-memory table.
pub type Map = BTreeMap<Vec<u8>, Bytes>;

impl RecordTable for Map {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(BTreeMap::get(self, key).cloned())
    }

    fn range(&self, start: Vec<u8>, end: Vec<u8>) -> impl Iterator<Item = RecordResult> {
        let found = (start < end).then(|| BTreeMap::range(self, start..end));
        found
            .into_iter()
            .flatten()
            .map(|(key, record)| Ok((Bytes::copy_from_slice(key), record.clone())))
    }
}

/// Each read sees the latest commit; a batch may commit between two reads.
impl RecordTable for Engine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let record = self.objects.get(key).map_err(|error| self.damage.classify(&error))?;
        Ok(record.map(Bytes::from_owner))
    }

    fn range(&self, start: Vec<u8>, end: Vec<u8>) -> impl Iterator<Item = RecordResult> {
        scan(&self.snapshot(), self, start, end)
    }
}

/// A point-in-time view of a database: no batch commits between two reads.
pub struct RecordSnapshot<'a> {
    snapshot: Snapshot,
    engine: &'a Engine,
}

impl<'a> RecordSnapshot<'a> {
    pub fn of(engine: &'a Engine) -> Self {
        Self { snapshot: engine.snapshot(), engine }
    }
}

impl RecordTable for RecordSnapshot<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let record = self.snapshot.get(&self.engine.objects, key);
        let record = record.map_err(|error| self.engine.damage.classify(&error))?;
        Ok(record.map(Bytes::from_owner))
    }

    fn range(&self, start: Vec<u8>, end: Vec<u8>) -> impl Iterator<Item = RecordResult> {
        scan(&self.snapshot, self.engine, start, end)
    }

    /// This saves the two allocations that share each record.
    fn visit_range(
        &self,
        start: Vec<u8>,
        end: Vec<u8>,
        mut visit: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StoreError> {
        if start >= end {
            return Ok(());
        }
        for guard in self.snapshot.range(&self.engine.objects, start..end) {
            let (key, record) =
                guard.into_inner().map_err(|error| self.engine.damage.classify(&error))?;
            if !visit(&key, &record) {
                break;
            }
        }
        Ok(())
    }
}

fn scan<'a>(
    snapshot: &Snapshot,
    engine: &'a Engine,
    start: Vec<u8>,
    end: Vec<u8>,
) -> impl Iterator<Item = RecordResult> + use<'a> {
    let found = (start < end).then(|| snapshot.range(&engine.objects, start..end));
    found.into_iter().flatten().map(|guard| {
        let (key, record) = guard.into_inner().map_err(|error| engine.damage.classify(&error))?;
        Ok((Bytes::from_owner(key), Bytes::from_owner(record)))
    })
}

#[cfg(test)]
mod tests;
