//! The records of the Raft log: in fjall, or on the disk of a simulated node.

use std::{collections::BTreeMap, sync::Arc};

use fjall::{PersistMode, Readable as _};

use super::options::{LogOpenError, RaftOptions};
use nomad_storage::{
    self as storage, Engine, EngineOptions, FaultInjector, FaultPoint, MemoryDisk, Sequence,
};

/// Sorts after every key.
const END: &[u8] = &[0xff];

/// Small, because reads are served from memory.
const CACHE_BYTES: u64 = 1 << 20;
const MEMTABLE_BYTES: u64 = 8 << 20;
/// Backpressure: a batch waits while more sealed memtables than this are unflushed.
const SEALED_MAX: usize = 2;

/// All calls may block.
pub enum Database {
    Fjall(Engine),
    Memory(MemoryDisk, Arc<Sequence>),
}

fn engine_options(options: &RaftOptions) -> EngineOptions {
    EngineOptions {
        dir: options.dir.clone(),
        keyspace: "group",
        durable: true,
        cache_bytes: CACHE_BYTES,
        memtable_bytes: MEMTABLE_BYTES,
        worker_threads: 1,
        sequence: Arc::clone(&options.sequence),
    }
}

impl Database {
    /// With `after_failure`, first makes all existing data durable again.
    pub fn open(options: &RaftOptions, after_failure: bool) -> Result<Self, LogOpenError> {
        if let Some(disk) = &options.memory {
            return Ok(Self::Memory(disk.clone(), Arc::clone(&options.sequence)));
        }
        let dir = &options.dir;
        let unusable = |reason| LogOpenError::Unusable { dir: dir.clone(), reason };
        if after_failure {
            if let Some(faults) = &options.faults {
                faults(FaultPoint::Reopen).map_err(|error| unusable(error.to_string()))?;
            }
            storage::renew(&engine_options(options)).map_err(unusable)?;
        }
        let engine =
            storage::open_engine(&engine_options(options)).map_err(|error| match error {
                storage::StoreOpenError::Damaged { journal, at, reason } => LogOpenError::Damaged {
                    dir: dir.clone(),
                    what: format!("{} at byte {at} ({reason})", journal.display()),
                },
                storage::StoreOpenError::Corrupt { dir, reason } => {
                    LogOpenError::Damaged { dir, what: reason }
                }
                error => LogOpenError::Engine(error),
            })?;
        Ok(Self::Fjall(engine))
    }

    /// Reads all records but the sequence number's.
    pub fn records(&self) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, String> {
        let mut records = BTreeMap::new();
        match self {
            Self::Fjall(engine) => {
                for guard in engine.db.snapshot().range(&engine.objects, Vec::new()..END.to_vec()) {
                    let (key, value) = guard.into_inner().map_err(|error| error.to_string())?;
                    records.insert(key.to_vec(), value.to_vec());
                }
            }
            Self::Memory(disk, sequence) => {
                let loaded = disk.load(sequence).map_err(|error| error.to_string())?;
                records.extend(loaded.into_iter().map(|(key, value)| (key, value.to_vec())));
            }
        }
        records.retain(|key, _| !Engine::is_sequence_key(key));
        Ok(records)
    }

    /// Durably writes the first records, without a sequence number.
    pub fn initialize(&self, records: [(&[u8], Vec<u8>); 2]) -> Result<(), String> {
        match self {
            Self::Fjall(engine) => {
                let mut batch = engine.db.batch().durability(Some(PersistMode::SyncAll));
                records
                    .into_iter()
                    .for_each(|(key, value)| batch.insert(&engine.objects, key, value));
                batch.commit().map_err(|error| error.to_string())
            }
            Self::Memory(disk, _) => {
                disk.commit(records.map(|(key, value)| (key.to_vec(), Some(value.into()))), None);
                Ok(())
            }
        }
    }

    /// Durably writes a batch. `None` removes a record.
    pub fn commit(
        &self,
        changes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
        faults: Option<&FaultInjector>,
    ) -> Result<(), String> {
        if changes.is_empty() {
            return Ok(());
        }
        let engine = match self {
            Self::Fjall(engine) => engine,
            Self::Memory(disk, sequence) => {
                let changes = changes.into_iter().map(|(key, value)| (key, value.map(Into::into)));
                disk.commit(changes, Some(sequence));
                return Ok(());
            }
        };
        engine.wait_flushed(SEALED_MAX)?;
        let fault = |point| match faults {
            Some(faults) => faults(point).map_err(|error| error.to_string()),
            None => Ok(()),
        };
        fault(FaultPoint::Write)?;
        let mut batch = engine.db.batch();
        for (key, value) in changes {
            match value {
                Some(value) => batch.insert(&engine.objects, key, value),
                None => batch.remove(&engine.objects, key),
            }
        }
        let number = engine.assign_number(&mut batch);
        let failed = |error: fjall::Error| error.to_string();
        batch.durability(Some(PersistMode::Buffer)).commit().map_err(failed)?;
        fault(FaultPoint::Fsync)?;
        engine.db.persist(PersistMode::SyncAll).map_err(failed)?;
        engine.mark_written(number);
        Ok(())
    }
}
