//! Port of the local store: objects by id, with batched writes and direct reads.
//!
//! Writes are *submitted*: the store evaluates each against the current state, makes the batch
//! durable, and only then responds. Reads do not wait for writes.

use std::fmt;

use bytes::Bytes;
use thiserror::Error;

use super::{
    WorkMeter,
    holders::{CheckpointJob, CleanupJob, HolderJob, RefreshJob},
};
use nomad_core::{
    boot::BootChanges,
    history_jobs::search::{CandidatePage, CandidateQuery},
    home::HomeEpoch,
    live::{KnownObject, LiveMove, ReplicaPositions},
    model::{
        change::{Change, WriteRefusal, Written},
        checksum::Checksum,
        object::{Object, ObjectId, Version},
        position::Spot,
        time::{UnixMs, UnixSecs},
    },
    read::compaction::CompactionProgress,
    register::{
        Ballot, CarriedState, GroupVersionVector, Register, RegisterWrites, ShardState, Value,
        shard_of,
    },
    spatial::{Density, Effort, Positions, SpatialQuery, SpatialResponse, SpatialSearch},
    world::{Extent, Geometry, Position, World},
};

pub use nomad_core::{
    read::listing::{ListingPage, ListingQuery},
    repair::Expired,
};

/// The result of a submitted write.
pub type WriteResult = Result<Result<Written, WriteRefusal>, StoreError>;

/// The result of a submitted write, with its timings.
#[derive(Debug, Clone)]
pub struct Receipt {
    /// `Ok` only after the fsync that covers the write, unless the store syncs at an interval.
    pub result: WriteResult,
    /// Time from the submission to the start of its batch.
    pub queued_us: u64,
    /// Time from the start of the batch to the response.
    pub commit_us: u64,
    /// Number of jobs in the batch.
    pub batch_len: usize,
}

/// The result of one expiry sweep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SweepResult {
    /// Number of expired objects removed.
    pub removed: usize,
    /// Whether more expired objects remain.
    pub more: bool,
}

/// The service through which a request reaches an object. Both tiers serve the same objects.
///
/// A store still distinguishes them, because earlier releases stored separate overlay-tier objects
/// on the node that accepted them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Tier {
    /// The group service, which uses the mode that the request specifies.
    Group,
    /// The network-wide service, which always uses mode `fast`.
    Overlay,
}

/// A client's write to one object.
pub struct WriteJob {
    pub tier: Tier,
    pub id: ObjectId,
    pub change: Change,
    pub done: Box<dyn Completion>,
}

/// Receiver of a write's result.
pub trait Completion: Send {
    /// Polled just before the write is evaluated. If the caller has gone, the write is dropped.
    fn is_abandoned(&self) -> bool;
    fn complete(self: Box<Self>, receipt: Receipt);
}

/// Work for the store's writer.
pub enum StoreJob {
    /// One client write.
    Write(WriteJob),
    /// Remove up to `limit` expired objects. Objects with a register stay: see
    /// [`ObjectStore::expired`].
    Sweep {
        /// Maximum number of objects to remove in this batch.
        limit: usize,
        done: Box<dyn FnOnce(Result<SweepResult, StoreError>) + Send>,
    },
    /// Persist registers as given. Only the worker of their shard writes them.
    Registers(RegisterJob),
    /// Fast writes that are not replicated yet.
    Outbox(OutboxJob),
    /// Store other groups' published copies.
    Holder(HolderJob),
    /// Renew such copies.
    Refresh(RefreshJob),
    /// Persist the publisher's progress.
    Checkpoint(CheckpointJob),
    /// Drop the holder state that is no longer needed.
    Cleanup(CleanupJob),
    /// Write a batch even if it is otherwise empty, to make piggybacked changes durable: see
    /// [`BootChangeSource`].
    Flush(JobDone),
    /// Write or remove local records: see [`ObjectStore::local_records`].
    Local(Vec<(String, Option<Bytes>)>, JobDone),
    /// Examine up to `limit` further objects with a prefix. If none of them all has a position or a shape, later starts
    /// do not read them. The progress is durable.
    CheckPrefix { prefix: String, limit: usize, done: PrefixCheckDone },
    /// Index up to `limit` further segments with a prefix, which an earlier release may have stored. The progress is durable.
    IndexSegments { part: IndexPart, prefix: String, limit: usize, done: IndexingDone },
}

