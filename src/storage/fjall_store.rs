//! The fjall-backed store: a queue to the single writer (see `shared_writer`), and concurrent
//! reads.
//!
//! Nothing here waits for the writer, an fsync or a reopen.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
        mpsc::{SyncSender, TrySendError, sync_channel},
    },
    thread::{self, JoinHandle},
};

use parking_lot::{Mutex, RwLock};
use tracing::error;

use super::{NodeStore, StoreOpenError, StoreOptions, engine::Engine, table::RecordSnapshot};
use crate::{
    engine::{
        compaction::RequestedCompactions, dir_check::DirIdentity, recovery,
        table_check::TableDamage,
    },
    format::{boots, location_records},
    index::{
        departures::Departures,
        locks::{LockIndex, LockKind},
        segment_index,
        shapes::Shapes,
        spatial_index::SpatialIndex,
    },
    read::{
        cache::RegisterCache,
        corruption::CorruptionTracker,
        listing, reader,
        reader::StoreMetadata,
        search::{Searched, Searcher},
        search_cache::SearchCache,
        warming::FilteredPrefixes,
    },
    write::{
        batch::QueuedJob,
        indexer::Indexer,
        shared_writer::{InlineCommit, SharedWriter},
        writer::{Writer, value_bytes},
    },
};
use nomad_core::{
    boot::BootRecord,
    history_jobs::search::{CandidatePage, CandidateQuery},
    home::{holder::LocationRecord, publisher::PublishCheckpoint},
    model::{
        hlc::HybridClock,
        object::{Object, ObjectId, Version},
        time::{MonotonicUs, UnixMs, UnixSecs},
    },
    read::compaction::CompactionProgress,
    register::{CarriedState, GroupVersionVector, Register, ShardState, Value},
    spatial::{Density, Effort, Positions, SpatialQuery, SpatialResponse, SpatialSearch, Target},
    world::{Extent, Geometry, World},
};
use nomad_ports::{
    LocationStore, ObjectStore, WorkMeter,
    holders::LocationUsage,
    object_store::{
        BootChangeSource, Expired, ListingPage, ListingQuery, LiveIndex, RegisterHead, StoreError,
        StoreHealth, StoreJob, StoreStats, Tier,
    },
};

/// Maximum number of queued jobs.
const QUEUE_MAX: usize = 16_384;
/// Maximum bytes of queued values.
const QUEUE_BYTES_MAX: u64 = 256 << 20;
/// A search that tests fewer values gains too little from a cache of its whole prefix.
const WARMING_TESTS_MIN: usize = 32;
/// The failure reason after a panic of the writer thread.
pub(super) const WRITER_FAILED: &str = "the store's writer thread has panicked";

