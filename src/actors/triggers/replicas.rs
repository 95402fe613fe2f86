//! The dispatcher's access to the local replicas.

use nomad_core::{
    group::view::{Liveness, View},
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        position::Spot,
        time::UnixMs,
    },
    register::{Register, SHARDS, placement::is_replica},
    spatial::{Positions, Rank, SpatialQuery},
    state_machine::NoResponse,
    trigger::{Catalog, DispatcherEnv, Replica, ScanCursor, Sweep},
    world::{Area, Shape},
};
use nomad_ports::ObjectStore;

/// The number of subjects that one step of a sweep examines.
const PAGE_LEN: usize = 256;

pub(super) struct StoreEnv<'a> {
    pub catalog: &'a Catalog,
    pub store: &'a dyn ObjectStore,
    pub view: &'a View,
}

impl DispatcherEnv for StoreEnv<'_> {
    fn catalog(&self) -> &Catalog {
        self.catalog
    }

    fn replica(&self, id: &ObjectId) -> Result<Option<Replica>, NoResponse> {
        let Some(configuration) = self.view.group().map(|table| table.configuration()) else {
            return Ok(None);
        };
        if !is_replica(self.view.this.node, id, configuration) {
            return Ok(None);
        }
        Ok(self.store.register(id).map_err(|_| NoResponse)?.and_then(Register::into_subject))
    }

    fn live_position(&self, id: &ObjectId, now: UnixMs) -> Option<(Spot, Version)> {
        self.store.live_index().get(id, now)
    }

    fn this(&self) -> NodeId {
        self.view.this.node
    }

    fn responsible(&self, id: &ObjectId) -> Option<NodeId> {
        let table = self.view.group()?;
        let is_alive = |node: &NodeId| self.view.observation(node).liveness == Liveness::Alive;
        // The old replicas come first, since the new ones may not have the subject yet.
        let first =
            table.configuration().layouts().filter_map(|it| it.ranked(id).copied().find(is_alive));
        first.last()
    }
}

/// Returns the next subjects of a sweep, and where it continues. May block.
pub(super) fn scan(
    store: &dyn ObjectStore,
    (Sweep { prefix, within }, (shard, after)): (Sweep, ScanCursor),
    now: UnixMs,
) -> Result<(Vec<ObjectId>, Option<ScanCursor>), NoResponse> {
    // A box is a range of coordinates, also on Earth.
    if let Some(area) = within.and_then(|bounds| Area::new(Shape::Box(bounds)).ok()) {
        let after = after.map(|id| Rank::new(0.0, id));
        let query = SpatialQuery { prefix, after, ..SpatialQuery::within(area, PAGE_LEN) };
        let page = store.spatial_query(&query, now, Positions::Persisted).ok_or(NoResponse)?;
        let next = page.next.map(|rank| (0, Some(rank.id)));
        return Ok((page.items.into_iter().map(|hit| hit.id).collect(), next));
    }
    // The prefix is an id too, and the cursor is exclusive.
    let first = ObjectId::parse(&prefix).ok().filter(|_| after.is_none());
    let heads = store
        .registers(shard, after.as_ref().or(first.as_ref()), PAGE_LEN)
        .map_err(|_| NoResponse)?;
    let mut ids: Vec<_> = heads
        .into_iter()
        .map(|it| it.id)
        .take_while(|id| id.as_str().starts_with(&prefix))
        .collect();
    let next = match ids.last().filter(|_| ids.len() == PAGE_LEN) {
        Some(last) => Some((shard, Some(last.clone()))),
        None => (shard + 1 < SHARDS).then_some((shard + 1, None)),
    };
    ids.extend(first.filter(|_| shard == 0));
    Ok((ids, next))
}