/// A part of the index of the segments, with a progress of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexPart {
    Summaries,
    Calendars,
}

/// The result of [`StoreJob::CheckPrefix`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PrefixCheck {
    Unindexed,
    /// The next job continues after this object.
    Continues(ObjectId),
    /// This object has a position or a shape.
    Indexed(ObjectId),
}

pub type PrefixCheckDone = Box<dyn FnOnce(Result<PrefixCheck, StoreError>) + Send>;

/// Gets whether the index is complete.
pub type IndexingDone = Box<dyn FnOnce(Result<bool, StoreError>) + Send>;

/// Completion callback, called once a job is durable or has failed.
pub type JobDone = Box<dyn FnOnce(Result<(), StoreError>) + Send>;

/// The commits of one or more shards, applied in order. Each succeeds or fails by itself.
pub struct RegisterJob {
    pub commits: Vec<ShardWrites>,
    /// An `Err` concerns all commits.
    pub done: Box<dyn FnOnce(Result<FailedCommits, StoreError>) + Send>,
}

/// The index and error of each commit that has failed, in order.
pub type FailedCommits = Vec<(usize, StoreError)>;

impl RegisterJob {
    /// Returns a job with one commit.
    pub fn single(commit: ShardWrites, done: JobDone) -> Self {
        let done = Box::new(|result: Result<FailedCommits, _>| {
            done(
                result.and_then(|mut failed| failed.pop().map_or(Ok(()), |(_, error)| Err(error))),
            );
        });
        Self { commits: vec![commit], done }
    }
}

/// A shard's writes, applied atomically regardless of size. Each value is stored as the object of
/// the group tier, and the store's clock advances to at least its version.
#[derive(Debug, Default)]
pub struct ShardWrites {
    pub shard: u8,
    /// Whether to delete the shard's state, unless `state` replaces it. The registers must be deleted first.
    pub removes_state: bool,
    /// The shard's own state; `None` leaves it unchanged.
    pub state: Option<Box<ShardState>>,
    /// `None` deletes a register with its object. Of several writes to one object, the last wins.
    pub writes: RegisterWrites,
}

impl ShardWrites {
    /// Returns the commit of one register.
    pub fn of(id: ObjectId, register: Option<Register>) -> Self {
        Self { shard: shard_of(&id), writes: [(id, register)].into(), ..Self::default() }
    }
}

/// An atomic change of the outbox.
#[derive(Default)]
pub struct OutboxChange {
    /// Entries to store, each replacing an older one of the same object. An entry that is older
    /// than the stored one, or has no version, is ignored.
    pub put: Vec<(ObjectId, Value)>,
    /// Version vectors of entries salvaged from former groups, applied after `put`. Each stays with
    /// its entry until that is removed.
    pub version_vectors: Vec<(ObjectId, GroupVersionVector)>,
    /// What the registers of those entries have held besides. It is applied last, and stays in the same way.
    pub carried: Vec<(ObjectId, CarriedState)>,
    /// Entries to remove, if they still have this version after `put`.
    pub remove: Vec<(ObjectId, Version)>,
    /// Advances the store's clock to at least this version.
    pub watermark: Option<Version>,
}

/// An [`OutboxChange`] with its completion callback.
pub struct OutboxJob {
    pub change: OutboxChange,
    pub done: JobDone,
}

