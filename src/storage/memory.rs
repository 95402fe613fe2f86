//! An in-memory store for paused time. It has no thread.

use std::{
    fmt, mem,
    sync::{Arc, Weak},
};

use parking_lot::{Mutex, MutexGuard};

use super::{
    MemoryDisk, NodeStore, Sequence, StoreOptions,
    format::{KEY_CLOCK, encode_clock, object_key},
    table::Map,
};
use crate::{
    engine::recovery,
    files::memory_disk,
    format::{
        boots, location_records,
        records::{inline_object, register_key},
    },
    index::{
        departures::Departures,
        locks::{LockIndex, LockKind},
        segment_index,
        shapes::Shapes,
        spatial_index::SpatialIndex,
    },
    read::{
        corruption::CorruptionTracker,
        listing, reader,
        reader::StoreMetadata,
        search::{Searched, Searcher},
        search_cache::SearchCache,
    },
    write::batch::{BatchBuilder, QueuedJob, StagedBatch},
};
use nomad_core::{
    boot::BootRecord,
    history_jobs::search::{CandidatePage, CandidateQuery},
    home::{holder::LocationRecord, publisher::PublishCheckpoint},
    model::{
        hlc::HybridClock,
        object::{Object, ObjectId, Version},
        time::{UnixMs, UnixSecs},
    },
    read::compaction::CompactionProgress,
    register::{CarriedState, GroupVersionVector, Register, ShardState, Value},
    spatial::{Density, Effort, Positions, SpatialQuery, SpatialResponse, SpatialSearch},
    world::{Extent, Geometry, World},
};
use nomad_ports::{
    Clock, LocationStore, ObjectStore, WorkMeter,
    holders::LocationUsage,
    object_store::{
        BootChangeSource, Expired, ListingPage, ListingQuery, LiveIndex, RegisterHead, StoreError,
        StoreHealth, StoreJob, StoreStats, Tier,
    },
    spawn_blocking,
};

pub struct MemoryStore {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    /// Shared with `state`, which updates it.
    spatial_index: Arc<SpatialIndex>,
    shapes: Arc<Shapes>,
    search_cache: SearchCache,
    work: WorkMeter,
    corrupt: CorruptionTracker,
    /// Set if jobs are committed later, as blocking work.
    this: Option<Weak<Self>>,
}

struct State {
    records: Map,
    /// The jobs that a crash would lose.
    queue: Vec<QueuedJob>,
    is_closed: bool,
    sequence: Arc<Sequence>,
    boots: Option<Arc<dyn BootChangeSource>>,
    held_bytes_max: u64,
    versions: HybridClock,
    metadata: StoreMetadata,
    spatial_index: Arc<SpatialIndex>,
    shapes: Arc<Shapes>,
    locks: LockIndex,
    departed_at: UnixMs,
    departures: Departures,
    sweep_from: Vec<u8>,
    counts: StoreStats,
    health: StoreHealth,
    /// The latest wall time seen, so that a clock that is set back does not revive expired objects.
    latest: UnixMs,
}

