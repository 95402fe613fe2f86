//! Lists the group's objects: requests a page from every member and merges the pages.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, FuturesUnordered},
};

use super::ReadPath;
use crate::ServiceError;
use nomad_actors::{
    handles::shard_router::QUORUM_TIMEOUT, messages::replica_reader::ReplicaReaderMsg, rpc::codec,
};
use nomad_core::{
    group::{
        RetrievalMode,
        table::GroupTable,
        view::{Liveness, View},
    },
    model::{node_id::NodeId, object::ObjectId},
    read::listing::{
        LISTED_MAX, ListingEntry, ListingMerge, ListingPage, ListingQuery, ListingRequest,
        ListingResponse, covers,
    },
    register::error::{ReplicationError, ensure_member},
    spatial::covers_all_writes,
};
use nomad_ports::peer_transport::Service;
use nomad_runtime::RequestContext;

/// The timeout for a member that is suspect or dead.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_millis(250);
/// The extra rounds of requests allowed for one page, because listed objects may turn out to be
/// deleted.
const EXTRA_PARTS: usize = 3;
/// The number of locked objects that are read concurrently.
const LOCKED_READS_MAX: usize = 32;

/// Sorts after the ids of all hidden objects, and before all ids that clients can use.
const HIDDEN_END: &str = "\u{1f}";

/// Restricts a query to the objects that clients can see, and to the size of one response.
pub(crate) fn visible(query: ListingQuery) -> ListingQuery {
    ListingQuery { limit: query.limit.min(LISTED_MAX), ..skip_hidden(query) }
}

pub(crate) fn skip_hidden(query: ListingQuery) -> ListingQuery {
    let after = query.after.as_deref().unwrap_or_default().max(HIDDEN_END).to_owned();
    ListingQuery { after: Some(after), ..query }
}

impl ReadPath {
    /// Returns a page of the group's objects, whichever members hold them.
    ///
    /// # Errors
    /// Fails like [`get`](Self::get), and if so few members respond that they may lack a write or,
    /// unless the node's retrieval mode is `safe`, every replica of an object.
    pub async fn list(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        query: ListingQuery,
    ) -> Result<ListingPage, ServiceError> {
        let mut whole = ListingPage::default();
        let mut part = query.clone();
        for _ in 0..query.limit.div_ceil(LISTED_MAX) + EXTRA_PARTS {
            part.limit = query.limit.saturating_sub(whole.items.len()).min(LISTED_MAX);
            let page = match self.list_part(from, cx, part.clone()).await {
                // Return the partial page. If the error persists, the request for the next page
                // reports it.
                Err(_) if !whole.items.is_empty() => break,
                page => page?,
            };
            whole.items.extend(page.items);
            whole.next = page.next;
            let Some(next) = &whole.next else { break };
            if whole.items.len() >= query.limit {
                break;
            }
            part.after = Some(next.to_string());
        }
        Ok(whole)
    }

    /// Lists a part of a page that fits into one response from each member.
    async fn list_part(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        query: ListingQuery,
    ) -> Result<ListingPage, ServiceError> {
        let view = self.view.load_full();
        let Some(table) = view.group() else { return Err(ReplicationError::NotReady.into()) };
        let mut merge = self.collect_pages(from, cx, (&view, table), query, true).await?;
        let is_complete = match view.settings.retrieval_mode {
            RetrievalMode::Safe => covers_all_writes(table.configuration(), merge.responded()),
            _ => covers(table.configuration(), merge.responded()),
        };
        if !is_complete {
            let (responded, members) = (merge.responded().len(), table.entries.len());
            return Err(ReplicationError::TooFewMembers { responded, members }.into());
        }
        let disputed = merge.find_disputed(table.configuration());
        let mut lookups: FuturesUnordered<_> = disputed
            .into_iter()
            .map(|(node, ids)| self.lookup(from, cx, (&view, &table.name), node, ids))
            .collect();
        while let Some((ids, known)) = lookups.next().await {
            // If a member does not respond to the lookup, its listed entries stand.
            if let Some(known) = known {
                merge.resolve(&ids, known);
            }
        }
        let read = async |id| match self.homes.is_elsewhere(from, cx, &id).await {
            true => (Ok(None), id),
            false => (self.read_safe(from, cx, &id).await.map(|(object, _)| object), id),
        };
        let mut reads = stream::iter(merge.locked()).map(read).buffer_unordered(LOCKED_READS_MAX);
        while let Some((read, id)) = reads.next().await {
            // Without a quorum, the listed entry stands, as for a fast read.
            if let Ok(object) = read {
                merge.resolve_locked(&id, object.map(|object| object.meta()));
            }
        }
        Ok(merge.page(self.system.clock.wall()))
    }

