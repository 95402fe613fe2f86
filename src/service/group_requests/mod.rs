//! Serves a read-only request to this node's whole group, from another group or from a local call.

pub(crate) mod load;
pub(crate) mod members;

use std::sync::Arc;

use self::load::LoadEstimator;
use crate::{
    error::ServiceError,
    reads::{ReadPath, group_list::visible},
};
use nomad_actors::{
    replica_reader::EdgeHooks,
    rpc::group_client::{GroupService, LINK},
};
use nomad_core::{
    group::exclusion::Exclusion,
    home::GroupName,
    read::group_read::{GroupReadRequest, GroupReadResponse},
    register::error::ReplicationError,
};
use nomad_runtime::RequestContext;

/// The time allowed for serving another group's request.
const SERVE_TIMEOUT_US: u64 = 3_000_000;

/// Cheap to clone. It is also the RPC handler for other groups.
#[derive(Clone)]
pub struct GroupRequests {
    pub(crate) reads: ReadPath,
    pub load: LoadEstimator,
    pub edge: Arc<EdgeHooks>,
}

impl GroupService for GroupRequests {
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
            RequestContext { deadline: Some(self.reads.deadline_after_us(SERVE_TIMEOUT_US)), ..cx };
        self.execute(&LINK, cx, request).await.map_err(|error| error.to_string())
    }
}

impl GroupRequests {
    /// Executes a request in this node's group.
    pub(crate) async fn execute(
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
                GroupReadResponse::Replicas(self.reads.replicas(cx, &id).await)
            }
            GroupReadRequest::Report(retired) => match retired {},
            GroupReadRequest::Exclusion { node, epoch } => {
                let view = self.reads.view.load();
                let table = view.group().ok_or(ReplicationError::NotReady)?;
                GroupReadResponse::Exclusion(Exclusion::find(table, node, epoch))
            }
            GroupReadRequest::Details => {
                let mut report = self.load.report().await.ok_or(ReplicationError::NotReady)?;
                let details = Box::new(std::mem::take(&mut report.details));
                GroupReadResponse::Details(report, details)
            }
            GroupReadRequest::Imported => GroupReadResponse::Imported(self.load.imported()),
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
                GroupReadResponse::Candidates(self.reads.candidates(from, cx, &query).await?)
            }
            GroupReadRequest::Load { samples } => {
                GroupReadResponse::Load(self.load.load(samples as usize).await.map(Box::new))
            }
            GroupReadRequest::List(query) => {
                GroupReadResponse::Page(self.reads.list(from, cx, visible(query)).await?)
            }
            GroupReadRequest::Directory { network, query } => GroupReadResponse::Quorum(
                self.reads.list_directory(from, cx, network, query).await?,
            ),
            GroupReadRequest::Objects { query, until } => GroupReadResponse::Quorum(
                self.reads.list_until(from, cx, visible(query), until).await?,
            ),
            GroupReadRequest::Adoption { lost, after } => GroupReadResponse::Adoption(
                self.reads.adoption_report(from, cx, &lost, after).await?,
            ),
            GroupReadRequest::Evaluate(evaluation) => {
                GroupReadResponse::Verdicts(self.reads.evaluate(from, cx, &evaluation).await?)
            }
            GroupReadRequest::Object(id) => {
                GroupReadResponse::Object(self.reads.read_for_other_group(cx, &id).await)
            }
        })
    }
}