/// A register's metadata, without the object's value.
#[derive(Debug, Clone, PartialEq)]
pub struct RegisterHead {
    pub id: ObjectId,
    pub promised: Ballot,
    pub accepted: Ballot,
    /// The version of the accepted value; `None` if it is absent.
    pub version: Option<Version>,
    /// The version of the object's position.
    pub position_version: Option<Version>,
    pub position: Option<Position>,
    /// See [`Ownership::is_pinned`](nomad_core::home::Ownership::is_pinned).
    pub is_pinned: bool,
    /// Whether the accepted value is an object.
    pub is_live: bool,
    /// The expiry time, rounded up to a whole second.
    pub expires_at: Option<UnixSecs>,
    /// The checksum of the object, if it has one.
    pub checksum: Option<Checksum>,
    /// Whether the record is corrupt. An object may then exist, and the other fields are unknown.
    pub is_damaged: bool,
    /// The lowest group floor at which the register may be purged if it holds no object; `None` if
    /// it may not be ([`Ownership::gc_floor`](nomad_core::home::Ownership::gc_floor)).
    pub forgotten_from: Option<HomeEpoch>,
    /// The home epoch of an unsealed object without a tracking, whose published copy its versions identify.
    pub copy_epoch: Option<HomeEpoch>,
    pub has_tracking: bool,
    /// The time of a tombstone's latest idempotency record.
    pub last_recorded_at: Option<UnixMs>,
}

impl fmt::Debug for StoreJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Write(job) => write!(f, "Write({})", job.id),
            Self::Sweep { limit, .. } => write!(f, "Sweep(at most {limit})"),
            Self::Registers(job) => {
                write!(f, "Registers({} commits)", job.commits.len())
            }
            Self::Outbox(job) => {
                write!(f, "Outbox({} in, {} out)", job.change.put.len(), job.change.remove.len())
            }
            Self::Holder(job) => job.fmt(f),
            Self::Refresh(job) => write!(f, "Refresh({} copies)", job.refreshes.len()),
            Self::Cleanup(job) => write!(f, "Cleanup({})", job.records.len()),
            Self::Checkpoint(_) => f.write_str("Checkpoint"),
            Self::CheckPrefix { prefix, .. } => write!(f, "CheckPrefix({prefix})"),
            Self::IndexSegments { prefix, .. } => write!(f, "IndexSegments({prefix})"),
            Self::Flush(_) => f.write_str("Flush"),
            Self::Local(changes, _) => write!(f, "Local({})", changes.len()),
        }
    }
}

impl StoreJob {
    /// Fails a job that has not started.
    pub fn refuse(self, error: StoreError) {
        match self {
            Self::Write(job) => job.done.complete(Receipt {
                result: Err(error),
                queued_us: 0,
                commit_us: 0,
                batch_len: 0,
            }),
            Self::Sweep { done, .. } => done(Err(error)),
            Self::CheckPrefix { done, .. } => done(Err(error)),
            Self::IndexSegments { done, .. } => done(Err(error)),
            Self::Holder(HolderJob { done, .. }) | Self::Refresh(RefreshJob { done, .. }) => {
                done(Err(error))
            }
            Self::Registers(job) => (job.done)(Err(error)),
            Self::Outbox(OutboxJob { done, .. })
            | Self::Cleanup(CleanupJob { done, .. })
            | Self::Checkpoint(CheckpointJob { done, .. })
            | Self::Local(_, done)
            | Self::Flush(done) => done(Err(error)),
        }
    }
}

/// Source of changes to the boot registry. They are piggybacked on batches that are written anyway.
pub trait BootChangeSource: fmt::Debug + Send + Sync + 'static {
    /// Returns the changes that are not durable yet.
    fn changes(&self) -> BootChanges;
    /// Reports that all changes up to `revision` are durable. Called before the batch's jobs are
    /// completed.
    fn on_written(&self, revision: u64);
}

/// The store's current ability to serve requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreHealth {
    /// Reads and writes work.
    Up,
    /// Disk space is low: reads and deletes work, other writes are refused.
    ForDeletions {
        /// The shortage and its remedy.
        reason: String,
    },
    /// Reads work; writes are refused until the store has recovered by itself.
    ReadOnly {
        /// The cause and its remedy.
        reason: String,
    },
    /// The writer has terminated because of a bug. Only a new process can write again.
    Failed { reason: String },
}

impl StoreHealth {
    /// Returns why writes are refused, if they are.
    pub fn refusal(&self) -> Option<&str> {
        match self {
            Self::Up => None,
            Self::ForDeletions { reason } | Self::ReadOnly { reason } | Self::Failed { reason } => {
                Some(reason)
            }
        }
    }

