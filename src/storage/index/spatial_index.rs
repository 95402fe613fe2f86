//! In-memory spatial index of this node's objects. Loaded from the registers when the store opens,
//! and updated on each commit.

use std::{
    collections::BTreeMap,
    panic::resume_unwind,
    sync::{
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc,
    },
    thread,
};

use parking_lot::RwLock;

use super::unindexed;
use crate::{
    format::records::{RegisterRecord, has_position, register_keys},
    table::RecordTable,
};
use nomad_core::{
    live::{KnownObject, LiveMove, ReplicaPositions},
    model::{
        object::{ObjectId, Version},
        position::Spot,
        time::UnixMs,
    },
    register::SHARDS,
    spatial::{
        Density, LIVE_TTL_MS, PlacedObject, PositionIndex, Positions, SpatialQuery, SpatialResponse,
    },
    world::{Extent, World},
};
use nomad_ports::object_store::{LiveIndex, StoreError};

/// Number of loader threads, and of objects per chunk that they send.
const READERS: usize = 2;
const CHUNK_LEN: usize = 1_024;

/// Position updates, in order; `None` if the object has no position or is gone.
pub type PositionChanges = Vec<(ObjectId, Option<PlacedObject>)>;

#[derive(Debug)]
pub struct SpatialIndex {
    state: RwLock<IndexState>,
    /// The time of the last live move, in Unix milliseconds.
    moved_at_ms: AtomicU64,
}

#[derive(Debug)]
enum IndexState {
    /// Changes committed since loading began; they override the loaded data.
    Loading(BTreeMap<ObjectId, Option<PlacedObject>>),
    Ready(PositionIndex),
}

impl Default for SpatialIndex {
    fn default() -> Self {
        Self {
            state: RwLock::new(IndexState::Loading(BTreeMap::new())),
            moved_at_ms: AtomicU64::new(0),
        }
    }
}

impl SpatialIndex {
    /// Resets the index before it is loaded again.
    pub fn clear(&self) {
        *self.state.write() = IndexState::Loading(BTreeMap::new());
    }

    /// Loads all positions, then applies the changes committed meanwhile.
    pub fn load(&self, table: &(impl RecordTable + Sync)) -> Result<(), StoreError> {
        // There may be millions of objects, so bound the chunks in transit.
        let (sender, found) = mpsc::sync_channel(2 * READERS);
        let index = thread::scope(|scope| {
            let readers = (0..READERS).map(|first| {
                let sender = sender.clone();
                // The receiver outlives the readers.
                let mut send = move |part| drop(sender.send(part));
                let mut shards = (0..SHARDS).skip(first).step_by(READERS);
                scope
                    .spawn(move || shards.try_for_each(|shard| read_shard(table, shard, &mut send)))
            });
            let readers: Vec<_> = readers.collect();
            drop(sender);
            let index = PositionIndex::load(found.into_iter().flatten());
            for reader in readers {
                reader.join().unwrap_or_else(|panic| resume_unwind(panic))?;
            }
            Ok::<_, StoreError>(index)
        })?;
        self.install(index);
        Ok(())
    }

    /// Like [`load`](Self::load), on the caller's thread.
    pub fn load_in_order(&self, table: &impl RecordTable) -> Result<(), StoreError> {
        let mut found = Vec::new();
        (0..SHARDS)
            .try_for_each(|shard| read_shard(table, shard, &mut |part| found.extend(part)))?;
        self.install(PositionIndex::load(found));
        Ok(())
    }

    fn install(&self, index: PositionIndex) {
        let mut state = self.state.write();
        let before = std::mem::replace(&mut *state, IndexState::Ready(index));
        if let (IndexState::Loading(changed), IndexState::Ready(index)) = (before, &mut *state) {
            apply_changes(index, changed);
        }
    }

    pub fn is_loaded(&self) -> bool {
        matches!(*self.state.read(), IndexState::Ready(_))
    }

