//! Where the objects stand that this node keeps. It is in memory, read from the registers when the store opens, and follows what the
//! writer commits.

use std::{
    collections::BTreeMap,
    panic::resume_unwind,
    sync::mpsc::{self, SyncSender},
    thread,
};

use parking_lot::RwLock;

use super::{
    records::{REGISTER_FORMAT_PLACED, RegisterRecord, register_keys},
    table::RecordTable,
};
use nomad_core::{
    model::{object::ObjectId, time::UnixMs},
    register::SHARDS,
    spatial::{Density, PlacedObject, PositionIndex, SpatialAnswer, SpatialQuery},
    world::{Extent, World},
};
use nomad_ports::object_store::StoreError;

/// How many threads read where the objects stand when a store opens, and how many objects they hand over at a time.
const READERS: usize = 2;
const PART: usize = 1_024;

/// What changes of places: `None` = the object stands nowhere, or is gone.
pub type PlaceChanges = BTreeMap<ObjectId, Option<PlacedObject>>;

/// The places of a store.
#[derive(Debug)]
pub struct StorePlaces(RwLock<Loading>);

#[derive(Debug)]
enum Loading {
    /// What has changed since the loading began. It is newer than what is read.
    Under(PlaceChanges),
    Done(PositionIndex),
}

impl Default for StorePlaces {
    fn default() -> Self {
        Self(RwLock::new(Loading::Under(PlaceChanges::new())))
    }
}

impl StorePlaces {
    /// Forgets everything: it is to be loaded again.
    pub fn clear(&self) {
        *self.0.write() = Loading::Under(PlaceChanges::new());
    }

    /// Reads where all objects stand. What is committed meanwhile counts.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn load(&self, table: &(impl RecordTable + Sync)) -> Result<(), StoreError> {
        // There may be millions: those that are read do not wait in memory for long.
        let (sender, found) = mpsc::sync_channel(2 * READERS);
        let index = thread::scope(|scope| {
            let readers = (0..READERS).map(|first| {
                let sender = sender.clone();
                let mut shards = (0..SHARDS).skip(first).step_by(READERS);
                scope.spawn(move || shards.try_for_each(|shard| read_shard(table, shard, &sender)))
            });
            let readers: Vec<_> = readers.collect();
            drop(sender);
            let index = PositionIndex::load(found.into_iter().flatten());
            for reader in readers {
                reader.join().unwrap_or_else(|panic| resume_unwind(panic))?;
            }
            Ok::<_, StoreError>(index)
        })?;
        let mut places = self.0.write();
        let before = std::mem::replace(&mut *places, Loading::Done(index));
        if let (Loading::Under(changed), Loading::Done(index)) = (before, &mut *places) {
            follow(index, changed);
        }
        Ok(())
    }

    /// Takes note of what is committed.
    pub fn apply(&self, mut changed: PlaceChanges) {
        if changed.is_empty() {
            return;
        }
        match &mut *self.0.write() {
            Loading::Under(all) => all.append(&mut changed),
            Loading::Done(index) => follow(index, changed),
        }
    }

    /// Returns the next objects that a question wants; `None` = they are not known yet.
    pub fn page(&self, query: &SpatialQuery, now: UnixMs) -> SpatialAnswer {
        match &*self.0.read() {
            Loading::Under(_) => None,
            Loading::Done(index) => Some(index.page(query, now)),
        }
    }

    /// Counts the objects by where they stand; none as long as that is not known.
    pub fn density(&self, world: World) -> Density {
        match &*self.0.read() {
            Loading::Under(_) => Density::default(),
            Loading::Done(index) => index.density(world),
        }
    }

    /// Returns in which squares of the world objects stand; `None` = that is not known yet.
    pub fn extent(&self, world: World) -> Option<Extent> {
        match &*self.0.read() {
            Loading::Under(_) => None,
            Loading::Done(index) => Some(index.extent(world)),
        }
    }
}

/// Reads where the objects of a shard stand.
fn read_shard(
    table: &impl RecordTable,
    shard: u8,
    found: &SyncSender<Vec<PlacedObject>>,
) -> Result<(), StoreError> {
    let (start, end) = register_keys(shard);
    let mut part = Vec::with_capacity(PART);
    for entry in table.range(start, end) {
        let (key, record) = entry?;
        if record.first() != Some(&REGISTER_FORMAT_PLACED) {
            continue;
        }
        let id = ObjectId::read(key.get(2..).unwrap_or_default()).ok();
        // What does not read back is repaired, and comes in with that.
        part.extend(id.and_then(|id| RegisterRecord::read_place(&id, &record)));
        if part.len() == PART {
            // Whoever takes them ends last.
            let _ = found.send(std::mem::replace(&mut part, Vec::with_capacity(PART)));
        }
    }
    let _ = found.send(part);
    Ok(())
}

fn follow(index: &mut PositionIndex, changed: PlaceChanges) {
    for (id, placed) in changed {
        match placed {
            Some(placed) => index.put(placed),
            None => index.remove(&id),
        }
    }
}