    /// Requests a page from every member. `with_queued` adds the fast writes in this node's outbox.
    pub(crate) async fn collect_pages(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        (view, table): (&View, &GroupTable),
        query: ListingQuery,
        with_queued: bool,
    ) -> Result<ListingMerge, ServiceError> {
        let make =
            |reply| ReplicaReaderMsg::List { listing_query: query.clone(), with_queued, reply };
        let (queued, own, locked) = self.actor.ask(from, cx, make).await??;
        let mut merge = ListingMerge::new(query.clone(), queued);
        merge.add_page(view.this.node, own);
        merge.add_locked(locked);
        let request = ListingRequest::Page { group: table.name.clone(), wanted: query };
        let take = |node, response| {
            let ListingResponse::Page(page, locked) = response else { return false };
            merge.add_locked(locked);
            merge.add_page(node, page)
        };
        self.ask_members(cx, (view, table), &request, take).await;
        ensure_member(&self.view.load(), &table.name)?;
        Ok(merge)
    }

    /// Looks up the entries of objects at a member, which may be this node.
    async fn lookup(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        (view, group): (&View, &str),
        node: NodeId,
        ids: Vec<ObjectId>,
    ) -> (Vec<ObjectId>, Option<Vec<ListingEntry>>) {
        if node == view.this.node {
            let make = |reply| ReplicaReaderMsg::Lookup { ids: ids.clone(), reply };
            let known = self.actor.ask(from, cx, make).await;
            return (ids, known.ok().and_then(Result::ok));
        }
        let request = ListingRequest::Lookup { group: group.to_owned(), ids: ids.clone() };
        match self.ask_member(cx, view, node, &request).await.1 {
            Some(ListingResponse::Entries(known)) => (ids, Some(known)),
            _ => (ids, None),
        }
    }

    /// Sends a request to all other members, and passes each response to `take`, which returns whether it is valid.
    pub(crate) async fn ask_members(
        &self,
        cx: RequestContext,
        (view, table): (&View, &GroupTable),
        request: &ListingRequest,
        take: impl FnMut(NodeId, ListingResponse) -> bool,
    ) {
        let others = table.entries.keys().copied().filter(|node| *node != view.this.node);
        self.ask_each(cx, (view, others.collect()), codec::encode(codec::ENCODING, request), take)
            .await;
    }

    /// Like [`ask_members`](Self::ask_members), for some members and an encoded request.
    pub(crate) async fn ask_each(
        &self,
        cx: RequestContext,
        (view, nodes): (&View, Vec<NodeId>),
        body: Result<Bytes, String>,
        mut take: impl FnMut(NodeId, ListingResponse) -> bool,
    ) {
        let Ok(body) = body else { return };
        let mut asks: FuturesUnordered<_> =
            nodes.into_iter().map(|node| self.send_request(cx, view, node, body.clone())).collect();
        while let Some((node, response)) = asks.next().await {
            if !response.is_some_and(|response| take(node, response)) {
                tracing::debug!(%node, "a member returned no valid response");
            }
        }
    }

    /// Sends a request to a member, with a timeout within the client's deadline.
    pub(crate) async fn ask_member(
        &self,
        cx: RequestContext,
        view: &View,
        node: NodeId,
        request: &ListingRequest,
    ) -> (NodeId, Option<ListingResponse>) {
        let Ok(body) = codec::encode(codec::ENCODING, request) else { return (node, None) };
        self.send_request(cx, view, node, body).await
    }

    async fn send_request(
        &self,
        cx: RequestContext,
        view: &View,
        node: NodeId,
        body: Bytes,
    ) -> (NodeId, Option<ListingResponse>) {
        let limit = match view.observation(&node).liveness {
            Liveness::Alive => QUORUM_TIMEOUT,
            Liveness::Suspect | Liveness::Dead => UNREACHABLE_TIMEOUT,
        };
        let now = self.system.clock.monotonic();
        let left = cx.deadline.map_or(limit, |at| Duration::from_micros(at.since(now)).min(limit));
        let asked = self.transport.ask(node, Service::Listing, cx.trace, body, left).await;
        let response = asked.map_err(|error| error.to_string());
        (node, response.and_then(|bytes| codec::decode(codec::ENCODING, &bytes)).ok())
    }
}
