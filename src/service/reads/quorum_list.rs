//! A group's part in a network-wide listing: pages that reflect every acknowledged write.

use std::{collections::BTreeSet, sync::Arc};

use crate::{ReadPath, ServiceError};
use nomad_core::{
    home::directory::entry_prefix,
    model::object::ObjectId,
    network::NetworkId,
    read::{
        listing::{LISTED_MAX, ListingQuery},
        network_listing::QuorumPage,
    },
    register::error::ReplicationError,
    spatial::covers_all_writes,
};
use nomad_runtime::RequestContext;

/// The sizes of the successive parts of a page with an upper bound. They start small, because the
/// group's share of the range is unknown.
const PART_SIZES: [usize; 3] = [64, 256, LISTED_MAX];

impl ReadPath {
    /// Returns a page of the ids that have a directory entry in this group.
    pub(crate) async fn list_directory(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        network: NetworkId,
        query: ListingQuery,
    ) -> Result<QuorumPage, ServiceError> {
        let prefix = entry_prefix(network);
        let entries = ListingQuery {
            prefix: format!("{prefix}{}", query.prefix),
            after: query.after.map(|after| format!("{prefix}{after}")),
            limit: query.limit.min(LISTED_MAX),
        };
        let page = self.list_quorum(from, cx, entries).await?;
        Ok(page.into_entry_ids(&prefix).ok_or(ReplicationError::Unrecoverable)?)
    }

    /// Returns a page of this group's objects. It need not go further than `until`.
    pub(crate) async fn list_until(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        query: ListingQuery,
        until: Option<ObjectId>,
    ) -> Result<QuorumPage, ServiceError> {
        let Some(until) = until else { return self.list_quorum(from, cx, query).await };
        let (mut whole, mut part) = (QuorumPage::default(), query.clone());
        for size in PART_SIZES {
            part.limit = size.min(query.limit - whole.id_count());
            let page = match self.list_quorum(from, cx, part.clone()).await {
                // The page ends early. If the error persists, the next request reports it.
                Err(_) if whole.next.is_some() => break,
                page => page?,
            };
            whole.found.extend(page.found.into_iter().filter(|meta| meta.id <= until));
            whole.unresolved.extend(page.unresolved.into_iter().filter(|id| *id <= until));
            whole.next = page.next;
            match &whole.next {
                Some(next) if *next < until && whole.id_count() < query.limit => {
                    part.after = Some(next.to_string());
                }
                _ => break,
            }
        }
        Ok(whole)
    }

    /// Merges the members' pages, without their outboxes.
    async fn list_quorum(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        query: ListingQuery,
    ) -> Result<QuorumPage, ServiceError> {
        let view = self.view.load_full();
        let Some(table) = view.group() else { return Err(ReplicationError::NotReady.into()) };
        let mut merge = self.collect_pages(from, cx, (&view, table), query, false).await?;
        if !covers_all_writes(table.configuration(), merge.responded()) {
            let (responded, members) = (merge.responded().len(), table.entries.len());
            return Err(ReplicationError::TooFewMembers { responded, members }.into());
        }
        let disputed = merge.find_disputed(table.configuration());
        let disputed: BTreeSet<_> =
            disputed.into_values().flatten().chain(merge.locked()).collect();
        let mut page = merge.page(self.system.clock.wall());
        page.items.retain(|meta| !disputed.contains(&meta.id));
        let unresolved = disputed.into_iter().collect();
        Ok(QuorumPage { found: page.items, unresolved, next: page.next })
    }
}
