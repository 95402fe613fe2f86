//! Primary replica: the first member of an object's replica set does the background work that is
//! needed once per object. In a draining group every replica does it, so that no object is left
//! behind.

use nomad_core::{
    group::view::View,
    model::object::ObjectId,
    register::{SHARDS, shard_of},
};
use nomad_ports::{
    ObjectStore,
    object_store::{RegisterHead, StoreError},
};

/// Registers read per page.
pub const PAGE_SIZE: usize = 1_024;

/// Returns whether this node does the background work for an object of its group.
pub fn is_primary(view: &View, id: &ObjectId) -> bool {
    let Some(table) = view.group().filter(|_| !id.is_hidden()) else { return false };
    let is_first = || table.configuration().layout().replicas(id).first() == Some(&view.this.node);
    table.draining_into.is_some() || is_first()
}

/// Reads one page of the registers for which this node is the primary. Also returns the cursor of
/// the next page; `None` at the end.
pub fn primary_page(
    store: &dyn ObjectStore,
    view: &View,
    after: Option<ObjectId>,
) -> Result<(Vec<RegisterHead>, Option<ObjectId>), StoreError> {
    if view.group().is_none() {
        return Ok((Vec::new(), None));
    }
    filtered_page(store, after, |head| is_primary(view, &head.id))
}

/// Like [`primary_page`], with an arbitrary filter.
pub fn filtered_page(
    store: &dyn ObjectStore,
    after: Option<ObjectId>,
    is_wanted: impl Fn(&RegisterHead) -> bool,
) -> Result<(Vec<RegisterHead>, Option<ObjectId>), StoreError> {
    let mut shard = after.as_ref().map_or(0, shard_of);
    let mut last = after;
    while shard < SHARDS {
        let heads = store.object_registers(shard, last.as_ref(), PAGE_SIZE)?;
        last = heads.last().map(|head| head.id.clone());
        if last.is_some() {
            return Ok((heads.into_iter().filter(is_wanted).collect(), last));
        }
        shard += 1;
    }
    Ok((Vec::new(), None))
}
