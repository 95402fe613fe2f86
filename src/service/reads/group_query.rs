//! Spatial queries within the group: served locally if this node replicates every object and is up
//! to date, and otherwise by merging the pages of the members. A fast query first asks only enough of them to cover every object.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, stream};

use super::ReadPath;
use crate::ServiceError;
use nomad_actors::{
    handles::shard_router::QUORUM_TIMEOUT, messages::replica_reader::ReplicaReaderMsg,
    replica_reader::CURRENT_QUERY_ENCODING, rpc::codec, shared::local_read,
};
use nomad_core::{
    group::{RetrievalMode, view::View},
    model::{
        object::{Object, ObjectId},
        time::MonotonicUs,
        wire::Feature,
    },
    read::listing::{
        CurrentQuery, LISTED_MAX, ListingRequest, ListingResponse, MemberSpatialPage, cover_with,
        covers,
    },
    register::error::ReplicationError,
    spatial::{
        Density, Effort, LONG_PAGE_MAX, PartialSpatialPage, PlacedObject, Positions,
        SPATIAL_PAGE_MAX, SpatialMerge, SpatialPage, SpatialSearch, Target, covers_all_writes,
    },
    world::{Area, AreaError},
};
use nomad_runtime::RequestContext;

/// The number of concurrent quorum reads of objects whose replicas disagree.
const READS_MAX: usize = 32;
/// The extra rounds of requests allowed for one page, because reported objects may turn out to have
/// moved, or a filter may match few. Then the page ends with a cursor.
const PARTS_MAX: usize = 8;
/// How long a fast query waits for the members that cover every object before it asks all.
pub(crate) const COVER_TIMEOUT: Duration = Duration::from_millis(250);
/// The size of a value and an area, whose vertices count as this many bytes, that is tested on an async thread.
const INLINE_BYTES_MAX: usize = 4 << 10;
const VERTEX_BYTES: usize = 16;
/// The delay between attempts while the local spatial index is not yet loaded.
const INDEX_RETRY_DELAY: Duration = Duration::from_millis(50);

/// A page of a group's objects, which may be incomplete.
#[derive(Debug)]
pub struct GroupSpatialResult {
    /// The objects found.
    pub page: SpatialPage,
    /// The reason why the page may be incomplete; `None` if enough members responded for every
    /// object.
    pub missing: Option<ServiceError>,
    /// As in [`PartialSpatialPage`].
    pub departure_age_ms: u64,
}

impl GroupSpatialResult {
    /// Returns the page for the merge of several groups, and the reason why it may be incomplete.
    pub(crate) fn into_partial(self) -> (PartialSpatialPage, Option<ServiceError>) {
        let Self { page, missing, departure_age_ms } = self;
        (PartialSpatialPage { page, is_complete: missing.is_none(), departure_age_ms }, missing)
    }
}

/// The local replica's share of a page.
struct LocalPart {
    result: GroupSpatialResult,
    locked: Vec<ObjectId>,
    positions: Positions,
    needs_quorum: bool,
}

impl ReadPath {
    /// Returns whether this member can serve every kind of spatial query. Starts to index the shapes if nothing has yet.
    pub fn has_indexes(&self) -> bool {
        self.store.index_shapes(self.view.load().world.geometry);
        self.store.has_indexes()
    }

