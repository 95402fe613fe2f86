//! The disk of a simulated node. It holds only what is durable.

use std::{collections::BTreeMap, fmt, io, path::Path, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::{
    Sequence,
    table::{Map, RecordChanges},
};
use nomad_ports::{Files, object_store::StoreError};

/// The records of one database, or the files of a directory. Clones share them.
#[derive(Clone, Default)]
pub struct MemoryDisk(Arc<Mutex<Map>>);

impl MemoryDisk {
    pub(crate) fn of(records: Map) -> Self {
        Self(Arc::new(Mutex::new(records)))
    }

    /// Returns what a power cut would leave. Later writes to this disk do not reach it.
    #[must_use]
    pub fn image(&self) -> Self {
        Self::of(self.0.lock().clone())
    }

    /// Returns all records, and loads the number of the last batch into `sequence`.
    pub fn load(&self, sequence: &Sequence) -> Result<BTreeMap<Vec<u8>, Bytes>, StoreError> {
        let records = self.0.lock().clone();
        sequence.load(&records)?;
        Ok(records)
    }

    /// Commits a batch, which is numbered if there is a `sequence`. `None` removes a record.
    pub fn commit(
        &self,
        changes: impl IntoIterator<Item = (Vec<u8>, Option<Bytes>)>,
        sequence: Option<&Sequence>,
    ) {
        commit(&mut self.0.lock(), changes, sequence);
    }
}

pub(crate) fn copied(changes: RecordChanges) -> impl Iterator<Item = (Vec<u8>, Option<Bytes>)> {
    changes.into_iter().map(|(key, record)| (key.to_vec(), record.map(Bytes::from_owner)))
}

pub(crate) fn commit(
    records: &mut Map,
    changes: impl IntoIterator<Item = (Vec<u8>, Option<Bytes>)>,
    sequence: Option<&Sequence>,
) {
    for (key, record) in changes {
        match record {
            Some(record) => records.insert(key, record),
            None => records.remove(&key),
        };
    }
    if let Some(sequence) = sequence {
        sequence.number_batch(records);
    }
}

impl fmt::Debug for MemoryDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MemoryDisk({} records)", self.0.lock().len())
    }
}

impl Files for MemoryDisk {
    fn dir(&self) -> &Path {
        Path::new("memory")
    }

    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.lock().get(name.as_bytes()).map(|bytes| bytes.to_vec()))
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.commit([(name.into(), Some(Bytes::copy_from_slice(bytes)))], None);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.commit([(name.into(), None)], None);
        Ok(())
    }
}
