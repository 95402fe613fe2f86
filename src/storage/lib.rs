//! The local store: [`ObjectStore`](nomad_ports::ObjectStore) on fjall, and on a map for tests.
//!
//! Invariants: one writer per store stages and commits all writes; a write is acknowledged
//! only after the fsync that covers it (unless the store has an fsync interval); readers see only
//! whole batches; on-disk records carry a format version. `storage` depends on `core` and `ports`,
//! not on actors or APIs.
//!
//! Decision: one fjall keyspace with a tag byte per kind of record, not one keyspace per kind. A
//! rarely written keyspace pins old journals on disk, and with one keyspace a batch over objects
//! and the expiry index is one seqno range.
//!
//! Writes (`write`) and reads (`read`) are implemented over a table of records. Both fjall and a
//! map are such tables, so the test store differs from the real one only in durability.

#[deny(missing_docs, reason = "part of the library API")]
mod embedded;
mod engine;
mod files;
mod fjall_store;
mod format;
mod index;
mod memory;
mod node_store;
mod read;
mod table;
mod write;

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

pub use embedded::{Store, StoreWriteError};
pub use engine::{
    Engine,
    compaction::SPACE_OVERHEAD_BYTES,
    recovery::{EngineOptions, keyspace_options, open_engine, open_tables_max, renew},
    sequence::{BatchNumber, Sequence},
};
pub use files::{dir_files::DirFiles, locked_file::LockedFile, memory_disk::MemoryDisk};
pub use fjall_store::FjallStore;
pub use memory::MemoryStore;
pub use node_store::NodeStore;
use thiserror::Error;

use nomad_core::model::durability::Durability;
use nomad_ports::{Clock, SystemClock, object_store::StoreError};

/// A step of the writer at which a test can inject a disk failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultPoint {
    /// Before a batch is written to the journal.
    Write,
    /// When the journal is flushed to the disk.
    Fsync,
    /// When the store is reopened after a failure.
    Reopen,
}

/// Injects disk failures in tests: returns the result for the given step.
pub type FaultInjector = Arc<dyn Fn(FaultPoint) -> io::Result<()> + Send + Sync>;

/// Options for opening a store.
#[derive(Clone)]
pub struct StoreOptions {
    /// The store's directory; created if it does not exist.
    pub dir: PathBuf,
    /// The fsync policy.
    pub durability: Durability,
    /// Size of the register and block caches together, in bytes.
    pub cache_bytes: u64,
    /// Further memory for the register cache. The block cache gets none of it, since every scan would fill that.
    pub extra_cache_bytes: u64,
    /// Size of the cache of the values and shapes that searches have tested, in bytes.
    pub search_cache_bytes: u64,
    /// Writes are refused while the disk has less free space than this. Deletes are allowed down to
    /// the space that the store itself needs.
    pub min_free_bytes: u64,
    /// Interval for checking that the directory still exists and how much disk space is free.
    pub health_check: Duration,
    /// Maximum size of a value, in bytes.
    pub max_object_bytes: u64,
    /// Quota for the location records that this node stores as a holder, in bytes.
    pub held_bytes_max: u64,
    /// That quota grows to this percentage of the disk space that is free or has such records.
    pub held_disk_percent: u64,
    /// This node's tag in the versions that it assigns.
    pub node_tag: u64,
    /// The durable sequence number of the store's batches.
    pub sequence: Arc<Sequence>,
    /// The source of wall and monotonic time.
    pub clock: Arc<dyn Clock>,
    /// Faults to inject, for tests.
    pub faults: Option<FaultInjector>,
}

impl StoreOptions {
    fn block_cache_bytes(&self) -> u64 {
        self.cache_bytes / 2
    }

    fn register_cache_bytes(&self) -> u64 {
        self.cache_bytes - self.block_cache_bytes() + self.extra_cache_bytes
    }

    /// Default options for `dir`: every write durable, 32 MiB of cache, 64 MiB of disk reserved,
    /// values up to 4 MiB.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            durability: Durability::Always,
            cache_bytes: 32 << 20,
            extra_cache_bytes: 0,
            search_cache_bytes: 256 << 20,
            min_free_bytes: 64 << 20,
            health_check: Duration::from_secs(20),
            max_object_bytes: 4 << 20,
            held_bytes_max: 256 << 20,
            held_disk_percent: 0,
            node_tag: 0,
            sequence: Arc::default(),
            clock: Arc::new(SystemClock::new()),
            faults: None,
        }
    }
}

impl fmt::Debug for StoreOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreOptions").field("dir", &self.dir).finish_non_exhaustive()
    }
}

/// A store could not be opened.
#[derive(Debug, Error)]
pub enum StoreOpenError {
    /// Another process, or another handle of this one, has it open.
    #[error(
        "the data directory {} is in use by another process; stop that one, or choose another directory",
        dir.display()
    )]
    Locked {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory cannot be created or read.
    #[error("the data directory {} cannot be used: {source}", dir.display())]
    Dir {
        /// The directory.
        dir: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The directory has an unsupported format version.
    #[error(
        "the data directory {} has format {found}; this program reads format {expected}. Use the \
         version of nomad that wrote it",
        dir.display()
    )]
    Format {
        /// The directory.
        dir: PathBuf,
        /// The format found.
        found: u8,
        /// The format that this program reads.
        expected: u8,
    },
    /// The journal is corrupt, and the corruption is not a torn tail.
    #[error(
        "the journal {} is damaged at byte {at} ({reason}). Start a node with --rejoin-as-new to \
         have it come back as a new one; move an embedded store away to start empty. Nothing was \
         changed",
        journal.display()
    )]
    Damaged {
        /// The journal file.
        journal: PathBuf,
        /// Byte offset of the corruption.
        at: u64,
        /// Description of the corruption.
        reason: String,
    },
    /// A table or a manifest of the storage engine is corrupt.
    #[error(
        "the store in {} is corrupt ({reason}). Start the node with --rejoin-as-new to rebuild it \
         from its group; without other replicas, restore a snapshot into an empty directory",
        dir.display()
    )]
    Corrupt {
        /// The directory.
        dir: PathBuf,
        /// Description of the corruption.
        reason: String,
    },
    /// The storage engine cannot open it.
    #[error("the store in {} does not open: {reason}", dir.display())]
    Engine {
        /// The directory.
        dir: PathBuf,
        /// The engine's error message.
        reason: String,
    },
}

impl StoreOpenError {
    /// Converts the failure of a read while the store in `dir` is being opened.
    #[doc(hidden)]
    pub fn from_read(dir: &Path, error: &StoreError) -> Self {
        let dir = dir.to_owned();
        match error {
            StoreError::Corrupt { cause, .. } => Self::Corrupt { dir, reason: cause.clone() },
            error => Self::Engine { dir, reason: error.to_string() },
        }
    }
}

#[cfg(test)]
mod golden;
