//! The publisher's scans of the store. Each call reads one page and returns the cursor of the next.

use std::sync::Arc;

use super::PublisherArgs;
use crate::shared::primary_replica::{filtered_page, is_primary, primary_page};
use nomad_core::{
    home::{HomeEpoch, overlay_read::WAVE_NODES, publisher::Backlog},
    model::{hlc, object::ObjectId, time::UnixMs},
    register::ReplicaSet,
};
use nomad_ports::{
    holders::CleanupJob,
    object_store::{RegisterHead, StoreError, StoreJob},
};

/// Location records read per page.
const PAGE_SIZE: usize = 256;

type Page = (Vec<ObjectId>, Option<ObjectId>);

impl PublisherArgs {
    /// Reads the ids that this node publishes in a sweep.
    pub(super) fn scan_primary(&self, after: Option<ObjectId>) -> Result<Page, StoreError> {
        let view = self.own.view.load();
        let is_draining = view.group().is_some_and(|table| table.draining_into.is_some());
        let (heads, next) = primary_page(&*self.store, &view, after)?;
        // Other groups may still have to learn of objects that were transferred away.
        let needs_publishing = |head: &RegisterHead| {
            let has_pending_transfer = head.forgotten_from.is_none() && !head.is_damaged;
            head.version.is_some() || (is_draining && has_pending_transfer)
        };
        let own = heads.into_iter().filter(needs_publishing);
        Ok((own.map(|head| head.id).collect(), next))
    }

    /// Reads the ids of a backlog.
    pub(super) fn scan_backlog(
        &self,
        backlog: &Backlog,
        after: Option<ObjectId>,
    ) -> Result<Page, StoreError> {
        let view = self.own.view.load();
        let is_in_backlog = |RegisterHead {
                                 id,
                                 version,
                                 position_version,
                                 accepted,
                                 forgotten_from,
                                 has_tracking,
                                 ..
                             }: &RegisterHead| {
            let Some(version) = version.filter(|_| !id.is_hidden()) else { return false };
            // An object keeps its version when it arrives here. An unfinished transfer is recent.
            let arrived = forgotten_from.unwrap_or(HomeEpoch::LAST).0;
            let changed_at =
                hlc::to_wall(version.max(arrived).max(position_version.unwrap_or_default()));
            let is_replica = |tag| {
                let set = view.group().map(|table| ReplicaSet::of(id, table.configuration()));
                set.is_some_and(|set| set.nodes().any(|(_, node)| node.tag() == tag))
            };
            let authors = [version.node, accepted.node];
            let changed_at = (!has_tracking).then_some(changed_at);
            backlog.contains(id, changed_at, authors, || is_primary(&view, id), is_replica)
        };
        let (heads, next) = filtered_page(&*self.store, after, is_in_backlog)?;
        Ok((heads.into_iter().map(|head| head.id).collect(), next))
    }

    /// Drops the location records that have expired and, if space is short, those that other nodes
    /// have taken over.
    pub(super) fn clean_up(
        &self,
        now: UnixMs,
        after: Option<&ObjectId>,
    ) -> Result<Option<ObjectId>, StoreError> {
        let me = self.own.view.load().this.node;
        let known_peers = Arc::clone(&self.holders.known_peers().borrow());
        let is_close =
            |id| known_peers.by_distance(id, None).iter().take(WAVE_NODES).any(|node| *node == me);
        let records = self.store.location_records(after, PAGE_SIZE)?;
        let (held, max_bytes) = self.store.location_usage();
        // Start evicting early, while an eighth of the space is still free.
        let is_low_on_space = held.bytes > max_bytes - max_bytes / 8;
        let aging_time = self.tables.aging_time(now);
        let unneeded = records.iter().filter(|(id, location)| {
            location.is_expired(aging_time)
                || (is_low_on_space && location.has_missed_refresh(aging_time) && !is_close(id))
        });
        let unneeded = Vec::from_iter(unneeded.map(|(id, it)| (id.clone(), it.published_at())));
        if !unneeded.is_empty() {
            let job = CleanupJob { records: unneeded, done: Box::new(|_| {}) };
            self.store.submit(StoreJob::Cleanup(job));
        }
        Ok(records.last().map(|(id, _)| id.clone()))
    }
}