/// A store on fjall. Dropping it, or [`close`](Self::close), finishes the queued jobs and stops the
/// writer.
#[derive(Debug)]
pub struct FjallStore {
    shared: Arc<StoreShared>,
    queue: Mutex<Option<SyncSender<QueuedJob>>>,
    writer: Arc<SharedWriter>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// State shared by the writer and the readers.
#[derive(Debug)]
pub(super) struct StoreShared {
    pub options: StoreOptions,
    /// `None` while the database is being reopened, and after closing.
    pub engine: RwLock<Option<Engine>>,
    pub cache: RegisterCache,
    pub health: RwLock<StoreHealth>,
    /// Health implied by low disk space, as opposed to a failure.
    pub shortage: RwLock<StoreHealth>,
    /// The directory that the database was opened in.
    pub opened: DirIdentity,
    /// Monotonic time of the last free space check.
    pub space_checked_at_us: AtomicU64,
    /// The free bytes that this check has found; 0 if unknown.
    pub checked_free_bytes: AtomicU64,
    pub compaction_failed_at: Mutex<Option<MonotonicUs>>,
    pub compactions: RequestedCompactions,
    pub writer_failed: AtomicBool,
    /// The latest wall time seen, so that a clock that is set back does not revive expired objects.
    latest_ms: AtomicU64,
    /// Time part of the greatest version that the writer has assigned or seen.
    pub latest_version: AtomicU64,
    /// Set by the writer.
    pub metadata: Mutex<StoreMetadata>,
    /// The writer's counters.
    pub counts: Mutex<StoreStats>,
    corruption: CorruptionTracker,
    pub damage: Arc<TableDamage>,
    pub spatial_index: SpatialIndex,
    pub shapes: Shapes,
    pub search_cache: SearchCache,
    pub filtered_prefixes: FilteredPrefixes,
    pub locks: LockIndex,
    pub work: WorkMeter,
    /// See [`ObjectStore::last_departure`].
    pub departed_at_ms: AtomicU64,
    pub departures: Departures,
    pub queue_depth: QueueDepth,
    /// Source of boot records to persist; set when the registry is attached.
    pub boots: OnceLock<Arc<dyn BootChangeSource>>,
}

/// Jobs and bytes queued for the writer.
#[derive(Debug, Default)]
pub(super) struct QueueDepth {
    pub jobs: AtomicU64,
    pub bytes: AtomicU64,
}

impl FjallStore {
    /// Opens the store in a directory and starts its writer thread.
    pub fn open(options: StoreOptions) -> Result<Self, StoreOpenError> {
        let (engine, found) = recovery::open(&options)?;
        let opened = DirIdentity::capture(&options.dir)
            .map_err(|source| StoreOpenError::Dir { dir: options.dir.clone(), source })?;
        let clock = HybridClock::new(options.node_tag, found.clock);
        let departures = Departures::new(options.clock.monotonic());
        let shared = Arc::new(StoreShared {
            cache: RegisterCache::new(options.register_cache_bytes()),
            search_cache: SearchCache::new(options.search_cache_bytes),
            filtered_prefixes: FilteredPrefixes::load(&engine, options.clock.wall().secs()),
            options,
            damage: Arc::clone(&engine.damage),
            engine: RwLock::new(Some(engine)),
            health: RwLock::new(StoreHealth::Up),
            shortage: RwLock::new(StoreHealth::Up),
            opened,
            space_checked_at_us: AtomicU64::new(0),
            checked_free_bytes: AtomicU64::new(0),
            compaction_failed_at: Mutex::default(),
            compactions: RequestedCompactions::default(),
            writer_failed: AtomicBool::new(false),
            latest_ms: AtomicU64::new(found.latest.0),
            latest_version: AtomicU64::new(clock.last().time),
            metadata: Mutex::new(found.metadata),
            counts: Mutex::default(),
            corruption: CorruptionTracker::default(),
            spatial_index: SpatialIndex::default(),
            shapes: Shapes::default(),
            locks: found.locks,
            work: WorkMeter::default(),
            departed_at_ms: AtomicU64::new(0),
            departures,
            queue_depth: QueueDepth::default(),
            boots: OnceLock::new(),
        });
        let (queue, jobs) = sync_channel(QUEUE_MAX);
        let no_thread = |source| StoreOpenError::Dir { dir: shared.options.dir.clone(), source };
        let indexer = Indexer::start(Arc::clone(&shared)).map_err(no_thread)?;
        let mut writer = Writer::new(Arc::clone(&shared), clock, indexer);
        writer.measure();
        writer.load_spatial_index();
        let writer = Arc::new(SharedWriter::new(Arc::clone(&shared), writer));
        let own = Arc::clone(&writer);
        let thread = thread::Builder::new()
            .name("nomad-writer".into())
            .spawn(move || own.run(&jobs))
            .map_err(no_thread)?;
        Ok(Self {
            shared,
            queue: Mutex::new(Some(queue)),
            writer,
            thread: Mutex::new(Some(thread)),
        })
    }

    /// Returns the options that the store was opened with.
    pub fn options(&self) -> &StoreOptions {
        &self.shared.options
    }