impl MemoryStore {
    /// Creates an empty store that commits each job before `submit` returns.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let options =
            StoreOptions { clock, node_tag: 1, held_bytes_max: 64 << 20, ..StoreOptions::new("") };
        Self::load(options, &MemoryDisk::default()).expect("an empty disk has no corrupt record")
    }

    /// Opens a copy of a disk. As in the real store, the jobs that have queued up are committed
    /// together, and are invisible until they are durable.
    pub fn open(options: StoreOptions, disk: &MemoryDisk) -> Result<Arc<Self>, StoreError> {
        let store = Self::load(options, disk)?;
        Ok(Arc::new_cyclic(|this| Self { this: Some(this.clone()), ..store }))
    }

    fn load(options: StoreOptions, disk: &MemoryDisk) -> Result<Self, StoreError> {
        let StoreOptions { clock, sequence, node_tag, held_bytes_max, search_cache_bytes, .. } =
            options;
        let (shapes, search_cache) = (Arc::default(), SearchCache::new(search_cache_bytes));
        let records = disk.load(&sequence)?;
        let found = recovery::load_state(&records)?;
        let spatial_index = Arc::<SpatialIndex>::default();
        spatial_index.load_in_order(&records)?;
        let state = Mutex::new(State {
            records,
            queue: Vec::new(),
            is_closed: false,
            sequence,
            boots: None,
            held_bytes_max,
            versions: HybridClock::new(node_tag, found.clock),
            metadata: found.metadata,
            spatial_index: Arc::clone(&spatial_index),
            shapes: Arc::clone(&shapes),
            locks: found.locks,
            departed_at: UnixMs(0),
            departures: Departures::new(clock.monotonic()),
            sweep_from: Vec::new(),
            counts: StoreStats::default(),
            health: StoreHealth::Up,
            latest: found.latest,
        });
        let (work, corrupt) = (WorkMeter::default(), CorruptionTracker::default());
        Ok(Self { clock, state, spatial_index, shapes, search_cache, work, corrupt, this: None })
    }

    /// Returns what a power cut would leave.
    pub fn image(&self) -> MemoryDisk {
        MemoryDisk::of(self.state().records.clone())
    }

    /// Commits the queued jobs as one batch.
    fn commit(&self) {
        let mut state = self.state();
        let (mut staged, boots) = (state.stage(&*self.clock), state.boots.clone());
        let boots = boots.filter(|_| !staged.is_empty());
        let piggybacked = boots.map(|source| (boots::add(&mut staged.ops, &*source), source));
        state.apply(&mut staged);
        self.work.record(&staged.updated);
        // Unlock first: a completion callback may submit again.
        drop(state);
        if let Some((revision, source)) = piggybacked {
            source.on_written(revision);
        }
        staged.respond(None, 0);
    }

    /// Makes the store refuse writes, or accept them again.
    pub fn set_health(&self, health: StoreHealth) {
        self.state().health = health;
    }

    /// Flips a bit in the last byte of a group-tier object, to simulate disk corruption.
    pub fn corrupt(&self, id: &ObjectId) {
        let mut state = self.state();
        let key = register_key(id).to_vec();
        let is_inline = state.records.get(&key).and_then(inline_object).is_some();
        let key = if is_inline { key } else { object_key(Tier::Group, id.as_str()) };
        if let Some(record) = state.records.get_mut(&key) {
            let mut bytes = record.to_vec();
            if let Some(last) = bytes.last_mut() {
                *last ^= 1;
            }
            *record = bytes.into();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl fmt::Debug for MemoryStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MemoryStore({} records)", self.state().records.len())
    }
}

impl State {
    fn latest(&mut self, now: UnixMs) -> UnixMs {
        self.latest = self.latest.max(now);
        self.latest
    }

    fn latest_secs(&mut self, now: UnixSecs) -> UnixSecs {
        self.latest(UnixMs(now.0.saturating_mul(1000))).secs()
    }

    fn stage(&mut self, clock: &dyn Clock) -> StagedBatch {
        let (now, start) = (self.latest(clock.wall()), clock.monotonic());
        if clock.status().knows_time() {
            self.versions.correct_drift(clock.wall(), clock.skew());
        }
        let stage = BatchBuilder {
            table: &self.records,
            cache: None,
            buffer: &mut Vec::new(),
            clock: &mut self.versions,
            now,
            sweep_from: &mut self.sweep_from,
            no_space_reason: self.health.refusal(),
            held_max: self.held_bytes_max,
            staged: StagedBatch { metadata: self.metadata, ..StagedBatch::default() },
        };
        let mut staged = stage.run(mem::take(&mut self.queue), start);
        self.departures.add(mem::take(&mut staged.departed), start);
        staged
    }

    fn apply(&mut self, staged: &mut StagedBatch) {
        if !staged.is_empty() {
            self.counts.batches += 1;
            let clock = encode_clock(self.versions.last(), self.latest).to_vec();
            staged.ops.insert(KEY_CLOCK.into(), Some(clock.into()));
            let changes = memory_disk::copied(mem::take(&mut staged.ops));
            memory_disk::commit(&mut self.records, changes, Some(&self.sequence));
        }
        self.metadata = staged.metadata;
        self.departed_at = self.departed_at.max(staged.departed_at);
        self.spatial_index.apply(mem::take(&mut staged.position_changes));
        self.shapes.apply(mem::take(&mut staged.shape_changes));
        self.locks.apply(mem::take(&mut staged.lock_changes));
        self.counts.writes += staged.writes;
        self.counts.register_writes += staged.register_writes;
        self.counts.swept += staged.swept;
    }
}