    /// Returns why deletes are refused too, if they are.
    pub fn refusal_of_deletions(&self) -> Option<&str> {
        match self {
            Self::ForDeletions { .. } => None,
            other => other.refusal(),
        }
    }
}

/// Counters and gauges of the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreStats {
    /// Changes to locally stored objects, whichever node accepted them. Changes decided together
    /// count as one.
    pub writes: u64,
    /// Batches written.
    pub batches: u64,
    /// fsyncs of the journal.
    pub fsyncs: u64,
    /// Expired objects removed.
    pub swept: u64,
    /// Times that the store was reopened after a failure.
    pub recoveries: u64,
    /// Jobs waiting for the writer.
    pub waiting: u64,
    /// Bytes on disk.
    pub disk_bytes: u64,
    /// Bytes of live object data. The rest on disk is journal or awaits compaction.
    pub live_bytes: u64,
    /// Registers written or deleted.
    pub register_writes: u64,
    /// Objects found to be corrupt.
    pub damaged: u64,
    /// Corrupt objects that have not been rewritten yet.
    pub damaged_left: u64,
    /// Whether a table of the engine is corrupt, so that the store must be rebuilt.
    pub is_corrupt: bool,
    /// Entries in the outbox.
    pub outbox_entries: u64,
    /// Total size of the outbox entries.
    pub outbox_bytes: u64,
    /// Registers that a transaction has locked.
    pub intents: u64,
}

/// Failure of a store operation. None is the caller's fault.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum StoreError {
    /// Writes are refused for now; nothing was changed.
    #[error("the store refuses writes for now: {reason}")]
    ReadOnly {
        /// The cause and its remedy.
        reason: String,
    },
    /// The store failed while the write was in progress: it may or may not be durable.
    #[error("the store failed during the write, so the outcome is unknown: {reason}")]
    OutcomeUnknown { reason: String },
    /// The write queue is full; nothing was changed.
    #[error("the store has {waiting} writes waiting and accepts no more for now")]
    Full { waiting: u64 },
    /// The store is loading its indexes, or is being reopened after a failure; nothing was changed. Retry shortly.
    #[error(
        "the store is loading its indexes after a start, or is being reopened after a failure; try again in a moment"
    )]
    Reopening,
    /// A record is corrupt.
    #[error("the record of object {id:?} is damaged: {reason}")]
    Damaged { id: String, reason: String },
    /// A table of the storage engine is corrupt; nothing was changed. The store must be rebuilt.
    #[error("{reason}")]
    Corrupt {
        /// The engine's error.
        cause: String,
        /// The cause with its remedy.
        reason: String,
    },
    /// The storage engine failed to read.
    #[error("the storage engine failed: {0}")]
    Engine(String),
    /// The store has been closed.
    #[error("the store is closed")]
    Closed,
    /// The object has a register, which only rounds may change; nothing was changed.
    #[error(
        "object {id:?} is replicated: a write that bypasses its replicas would be lost or undone; \
         write it through a running node"
    )]
    Replicated { id: String },
    /// The caller stopped waiting before the write began; nothing was changed.
    #[error("the write was dropped before it began, because its caller had gone")]
    Abandoned,
}

impl StoreError {
    /// Returns whether a job that failed with this error has certainly changed nothing.
    pub fn is_refusal(&self) -> bool {
        match self {
            Self::ReadOnly { .. }
            | Self::Full { .. }
            | Self::Reopening
            | Self::Corrupt { .. }
            | Self::Closed
            | Self::Replicated { .. }
            | Self::Abandoned => true,
            Self::OutcomeUnknown { .. } | Self::Damaged { .. } | Self::Engine(_) => false,
        }
    }
}

/// The live positions in a store's spatial index. They are in memory only, and count for a few
/// seconds, until a newer or the persisted one replaces them.
pub trait LiveIndex {
    /// Applies moves. Those of objects that have no indexed position, or a newer one, are ignored.
    fn put(&self, moves: &[LiveMove], now: UnixMs);

    /// Returns an object's live position. Nearly free while nothing moves.
    fn get(&self, id: &ObjectId, now: UnixMs) -> Option<(Spot, Version)>;

    /// Returns an object that is indexed and has not expired.
    fn known(&self, id: &ObjectId, now: UnixMs) -> Option<KnownObject>;