    /// Returns the number of values and shapes in the search cache.
    pub fn cached_values(&self) -> usize {
        self.shared.search_cache.entry_count()
    }

    /// Finishes the queued jobs, makes them durable, and closes the database. Later writes get
    /// [`StoreError::Closed`].
    pub fn close(&self) {
        self.queue.lock().take();
        // Release the lock before joining, so that other callers do not block on it.
        let thread = self.thread.lock().take();
        if let Some(thread) = thread
            && thread.join().is_err()
        {
            error!("the writer thread ended in a panic");
        }
        *self.shared.engine.write() = None;
    }

    /// Queues a job for the writer thread.
    fn enqueue(&self, job: StoreJob) {
        let at = self.shared.options.clock.monotonic();
        let queue = self.queue.lock();
        let Some(queue) = queue.as_ref() else {
            return job.refuse(StoreError::Closed);
        };
        let QueueDepth { jobs, bytes: all_bytes } = &self.shared.queue_depth;
        let bytes = value_bytes(&job) as u64;
        let waiting = jobs.fetch_add(1, Relaxed);
        let waiting_bytes = all_bytes.fetch_add(bytes, Relaxed);
        let sent = if waiting > 0 && waiting_bytes.saturating_add(bytes) > QUEUE_BYTES_MAX {
            Err(TrySendError::Full(QueuedJob { job, at }))
        } else {
            queue.try_send(QueuedJob { job, at })
        };
        let Err(error) = sent else { return };
        jobs.fetch_sub(1, Relaxed);
        all_bytes.fetch_sub(bytes, Relaxed);
        match error {
            TrySendError::Full(QueuedJob { job, .. }) => job.refuse(StoreError::Full { waiting }),
            TrySendError::Disconnected(QueuedJob { job, .. }) => job.refuse(StoreError::Closed),
        }
    }
}

impl NodeStore for FjallStore {
    fn boot_records(&self) -> Result<Vec<BootRecord>, StoreError> {
        self.shared.with_engine(boots::read)
    }

    fn clear_boot_records(&self) -> Result<(), StoreError> {
        self.shared.with_engine(|engine| {
            engine.write_unnumbered(boots::removals(engine)?, true).map_err(StoreError::Engine)
        })
    }

    fn attach_boot_registry(&self, boots: Arc<dyn BootChangeSource>) {
        let _ = self.shared.boots.set(boots);
    }

    fn on_corruption(&self, listener: Box<dyn FnOnce(String) + Send>) {
        self.shared.damage.set_listener(listener);
    }

    fn finish(&self) {
        self.close();
    }
}

impl Drop for FjallStore {
    fn drop(&mut self) {
        self.close();
    }
}

impl ObjectStore for FjallStore {
    fn submit(&self, job: StoreJob) {
        match self.writer.try_commit(job) {
            InlineCommit::Done => {}
            InlineCommit::Failed => self.enqueue(StoreJob::Flush(Box::new(drop))),
            InlineCommit::Declined(job) => self.enqueue(job),
        }
    }

    fn get_in(&self, tier: Tier, id: &ObjectId, now: UnixMs) -> Result<Option<Object>, StoreError> {
        let now = self.shared.latest_ms(now);
        let object = self.shared.with_engine(|engine| {
            match (tier == Tier::Group).then(|| self.shared.intact_register(engine, id)).flatten() {
                Some(Some(Register { value: Value::Live(object), .. })) => Ok(Some(object)),
                Some(_) => Ok(None),
                None => self.shared.corruption.object(&RecordSnapshot::of(engine), tier, id),
            }
        })?;
        Ok(object.filter(|object| !object.is_expired(now)))
    }

    fn list_in(
        &self,
        tier: Tier,
        query: &ListingQuery,
        now: UnixMs,
    ) -> Result<ListingPage, StoreError> {
        let now = self.shared.latest_ms(now);
        self.shared
            .with_engine(|engine| listing::list(&RecordSnapshot::of(engine), tier, query, now))
    }

