//! In-memory index of this node's shapes. Loaded in the background from all objects' records, and updated on
//! each commit.

use std::{collections::BTreeMap, mem};

use parking_lot::RwLock;

use nomad_core::{
    model::{
        object::{Object, ObjectId},
        time::UnixMs,
    },
    spatial::{IndexedShape, ShapeIndex, SpatialQuery, SpatialResponse},
    world::{Extent, Geometry, World},
};
use nomad_ports::object_store::StoreError;

/// The objects whose values a batch replaces, in order, each with the new one if that claims to be GeoJSON.
pub type ShapeChanges = Vec<(ObjectId, Option<Box<Object>>)>;

/// Some objects that claim to be GeoJSON, and the id after which the next ones follow.
pub type ShapePage = (Vec<Object>, Option<String>);

#[derive(Debug, Default)]
pub struct Shapes(RwLock<State>);

#[derive(Debug, Default)]
struct State {
    /// `None` until a load has begun.
    geometry: Option<Geometry>,
    /// Counts the loads, so that one which was superseded installs nothing.
    load: u64,
    /// `None` while loading.
    index: Option<ShapeIndex>,
    /// The changes that were committed during the load. They override the loaded data.
    changed: BTreeMap<ObjectId, Option<IndexedShape>>,
}

impl Shapes {
    /// Drops the index, until it is loaded again.
    pub fn clear(&self) {
        let mut state = self.0.write();
        *state = State { load: state.load + 1, ..State::default() };
    }

    /// Returns the number of a load that the caller must run; `None` if none is needed.
    pub fn begin_load(&self, geometry: Geometry) -> Option<u64> {
        if self.0.read().geometry == Some(geometry) {
            return None;
        }
        let mut state = self.0.write();
        *state = State { geometry: Some(geometry), load: state.load + 1, ..State::default() };
        Some(state.load)
    }

    /// Runs a load. After an error, the next [`begin_load`](Self::begin_load) starts again.
    pub fn load(
        &self,
        (load, geometry): (u64, Geometry),
        read_page: impl Fn(Option<String>) -> Result<ShapePage, StoreError>,
    ) -> Result<(), StoreError> {
        let (mut shapes, mut after) = (Vec::new(), None);
        while self.0.read().load == load {
            let (objects, next) = read_page(after).inspect_err(|_| self.clear())?;
            shapes.extend(objects.iter().filter_map(|it| Some(IndexedShape::of(it, geometry)?.0)));
            after = next;
            if after.is_none() {
                break;
            }
        }
        let mut index = ShapeIndex::load(geometry, shapes);
        let mut state = self.0.write();
        if state.load == load {
            mem::take(&mut state.changed).into_iter().for_each(|(id, shape)| index.set(id, shape));
            state.index = Some(index);
        }
        Ok(())
    }

    pub fn is_loaded(&self) -> bool {
        self.0.read().index.is_some()
    }

    /// Applies committed changes.
    pub fn apply(&self, changes: ShapeChanges) {
        let state = self.0.read();
        let is_relevant = |(id, object): &(_, Option<_>)| {
            object.is_some() || state.index.as_ref().is_none_or(|index| index.contains(id))
        };
        let Some(geometry) = state.geometry.filter(|_| changes.iter().any(is_relevant)) else {
            return;
        };
        let load = state.load;
        drop(state);
        for (id, object) in changes {
            let shape = object.and_then(|object| Some(IndexedShape::of(&object, geometry)?.0));
            // A load that has begun since reads these changes from the store.
            match &mut *self.0.write() {
                state if state.load != load => return,
                State { index: Some(index), .. } => index.set(id, shape),
                State { changed, .. } => drop(changed.insert(id, shape)),
            }
        }
    }

    /// Returns the next candidates of a query; `None` while loading.
    pub fn page(&self, query: &SpatialQuery, now: UnixMs) -> SpatialResponse {
        let state = self.0.read();
        let is_usable =
            query.area.as_ref().is_none_or(|area| Some(area.geometry()) == state.geometry);
        Some(state.index.as_ref().filter(|_| is_usable)?.page(query, now))
    }

    /// Returns the squares of the world that shapes touch; `None` while loading.
    pub fn extent(&self, world: World) -> Option<Extent> {
        let state = self.0.read();
        Some(state.index.as_ref().filter(|_| state.geometry == Some(world.geometry))?.extent(world))
    }
}
