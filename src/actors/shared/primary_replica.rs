//! Each object of a group is looked after by one member, the first that keeps it: what is done for an object once is done there. In a group that
//! ends all do that which keep it, so that nothing is left behind.

use nomad_core::{
    group::view::View,
    model::object::ObjectId,
    register::{SHARDS, replicas, shard_of},
};
use nomad_ports::{
    ObjectStore,
    object_store::{RegisterHead, StoreError},
};

/// The most registers that are read for one page.
const PAGE_SIZE: usize = 256;

/// Tells whether this node looks after an object of its group.
pub fn is_primary(view: &View, id: &ObjectId) -> bool {
    let Some(table) = view.group().filter(|_| !id.is_hidden()) else { return false };
    let is_first = || {
        let now = table.configuration();
        replicas(id, &now.members, now.replication_factor).first() == Some(&view.this.node)
    };
    table.draining_into.is_some() || is_first()
}

/// Reads a page of the registers that this node looks after, and behind which object the next one begins; `None` = there are no more.
///
/// # Errors
/// When the store cannot read them.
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

/// The same for any choice of the registers that this node keeps.
///
/// # Errors
/// When the store cannot read them.
pub fn filtered_page(
    store: &dyn ObjectStore,
    after: Option<ObjectId>,
    is_wanted: impl Fn(&RegisterHead) -> bool,
) -> Result<(Vec<RegisterHead>, Option<ObjectId>), StoreError> {
    let mut shard = after.as_ref().map_or(0, shard_of);
    let mut last = after;
    while shard < SHARDS {
        let heads = store.registers(shard, last.as_ref(), PAGE_SIZE)?;
        last = heads.last().map(|head| head.id.clone());
        if last.is_some() {
            return Ok((heads.into_iter().filter(is_wanted).collect(), last));
        }
        shard += 1;
    }
    Ok((Vec::new(), None))
}
