//! Removes a forgotten object's entries from the lost-and-found (history rule 17).

use std::sync::Arc;

use super::{CONFLICT_FORMAT, ConflictResolver};
use crate::{
    rpc::codec,
    shared::local_read::{self, Fetched},
};
use nomad_core::{
    home::group_message::ObjectOp,
    model::{
        change::{Change, Condition},
        object::ObjectId,
        time::UnixMs,
    },
    read::{
        conflict::{Conflict, ConflictKey},
        forgetting::Forgotten,
        listing::ListingQuery,
    },
};
use nomad_ports::{ObjectStore, object_store::StoreError, spawn_blocking};
use nomad_runtime::RequestContext;

const PAGE_SIZE: usize = 256;
const DELETE_TIMEOUT_US: u64 = 5_000_000;

impl ConflictResolver {
    /// Deletes the entries of which this node is a replica.
    pub async fn drop_forgotten(&self, forgotten: &Forgotten) -> Result<(), String> {
        let mut after = None;
        loop {
            let (store, forgotten) = (Arc::clone(&self.store), forgotten.clone());
            let now = self.system.clock.wall();
            let read = spawn_blocking(move || find_entries(&*store, &forgotten, after, now)).await;
            let keys;
            (keys, after) = read.unwrap_or(Err(StoreError::Closed)).map_err(|it| it.to_string())?;
            // The report is deleted last, so that a failed removal can be repeated.
            let ids = Vec::from_iter(keys.iter().flat_map(|key| [key.value_id(), key.report_id()]));
            for id in ids {
                let deadline = Some(self.system.clock.monotonic().plus_us(DELETE_TIMEOUT_US));
                let cx = RequestContext { deadline, ..RequestContext::default() };
                let delete = ObjectOp::Change(Change::Delete { condition: Condition::Any });
                let ended = self.homes.run(&self.from, cx, &id, delete).await;
                let (outcome, _) = ended.map_err(|error| error.to_string())?;
                // Another replica may have been first.
                drop(outcome.written().map_err(|error| error.to_string())?);
            }
            if after.is_none() {
                return Ok(());
            }
        }
    }
}

/// Returns the object's entries in a page of the store, and the cursor of the next page.
fn find_entries(
    store: &dyn ObjectStore,
    forgotten: &Forgotten,
    after: Option<ObjectId>,
    now: UnixMs,
) -> Result<(Vec<ConflictKey>, Option<ObjectId>), StoreError> {
    let after = after.map(|id| id.to_string());
    let query = ListingQuery { prefix: ConflictKey::prefix(), after, limit: PAGE_SIZE };
    let page = store.list(&query, now)?;
    let mut keys = Vec::new();
    for item in page.items {
        if let Fetched::Live(report) = local_read::find(store, &item.id, now)?
            && let Ok(Conflict { id, .. }) = codec::decode(CONFLICT_FORMAT, &report.value)
            && forgotten.includes(&id)
        {
            keys.extend(ConflictKey::from_report_id(&item.id));
        }
    }
    Ok((keys, page.next))
}