impl NodeStore for MemoryStore {
    fn boot_records(&self) -> Result<Vec<BootRecord>, StoreError> {
        boots::read(&self.state().records)
    }

    fn clear_boot_records(&self) -> Result<(), StoreError> {
        let records = &mut self.state().records;
        let removals = boots::removals(records)?;
        memory_disk::commit(records, memory_disk::copied(removals), None);
        Ok(())
    }

    fn attach_boot_registry(&self, boots: Arc<dyn BootChangeSource>) {
        self.state().boots = Some(boots);
    }

    /// It has no tables.
    fn on_corruption(&self, _: Box<dyn FnOnce(String) + Send>) {}

    fn finish(&self) {
        self.state().is_closed = true;
        self.commit();
        self.state().boots = None;
    }
}

impl ObjectStore for MemoryStore {
    fn submit(&self, job: StoreJob) {
        let mut state = self.state();
        let read_only = |reason: &str| StoreError::ReadOnly { reason: reason.to_owned() };
        let refusal = state.health.refusal_of_deletions().map(read_only);
        if let Some(error) = refusal.or(state.is_closed.then_some(StoreError::Closed)) {
            drop(state);
            return job.refuse(error);
        }
        state.queue.push(QueuedJob { job, at: self.clock.monotonic() });
        let is_first = state.queue.len() == 1;
        drop(state);
        match self.this.as_ref().and_then(Weak::upgrade) {
            None => self.commit(),
            Some(this) if is_first => drop(spawn_blocking(move || this.commit())),
            Some(_) => {}
        }
    }

    fn get_in(&self, tier: Tier, id: &ObjectId, now: UnixMs) -> Result<Option<Object>, StoreError> {
        let mut state = self.state();
        let now = state.latest(now);
        let object = self.corrupt.object(&state.records, tier, id)?;
        Ok(object.filter(|object| !object.is_expired(now)))
    }

    fn list_in(
        &self,
        tier: Tier,
        query: &ListingQuery,
        now: UnixMs,
    ) -> Result<ListingPage, StoreError> {
        let mut state = self.state();
        let now = state.latest(now);
        listing::list(&state.records, tier, query, now)
    }

    fn register(&self, id: &ObjectId) -> Result<Option<Register>, StoreError> {
        let state = self.state();
        self.corrupt.register(&state.records, id, state.metadata.is_loose)
    }

    fn register_head(&self, id: &ObjectId) -> Result<Option<RegisterHead>, StoreError> {
        self.corrupt.head(&self.state().records, id)
    }

    fn damaged(&self) -> Result<Vec<ObjectId>, StoreError> {
        let state = self.state();
        Ok(self.corrupt.remaining(&state.records, state.metadata.is_loose))
    }

    fn registers(
        &self,
        shard: u8,
        after: Option<&ObjectId>,
        limit: usize,
    ) -> Result<Vec<RegisterHead>, StoreError> {
        let state = self.state();
        reader::registers(&state.records, shard, after, limit, state.metadata.is_loose)
    }

    fn last_departure(&self) -> UnixMs {
        self.state().departed_at
    }

    fn candidates(&self, query: &CandidateQuery) -> Result<Option<CandidatePage>, StoreError> {
        let state = self.state();
        segment_index::candidates(&state.records, query, &state.departures, self.clock.monotonic())
    }

    fn intents(&self, query: &ListingQuery) -> Vec<(ObjectId, Version)> {
        self.state().locks.list(LockKind::Intent, query)
    }

    fn seals(&self, query: &ListingQuery) -> Vec<(ObjectId, Version)> {
        self.state().locks.list(LockKind::Seal, query)
    }

    fn shard_state(&self, shard: u8) -> Result<Option<ShardState>, StoreError> {
        reader::shard_state(&self.state().records, shard)
    }

    fn expired(
        &self,
        now: UnixSecs,
        after: Option<&Expired>,
        limit: usize,
    ) -> Result<Vec<Expired>, StoreError> {
        let mut state = self.state();
        let now = state.latest_secs(now);
        reader::expired(&state.records, now, after, limit)
    }

    fn expiring(
        &self,
        until: UnixSecs,
        after: Option<&Expired>,
        limit: usize,
    ) -> Result<Vec<Expired>, StoreError> {
        reader::expired(&self.state().records, until, after, limit)
    }

