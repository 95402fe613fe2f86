//! Collects the candidates of a search from a quorum in each group (history rule 14).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use tokio::sync::SetOnce;

use crate::{
    HistoryCall, ListingError, ReadPath, ServiceError, listing::PAGE_TIMEOUT,
    reads::GROUPS_IN_FLIGHT_MAX,
};
use nomad_actors::messages::replica_reader::ReplicaReaderMsg;
use nomad_core::{
    group::view::{Liveness, View},
    history_jobs::search::{CandidatePage, CandidateQuery, Search},
    home::GroupName,
    model::node_id::NodeId,
    read::{
        group_read::{GroupReadRequest, GroupReadResponse},
        listing::{ListingRequest, ListingResponse},
    },
    register::error::{ReplicationError, ensure_member, ensure_serving},
    spatial::covers_all_writes,
    trigger::TriggerError,
};
use nomad_runtime::RequestContext;

const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The members beyond a quorum are asked only after this time, or after a failure.
const SPARE_DELAY: Duration = Duration::from_millis(200);
/// With more groups, asking them all costs more than reading one subject's absent hours.
const ONE_SUBJECT_GROUPS_MAX: usize = 8;
/// A group that is down may have none of that subject's hours, and must not use up the search's time.
const ONE_SUBJECT_TIMEOUT: Duration = Duration::from_millis(500);

impl ReadPath {
    /// Unites the pages of the first members that include one of every write quorum. Returns `None` if those lack only their indexes.
    pub(crate) async fn candidates(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        query: &CandidateQuery,
    ) -> Result<Option<CandidatePage>, ServiceError> {
        if !query.is_valid() {
            return Err(TriggerError::invalid("query", "exceeds a limit").into());
        }
        let view = self.view.load_full();
        let Some(table) = view.group() else { return Err(ReplicationError::NotReady.into()) };
        let request =
            ListingRequest::Candidates { group: table.name.clone(), query: query.clone() };
        let mut members = Vec::from_iter(table.entries.keys().copied());
        // The nearest successors come first, so that all members get the same load.
        let this = view.this.node;
        members
            .sort_by_key(|node| (view.observation(node).liveness != Liveness::Alive, *node < this));
        let needs_spares = SetOnce::new();
        let mut asked = BTreeSet::new();
        let ask = |node| {
            let is_spare = covers_all_writes(table.configuration(), &asked);
            asked.insert(node);
            let (view, request, needs_spares) = (&view, &request, &needs_spares);
            async move {
                if is_spare {
                    let _ = tokio::time::timeout(SPARE_DELAY, needs_spares.wait()).await;
                }
                self.member_candidates(from, cx, view, node, request).await
            }
        };
        let mut responses = stream::FuturesUnordered::from_iter(members.into_iter().map(ask));
        let mut whole = CandidatePage::default();
        let mut responded = BTreeSet::new();
        let mut is_indexing = false;
        while let Some((node, response)) = responses.next().await {
            let page = match response {
                Some(ListingResponse::Candidates(page)) => {
                    is_indexing |= page.is_none();
                    page
                }
                _ => None,
            };
            if page.is_some_and(|page| whole.unite(page, query)) {
                responded.insert(node);
            } else {
                let _ = needs_spares.set(());
            }
            if covers_all_writes(table.configuration(), &responded) {
                // Members that have changed meanwhile may have passed their objects on.
                let current = self.view.load();
                ensure_member(&current, &table.name)?;
                let is_unchanged = current.group().is_some_and(|it| it.epoch() == table.epoch());
                return if is_unchanged {
                    Ok(Some(whole))
                } else {
                    Err(ListingError::TableChanged.into())
                };
            }
        }
        let too_few = ReplicationError::TooFewMembers {
            responded: responded.len(),
            members: table.entries.len(),
        };
        if is_indexing { Ok(None) } else { Err(too_few.into()) }
    }

    /// Asks a member, which may be this node.
    async fn member_candidates(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        view: &View,
        node: NodeId,
        request: &ListingRequest,
    ) -> (NodeId, Option<ListingResponse>) {
        match request {
            ListingRequest::Candidates { query, .. } if node == view.this.node => {
                let make =
                    |reply| ReplicaReaderMsg::Candidates { query: query.clone().into(), reply };
                let own = self.actor.ask(from, cx, make).await;
                (node, own.ok().and_then(Result::ok).map(ListingResponse::Candidates))
            }
            _ => self.ask_member(cx, view, node, request).await,
        }
    }
}