    /// Returns a page of the objects that match a query, which is safe unless `positions` is `Live`. Fails only if this node itself cannot
    /// serve it, or if a shape is too complex for its area.
    pub async fn query_spatial(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        mut search: SpatialSearch,
        positions: Positions,
    ) -> Result<GroupSpatialResult, ServiceError> {
        let mode =
            if positions == Positions::Live { RetrievalMode::Fast } else { RetrievalMode::Safe };
        let mut whole = GroupSpatialResult {
            page: SpatialPage::default(),
            missing: None,
            departure_age_ms: u64::MAX,
        };
        let limit = search.query.limit;
        // Half of the time is left for the last part, and for the response.
        let start = self.system.clock.monotonic();
        let end = cx.deadline.map(|deadline| start.plus_us(deadline.since(start) / 2));
        for _ in 0..limit.div_ceil(SPATIAL_PAGE_MAX) + PARTS_MAX {
            search.query.limit = limit.saturating_sub(whole.page.items.len()).min(LONG_PAGE_MAX);
            let found = self.query_spatial_part(from, cx, &search, positions).await?;
            whole.missing = whole.missing.or(found.missing);
            whole.departure_age_ms = whole.departure_age_ms.min(found.departure_age_ms);
            let next_second = self.system.clock.wall().secs().0 + 1;
            let is_due = |hit: &PlacedObject| hit.expires_at.is_some_and(|at| at.0 <= next_second);
            match found.page.items {
                hits if hits.iter().any(is_due) => {
                    Box::pin(self.add_live(from, cx, (hits, is_due), mode, &mut whole)).await;
                }
                hits if whole.page.items.is_empty() => whole.page.items = hits,
                hits => whole.page.items.extend(hits),
            }
            whole.page.next = found.page.next;
            if whole.page.next.is_none()
                || whole.page.items.len() >= limit
                || !search.is_direct()
                    && end.is_some_and(|end| end <= self.system.clock.monotonic())
            {
                break;
            }
            search.query.after.clone_from(&whole.page.next);
        }
        Ok(whole)
    }

    /// Adds the hits that have not expired. The index rounds an expiry up to a whole second, so in
    /// its last second the object itself is read.
    async fn add_live(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        (hits, is_due): (Vec<PlacedObject>, impl Fn(&PlacedObject) -> bool + Copy),
        mode: RetrievalMode,
        to: &mut GroupSpatialResult,
    ) {
        let check = |hit: PlacedObject| async move {
            if !is_due(&hit) {
                return (hit, Ok(true));
            }
            let read = self.get(from, cx, &hit.id, mode).await;
            (hit, read.map(|(object, _)| object.is_some()))
        };
        let mut checks = stream::iter(hits).map(check).buffered(READS_MAX);
        while let Some((hit, is_live)) = checks.next().await {
            if !matches!(is_live, Ok(false)) {
                to.page.items.push(hit);
            }
            to.missing = to.missing.take().or(is_live.err());
        }
    }

    /// Queries a part of a page that fits into one response from each member.
    async fn query_spatial_part(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        search: &SpatialSearch,
        positions: Positions,
    ) -> Result<GroupSpatialResult, ServiceError> {
        let view = self.view.load_full();
        let Some(table) = view.group() else { return Err(ReplicationError::NotReady.into()) };
        let this = view.this.node;
        let is_safe = positions != Positions::Live;
        let is_supported = table.wire_version().supports(Feature::LiveInSafeQueries);
        let positions = if is_safe && !is_supported { Positions::Persisted } else { positions };
        let (own, locked, departure_age_ms) =
            self.query_local_index(from, cx, search, positions).await?;
        let configuration = table.configuration();
        let is_single_member = table.entries.len() == 1;
        // A replica that may have missed writes does not count by itself.
        let needs_quorum = is_safe || !self.repair.read().is_current;
        let is_sufficient =
            is_single_member || (!needs_quorum && covers(configuration, &[this].into()));
        let local = GroupSpatialResult { page: own, missing: None, departure_age_ms };
        if is_sufficient && locked.is_empty() {
            return Ok(local);
        }
        let part = LocalPart { result: local, locked, positions, needs_quorum };
        Box::pin(self.merge_with_members(from, cx, search, &view, part)).await
    }

