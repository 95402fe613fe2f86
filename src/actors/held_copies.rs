//! Drops the published copies that this node has of erased data (history rules 11 and 17).

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};

use crate::{
    handles::network::TableStore,
    shared::{published_copies::read_copies, store_job::submit},
};
use nomad_core::{
    history::{Hour, SegmentPrefixes},
    home::{
        holder::{LocationRecord, is_superseded},
        holder_message::{HOLDERS, PublishedObject},
    },
    model::{node_id::NodeId, object::ObjectId, time::UnixMs},
    read::forgetting::Forgotten,
};
use nomad_ports::{
    Clock, Holders, LocationStore, holders::CleanupJob, object_store::StoreJob, spawn_blocking,
};

const PAGE_SIZE: usize = 256;
const LOOKUPS_IN_FLIGHT_MAX: usize = 16;
/// The attempts to read the other holders' copies of one object, and the pause between them.
const ATTEMPTS_MAX: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct HeldCopies {
    pub node: NodeId,
    pub store: Arc<dyn LocationStore>,
    pub holders: Arc<dyn Holders>,
    pub tables: Arc<TableStore>,
    pub clock: Arc<dyn Clock>,
    /// The start of this process.
    pub started_at: UnixMs,
}

impl HeldCopies {
    pub async fn drop_forgotten(&self, forgotten: &Forgotten) -> Result<(), String> {
        let has_data = |copy: &PublishedObject| forgotten.is_in(copy);
        let (store, id) = (Arc::clone(&self.store), forgotten.id.clone());
        let own = blocking(move || store.location_record(&id)).await?;
        self.drop_copies(own.into_iter().filter_map(into_copy).filter(has_data)).await?;
        for prefix in &forgotten.segment_prefixes {
            let mut after = ObjectId::parse(prefix).ok();
            while after.as_ref().is_some_and(|id| id.as_str().starts_with(prefix)) {
                let page;
                (page, after) = self.page(after).await?;
                self.drop_copies(page.into_iter().filter(has_data)).await?;
            }
        }
        Ok(())
    }

    /// Drops the copies with history of which another holder has a newer one.
    pub async fn drop_superseded(&self, segments: &SegmentPrefixes) -> Result<(), String> {
        let mut after = None;
        loop {
            let mut page;
            (page, after) = self.page(after).await?;
            page.retain(|copy| self.may_have_erased_positions(copy, segments));
            let checks = stream::iter(page).map(|copy| self.superseded(copy));
            let checked: Vec<_> = checks.buffer_unordered(LOOKUPS_IN_FLIGHT_MAX).collect().await;
            self.drop_copies(checked.iter().flatten().flatten().cloned()).await?;
            checked.into_iter().try_for_each(|it| it.map(drop))?;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Segments are many, so a segment counts only if its changes may have gone to other nodes.
    fn may_have_erased_positions(
        &self,
        copy: &PublishedObject,
        segments: &SegmentPrefixes,
    ) -> bool {
        let is_segment = segments.covers(&copy.id) && Hour::split(copy.id.as_str()).is_some();
        match is_segment {
            true => copy.has_value() && (copy.at < self.started_at || !self.is_holder(copy)),
            false => copy.tracking.has_backlog() || copy.has_value() && !copy.tracking.is_empty(),
        }
    }

    fn is_holder(&self, copy: &PublishedObject) -> bool {
        let network = self.tables.status();
        let home = network.table.as_ref().and_then(|table| table.entry(&copy.claim.group));
        let Some(home) = home.filter(|it| it.is_live()).and_then(|it| it.info.as_ref()) else {
            return false;
        };
        let nodes = self.holders.known_peers().borrow().by_distance(&copy.id, None);
        let outside = nodes.iter().filter(|node| !home.members.contains(node));
        outside.take(HOLDERS).any(|node| *node == self.node)
    }

    /// Returns the copy if it is superseded.
    async fn superseded(&self, own: PublishedObject) -> Result<Option<PublishedObject>, String> {
        for _ in 0..ATTEMPTS_MAX {
            let read = read_copies(&*self.holders, &own.id, Vec::new(), self.clock.wall());
            if let Some(copies) = read.await {
                // Any node can sign a copy in the name of a group that it has invented.
                let table = self.tables.status().table.clone();
                let is_listed = |it: &&PublishedObject| {
                    table.as_ref().is_some_and(|table| table.entry(&it.claim.group).is_some())
                };
                let is_old = copies.iter().filter(is_listed).any(|it| is_superseded(&own, it));
                return Ok(is_old.then_some(own));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Err(format!("the other holders of {:?} do not respond", own.id.as_str()))
    }

    /// Returns the next copies, and the cursor unless there are none.
    async fn page(
        &self,
        after: Option<ObjectId>,
    ) -> Result<(Vec<PublishedObject>, Option<ObjectId>), String> {
        let store = Arc::clone(&self.store);
        let records = blocking(move || store.location_records(after.as_ref(), PAGE_SIZE)).await?;
        let next = records.last().map(|(id, _)| id.clone());
        Ok((records.into_iter().filter_map(|(_, record)| into_copy(record)).collect(), next))
    }

    async fn drop_copies(
        &self,
        copies: impl Iterator<Item = PublishedObject>,
    ) -> Result<(), String> {
        let records = Vec::from_iter(copies.map(|copy| (copy.id, Some(copy.at))));
        if records.is_empty() {
            return Ok(());
        }
        let dropped = submit(&*self.store, |done| StoreJob::Cleanup(CleanupJob { records, done }));
        dropped.await.map_err(|error| error.to_string())
    }
}

fn into_copy(location: LocationRecord) -> Option<PublishedObject> {
    location.record.map(|record| record.payload)
}

async fn blocking<T: Send + 'static, E: ToString + Send + 'static>(
    read: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, String> {
    spawn_blocking(read).await.map_err(|error| error.to_string())?.map_err(|it| it.to_string())
}