impl HistoryCall<'_> {
    /// Returns the united pages of all groups. It repeats an attempt that a later one may complete, for half of the remaining time.
    pub(super) async fn candidates(
        &self,
        query: &CandidateQuery,
    ) -> Result<CandidatePage, ServiceError> {
        let until = self.call.scan_end();
        loop {
            match self.try_candidates(query).await {
                Err(ServiceError::Listing(
                    ListingError::Indexing { .. } | ListingError::TableChanged,
                )) if self.call.service.system.clock.monotonic() < until => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                page => return page.map_err(|error| self.call.service.with_outage(error)),
            }
        }
    }

    /// For a single subject, the indexes only save reads. So the search does without them if they fail.
    pub(super) async fn candidates_of_one(
        &self,
        search: &Search,
        query: &CandidateQuery,
    ) -> CandidatePage {
        let groups =
            self.call.service.map.network().table.as_ref().map_or(1, |it| it.live_groups().count());
        if search.has_calendars
            && groups <= ONE_SUBJECT_GROUPS_MAX
            && let Ok(Ok(page)) =
                tokio::time::timeout(ONE_SUBJECT_TIMEOUT, self.try_candidates(query)).await
        {
            return page;
        }
        CandidatePage::of_one(query)
    }

    async fn try_candidates(&self, query: &CandidateQuery) -> Result<CandidatePage, ServiceError> {
        let view = self.call.service.view.load_full();
        ensure_serving(&view)?;
        let own: GroupName = view.group().map_or("", |table| &*table.name).into();
        if !view.is_federated() {
            let page =
                self.call.service.reads.candidates(self.call.from, self.call.cx, query).await?;
            return match page {
                _ if self.call.service.view.load().is_federated() => {
                    Err(ListingError::TableChanged.into())
                }
                Some(page) => Ok(page),
                None => Err(ListingError::Indexing { groups: vec![own] }.into()),
            };
        }
        let table = self.call.confirm_table(&own).await?;
        // The objects of a lost group are in no group yet.
        if table.is_adopting() {
            return Err(ServiceError::Adopting);
        }
        let clock = &self.call.service.system.clock;
        let start = clock.monotonic();
        let page = self
            .collect_candidates(
                &own,
                table.live_groups().map(|(group, _)| group.clone()).collect(),
                query,
            )
            .await;
        let elapsed_us = clock.monotonic().since(start);
        // A group that has joined meanwhile may have received objects, and one that has ended does not respond.
        let confirmed = self.call.confirm_table(&own).await?;
        let are_same = confirmed
            .live_groups()
            .map(|(group, _)| group)
            .eq(table.live_groups().map(|(group, _)| group));
        match page {
            Ok(page) if are_same && page.covers_transfers(elapsed_us) => Ok(page),
            Err(error) if are_same => Err(error),
            _ => Err(ListingError::TableChanged.into()),
        }
    }

    async fn collect_candidates(
        &self,
        own: &GroupName,
        groups: Vec<GroupName>,
        query: &CandidateQuery,
    ) -> Result<CandidatePage, ServiceError> {
        let request = &GroupReadRequest::Candidates(query.clone());
        let ask = |group: GroupName| async move {
            let cx = self.call.context_within(PAGE_TIMEOUT);
            let response = match group == *own {
                true => self
                    .call
                    .service
                    .group
                    .execute(self.call.from, cx, request.clone())
                    .await
                    .map(Some),
                false => Ok(self.call.read_group(cx, &group, request).await),
            };
            (group, response)
        };
        let mut responses = stream::iter(Vec::from_iter(groups.into_iter().map(ask)))
            .buffer_unordered(GROUPS_IN_FLIGHT_MAX);
        let mut whole = CandidatePage::default();
        let mut unreachable = Vec::new();
        let mut indexing = Vec::new();
        while let Some((group, response)) = responses.next().await {
            match response? {
                Some(GroupReadResponse::Candidates(None)) => indexing.push(group),
                Some(GroupReadResponse::Candidates(Some(page))) => {
                    unreachable.extend((!whole.unite(page, query)).then_some(group))
                }
                _ => unreachable.push(group),
            }
        }
        unreachable.sort_unstable();
        indexing.sort_unstable();
        match (unreachable.is_empty(), indexing.is_empty()) {
            (false, _) => Err(ListingError::Unreachable { groups: unreachable }.into()),
            (true, false) => Err(ListingError::Indexing { groups: indexing }.into()),
            (true, true) => Ok(whole),
        }
    }
}
