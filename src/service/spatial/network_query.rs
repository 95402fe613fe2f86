//! Spatial queries over all groups: fans out to the groups that may have matching objects, and
//! merges their responses into one page.

use std::{sync::Arc, time::Duration};

use futures::{Stream, StreamExt as _, future::join, stream};
use nomad_actors::rpc::group_client::{GroupCallError, GroupService, LINK};
use nomad_core::{
    group::RetrievalMode,
    home::GroupName,
    network::status::NetworkError,
    register::error,
    spatial::{
        Coverage, CoverageGap, FanOutResult, GroupSpatialRequest, GroupSpatialResponse, GroupState,
        LONG_PAGE_MAX, PlacedObject, Positions, Rank, SPATIAL_PAGE_MAX, SpatialFanOut,
        SpatialSearch, Target, fit_into_message,
    },
    world::AreaError,
};
use nomad_ports::planted::PlantedBug;
use nomad_runtime::RequestContext;

use crate::{
    DurabilityScope, ReadPath, SearchCall, ServiceError, reads::GROUPS_IN_FLIGHT_MAX,
    world_map::Densities,
};

/// The timeout of a request to another group.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout in mode `fast` for a group that recently failed to respond.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_millis(250);

/// One page of the result of a spatial query.
#[derive(Debug, Clone, PartialEq)]
pub struct SpatialResult {
    /// The objects in query order, each with the name of its home group.
    pub items: Vec<(Arc<str>, PlacedObject)>,
    /// The cursor of the next page; `None` on the last one.
    pub next: Option<Rank>,
    /// Whether the page is known to contain every match in its range.
    pub is_complete: bool,
    /// The groups that were queried, each with its outcome.
    pub groups: Vec<(Arc<str>, &'static str)>,
    /// The age of the oldest advertisement that this node has of another group. A fast query skips
    /// groups by the extents in their advertisements.
    pub directory_age_ms: u64,
}

/// A group, and its response or the way in which it failed.
type GroupOutcome = (GroupName, Result<GroupSpatialResponse, GroupState>);

/// RPC handler for other groups' spatial queries.
pub struct SpatialRpcHandler(pub ReadPath);

impl GroupService for SpatialRpcHandler {
    type Request = GroupSpatialRequest;
    type Response = GroupSpatialResponse;

    const IS_READ_ONLY: bool = true;

    async fn serve(
        &self,
        _: GroupName,
        cx: RequestContext,
        request: GroupSpatialRequest,
    ) -> Result<GroupSpatialResponse, String> {
        let deadline = Some(self.0.deadline_after_us(RESPONSE_TIMEOUT.as_micros() as u64));
        let cx = RequestContext { deadline, ..cx };
        let response = match request {
            GroupSpatialRequest::Count => {
                self.0.density(&LINK, cx).await.map(GroupSpatialResponse::Counted)
            }
            GroupSpatialRequest::Find { query, is_safe } => {
                let positions = if is_safe { Positions::Persisted } else { Positions::Live };
                self.find(cx, query.into(), positions).await
            }
            GroupSpatialRequest::Search { search, is_safe } => {
                self.find(cx, search, positions_of(is_safe)).await
            }
            GroupSpatialRequest::ShapeExtent => {
                self.0.shape_extent(&LINK, cx).await.map(GroupSpatialResponse::ShapeExtent)
            }
        };
        response.map_err(|error| error.to_string())
    }
}

impl SpatialRpcHandler {
    async fn find(
        &self,
        cx: RequestContext,
        mut search: SpatialSearch,
        positions: Positions,
    ) -> Result<GroupSpatialResponse, ServiceError> {
        search.query.limit = search.query.limit.min(LONG_PAGE_MAX);
        let query = search.query.clone();
        match self.0.query_spatial(&LINK, cx, search, positions).await {
            Err(ServiceError::Area(AreaError::TooComplex { shape })) => {
                Ok(GroupSpatialResponse::TooComplex(shape))
            }
            found => {
                let (mut partial, _) = found?.into_partial();
                fit_into_message(&mut partial.page, &query);
                Ok(GroupSpatialResponse::Found(partial))
            }
        }
    }
}

impl SearchCall<'_> {
    /// Finds objects by position, or shapes, across all groups: at most the query's `limit`, capped at
    /// `limits.pageSize`. `partial` says whether an incomplete result is acceptable; by default it is not.
    ///
    /// # Errors
    /// Fails if the result is incomplete and that is not acceptable.
    pub async fn find(
        &mut self,
        search: impl Into<SpatialSearch>,
        mode: Option<RetrievalMode>,
        partial: Option<bool>,
    ) -> Result<SpatialResult, ServiceError> {
        let mut search = search.into();
        search.query.limit =
            search.query.limit.min(self.call.service.limits.page_size).min(SPATIAL_PAGE_MAX);
        self.find_long_page(search, mode, partial).await
    }