    fn outbox_entry(&self, id: &ObjectId) -> Result<Option<Value>, StoreError> {
        reader::outbox_entry(&self.state().records, id)
    }

    fn outbox_version_vector(&self, id: &ObjectId) -> Result<GroupVersionVector, StoreError> {
        reader::outbox_salvaged(&self.state().records, id).map(|it| it.version_vector)
    }

    fn outbox_carried(&self, id: &ObjectId) -> Result<Option<CarriedState>, StoreError> {
        reader::outbox_salvaged(&self.state().records, id).map(|it| it.carried)
    }

    fn local_records(
        &self,
        prefix: &str,
        after: Option<&str>,
    ) -> Result<Vec<(String, bytes::Bytes)>, StoreError> {
        crate::format::local_records::page(&self.state().records, prefix, after)
    }

    fn outbox(
        &self,
        after: Option<&ObjectId>,
        limit: usize,
    ) -> Result<Vec<(ObjectId, Value)>, StoreError> {
        reader::outbox(&self.state().records, after, limit)
    }

    fn spatial_query(
        &self,
        query: &SpatialQuery,
        now: UnixMs,
        positions: Positions,
    ) -> SpatialResponse {
        let now = self.state().latest(now);
        self.spatial_index.page(query, now, positions)
    }

    fn work(&self) -> &WorkMeter {
        &self.work
    }

    fn free_bytes(&self) -> Option<u64> {
        None
    }

    fn search(
        &self,
        search: &SpatialSearch,
        now: UnixMs,
        positions: Positions,
        effort: Effort,
    ) -> (SpatialResponse, Vec<ObjectId>) {
        let now = self.state().latest(now);
        let Self { spatial_index, shapes, search_cache: cache, .. } = self;
        let searcher = Searcher { store: self, positions: spatial_index, shapes, cache };
        let Searched { page, unreadable, .. } = searcher.run(search, (now, positions), effort);
        (page, unreadable)
    }

    fn index_shapes(&self, geometry: Geometry) {
        if let Some(load) = self.shapes.begin_load(geometry) {
            // A map can always be read.
            let _ = self.shapes.load((load, geometry), |after| {
                listing::shapes(&self.state().records, after, |_| {})
            });
        }
    }

    /// A map retains nothing that it has replaced.
    fn compact(&self, _: u64) -> CompactionProgress {
        CompactionProgress::Done
    }

    fn has_indexes(&self) -> bool {
        self.shapes.is_loaded()
    }

    fn shape_extent(&self, world: World) -> Option<Extent> {
        self.shapes.extent(world)
    }

    fn live_index(&self) -> &dyn LiveIndex {
        &*self.spatial_index
    }

    fn extent(&self, world: World) -> Option<Extent> {
        self.spatial_index.extent(world)
    }

    fn density(&self, world: World) -> Density {
        self.spatial_index.density(world)
    }

    fn latest_version(&self) -> Version {
        Version { node: u64::MAX, ..self.state().versions.last() }
    }

    fn health(&self) -> StoreHealth {
        self.state().health.clone()
    }

    fn stats(&self) -> StoreStats {
        let state = self.state();
        let StoreMetadata { outbox_entries, outbox_bytes, live_bytes, .. } = state.metadata;
        let (damaged, damaged_left) = self.corrupt.counts();
        let counts = StoreStats { intents: state.locks.count(LockKind::Intent), ..state.counts };
        StoreStats { live_bytes, outbox_entries, outbox_bytes, damaged, damaged_left, ..counts }
    }
}

impl LocationStore for MemoryStore {
    fn location_record(&self, id: &ObjectId) -> Result<Option<LocationRecord>, StoreError> {
        location_records::page(&self.state().records, id)
    }

    fn location_records(
        &self,
        after: Option<&ObjectId>,
        limit: usize,
    ) -> Result<Vec<(ObjectId, LocationRecord)>, StoreError> {
        location_records::pages(&self.state().records, after, limit)
    }

    fn location_usage(&self) -> (LocationUsage, u64) {
        let state = self.state();
        (state.metadata.held, state.held_bytes_max)
    }

    fn publish_checkpoint(&self) -> Result<Option<PublishCheckpoint>, StoreError> {
        location_records::checkpoint(&self.state().records)
    }
}
