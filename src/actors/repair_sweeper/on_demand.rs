//! On-demand repair of objects that a caller names.

use std::{collections::BTreeSet, sync::Arc};

use futures::{StreamExt as _, stream};

use nomad_core::{
    model::{object::ObjectId, time::MonotonicUs, trace::TraceContext},
    register::{RegisterOp, error::ReplicationError},
};
use nomad_ports::{ObjectStore, RegisterClient};

/// Objects of one request that are repaired concurrently.
const CONCURRENCY: usize = 16;

/// Repairs objects, first merging any fast write of this node that is still in the outbox. Returns
/// `false` if no replica has one of them; the others are still repaired.
///
/// # Errors
/// If any of them could not be repaired.
pub(super) async fn repair(
    (registers, store): (Arc<dyn RegisterClient>, Arc<dyn ObjectStore>),
    ids: Vec<ObjectId>,
    trace: TraceContext,
    deadline: MonotonicUs,
) -> Result<bool, ReplicationError> {
    let ids: BTreeSet<_> = ids.into_iter().collect();
    let each = stream::iter(ids).map(|id| {
        let (registers, store) = (Arc::clone(&registers), Arc::clone(&store));
        async move { repair_one((&*registers, &*store), id, trace, deadline).await }
    });
    let mut ends = each.buffer_unordered(CONCURRENCY);
    let mut all = Ok(true);
    while let Some(end) = ends.next().await {
        all = match (all, end) {
            (Err(error), _) | (_, Err(error)) => Err(error),
            (Ok(all_found), Ok(this)) => Ok(all_found && this),
        };
    }
    all
}

async fn repair_one(
    (registers, store): (&dyn RegisterClient, &dyn ObjectStore),
    id: ObjectId,
    trace: TraceContext,
    deadline: MonotonicUs,
) -> Result<bool, ReplicationError> {
    // Entries salvaged from a former group need conflict detection and are left to the outbox.
    if store.outbox_version_vector(&id).is_ok_and(|version_vector| version_vector.is_empty())
        && let Ok(Some(value)) = store.outbox_entry(&id)
    {
        registers.run(id.clone(), RegisterOp::Merge(value), trace, deadline).await.done()?;
    }
    if registers.run(id.clone(), RegisterOp::Read, trace, deadline).await.read()?.is_none() {
        return Ok(false);
    }
    registers.run(id, RegisterOp::Repair, trace, deadline).await.done()?;
    Ok(true)
}
