//! The open fjall database. Commits a staged batch atomically with one fsync: the core of the group
//! commit.

pub(crate) mod compaction;
pub(crate) mod dir_check;
pub(crate) mod disk_space;
pub(crate) mod journal_check;
pub(crate) mod levels;
pub(crate) mod recovery;
pub(crate) mod sequence;
pub(crate) mod table_check;

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use fjall::{Database, Keyspace, OwnedWriteBatch, PersistMode, Snapshot};
use parking_lot::Mutex;
use thiserror::Error;

use self::{journal_check::journals, recovery::MEMTABLE_BYTES, table_check::TableDamage};
use super::{FaultInjector, FaultPoint, Sequence, format, table::RecordChanges};
use crate::{format::commit_record, write::batch::StagedBatch};
use nomad_core::model::{hlc::HybridClock, time::UnixMs};

/// Maximum number of sealed memtables at the start of a commit. From four on, the engine itself
/// stalls until they are flushed, even if the flush has failed.
const SEALED_MAX: usize = 2;
/// From this many runs in the first level on, the engine delays each commit. A run has at least one table.
const STALLING_RUNS: usize = 20;
/// Interval and number of polls for a flush: one minute in total.
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(10);
const FLUSH_POLLS_MAX: u32 = 6_000;
/// Unit of the block count in file metadata.
const BLOCK_BYTES: u64 = 512;

/// A failed commit.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CommitError {
    /// Nothing was written.
    #[error("{0}")]
    NotBegun(String),
    /// The batch may or may not be on disk.
    #[error("{0}")]
    Failed(String),
}

impl From<fjall::Error> for CommitError {
    fn from(error: fjall::Error) -> Self {
        // A poisoned engine refuses before it writes anything.
        match error {
            fjall::Error::Poisoned => Self::NotBegun(error.to_string()),
            error => Self::Failed(error.to_string()),
        }
    }
}

/// The open database.
pub struct Engine {
    pub db: Database,
    /// The only keyspace.
    pub objects: Keyspace,
    /// Numbers the batches.
    pub sequence: Arc<Sequence>,
    pub(super) damage: Arc<TableDamage>,
    /// The state before the batch that is being committed, if any.
    pub(super) before_batch: Mutex<Option<Snapshot>>,
    /// Whether the stored format is an older one, which the first write raises.
    pub(super) is_format_old: AtomicBool,
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Engine")
    }
}

impl Engine {
    /// Returns a view that has only whole batches. The engine's own does not: a flush or compaction
    /// that ends makes the applied part of a batch visible.
    pub fn snapshot(&self) -> Snapshot {
        let before_batch = self.before_batch.lock();
        before_batch.clone().unwrap_or_else(|| self.db.snapshot())
    }

    /// Commits a batch. Only one thread at a time may call this.
    fn apply(&self, mut batch: OwnedWriteBatch) -> fjall::Result<()> {
        if self.is_format_old.load(Relaxed) {
            batch.insert(&self.objects, format::KEY_FORMAT, [format::FORMAT]);
        }
        *self.before_batch.lock() = Some(self.db.snapshot());
        let committed = batch.commit();
        *self.before_batch.lock() = None;
        committed.inspect(|()| self.is_format_old.store(false, Relaxed))
    }

    /// Whether a commit may have to wait for a compaction, or for a flush, which begins with an fsync under the journal's lock.
    pub(super) fn may_stall(&self) -> bool {
        self.db.write_buffer_size() >= MEMTABLE_BYTES
            || self.objects.sealed_memtable_count() > 0
            || self.objects.l0_table_count() >= STALLING_RUNS
    }

    /// Waits until at most `sealed_max` memtables await flushing.
    ///
    /// The engine's own waits do not detect a failed flush, and would block forever.
    ///
    /// # Errors
    /// If the flush fails or times out.
    pub fn wait_flushed(&self, sealed_max: usize) -> Result<(), String> {
        let mut polls = 0;
        while self.objects.sealed_memtable_count() > sealed_max {
            // Fails once a worker of the engine has failed.
            self.db.persist(PersistMode::Buffer).map_err(|error| error.to_string())?;
            if polls == FLUSH_POLLS_MAX {
                return Err("flushing tables to the disk has stalled for a minute".into());
            }
            polls += 1;
            thread::park_timeout(FLUSH_POLL_INTERVAL);
        }
        Ok(())
    }

    /// Size of the tables, and of the write buffer, which will become one.
    pub fn stored_bytes(&self) -> u64 {
        self.objects.disk_space() + self.db.write_buffer_size()
    }

    /// Disk space used by the database. Journals are sparse files, so only their allocated blocks
    /// count.
    pub fn disk_bytes(&self, dir: &Path) -> Option<u64> {
        let tables = self.db.disk_space().ok()?.saturating_sub(self.db.journal_disk_space().ok()?);
        let journals = journals(dir).ok()?.into_iter();
        let journals = journals.filter_map(|(_, path)| fs::metadata(path).ok());
        Some(tables + journals.map(|journal| journal.blocks() * BLOCK_BYTES).sum::<u64>())
    }

    /// Writes records without advancing the durable sequence number.
    pub fn write_unnumbered(&self, records: RecordChanges, sync: bool) -> Result<(), String> {
        self.wait_flushed(SEALED_MAX)?;
        let mut batch = self.db.batch();
        self.put_all(&mut batch, records);
        let mode = if sync { PersistMode::SyncData } else { PersistMode::Buffer };
        self.apply(batch.durability(Some(mode))).map_err(|error| error.to_string())
    }

    fn put_all(&self, batch: &mut OwnedWriteBatch, records: RecordChanges) {
        for (key, record) in records {
            match record {
                Some(record) => batch.insert(&self.objects, key, record),
                None => batch.remove(&self.objects, key),
            }
        }
    }

    /// Commits the staged batch atomically, together with the clock. `sync` makes it durable before
    /// it becomes visible. Returns whether there was anything to write.
    ///
    /// Zero-filling the journal in advance would halve the time of a small fsync, but fjall has no
    /// such option, and nothing else may write to its journal.
    ///
    /// # Errors
    /// The variant says whether the batch may be on disk.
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
        if staged.ops.contains_key(format::KEY_FORMAT) {
            self.is_format_old.store(false, Relaxed);
        }
        let mut batch = OwnedWriteBatch::with_capacity(self.db.clone(), staged.ops.len() + 1);
        self.put_all(&mut batch, std::mem::take(&mut staged.ops));
        let (number, sequence) = self.sequence.next();
        let record =
            commit_record::encode(&sequence, (clock.last(), now), staged.metadata.live_bytes);
        batch.insert(&self.objects, commit_record::KEY_COMMIT, &record[..]);
        if let Some(faults) = faults {
            let failed = |error: std::io::Error| CommitError::Failed(error.to_string());
            faults(FaultPoint::Write).map_err(failed)?;
            if sync && let Err(error) = faults(FaultPoint::Fsync) {
                // As with a real fsync failure, the journal may or may not hold the batch.
                let _ = self.apply(batch);
                return Err(failed(error));
            }
        }
        let mode = if sync { PersistMode::SyncData } else { PersistMode::Buffer };
        self.apply(batch.durability(Some(mode)))?;
        self.sequence.advance(number);
        Ok(true)
    }
}