    /// Applies committed changes.
    pub fn apply(&self, changed: PositionChanges) {
        if changed.is_empty() {
            return;
        }
        match &mut *self.state.write() {
            IndexState::Loading(all) => all.extend(changed),
            IndexState::Ready(index) => apply_changes(index, changed),
        }
    }

    /// Returns the next page of a query; `None` while loading.
    pub fn page(&self, query: &SpatialQuery, now: UnixMs, positions: Positions) -> SpatialResponse {
        match &*self.state.read() {
            IndexState::Loading(_) => None,
            IndexState::Ready(index) => Some(index.page_of(query, now, positions)),
        }
    }

    /// Counts the objects by area; empty while loading.
    pub fn density(&self, world: World) -> Density {
        match &*self.state.read() {
            IndexState::Loading(_) => Density::default(),
            IndexState::Ready(index) => index.density(world),
        }
    }

    /// Returns the squares of the world that contain objects; `None` while loading.
    pub fn extent(&self, world: World) -> Option<Extent> {
        match &*self.state.read() {
            IndexState::Loading(_) => None,
            IndexState::Ready(index) => Some(index.extent(world)),
        }
    }
}

impl LiveIndex for SpatialIndex {
    fn put(&self, moves: &[LiveMove], now: UnixMs) {
        self.moved_at_ms.store(now.0, Relaxed);
        // Commits and queries get their turn during a large batch.
        for part in moves.chunks(CHUNK_LEN / 4) {
            if let IndexState::Ready(index) = &mut *self.state.write() {
                part.iter().for_each(|it| index.put_live(&it.id, &it.spot, it.version));
            }
        }
    }

    fn get(&self, id: &ObjectId, now: UnixMs) -> Option<(Spot, Version)> {
        if now.0.saturating_sub(self.moved_at_ms.load(Relaxed)) >= LIVE_TTL_MS {
            return None;
        }
        let IndexState::Ready(index) = &*self.state.read() else { return None };
        index.live(id, now)
    }

    fn known(&self, id: &ObjectId, now: UnixMs) -> Option<KnownObject> {
        let IndexState::Ready(index) = &*self.state.read() else { return None };
        index.known(id, now)
    }

    fn positions(&self, id: &ObjectId, now: UnixMs) -> Option<ReplicaPositions> {
        let IndexState::Ready(index) = &*self.state.read() else { return None };
        index.positions(id, now)
    }
}

/// Reads the positions of a shard's objects.
fn read_shard(
    table: &impl RecordTable,
    shard: u8,
    found: &mut dyn FnMut(Vec<PlacedObject>),
) -> Result<(), StoreError> {
    let (start, end) = register_keys(shard);
    let mut part = Vec::with_capacity(CHUNK_LEN);
    let skipped = unindexed::load(table)?;
    let mut records = table.range(start.clone(), end.clone());
    while let Some(entry) = records.next() {
        let (key, record) = entry?;
        if !has_position(&record) {
            let id = key.get(2..).unwrap_or_default();
            if let Some(prefix) = skipped.iter().find(|prefix| id.starts_with(prefix.as_bytes())) {
                // No UTF-8 text has this byte.
                records = table.range([&start, prefix.as_bytes(), &[0xff]].concat(), end.clone());
            }
            continue;
        }
        let id = ObjectId::read(key.get(2..).unwrap_or_default()).ok();
        // A corrupt record is indexed when repair rewrites it.
        part.extend(id.and_then(|id| RegisterRecord::read_position(&id, &record)));
        if part.len() == CHUNK_LEN {
            found(std::mem::replace(&mut part, Vec::with_capacity(CHUNK_LEN)));
        }
    }
    found(part);
    Ok(())
}

fn apply_changes(
    index: &mut PositionIndex,
    changed: impl IntoIterator<Item = (ObjectId, Option<PlacedObject>)>,
) {
    for (id, positioned) in changed {
        match positioned {
            Some(positioned) => index.put(positioned),
            None => index.remove(&id),
        }
    }
}
