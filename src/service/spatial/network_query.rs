//! Spatial queries over all groups: fans out to the groups that may have matching objects, and
//! merges their responses into one page.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};

use crate::{DurabilityScope, ReadPath, ServiceCall, ServiceError};
use nomad_actors::rpc::group_client::{GroupCallError, GroupService};
use nomad_core::{
    group::RetrievalMode,
    home::GroupName,
    model::{time::MonotonicUs, trace::TraceContext},
    register::error,
    spatial::{
        Density, FanOutResult, GroupSpatialRequest, GroupSpatialResponse, GroupState,
        PartialSpatialPage, PlacedObject, Rank, SPATIAL_PAGE_MAX, SpatialFanOut, SpatialQuery,
    },
};
use nomad_runtime::RequestContext;

/// The timeout of a request to another group.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout in mode `fast` for a group that recently failed to respond or is no longer
/// advertised.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_millis(250);
/// The maximum number of other groups in a density count.
const COUNTED_GROUPS_MAX: usize = 64;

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
    /// The age of the oldest group advertisement known to this node. The groups to query are chosen
    /// by their advertisements.
    pub directory_age_ms: u64,
}

/// Object counts by position, for each group.
pub type Densities = BTreeMap<GroupName, Density>;

/// RPC handler for other groups' spatial queries.
pub struct SpatialRpcHandler {
    reads: ReadPath,
    from: Arc<str>,
}

impl SpatialRpcHandler {
    pub fn new(reads: ReadPath) -> Self {
        Self { reads, from: "link".into() }
    }
}

impl GroupService for SpatialRpcHandler {
    type Request = GroupSpatialRequest;
    type Response = GroupSpatialResponse;

    fn serve(
        &self,
        _: GroupName,
        trace: TraceContext,
        request: GroupSpatialRequest,
    ) -> BoxFuture<'static, Result<GroupSpatialResponse, String>> {
        let (reads, from) = (self.reads.clone(), Arc::clone(&self.from));
        async move {
            let deadline = Some(reads.deadline_after_us(RESPONSE_TIMEOUT.as_micros() as u64));
            let cx = RequestContext { trace, deadline };
            let (query, is_safe) = match request {
                GroupSpatialRequest::Find { query, is_safe } => (query, is_safe),
                GroupSpatialRequest::Count => {
                    let counted = reads.density(&from, cx).await;
                    return counted
                        .map(GroupSpatialResponse::Counted)
                        .map_err(|error| error.to_string());
                }
            };
            let query = SpatialQuery { limit: query.limit.min(SPATIAL_PAGE_MAX), ..query };
            let mode = if is_safe { RetrievalMode::Safe } else { RetrievalMode::Fast };
            let found = reads.query_spatial(&from, cx, query, mode).await;
            let found = found.map_err(|error| error.to_string())?;
            let is_complete = found.missing.is_none();
            Ok(GroupSpatialResponse::Found(PartialSpatialPage { page: found.page, is_complete }))
        }
        .boxed()
    }
}