    /// Adds the other members' pages to the local one, and reads the objects that those leave in doubt.
    async fn merge_with_members(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        search: &SpatialSearch,
        view: &View,
        LocalPart { result, locked, positions, needs_quorum }: LocalPart,
    ) -> Result<GroupSpatialResult, ServiceError> {
        let GroupSpatialResult { page: own, mut departure_age_ms, .. } = result;
        let Some(table) = view.group() else { return Err(ReplicationError::NotReady.into()) };
        let (configuration, this) = (table.configuration(), view.this.node);
        let (now, is_safe) = (self.system.clock.wall(), positions != Positions::Live);
        let mut locked = BTreeSet::from_iter(locked);
        let mut merge = SpatialMerge::new(search.query_of_hits(), now).of_positions(positions);
        merge.add_page(this, own);
        let mut take = |node, response| {
            let ListingResponse::Spatial(member @ MemberSpatialPage { page: Some(_), .. }) =
                response
            else {
                return false;
            };
            departure_age_ms = departure_age_ms.min(member.departure_age_ms);
            locked.extend(member.locked.into_iter().take(LISTED_MAX));
            member.page.is_some_and(|page| merge.add_page(node, page))
        };
        let mut others: Vec<_> = table.entries.keys().copied().filter(|it| *it != this).collect();
        // Both rounds together take no longer than one request may.
        let started = self.system.clock.monotonic();
        let within = |limit: Duration| {
            let end = started.plus_us(limit.as_micros() as u64);
            RequestContext { deadline: Some(cx.deadline.map_or(end, |at| at.min(end))), ..cx }
        };
        if !needs_quorum && !configuration.is_joint() {
            let cover: Vec<_> = cover_with(this, configuration).collect();
            let (body, mut pending) =
                (encode_request(&table.name, search, positions, true), cover.len());
            let take_current = |node, response| {
                let is_current = take(node, response);
                pending -= usize::from(is_current);
                others.retain(|other| !is_current || *other != node);
                is_current
            };
            self.ask_each(within(COVER_TIMEOUT), (view, cover), body, take_current).await;
            if pending == 0 {
                others.clear();
            }
        }
        if !others.is_empty() {
            let body = encode_request(&table.name, search, positions, false);
            self.ask_each(within(QUORUM_TIMEOUT), (view, others), body, take).await;
        }
        let is_complete = if needs_quorum {
            covers_all_writes(configuration, merge.responded())
        } else {
            covers(configuration, merge.responded())
        };
        let (responded, members) = (merge.responded().len(), table.entries.len());
        let mut missing =
            (!is_complete).then(|| ReplicationError::TooFewMembers { responded, members }.into());
        let mut unresolved: Vec<_> = locked.into_iter().map(|id| (merge.take(&id), id)).collect();
        let disputed = merge.find_disputed(configuration).into_iter();
        unresolved.extend(disputed.map(|newest| (Some(newest.clone()), newest.id)));
        let mut reads = stream::iter(unresolved)
            .map(async |(newest, id)| match self.read_for_query(from, cx, &id, positions).await {
                Ok(object) => match (hit_of(search, object).await, newest) {
                    (Ok(Some(read)), Some(newest)) if !is_safe || newest.has_live_position() => {
                        Ok((Some(read.with_live_position(newest)), None))
                    }
                    (read, _) => read.map(|read| (read, None)),
                },
                // Fall back to the newest version that the members reported.
                Err(error) => Ok((newest, Some(error))),
            })
            .buffer_unordered(READS_MAX);
        while let Some(read) = reads.next().await {
            let (hit, error) = read?;
            merge.resolve(hit.filter(|hit| search.accepts_hit(hit)));
            missing = missing.or(error);
        }
        drop(reads);
        Ok(GroupSpatialResult { page: merge.page(), missing, departure_age_ms })
    }

    /// Reads an object whose replicas disagree. Its live position may lie outside the area, where no member lists it.
    async fn read_for_query(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        positions: Positions,
    ) -> Result<Option<Object>, ServiceError> {
        let (mut object, provenance) = self.read_safe(from, cx, id).await?;
        if let Some(object) = object.as_mut().filter(|_| positions == Positions::LiveAndLocked) {
            self.add_live_position(cx, object, provenance.as_ref()).await;
        }
        Ok(object)
    }

