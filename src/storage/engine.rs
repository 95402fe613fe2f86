//! The open database. Writes a decided batch atomically, with one fsync: the core of the group commit.

use std::{
    collections::BTreeMap, fs, os::unix::fs::MetadataExt as _, path::Path, sync::Arc, thread,
    time::Duration,
};

use bytes::Bytes;
use fjall::{Database, Keyspace, OwnedWriteBatch, PersistMode};
use thiserror::Error;

use super::{
    FaultInjector, FaultPoint, Sequence,
    batch::StagedBatch,
    format::{self, encode_clock},
    journal_check::journals,
};
use nomad_core::model::{hlc::HybridClock, time::UnixMs};

/// The most sealed memtables that a batch is written behind. From four on the engine itself would wait for their flush,
/// and go on waiting after the flush has failed.
const SEALED_MAX: usize = 2;
/// How often, and how many times, to look whether a flush is done: a minute in all.
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(10);
const FLUSH_POLLS_MAX: u32 = 6_000;
/// What the system counts the room of a file in.
const BLOCK_BYTES: u64 = 512;

/// Why a batch was not written.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CommitError {
    /// Nothing of it was written.
    #[error("{0}")]
    NotBegun(String),
    /// It may or may not be on the disk.
    #[error("{0}")]
    Failed(String),
}

impl From<fjall::Error> for CommitError {
    fn from(error: fjall::Error) -> Self {
        // An engine that has failed before looks at that first.
        match error {
            fjall::Error::Poisoned => Self::NotBegun(error.to_string()),
            error => Self::Failed(error.to_string()),
        }
    }
}

/// The open database.
pub struct Engine {
    /// The database.
    pub db: Database,
    /// Its one keyspace.
    pub objects: Keyspace,
    /// Counts its batches.
    pub sequence: Arc<Sequence>,
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Engine")
    }
}

impl Engine {
    /// Waits until at most `sealed_max` memtables wait to be written to a table.
    ///
    /// The engine's own ways to wait never look whether the flush has failed meanwhile, and would wait for ever.
    ///
    /// # Errors
    /// Says that the flush failed, or that it takes too long.
    pub fn wait_flushed(&self, sealed_max: usize) -> Result<(), String> {
        let mut polls = 0;
        while self.objects.sealed_memtable_count() > sealed_max {
            // Fails once a worker of the engine has failed.
            self.db.persist(PersistMode::Buffer).map_err(|error| error.to_string())?;
            if polls == FLUSH_POLLS_MAX {
                return Err("the disk does not take the tables of the last minute".into());
            }
            polls += 1;
            thread::park_timeout(FLUSH_POLL_INTERVAL);
        }
        Ok(())
    }

    /// Returns how many bytes of the disk the files in its directory take. A journal is made longer than what is written in it:
    /// the disk gives it room only for that.
    pub fn disk_bytes(&self, dir: &Path) -> Option<u64> {
        let tables = self.db.disk_space().ok()?.saturating_sub(self.db.journal_disk_space().ok()?);
        let journals = journals(dir).ok()?.into_iter();
        let journals = journals.filter_map(|(_, path)| fs::metadata(path).ok());
        Some(tables + journals.map(|journal| journal.blocks() * BLOCK_BYTES).sum::<u64>())
    }

    /// Writes records that do not count as a state of the node.
    ///
    /// # Errors
    /// What the engine says.
    pub fn write_unnumbered(
        &self,
        records: BTreeMap<Vec<u8>, Option<Bytes>>,
        sync: bool,
    ) -> Result<(), String> {
        self.wait_flushed(SEALED_MAX)?;
        let mut batch = self.db.batch();
        self.put_all(&mut batch, records);
        let mode = if sync { PersistMode::SyncData } else { PersistMode::Buffer };
        batch.durability(Some(mode)).commit().map_err(|error| error.to_string())
    }

    fn put_all(&self, batch: &mut OwnedWriteBatch, records: BTreeMap<Vec<u8>, Option<Bytes>>) {
        for (key, record) in records {
            match record {
                Some(record) => batch.insert(&self.objects, key, &*record),
                None => batch.remove(&self.objects, key),
            }
        }
    }

    /// Writes the staged batch whole, with the clock. `sync` makes it durable before it becomes visible. Returns whether
    /// there was anything to write.
    ///
    /// # Errors
    /// What the engine says, and whether the batch may be on disk then.
    pub fn commit(
        &self,
        staged: &mut StagedBatch,
        (clock, now): (&HybridClock, UnixMs),
        sync: bool,
        faults: Option<&FaultInjector>,
    ) -> Result<bool, CommitError> {
        if staged.is_empty() {
            return Ok(false);
        }
        self.wait_flushed(SEALED_MAX).map_err(CommitError::NotBegun)?;
        let mut batch = self.db.batch();
        self.put_all(&mut batch, std::mem::take(&mut staged.ops));
        batch.insert(&self.objects, format::KEY_CLOCK, encode_clock(clock.last(), now));
        batch.insert(&self.objects, format::KEY_LIVE, staged.metadata.live_bytes.to_be_bytes());
        let number = self.assign_number(&mut batch);
        if let Some(faults) = faults {
            let failed = |error: std::io::Error| CommitError::Failed(error.to_string());
            faults(FaultPoint::Write).map_err(failed)?;
            if sync && let Err(error) = faults(FaultPoint::Fsync) {
                // As when the disk fails: the journal may hold the batch, and nobody knows.
                let _ = batch.commit();
                return Err(failed(error));
            }
        }
        let mode = if sync { PersistMode::SyncData } else { PersistMode::Buffer };
        batch.durability(Some(mode)).commit()?;
        self.mark_written(number);
        Ok(true)
    }
}
