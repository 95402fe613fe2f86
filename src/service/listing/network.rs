//! Lists the objects of all groups by walking the directory (network rule 7).

use std::{collections::BTreeSet, time::Duration};

use futures::{StreamExt as _, stream};

use super::PAGE_TIMEOUT;
use crate::{ListingError, ServiceCall, ServiceError, reads::GROUPS_IN_FLIGHT_MAX};
use nomad_actors::messages::replica_reader::ReplicaReaderMsg;
use nomad_core::{
    home::{GroupName, group_message::HomeError},
    network::table::{GroupEntry, NetworkTable},
    read::{
        group_read::{GroupReadRequest, GroupReadResponse},
        listing::{ListingPage, ListingQuery},
        network_listing::{NetworkMerge, directory_share},
    },
};

/// The number of objects that are read at their homes concurrently.
const READS_MAX: usize = 32;
/// The time after which no further read is started. The page then ends early.
const READS_TIMEOUT_US: u64 = 2_000_000;
/// The delay between attempts while the directory is incomplete or changes.
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl ServiceCall {
    /// Returns a page of the objects of all groups. `own` is the node's group.
    pub(super) async fn list_network(
        &self,
        own: &GroupName,
        query: ListingQuery,
    ) -> Result<ListingPage, ServiceError> {
        let clock = &self.service.system.clock;
        // The other half of the time is for the last attempt.
        let start = clock.monotonic();
        let retry_us = self.cx.deadline.map_or(0, |deadline| deadline.since(start) / 2);
        loop {
            match self.try_list_network(own, &query).await {
                Err(ServiceError::Listing(
                    ListingError::DirectoryIncomplete { .. } | ListingError::TableChanged,
                )) if clock.monotonic().since(start) < retry_us => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                page => return page,
            }
        }
    }

    async fn try_list_network(
        &self,
        own: &GroupName,
        query: &ListingQuery,
    ) -> Result<ListingPage, ServiceError> {
        let table = self.confirm_table(own).await?;
        check_directory(&table)?;
        let listing_query = query.clone();
        let make = |reply| ReplicaReaderMsg::List { listing_query, with_queued: true, reply };
        let (queued, ..) = self.service.reads.actor.ask(self.from, self.cx, make).await??;
        let mut merge = NetworkMerge::new(query.clone(), queued);

        let entries = |entry: &GroupEntry| {
            let limit = directory_share(query.limit, entry.slot_count());
            let query = ListingQuery { limit, ..query.clone() };
            GroupReadRequest::Directory { network: table.network(), query }
        };
        let walked = self.collect_groups(own, &table, &mut merge, entries).await;
        // If slots have moved meanwhile, their entries may have been missed. This also covers a
        // group that did not respond because it has just ended.
        if self.confirm_table(own).await?.version() != table.version() {
            return Err(ListingError::TableChanged.into());
        }
        walked?;

        let objects =
            GroupReadRequest::Objects { query: query.clone(), until: merge.until().cloned() };
        self.collect_groups(own, &table, &mut merge, |_| objects.clone()).await?;
        let failure = self.resolve_at_homes(&mut merge).await.err();
        let page = merge.page(self.service.system.clock.wall());
        page.ok_or_else(|| failure.unwrap_or(HomeError::TimedOut.into()))
    }

    /// Adds a page of every live group to `merge`.
    async fn collect_groups(
        &self,
        own: &GroupName,
        table: &NetworkTable,
        merge: &mut NetworkMerge,
        make_request: impl Fn(&GroupEntry) -> GroupReadRequest,
    ) -> Result<(), ServiceError> {
        let requests =
            table.live_groups().map(|(group, entry)| (group.clone(), make_request(entry)));
        let mut responses = stream::iter(requests.collect::<Vec<_>>())
            .map(async |(group, request)| {
                let cx = self.context_within(PAGE_TIMEOUT);
                let response = match group == *own {
                    true => self.service.group.execute(self.from, cx, request).await.map(Some),
                    false => Ok(self.read_group(cx, &group, &request).await),
                };
                (group, response)
            })
            .buffer_unordered(GROUPS_IN_FLIGHT_MAX);
        let mut groups = Vec::new();
        while let Some((group, response)) = responses.next().await {
            let is_taken = match response? {
                Some(GroupReadResponse::Quorum(page)) => merge.add_page(page),
                _ => false,
            };
            if !is_taken {
                groups.push(group);
            }
        }
        groups.sort_unstable();
        if groups.is_empty() { Ok(()) } else { Err(ListingError::Unreachable { groups }.into()) }
    }

    /// Reads the unresolved ids in order, until one fails or the time is up.
    async fn resolve_at_homes(&self, merge: &mut NetworkMerge) -> Result<(), ServiceError> {
        let clock = &self.service.system.clock;
        let start = clock.monotonic();
        let mut reads = stream::iter(merge.unresolved())
            .map(async |id| {
                let read = self.service.reads.read_safe(self.from, self.cx, &id).await;
                (id, read.map(|(object, _)| object.map(|object| object.meta())))
            })
            .buffered(READS_MAX);
        while let Some((id, meta)) = reads.next().await {
            merge.resolve(&id, meta?);
            if clock.monotonic().since(start) >= READS_TIMEOUT_US {
                break;
            }
        }
        Ok(())
    }
}

/// Checks that every object has a directory entry.
fn check_directory(table: &NetworkTable) -> Result<(), ListingError> {
    if table.importing().is_empty() && table.header.rebuild.is_none() {
        return Ok(());
    }
    let awaited: BTreeSet<_> = table.importing().iter().chain(table.unreported()).collect();
    let groups = awaited.into_iter().cloned().collect();
    Err(ListingError::DirectoryIncomplete { groups })
}