    /// Counts the group's objects by position. The counts are approximate while objects move. Fails
    /// only if this node itself cannot count.
    pub async fn density(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
    ) -> Result<Density, ServiceError> {
        let view = self.view.load_full();
        let Some(table) = view.group() else { return Err(ReplicationError::NotReady.into()) };
        let (world, this) = (view.world, view.this.node);
        let make = |reply| ReplicaReaderMsg::Density { world, reply };
        let mut all = self.actor.ask(from, cx, make).await??;
        let configuration = table.configuration();
        if covers(configuration, &[this].into()) {
            return Ok(all);
        }
        let request = ListingRequest::Density { group: table.name.clone() };
        let mut responded = 1;
        let take = |_, response| {
            let ListingResponse::Density(density) = response else { return false };
            responded += 1;
            all.add(&density);
            true
        };
        self.ask_members(cx, (&view, table), &request, take).await;
        // Each object was counted once per responding replica.
        let members = configuration.members.len().max(1);
        let replicas = members.min(configuration.replication_factor as usize).max(1);
        all.scale(members as f64 / (responded * replicas) as f64);
        Ok(all)
    }

    /// Returns the time `us` microseconds from now.
    pub(crate) fn deadline_after_us(&self, us: u64) -> MonotonicUs {
        self.system.clock.monotonic().plus_us(us)
    }

    /// Queries the local spatial index, waiting for it if the store has only just opened. Also returns
    /// the other fields of a [`MemberSpatialPage`].
    async fn query_local_index(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        search: &SpatialSearch,
        positions: Positions,
    ) -> Result<(SpatialPage, Vec<ObjectId>, u64), ServiceError> {
        loop {
            if search.target == Target::Shapes {
                self.store.index_shapes(self.view.load().world.geometry);
            }
            let inline = || {
                local_read::query(
                    &*self.store,
                    search,
                    self.system.clock.wall(),
                    (positions, Effort::Brief),
                )
            };
            let inline = (search.is_direct() || search.is_short()).then(inline);
            let found = match inline.filter(|found| search.is_direct() || found.page.is_some()) {
                Some(found) => found,
                None => {
                    let search = Box::new(search.clone());
                    let make = |reply| ReplicaReaderMsg::Spatial { search, positions, reply };
                    Box::pin(self.actor.ask(from, cx, make)).await??
                }
            };
            if let Some(page) = found.page {
                return Ok((page, found.locked, found.departure_age_ms));
            }
            let now = self.system.clock.monotonic();
            let left = cx.deadline.map_or(0, |deadline| deadline.since(now));
            if Duration::from_micros(left) <= INDEX_RETRY_DELAY {
                return Err(nomad_ports::object_store::StoreError::Reopening.into());
            }
            Box::pin(tokio::time::sleep(INDEX_RETRY_DELAY)).await;
        }
    }
}

/// Tests an object, on a blocking thread if its value or the area is large.
pub(crate) async fn hit_of(
    search: &SpatialSearch,
    object: Option<Object>,
) -> Result<Option<PlacedObject>, AreaError> {
    let Some(object) = object else { return Ok(None) };
    let is_small = object.value.len()
        + VERTEX_BYTES * search.query.area.as_ref().map_or(0, Area::vertices)
        <= INLINE_BYTES_MAX;
    if !search.tests_values() || is_small {
        return search.hit(&object);
    }
    let search = search.clone();
    match nomad_ports::spawn_blocking(move || search.hit(&object)).await {
        Ok(hit) => hit,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The node is stopping, and no response may lack the object.
        Err(_) => std::future::pending().await,
    }
}

/// Encodes the request to a member, in the oldest form that can express it.
fn encode_request(
    group: &str,
    search: &SpatialSearch,
    positions: Positions,
    needs_current: bool,
) -> Result<Bytes, String> {
    let (group, search) = (group.to_owned(), search.clone());
    let request = match (search.is_plain(), needs_current) {
        (true, true) => {
            return codec::encode(
                CURRENT_QUERY_ENCODING,
                &CurrentQuery { group, query: search.query },
            );
        }
        (true, false) => ListingRequest::Spatial { group, query: search.query, positions },
        (false, _) => ListingRequest::Search { group, search, positions, needs_current },
    };
    codec::encode(codec::ENCODING, &request)
}