    /// Returns the stored and the newest position of such an object.
    fn positions(&self, id: &ObjectId, now: UnixMs) -> Option<ReplicaPositions>;
}

/// An object store with a single writer. Cheap to share.
pub trait ObjectStore: Send + Sync + 'static {
    /// Passes a job to the writer, without waiting for other jobs or an fsync. Jobs complete in submission order. A job may
    /// complete before this returns: if it is small and the writer is idle, or if the queue is full.
    fn submit(&self, job: StoreJob);

    /// Returns the object, unless it is absent or expired at `now`.
    fn get(&self, id: &ObjectId, now: UnixMs) -> Result<Option<Object>, StoreError> {
        self.get_in(Tier::Group, id, now)
    }

    /// Returns a page of the unexpired objects, sorted by id.
    fn list(&self, wanted: &ListingQuery, now: UnixMs) -> Result<ListingPage, StoreError> {
        self.list_in(Tier::Group, wanted, now)
    }

    /// Like [`get`](Self::get). Only the migration of the overlay tier names a tier.
    fn get_in(&self, tier: Tier, id: &ObjectId, now: UnixMs) -> Result<Option<Object>, StoreError>;

    /// Like [`list`](Self::list).
    fn list_in(
        &self,
        tier: Tier,
        wanted: &ListingQuery,
        now: UnixMs,
    ) -> Result<ListingPage, StoreError>;

    /// Returns an object's register.
    ///
    /// An object stored without one (by an older release, or by the embedded store) gets a register
    /// accepted in epoch 0, below all others. A corrupt one has the value [`Value::Damaged`]; if
    /// even its ballots are unreadable, it has accepted nothing.
    fn register(&self, id: &ObjectId) -> Result<Option<Register>, StoreError>;

    /// Returns a register's head, without reading or verifying its object. An object that is stored without a register has
    /// none.
    fn register_head(&self, id: &ObjectId) -> Result<Option<RegisterHead>, StoreError>;

    /// Returns up to `limit` registers of a shard after `after`, sorted by id; none at the end.
    /// Includes corrupt objects and those stored without a register.
    fn registers(
        &self,
        shard: u8,
        after: Option<&ObjectId>,
        limit: usize,
    ) -> Result<Vec<RegisterHead>, StoreError>;

    /// Like [`registers`](Self::registers), without the network table and the directory, which may have as many
    /// entries as the group has objects.
    fn object_registers(
        &self,
        shard: u8,
        after: Option<&ObjectId>,
        limit: usize,
    ) -> Result<Vec<RegisterHead>, StoreError> {
        self.registers(shard, after.max(Some(&ObjectId::network_state_end())), limit)
    }

    /// Returns the objects of the group tier that were corrupt when last read and have not been
    /// rewritten since.
    fn damaged(&self) -> Result<Vec<ObjectId>, StoreError>;

    /// Returns when a transferred object last left the spatial index; zero if none has since the start.
    fn last_departure(&self) -> UnixMs;

    /// Names the local candidates of a valid query; `None` until the index of its segments is complete.
    fn candidates(&self, query: &CandidateQuery) -> Result<Option<CandidatePage>, StoreError>;

    /// Returns the objects that a transaction has locked, with their lock numbers, sorted by id. Reads
    /// only memory.
    ///
    /// To miss no committed transaction, a reader must call this before it reads the objects.
    fn intents(&self, query: &ListingQuery) -> Vec<(ObjectId, Version)>;

    /// Like [`intents`](Self::intents), for the objects that are sealed for a transfer, with their next
    /// home epochs. Such an object may have changed at its next home.
    fn seals(&self, query: &ListingQuery) -> Vec<(ObjectId, Version)>;

    /// Returns a shard's state; `None` if it has none yet.
    ///
    /// # Errors
    /// Fails if the read fails or the state is corrupt.
    fn shard_state(&self, shard: u8) -> Result<Option<ShardState>, StoreError>;

    /// Returns up to `limit` objects with a register that have expired at `now`, oldest first,
    /// after `after`.
    fn expired(
        &self,
        now: UnixSecs,
        after: Option<&Expired>,
        limit: usize,
    ) -> Result<Vec<Expired>, StoreError>;

    /// Like [`expired`](Self::expired), for the objects that expire up to a time that may be in the future.
    fn expiring(
        &self,
        until: UnixSecs,
        after: Option<&Expired>,
        limit: usize,
    ) -> Result<Vec<Expired>, StoreError>;

    /// Returns an object's outbox entry. Nearly free while the outbox is empty.
    ///
    /// To miss no write, a reader must check the outbox before the register: an entry leaves only
    /// after a quorum has it.
    ///
    /// # Errors
    /// Fails if the read fails or the entry is corrupt.
    fn outbox_entry(&self, id: &ObjectId) -> Result<Option<Value>, StoreError>;

    /// Returns the version vector of an object's outbox entry; empty if it was written in the
    /// current group. Nearly free while no entry comes from another group.
    ///
    /// # Errors
    /// Fails if the read fails or the entry is corrupt.
    fn outbox_version_vector(&self, id: &ObjectId) -> Result<GroupVersionVector, StoreError>;

    /// Returns what the register of a salvaged outbox entry has held besides its value.
    ///
    /// # Errors
    /// Fails if the read fails or the entry is corrupt.
    fn outbox_carried(&self, id: &ObjectId) -> Result<Option<CarriedState>, StoreError>;

    /// Returns up to `limit` outbox entries after `after`, sorted by id; fewer if they are large,
    /// and none at the end. Corrupt entries are skipped and logged.
    fn outbox(
        &self,
        after: Option<&ObjectId>,
        limit: usize,
    ) -> Result<Vec<(ObjectId, Value)>, StoreError>;

    /// Returns a page of the local records whose keys have a prefix, sorted by key; none at the end. They are this
    /// node's copies of what the network can send again, so corrupt ones are skipped and logged.
    fn local_records(
        &self,
        prefix: &str,
        after: Option<&str>,
    ) -> Result<Vec<(String, Bytes)>, StoreError>;

    /// Runs a spatial query over the locally stored objects of the group. Returns `None` while the
    /// index is still loading after the store was opened.
    fn spatial_query(
        &self,
        query: &SpatialQuery,
        now: UnixMs,
        positions: Positions,
    ) -> SpatialResponse;

    /// Like [`spatial_query`](Self::spatial_query), for a search that looks at values. Also returns the
    /// candidates that could not be read or tested.
    fn search(
        &self,
        search: &SpatialSearch,
        now: UnixMs,
        positions: Positions,
        effort: Effort,
    ) -> (SpatialResponse, Vec<ObjectId>);

    /// Starts to index the shapes, unless that has been done for this geometry. Only the group knows it.
    fn index_shapes(&self, geometry: Geometry);

    /// Starts a compaction that removes all overwritten and deleted data from the store's files, unless one has been started with
    /// this ticket. Returns its progress.
    fn compact(&self, ticket: u64) -> CompactionProgress;

    /// Returns whether the positions and the shapes are indexed.
    fn has_indexes(&self) -> bool;

    /// Returns the extent of the locally stored shapes; `None` until they are indexed.
    fn shape_extent(&self, world: World) -> Option<Extent>;

    /// Returns the live positions of the locally stored objects.
    fn live_index(&self) -> &dyn LiveIndex;

    /// Returns the meter of the writes to existing objects. Live moves are recorded in it too.
    fn work(&self) -> &WorkMeter;

    /// Returns the free space on the store's disk, less `node.storage.minFreeBytes`, if it is known.
    fn free_bytes(&self) -> Option<u64>;

    /// Returns the extent of the locally stored objects; `None` while the index is loading.
    fn extent(&self, world: World) -> Option<Extent>;

    /// Returns the density of the locally stored objects, approximated if there are very many.
    fn density(&self, world: World) -> Density;

    /// Returns an upper bound on all versions that this store has issued or received in a register,
    /// in the outbox or as a watermark, other than a device's time that is ahead. The versions of
    /// completed jobs are covered after a restart too.
    fn latest_version(&self) -> Version;

    /// Returns the store's current health.
    fn health(&self) -> StoreHealth;

    fn stats(&self) -> StoreStats;
}
