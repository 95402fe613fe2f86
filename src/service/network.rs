//! A request's access to the network: the confirmed table, and read-only requests to other groups.

use std::{sync::Arc, time::Duration};

use crate::{ReadPath, ServiceCall, ServiceError, listing::visible};
use nomad_actors::rpc::group_client::{GroupService, LINK};
use nomad_core::{
    group::exclusion::Exclusion,
    home::GroupName,
    model::object::Tier,
    model::time::MonotonicUs,
    model::wire::Feature,
    network::{status::NetworkError, table::NetworkTable},
    read::group_read::{GroupReadRequest, GroupReadResponse},
    register::error::ReplicationError,
    trigger::TriggerError,
};
use nomad_runtime::RequestContext;

/// The number of other groups that one request asks concurrently.
pub(crate) const GROUPS_IN_FLIGHT_MAX: usize = 64;
/// The timeout of the check of the table with the root.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
const TABLE_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The time allowed for serving another group's request.
const SERVE_TIMEOUT_US: u64 = 3_000_000;

impl ServiceCall {
    /// Returns the request's context with a deadline of at most `timeout` from now.
    pub(crate) fn context_within(&self, timeout: Duration) -> RequestContext {
        let limit = self.service.reads.deadline_after_us(timeout.as_micros() as u64);
        let deadline = Some(self.cx.deadline.map_or(limit, |deadline| deadline.min(limit)));
        RequestContext { deadline, ..self.cx }
    }

    /// Returns the time at which a scan must end: half of the request's time is left for its last page.
    pub fn scan_end(&self) -> MonotonicUs {
        let now = self.service.system.clock.monotonic();
        now.plus_us(self.cx.deadline.map_or(u64::MAX, |deadline| deadline.since(now)) / 2)
    }

    pub(crate) fn do_all_nodes_support(&self, feature: Feature) -> bool {
        self.service.map.support_of(feature) == Some(true)
    }

    /// Like [`do_all_nodes_support`](Self::do_all_nodes_support). A node that has just started may need a moment to know.
    pub(crate) async fn await_support(&self, feature: Feature) -> Result<bool, ServiceError> {
        self.service.await_group(self.cx).await?;
        let until = self.scan_end();
        loop {
            match self.service.map.support_of(feature) {
                Some(is_supported) => return Ok(is_supported),
                None if until <= self.service.system.clock.monotonic() => {
                    return Err(NetworkError::NotJoined.into());
                }
                None => tokio::time::sleep(TABLE_POLL_INTERVAL).await,
            }
        }
    }

    /// Refuses `what` until all nodes have its feature.
    pub(crate) async fn require(&self, feature: Feature, what: &str) -> Result<(), ServiceError> {
        match self.await_support(feature).await? {
            true => Ok(()),
            false => Err(TriggerError::before_upgrade(what).into()),
        }
    }

    /// Returns a table that was current after the call began and lists the node's group, `own`
    /// (network rule 7).
    pub(crate) async fn confirm_table(&self, own: &str) -> Result<Arc<NetworkTable>, NetworkError> {
        let remote = self.service.writes.homes.remote().ok_or(NetworkError::NotJoined)?;
        let table = remote.network.confirm(self.context_within(CONFIRM_TIMEOUT)).await?;
        self.service.map.record_confirmation();
        if table.is_live(own) { Ok(table) } else { Err(NetworkError::NotJoined) }
    }

    /// Sends a request to another group. Returns `None` if it fails, and then has the group probed.
    pub(crate) async fn read_group(
        &self,
        cx: RequestContext,
        group: &GroupName,
        request: &GroupReadRequest,
    ) -> Option<GroupReadResponse> {
        let remote = self.service.writes.homes.remote()?;
        let response = remote.locations.ask(cx, group, request).await;
        if let Err(error) = &response {
            tracing::debug!(%group, %error, "a read-only request to another group failed");
            remote.network.report_unreachable(group);
        }
        response.ok()
    }
}

/// RPC handler for other groups' read-only requests.
pub struct GroupReadRpcHandler(pub ReadPath);

impl GroupService for GroupReadRpcHandler {
    type Request = GroupReadRequest;
    type Response = GroupReadResponse;

    const IS_READ_ONLY: bool = true;

    async fn serve(
        &self,
        _: GroupName,
        cx: RequestContext,
        request: GroupReadRequest,
    ) -> Result<GroupReadResponse, String> {
        let cx =
            RequestContext { deadline: Some(self.0.deadline_after_us(SERVE_TIMEOUT_US)), ..cx };
        self.0.serve(&LINK, cx, request).await.map_err(|error| error.to_string())
    }
}

impl ReadPath {
    /// Executes a request in this node's group.
    pub(crate) async fn serve(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        request: GroupReadRequest,
    ) -> Result<GroupReadResponse, ServiceError> {
        Ok(match request {
            GroupReadRequest::Replicas(id) if id.is_hidden() => {
                GroupReadResponse::Replicas(Vec::new())
            }
            GroupReadRequest::Replicas(id) => {
                GroupReadResponse::Replicas(self.replicas(cx, &id).await)
            }
            GroupReadRequest::Report(retired) => match retired {},
            GroupReadRequest::Exclusion { node, epoch } => {
                let view = self.view.load();
                let table = view.group().ok_or(ReplicationError::NotReady)?;
                GroupReadResponse::Exclusion(Exclusion::find(table, node, epoch))
            }
            GroupReadRequest::Details => {
                let mut report = self.report().await.ok_or(ReplicationError::NotReady)?;
                let details = Box::new(std::mem::take(&mut report.details));
                GroupReadResponse::Details(report, details)
            }
            GroupReadRequest::Imported => GroupReadResponse::Imported(self.imported()),
            GroupReadRequest::Summaries => GroupReadResponse::Summaries(self.summaries(cx).await),
            GroupReadRequest::Compaction(request) => {
                GroupReadResponse::Compaction(self.compact_members(cx, request).await)
            }
            GroupReadRequest::ReportProblems { prefix } => {
                GroupReadResponse::ReportProblems(self.report_problems(cx, prefix).await)
            }
            GroupReadRequest::Inspect(inspection) => {
                GroupReadResponse::Findings(Box::new(self.inspect_members(&inspection).await))
            }
            GroupReadRequest::Candidates(query) => {
                GroupReadResponse::Candidates(self.candidates(from, cx, &query).await?)
            }
            GroupReadRequest::Load { samples } => {
                GroupReadResponse::Load(self.load(samples as usize).await.map(Box::new))
            }
            GroupReadRequest::List(query) => {
                GroupReadResponse::Page(self.list(from, cx, Tier::Group, visible(query)).await?)
            }
            GroupReadRequest::Directory { network, query } => {
                GroupReadResponse::Quorum(self.list_directory(from, cx, network, query).await?)
            }
            GroupReadRequest::Objects { query, until } => {
                GroupReadResponse::Quorum(self.list_until(from, cx, visible(query), until).await?)
            }
            GroupReadRequest::Adoption { lost, after } => {
                GroupReadResponse::Adoption(self.adoption_report(from, cx, &lost, after).await?)
            }
            GroupReadRequest::Evaluate(evaluation) => {
                GroupReadResponse::Verdicts(self.evaluate(from, cx, &evaluation).await?)
            }
            GroupReadRequest::Object(id) => {
                GroupReadResponse::Object(self.read_for_other_group(cx, &id).await)
            }
        })
    }
}