    /// Like [`find`](Self::find), but returns up to [`LONG_PAGE_MAX`] objects, whatever `limits.pageSize` is.
    pub async fn find_long_page(
        &mut self,
        mut search: SpatialSearch,
        mode: Option<RetrievalMode>,
        partial: Option<bool>,
    ) -> Result<SpatialResult, ServiceError> {
        self.call.service.await_group(self.call.cx).await?;
        search.query = search.query.in_geometry(self.call.service.view.load().world.geometry)?;
        search.query.limit = search.query.limit.min(LONG_PAGE_MAX);
        let (result, scope) = match self.call.restriction() {
            Some(access) => Box::pin(self.find_readable(&access, &search, (mode, partial))).await?,
            None => self.find_anywhere(&search, mode, partial).await?,
        };
        self.call.scope = scope;
        Ok(result)
    }

    /// Runs a query regardless of the caller's grants.
    pub(crate) async fn find_anywhere(
        &self,
        search: &SpatialSearch,
        mode: Option<RetrievalMode>,
        partial: Option<bool>,
    ) -> Result<(SpatialResult, DurabilityScope), ServiceError> {
        self.call.service.in_one_group(self.call.cx, || self.find_once(search, mode, partial)).await
    }

    async fn find_once(
        &self,
        search: &SpatialSearch,
        mode: Option<RetrievalMode>,
        partial: Option<bool>,
    ) -> Result<(SpatialResult, DurabilityScope), ServiceError> {
        let service = &self.call.service;
        let (mode, home, is_federated, world): (_, GroupName, _, _) = {
            let view = service.view.load();
            error::ensure_serving(&view)?;
            let home = view.group().map_or("", |table| &*table.name).into();
            let mode = self.call.query_mode(mode);
            (mode, home, view.is_federated(), view.world)
        };
        let is_safe = mode == RetrievalMode::Safe;
        let (Coverage { mut extents, gap }, unconfirmed) = match is_federated {
            true => Box::pin(self.other_groups(&home, is_safe)).await,
            false => Default::default(),
        };
        let is_for_shapes = search.target == Target::Shapes;
        let queries_all = Coverage::needs_all_groups(search, world, is_safe);
        if is_for_shapes && !queries_all && !extents.is_empty() {
            Box::pin(self.replace_with_shape_extents(&mut extents)).await;
        }
        let mut fan_out = SpatialFanOut::new(search.query.clone(), world, extents, queries_all);
        let request = || match search.is_plain() && !is_safe {
            true => GroupSpatialRequest::Find { query: search.query.clone(), is_safe },
            false => GroupSpatialRequest::Search { search: search.clone(), is_safe },
        };
        let query_own = || {
            service.reads.query_spatial(
                self.call.from,
                self.call.cx,
                search.clone(),
                positions_of(is_safe),
            )
        };
        let start = service.system.clock.monotonic();
        let ask = |groups: Vec<_>| {
            let request = (!groups.is_empty()).then(request)?;
            Some(Box::pin(self.ask_groups(groups, request, is_safe)))
        };
        let (mut responses, mut early) = (ask(fan_out.next_groups()), Vec::new());
        let local = match &mut responses {
            None => query_own().await,
            Some(responses) => {
                // The own group's page must be merged first, so this many responses may wait for it.
                let first = responses.by_ref().take(GROUPS_IN_FLIGHT_MAX).collect();
                let local;
                (local, early) = Box::pin(join(query_own(), first)).await;
                local
            }
        };
        let (page, mut missing) = local?.into_partial();
        fan_out.on_response(Arc::clone(&home), Ok(page));
        early.into_iter().try_for_each(|response| merge(&mut fan_out, response))?;
        while let Some(mut batch) = responses.take().or_else(|| ask(fan_out.next_groups())) {
            while let Some(response) = batch.next().await {
                merge(&mut fan_out, response)?;
            }
        }
        let elapsed_ms = service.system.clock.monotonic().since(start).div_ceil(1_000);
        let mut again = fan_out.groups_to_repeat(elapsed_ms);
        if again.extract_if(.., |group| *group == home).count() > 0 {
            let page;
            (page, missing) = Box::pin(query_own()).await?.into_partial();
            fan_out.on_response(home, Ok(page));
        }
        if let Some(responses) = ask(again) {
            responses
                .collect::<Vec<_>>()
                .await
                .into_iter()
                .try_for_each(|response| merge(&mut fan_out, response))?;
        }
        let mut silent: Vec<_> = fan_out.incomplete_groups().cloned().collect();
        silent.sort_unstable();
        if !silent.is_empty() {
            missing.get_or_insert(ServiceError::SilentGroups(silent));
        }
        let missing = missing.or(unconfirmed).or(gap.map(|gap| match gap {
            CoverageGap::NotJoined => NetworkError::NotJoined.into(),
            CoverageGap::Adopting => ServiceError::Adopting,
        }));
        let is_complete = missing.is_none();
        if let Some(missing) = missing.filter(|_| partial != Some(true)) {
            return Err(missing);
        }
        let FanOutResult { items, next, groups, .. } = fan_out.finish();
        let scope =
            if is_safe && is_complete { DurabilityScope::Quorum } else { DurabilityScope::Local };
        let groups = groups.into_iter().map(|(group, state)| (group, state.as_str())).collect();
        let directory_age_ms = if is_federated { service.map.oldest_advert_age_ms() } else { 0 };
        Ok((SpatialResult { items, next, is_complete, groups, directory_age_ms }, scope))
    }