impl ServiceCall {
    /// Finds objects by position across all groups: at most the query's `limit`, capped at
    /// `limits.pageSize`. `partial` says whether an incomplete result is acceptable; by default it
    /// is, unless the mode is `safe`.
    ///
    /// # Errors
    /// Fails if the result is incomplete and that is not acceptable.
    pub async fn find_spatial(
        &mut self,
        mut query: SpatialQuery,
        mode: Option<RetrievalMode>,
        partial: Option<bool>,
    ) -> Result<SpatialResult, ServiceError> {
        let service = Arc::clone(&self.service);
        query.limit = query.limit.min(service.limits.page_size).min(SPATIAL_PAGE_MAX);
        let (mode, home, is_federated, world): (_, GroupName, _, _) = {
            let view = service.view.load();
            error::ensure_serving(&view)?;
            let home = view.group().map_or("", |table| &*table.name).into();
            let mode = mode.unwrap_or(view.settings.retrieval_mode);
            (mode, home, view.is_federated(), view.world)
        };
        let is_safe = mode == RetrievalMode::Safe;
        let known = if is_federated { service.map.known() } else { Arc::default() };
        let others: Vec<_> =
            known.groups.iter().filter(|(group, _)| !self.has_ended(group)).collect();
        let extents = others.iter().map(|(group, known)| (Arc::clone(group), known.extent));
        let mut search = SpatialFanOut::new(query.clone(), world, extents, is_safe);
        let request = GroupSpatialRequest::Find { query: query.clone(), is_safe };
        let now = service.system.clock.monotonic();
        let until = now.plus_us(RESPONSE_TIMEOUT.as_micros() as u64);
        let until = self.cx.deadline.map_or(until, |deadline| deadline.min(until));
        let ask = async |groups: Vec<GroupName>| {
            let asked = groups.into_iter().map(async |group| {
                let is_lost = known.groups.get(&group).is_some_and(|known| !known.is_advertised);
                let is_gone = !is_safe && (is_lost || service.map.was_silent(&group));
                let soon = service.reads.deadline_after_us(UNREACHABLE_TIMEOUT.as_micros() as u64);
                let until = if is_gone { until.min(soon) } else { until };
                let results = match self.ask_group(&group, &request, until).await {
                    Ok(GroupSpatialResponse::Found(page)) => Ok(page),
                    Ok(GroupSpatialResponse::Counted(_)) => Err(GroupState::Unreachable),
                    Err(_) if is_lost => Err(GroupState::Lost),
                    Err(state) => Err(state),
                };
                service.map.record_silence(&group, results.is_err());
                (group, results)
            });
            join_all(asked).await
        };
        let first = search.next_groups();
        let local = service.reads.query_spatial(self.from, self.cx, query, mode);
        let (local, mut results) = futures::join!(local, ask(first));
        let local = local?;
        let mut missing = local.missing;
        let page = PartialSpatialPage { page: local.page, is_complete: missing.is_none() };
        search.on_response(home, Ok(page));
        loop {
            results.into_iter().for_each(|(group, page)| search.on_response(group, page));
            let next = search.next_groups();
            if next.is_empty() {
                break;
            }
            results = ask(next).await;
        }
        let silent =
            search.incomplete_groups().map(|group| &**group).collect::<Vec<_>>().join(", ");
        if !silent.is_empty() {
            missing.get_or_insert(ServiceError::SilentGroups(silent));
        } else if search.exceeds_fan_out() {
            missing.get_or_insert(ServiceError::ManyGroups);
        }
        if let Some(missing) = missing.filter(|_| !partial.unwrap_or(!is_safe)) {
            return Err(missing);
        }
        let FanOutResult { items, next, is_complete, groups } = search.finish();
        self.scope =
            if is_safe && is_complete { DurabilityScope::Quorum } else { DurabilityScope::Local };
        let groups = groups.into_iter().map(|(group, state)| (group, state.as_str())).collect();
        let ages = others.iter().map(|(_, known)| now.since(known.received_at));
        let directory_age_ms = ages.max().unwrap_or(0) / 1_000;
        Ok(SpatialResult { items, next, is_complete, groups, directory_age_ms })
    }

    /// Counts each group's objects by position, omitting groups that do not respond. The counts are
    /// approximate while objects move. Fails only if this node itself cannot count.
    pub async fn densities(&mut self) -> Result<Arc<Densities>, ServiceError> {
        let service = Arc::clone(&self.service);
        let (home, is_federated): (GroupName, _) = {
            let view = service.view.load();
            error::ensure_serving(&view)?;
            (view.group().map_or("", |table| &*table.name).into(), view.is_federated())
        };
        if let Some(counted) = service.map.cached_densities() {
            return Ok(counted);
        }
        let known = if is_federated { service.map.known() } else { Arc::default() };
        let until = service.reads.deadline_after_us(RESPONSE_TIMEOUT.as_micros() as u64);
        let asked = known.groups.keys().take(COUNTED_GROUPS_MAX).map(async |group| {
            match self.ask_group(group, &GroupSpatialRequest::Count, until).await {
                Ok(GroupSpatialResponse::Counted(density)) => Some((Arc::clone(group), density)),
                _ => None,
            }
        });
        let local = service.reads.density(self.from, self.cx);
        let (local, remote) = futures::join!(local, join_all(asked));
        let own = (home, local?);
        let all = Arc::new(remote.into_iter().flatten().chain([own]).collect());
        service.map.cache_densities(&all);
        Ok(all)
    }

    /// Returns whether a group has ended, and so has no objects.
    fn has_ended(&self, group: &str) -> bool {
        self.service.writes.homes.has_ended(group)
    }

    /// Sends a spatial request to another group.
    async fn ask_group(
        &self,
        group: &GroupName,
        request: &GroupSpatialRequest,
        until: MonotonicUs,
    ) -> Result<GroupSpatialResponse, GroupState> {
        let client = self.service.writes.homes.spatial_client().ok_or(GroupState::Unreachable)?;
        let cx = RequestContext { deadline: Some(until), ..self.cx };
        client.ask(cx, group, request).await.map_err(|silence| match silence {
            GroupCallError::Unreachable(_) => GroupState::Unreachable,
            GroupCallError::NoResponse(_) => GroupState::Timeout,
        })
    }
}