    fn register(&self, id: &ObjectId) -> Result<Option<Register>, StoreError> {
        self.shared.with_engine(|engine| match self.shared.intact_register(engine, id) {
            Some(register) => Ok(register),
            None => {
                let snapshot = RecordSnapshot::of(engine);
                let is_loose = self.shared.metadata.lock().is_loose;
                self.shared.corruption.register(&snapshot, id, is_loose)
            }
        })
    }

    fn register_head(&self, id: &ObjectId) -> Result<Option<RegisterHead>, StoreError> {
        self.shared.with_engine(|engine| self.shared.corruption.head(engine, id))
    }

    fn damaged(&self) -> Result<Vec<ObjectId>, StoreError> {
        if self.shared.corruption.counts().1 == 0 {
            return Ok(Vec::new());
        }
        let is_loose = self.shared.metadata.lock().is_loose;
        self.shared.with_engine(|engine| {
            Ok(self.shared.corruption.remaining(&RecordSnapshot::of(engine), is_loose))
        })
    }

    fn registers(
        &self,
        shard: u8,
        after: Option<&ObjectId>,
        limit: usize,
    ) -> Result<Vec<RegisterHead>, StoreError> {
        let is_loose = self.shared.metadata.lock().is_loose;
        self.shared.with_engine(|engine| {
            reader::registers(&RecordSnapshot::of(engine), shard, after, limit, is_loose)
        })
    }

    fn last_departure(&self) -> UnixMs {
        UnixMs(self.shared.departed_at_ms.load(Relaxed))
    }

    fn candidates(&self, query: &CandidateQuery) -> Result<Option<CandidatePage>, StoreError> {
        let now = self.shared.options.clock.monotonic();
        self.shared.with_engine(|engine| {
            segment_index::candidates(
                &RecordSnapshot::of(engine),
                query,
                &self.shared.departures,
                now,
            )
        })
    }

    fn intents(&self, query: &ListingQuery) -> Vec<(ObjectId, Version)> {
        self.shared.locks.list(LockKind::Intent, query)
    }

    fn seals(&self, query: &ListingQuery) -> Vec<(ObjectId, Version)> {
        self.shared.locks.list(LockKind::Seal, query)
    }

    fn shard_state(&self, shard: u8) -> Result<Option<ShardState>, StoreError> {
        self.shared.with_engine(|engine| reader::shard_state(engine, shard))
    }

    fn expired(
        &self,
        now: UnixSecs,
        after: Option<&Expired>,
        limit: usize,
    ) -> Result<Vec<Expired>, StoreError> {
        let now = self.shared.latest(now);
        self.shared.with_engine(|engine| reader::expired(engine, now, after, limit))
    }

    fn expiring(
        &self,
        until: UnixSecs,
        after: Option<&Expired>,
        limit: usize,
    ) -> Result<Vec<Expired>, StoreError> {
        self.shared.with_engine(|engine| reader::expired(engine, until, after, limit))
    }

    fn outbox_entry(&self, id: &ObjectId) -> Result<Option<Value>, StoreError> {
        if self.shared.metadata.lock().outbox_entries == 0 {
            return Ok(None);
        }
        self.shared.with_engine(|engine| reader::outbox_entry(engine, id))
    }

    fn outbox_version_vector(&self, id: &ObjectId) -> Result<GroupVersionVector, StoreError> {
        if !self.shared.metadata.lock().has_salvaged {
            return Ok(GroupVersionVector::default());
        }
        self.shared
            .with_engine(|engine| reader::outbox_salvaged(engine, id))
            .map(|it| it.version_vector)
    }

    fn outbox_carried(&self, id: &ObjectId) -> Result<Option<CarriedState>, StoreError> {
        self.shared.with_engine(|engine| reader::outbox_salvaged(engine, id)).map(|it| it.carried)
    }