    /// Returns the other live groups, and the error if a needed confirmation of the table has failed.
    async fn other_groups(
        &self,
        own: &GroupName,
        is_safe: bool,
    ) -> (Coverage, Option<ServiceError>) {
        let is_forgetful = PlantedBug::RestartForgetsGroups.is_planted();
        let mut unconfirmed = None;
        if is_safe || (self.call.service.map.needs_confirmation() && !is_forgetful) {
            match self.call.confirm_table(own).await {
                Ok(table) => return (Coverage::confirmed(&table, own), None),
                // The node's own table still gives a partial result, and names the silent groups.
                Err(error) => unconfirmed = Some(error.into()),
            }
        }
        let known = self.call.service.map.known();
        let others =
            known.groups.iter().filter(|(_, known)| !is_forgetful || known.advert.is_some());
        let others = others.map(|(group, known)| (Arc::clone(group), known.extent.clone()));
        (Coverage::known(known.table.as_deref(), own, others.collect()), unconfirmed)
    }

    /// Counts each group's objects by position, omitting groups that do not respond. The counts are
    /// approximate while objects move. Fails only if this node itself cannot count. Empty for a caller
    /// that may not see all objects.
    pub async fn densities(&mut self) -> Result<Arc<Densities>, ServiceError> {
        if self.call.restriction().is_some() {
            return Ok(Arc::default());
        }
        let service = Arc::clone(&self.call.service);
        let home: GroupName = {
            let view = service.view.load();
            error::ensure_serving(&view)?;
            view.group().map_or("", |table| &*table.name).into()
        };
        if let Some(counted) = service.map.cached_densities() {
            return Ok(counted);
        }
        let groups = service.map.known().groups.keys().cloned().collect();
        let remote = self.ask_groups(groups, GroupSpatialRequest::Count, false).collect::<Vec<_>>();
        let (local, remote) =
            futures::join!(service.reads.density(self.call.from, self.call.cx), remote);
        let remote = remote.into_iter().filter_map(|(group, response)| match response {
            Ok(GroupSpatialResponse::Counted(density)) => Some((group, density)),
            _ => None,
        });
        let all = Arc::new(remote.chain([(home, local?)]).collect());
        service.map.cache_densities(&all);
        Ok(all)
    }

    /// Sends a request to other groups, a bounded number at a time. Unless `is_safe`, it hardly
    /// waits for a group that is known to be silent.
    pub(super) fn ask_groups<'a>(
        &'a self,
        groups: Vec<GroupName>,
        request: GroupSpatialRequest,
        is_safe: bool,
    ) -> impl Stream<Item = GroupOutcome> + Send + 'a {
        let requests = groups.into_iter().zip(std::iter::repeat(Arc::new(request)));
        let asked = stream::iter(requests).map(move |(group, request)| async move {
            let map = &self.call.service.map;
            let is_hasty = !is_safe && map.is_silent(&group);
            let timeout = if is_hasty { UNREACHABLE_TIMEOUT } else { RESPONSE_TIMEOUT };
            let response = self.ask_group(&group, &request, timeout).await;
            map.record_silence(&group, response.is_err());
            (group, response)
        });
        asked.buffer_unordered(GROUPS_IN_FLIGHT_MAX)
    }

    async fn ask_group(
        &self,
        group: &GroupName,
        request: &GroupSpatialRequest,
        timeout: Duration,
    ) -> Result<GroupSpatialResponse, GroupState> {
        let remote = self.call.service.writes.homes.remote().ok_or(GroupState::Unreachable)?;
        let response = remote.spatial.ask(self.call.context_within(timeout), group, request).await;
        response.map_err(|error| {
            remote.network.report_unreachable(group);
            match error {
                GroupCallError::Unreachable(_) => GroupState::Unreachable,
                GroupCallError::NoResponse(_) => GroupState::Timeout,
            }
        })
    }
}

/// Returns the positions that a client's query shows.
fn positions_of(is_safe: bool) -> Positions {
    if is_safe { Positions::LiveAndLocked } else { Positions::Live }
}

fn merge(fan_out: &mut SpatialFanOut, (group, response): GroupOutcome) -> Result<(), AreaError> {
    let page = match response {
        Ok(GroupSpatialResponse::Found(page)) => Ok(page),
        Ok(GroupSpatialResponse::TooComplex(shape)) => return Err(AreaError::TooComplex { shape }),
        Ok(GroupSpatialResponse::Counted(_) | GroupSpatialResponse::ShapeExtent(_)) => {
            Err(GroupState::Unreachable)
        }
        Err(state) => Err(state),
    };
    fan_out.on_response(group, page);
    Ok(())
}
