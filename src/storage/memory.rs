//! An in-memory store for tests under paused time: it has no thread and applies jobs synchronously.

use std::{fmt, sync::Arc};

use parking_lot::{Mutex, MutexGuard};

use super::{
    batch::{BatchBuilder, QueuedJob, StagedBatch},
    corruption::CorruptionTracker,
    format::object_key,
    intents::IntentIndex,
    location_records,
    reader::{self, StoreMetadata},
    spatial_index::SpatialIndex,
    table::Map,
};
use nomad_core::{
    home::{holder::LocationRecord, publisher::PublishCheckpoint},
    model::{
        hlc::HybridClock,
        object::{Object, ObjectId, Tier, Version},
        position::ObjectPosition,
        time::{UnixMs, UnixSecs},
    },
    register::{GroupVersionVector, Register, ShardState, Value},
    spatial::{Density, Positions, SpatialQuery, SpatialResponse},
    world::{Extent, World},
};
use nomad_ports::{
    Clock, LocationStore, ObjectStore,
    holders::LocationUsage,
    object_store::{
        Expired, ListingPage, ListingQuery, LiveIndex, RegisterHead, StoreError, StoreHealth,
        StoreJob, StoreStats,
    },
};

/// Quota for location records.
const HELD_BYTES_MAX: u64 = 64 << 20;

pub struct MemoryStore {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    /// Shared with `state`, which updates it.
    spatial_index: Arc<SpatialIndex>,
    corrupt: CorruptionTracker,
}

struct State {
    records: Map,
    versions: HybridClock,
    metadata: StoreMetadata,
    spatial_index: Arc<SpatialIndex>,
    intents: IntentIndex,
    sweep_from: Vec<u8>,
    counts: StoreStats,
    health: StoreHealth,
    /// The latest wall time seen, so that a clock that is set back does not revive expired objects.
    latest: UnixMs,
}

impl MemoryStore {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let state = State {
            records: Map::new(),
            versions: HybridClock::new(1, None),
            metadata: StoreMetadata::default(),
            spatial_index: Arc::default(),
            intents: IntentIndex::default(),
            sweep_from: Vec::new(),
            counts: StoreStats::default(),
            health: StoreHealth::Up,
            latest: UnixMs(0),
        };
        // Loading from an empty map cannot fail.
        let _ = state.spatial_index.load(&state.records);
        let spatial_index = Arc::clone(&state.spatial_index);
        Self {
            clock,
            state: Mutex::new(state),
            spatial_index,
            corrupt: CorruptionTracker::default(),
        }
    }

    /// Makes the store refuse writes, or accept them again.
    pub fn set_health(&self, health: StoreHealth) {
        self.state().health = health;
    }

    /// Flips a bit in the last byte of a group-tier object, to simulate disk corruption.
    pub fn corrupt(&self, id: &ObjectId) {
        let mut state = self.state();
        if let Some(record) = state.records.get_mut(&object_key(Tier::Group, id.as_str())) {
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

    /// Applies a job as its own batch, and returns the batch with its response.
    fn run(&mut self, job: StoreJob, clock: &dyn Clock) -> StagedBatch {
        let (now, start) = (self.latest(clock.wall()), clock.monotonic());
        let no_space_reason = self.health.refusal().map(str::to_owned);
        let stage = BatchBuilder {
            table: &self.records,
            clock: &mut self.versions,
            now,
            sweep_from: &mut self.sweep_from,
            no_space_reason: no_space_reason.as_deref(),
            held_max: HELD_BYTES_MAX,
            staged: StagedBatch { metadata: self.metadata, ..StagedBatch::default() },
        };
        let mut staged = stage.run(vec![QueuedJob { job, at: start }], start);
        self.counts.batches += u64::from(!staged.ops.is_empty() || staged.persists_clock);
        for (key, record) in std::mem::take(&mut staged.ops) {
            match record {
                Some(record) => self.records.insert(key, record),
                None => self.records.remove(&key),
            };
        }
        self.metadata = staged.metadata;
        self.spatial_index.apply(std::mem::take(&mut staged.position_changes));
        self.intents.apply(std::mem::take(&mut staged.intent_changes));
        self.counts.writes += staged.writes;
        self.counts.register_writes += staged.register_writes;
        self.counts.swept += staged.swept;
        staged
    }
}

impl ObjectStore for MemoryStore {
    fn submit(&self, job: StoreJob) {
        let mut state = self.state();
        if let Some(reason) = state.health.refusal_of_deletions() {
            let reason = reason.to_owned();
            drop(state);
            return job.refuse(StoreError::ReadOnly { reason });
        }
        let staged = state.run(job, &*self.clock);
        // Unlock first: a completion callback may submit again.
        drop(state);
        for response in staged.responses {
            response.send(None, 0, 1);
        }
    }

    fn get(&self, tier: Tier, id: &ObjectId, now: UnixMs) -> Result<Option<Object>, StoreError> {
        let mut state = self.state();
        let now = state.latest(now);
        let object = self.corrupt.object(&state.records, tier, id)?;
        Ok(object.filter(|object| !object.is_expired(now)))
    }

    fn list(
        &self,
        tier: Tier,
        query: &ListingQuery,
        now: UnixMs,
    ) -> Result<ListingPage, StoreError> {
        let mut state = self.state();
        let now = state.latest(now);
        reader::list(&state.records, tier, query, now)
    }

    fn register(&self, id: &ObjectId) -> Result<Option<Register>, StoreError> {
        let state = self.state();
        self.corrupt.register(&state.records, id, state.metadata.is_loose)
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

    fn intents(&self, query: &ListingQuery) -> Vec<(ObjectId, Version)> {
        self.state().intents.list(query)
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

    fn outbox_entry(&self, id: &ObjectId) -> Result<Option<Value>, StoreError> {
        reader::outbox_entry(&self.state().records, id)
    }

    fn outbox_move(&self, id: &ObjectId) -> Result<Option<ObjectPosition>, StoreError> {
        reader::outbox_move(&self.state().records, id)
    }

    fn outbox_version_vector(&self, id: &ObjectId) -> Result<GroupVersionVector, StoreError> {
        reader::outbox_version_vector(&self.state().records, id)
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
        let counts = StoreStats { intents: state.intents.count(), ..state.counts };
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
        (self.state().metadata.held, HELD_BYTES_MAX)
    }

    fn publish_checkpoint(&self) -> Result<Option<PublishCheckpoint>, StoreError> {
        location_records::checkpoint(&self.state().records)
    }
}