    fn local_records(
        &self,
        prefix: &str,
        after: Option<&str>,
    ) -> Result<Vec<(String, bytes::Bytes)>, StoreError> {
        self.shared.with_engine(|engine| crate::format::local_records::page(engine, prefix, after))
    }

    fn outbox(
        &self,
        after: Option<&ObjectId>,
        limit: usize,
    ) -> Result<Vec<(ObjectId, Value)>, StoreError> {
        self.shared.with_engine(|engine| reader::outbox(engine, after, limit))
    }

    fn spatial_query(
        &self,
        query: &SpatialQuery,
        now: UnixMs,
        positions: Positions,
    ) -> SpatialResponse {
        self.shared.spatial_index.page(query, self.shared.latest_ms(now), positions)
    }

    fn search(
        &self,
        search: &SpatialSearch,
        now: UnixMs,
        positions: Positions,
        effort: Effort,
    ) -> (SpatialResponse, Vec<ObjectId>) {
        let StoreShared { spatial_index, shapes, search_cache: cache, .. } = &*self.shared;
        let searcher = Searcher { store: self, positions: spatial_index, shapes, cache };
        let Searched { page, unreadable, tested_values } =
            searcher.run(search, (self.shared.latest_ms(now), positions), effort);
        let prefix = &search.query.prefix;
        if search.target != Target::Shapes
            && tested_values >= WARMING_TESTS_MIN
            && self.shared.filtered_prefixes.on_use(prefix, now.secs(), |job| self.submit(job))
        {
            self.shared.spawn_warming(prefix.clone());
        }
        (page, unreadable)
    }

    fn index_shapes(&self, geometry: Geometry) {
        let Some(load) = self.shared.shapes.begin_load(geometry) else { return };
        let shared = Arc::clone(&self.shared);
        let run = move || {
            // This scan reads every object anyway, so it also fills the search cache.
            let prefixes = shared.filtered_prefixes.all();
            let warm = |object: &_| shared.warm_if_filtered(object, &prefixes);
            let read_page = |after| {
                shared.with_engine(|it| listing::shapes(&RecordSnapshot::of(it), after, warm))
            };
            match shared.shapes.load((load, geometry), read_page) {
                Ok(()) | Err(StoreError::Reopening) => {}
                Err(error) => error!(%error, "cannot index the shapes; trying again"),
            }
        };
        if thread::Builder::new().name("nomad-shapes".into()).spawn(run).is_err() {
            self.shared.shapes.clear();
        }
    }

    fn compact(&self, ticket: u64) -> CompactionProgress {
        match self.health() {
            StoreHealth::ReadOnly { reason } | StoreHealth::Failed { reason } => {
                CompactionProgress::Failed(reason)
            }
            _ => self.shared.compactions.request(ticket),
        }
    }

    fn has_indexes(&self) -> bool {
        self.shared.spatial_index.is_loaded() && self.shared.shapes.is_loaded()
    }

    fn shape_extent(&self, world: World) -> Option<Extent> {
        self.shared.shapes.extent(world)
    }

    fn live_index(&self) -> &dyn LiveIndex {
        &self.shared.spatial_index
    }

    fn work(&self) -> &WorkMeter {
        &self.shared.work
    }

    fn free_bytes(&self) -> Option<u64> {
        Some(self.shared.free_bytes()?.saturating_sub(self.shared.options.min_free_bytes))
    }

    fn extent(&self, world: World) -> Option<Extent> {
        self.shared.spatial_index.extent(world)
    }

    fn density(&self, world: World) -> Density {
        self.shared.spatial_index.density(world)
    }

    fn latest_version(&self) -> Version {
        let time = self.shared.latest_version.load(Relaxed);
        Version { time, node: u64::MAX }
    }

    fn health(&self) -> StoreHealth {
        if self.shared.writer_failed.load(Relaxed) {
            return StoreHealth::Failed { reason: WRITER_FAILED.into() };
        }
        match self.shared.failure() {
            StoreHealth::Up => self.shared.shortage(),
            failing => failing,
        }
    }

