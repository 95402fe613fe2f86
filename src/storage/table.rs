//! The sorted key-value table that batch building and reads work on: fjall, or a map.

use std::collections::BTreeMap;

use bytes::Bytes;
use fjall::{Keyspace, Readable as _, Snapshot};

use super::engine::Engine;
use nomad_ports::object_store::StoreError;

/// A record's key and its bytes.
pub type RecordResult = Result<(Bytes, Bytes), StoreError>;

/// Sorted records.
pub trait RecordTable {
    /// Reads one record.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError>;

    /// Reads the records in `start..end`, in key order.
    fn range(&self, start: Vec<u8>, end: Vec<u8>) -> impl Iterator<Item = RecordResult>;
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
        let record = self.objects.get(key).map_err(failed)?;
        Ok(record.map(Bytes::from_owner))
    }

    fn range(&self, start: Vec<u8>, end: Vec<u8>) -> impl Iterator<Item = RecordResult> {
        scan(&self.db.snapshot(), &self.objects, start, end)
    }
}

/// A point-in-time view of a database: no batch commits between two reads.
pub struct RecordSnapshot<'a> {
    snapshot: Snapshot,
    objects: &'a Keyspace,
}

impl<'a> RecordSnapshot<'a> {
    pub fn of(engine: &'a Engine) -> Self {
        Self { snapshot: engine.db.snapshot(), objects: &engine.objects }
    }
}

impl RecordTable for RecordSnapshot<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let record = self.snapshot.get(self.objects, key).map_err(failed)?;
        Ok(record.map(Bytes::from_owner))
    }

    fn range(&self, start: Vec<u8>, end: Vec<u8>) -> impl Iterator<Item = RecordResult> {
        scan(&self.snapshot, self.objects, start, end)
    }
}

fn scan(
    snapshot: &Snapshot,
    objects: &Keyspace,
    start: Vec<u8>,
    end: Vec<u8>,
) -> impl Iterator<Item = RecordResult> + use<> {
    let found = (start < end).then(|| snapshot.range(objects, start..end));
    found.into_iter().flatten().map(|guard| {
        let (key, record) = guard.into_inner().map_err(failed)?;
        Ok((Bytes::from_owner(key), Bytes::from_owner(record)))
    })
}

fn failed(error: fjall::Error) -> StoreError {
    StoreError::Engine(error.to_string())
}