    fn stats(&self) -> StoreStats {
        let StoreMetadata { outbox_entries, outbox_bytes, live_bytes, .. } =
            *self.shared.metadata.lock();
        let waiting = self.shared.queue_depth.jobs.load(Relaxed);
        let (damaged, damaged_left) = self.shared.corruption.counts();
        let counts = *self.shared.counts.lock();
        let is_corrupt = self.shared.damage.reason().is_some();
        StoreStats {
            is_corrupt,
            waiting,
            live_bytes,
            outbox_entries,
            outbox_bytes,
            intents: self.shared.locks.count(LockKind::Intent),
            damaged: damaged + u64::from(is_corrupt),
            damaged_left: damaged_left + u64::from(is_corrupt),
            ..counts
        }
    }
}

impl LocationStore for FjallStore {
    fn location_record(&self, id: &ObjectId) -> Result<Option<LocationRecord>, StoreError> {
        self.shared.with_engine(|engine| location_records::page(engine, id))
    }

    fn location_records(
        &self,
        after: Option<&ObjectId>,
        limit: usize,
    ) -> Result<Vec<(ObjectId, LocationRecord)>, StoreError> {
        self.shared.with_engine(|engine| location_records::pages(engine, after, limit))
    }

    fn location_usage(&self) -> (LocationUsage, u64) {
        let held = self.shared.metadata.lock().held;
        (held, self.shared.held_quota(held.bytes))
    }

    fn publish_checkpoint(&self) -> Result<Option<PublishCheckpoint>, StoreError> {
        self.shared.with_engine(location_records::checkpoint)
    }
}

impl StoreShared {
    /// Runs a read, or fails with `Reopening` instead of waiting for a recovery.
    pub(super) fn with_engine<T>(
        &self,
        read: impl FnOnce(&Engine) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let slot = self.engine.try_read().ok_or(StoreError::Reopening)?;
        slot.as_ref().map_or(Err(StoreError::Reopening), read)
    }

    /// Reads a register through the cache. `None` if it appears corrupt: a batch between the reads of a register and its object
    /// has that effect too, so the caller must retry on a snapshot.
    fn intact_register(&self, engine: &Engine, id: &ObjectId) -> Option<Option<Register>> {
        let read = || {
            let is_loose = self.metadata.lock().is_loose;
            match is_loose {
                true => reader::stored_register(&RecordSnapshot::of(engine), id, true),
                false => reader::stored_register(engine, id, false),
            }
        };
        let register = self.cache.get(id, read).ok()?.map(|stored| stored.register);
        register.as_ref().is_none_or(|it| !it.value.is_damaged()).then_some(register)
    }

    /// Returns the health, regardless of the free space.
    pub fn failure(&self) -> StoreHealth {
        match self.damage.reason() {
            Some(reason) => StoreHealth::ReadOnly { reason: reason.clone() },
            None => self.health.read().clone(),
        }
    }

    pub fn set_health(&self, health: StoreHealth) {
        *self.health.write() = health;
    }

    /// Returns `now`, or the latest time seen if the clock was set back. A time confirmed by the
    /// other members' clocks is accepted even if it is earlier.
    pub fn latest_ms(&self, now: UnixMs) -> UnixMs {
        // Load first: an atomic write on every object read would make readers contend.
        let latest = self.latest_ms.load(Relaxed);
        let clock = &self.options.clock;
        if latest > clock.skew().after(now, 1).0 && clock.status().knows_time() {
            self.latest_ms.store(now.0, Relaxed);
            now
        } else if now.0 <= latest {
            UnixMs(latest)
        } else {
            UnixMs(self.latest_ms.fetch_max(now.0, Relaxed).max(now.0))
        }
    }

    fn latest(&self, now: UnixSecs) -> UnixSecs {
        self.latest_ms(UnixMs(now.0.saturating_mul(1000))).secs()
    }
}
