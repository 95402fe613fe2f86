//! Endpoints for status, known groups, liveness, readiness and metrics.

use http::{HeaderValue, header};
use serde::Serialize;
use utoipa::ToSchema;
use warp::reply::Response;

use super::{
    openapi_parts::{BadInput, Missing, Unready},
    request::{RestRequest, RestResult},
    response,
    route::RestRoute,
};
use crate::{
    backend::Backend,
    error::{ApiError, ErrorCode},
    status::{NodeStatus, PositionStatus},
};
use nomad_core::{
    group::{advert::GroupAdvert, table::GroupTable, view::View},
    model::node_id::NodeId,
};

pub static STORAGE_HEALTH: RestRoute =
    RestRoute::get(&["GET /nomad/storage/get/health"]).with_any_query();
pub static STATUS: RestRoute = RestRoute::get(&["GET /nomad/v1/status"]);
pub static GROUPS: RestRoute = RestRoute::get(&["GET /nomad/v1/groups"]);
pub static GROUP: RestRoute =
    RestRoute::get(&["GET /nomad/v1/groups/{name}"]).except_suffixes(&["/adopt"]);
pub static HEALTHZ: RestRoute = RestRoute::get(&["GET /healthz"]).with_any_query();
pub static READYZ: RestRoute = RestRoute::get(&["GET /readyz"]).with_any_query();
pub static METRICS: RestRoute = RestRoute::get(&["GET /metrics"]).with_any_query();

/// The response to a liveness probe.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Health {
    /// `UP`.
    status: &'static str,
    /// The node's id.
    node_id: String,
}

/// The response to a readiness probe.
#[derive(Debug, Serialize, ToSchema)]
pub struct Ready {
    /// Always true; a node that is not ready returns 503.
    ready: bool,
}

/// A list of groups.
#[derive(Debug, Serialize, ToSchema)]
pub struct Groups {
    /// The groups that this node knows.
    groups: Vec<GroupSummary>,
}

/// A group.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupSummary {
    /// The group's name.
    name: String,
    /// The id of its super-peer; null during an election.
    super_peer: Option<String>,
    /// Number of members.
    members: u32,
    /// Maximum number of members.
    capacity: u32,
    /// The epoch of its configuration.
    epoch: u64,
    /// Its site: the position of its super-peer.
    site: PositionStatus,
}

impl GroupSummary {
    fn own(view: &View, table: &GroupTable) -> Self {
        Self {
            name: table.name.clone(),
            super_peer: view.super_peer.map(|node| node.to_string()),
            members: table.count(),
            capacity: table.capacity,
            epoch: table.epoch(),
            site: PositionStatus::of(table.site),
        }
    }

    fn from_advert(advert: GroupAdvert) -> Self {
        Self {
            name: advert.group,
            super_peer: Some(advert.super_peer.to_string()),
            members: advert.members,
            capacity: advert.capacity,
            epoch: advert.epoch,
            site: PositionStatus::of(advert.site),
        }
    }
}

impl Groups {
    /// Lists this node's group from the local view, then the advertised groups, nearest first.
    fn known(backend: &Backend) -> Self {
        let view = backend.service.view.load();
        let own = view.group();
        let others = (backend.network.known_groups)(view.this.position);
        let others =
            others.into_iter().filter(|advert| own.is_none_or(|own| own.name != advert.group));
        let groups = own.map(|table| GroupSummary::own(&view, table)).into_iter();
        Self { groups: groups.chain(others.map(GroupSummary::from_advert)).collect() }
    }
}

/// Liveness probe for older clients.
#[utoipa::path(
    get, path = "/nomad/storage/get/health", operation_id = "storageHealth", tag = "storage",
    responses((status = 200, description = "The node is alive", body = Health))
)]
pub async fn storage_health(request: RestRequest) -> Response {
    request.respond(async |_, request| Ok(health(request))).await
}

/// Liveness probe: succeeds while the process is running.
#[utoipa::path(
    get, path = "/healthz", operation_id = "healthz", tag = "node",
    responses((status = 200, description = "The node is alive", body = Health))
)]
pub async fn healthz(request: RestRequest) -> Response {
    request.respond_untraced(Ok(health(&request)))
}

fn health(request: &RestRequest) -> Response {
    alive(request.backend().service.view.load().this.node)
}

/// Builds the response to a liveness probe.
pub fn alive(node: NodeId) -> Response {
    response::ok(&Health { status: "UP", node_id: node.to_string() })
}

/// Readiness probe: reports whether the node accepts requests, and if not, why.
///
/// A node is ready once it has started and is in a group, until it stops or leaves. A new member
/// first waits up to ten seconds for the group to have all the voters it can, because until then
/// one failure could stop the group. A group that is electing or has no majority still serves fast
/// reads and writes, so its members are ready.
#[utoipa::path(
    get, path = "/readyz", operation_id = "readyz", tag = "node",
    responses((status = 200, description = "The node is ready", body = Ready), Unready)
)]
pub async fn readyz(request: RestRequest) -> Response {
    let result = match request.backend().unready_reason() {
        None => Ok(response::ok(&Ready { ready: true })),
        Some(reason) => Err(ApiError::new(ErrorCode::Unavailable, reason)),
    };
    request.respond_untraced(result)
}

/// Returns the status of this node.
#[utoipa::path(
    get, path = "/nomad/v1/status", operation_id = "status", tag = "node",
    responses((status = 200, description = "The node", body = NodeStatus))
)]
pub async fn status(request: RestRequest) -> Response {
    request.respond(async |_, request| Ok(response::ok(&request.backend().status()))).await
}

/// Lists the groups that this node knows: its own first, then those advertised recently.
#[utoipa::path(
    get, path = "/nomad/v1/groups", operation_id = "listGroups", tag = "node",
    responses((status = 200, description = "The groups", body = Groups))
)]
pub async fn groups(request: RestRequest) -> Response {
    request.respond(async |_, request| Ok(response::ok(&Groups::known(request.backend())))).await
}

/// Returns one group, as a list with one element.
#[utoipa::path(
    get, path = "/nomad/v1/groups/{name}", operation_id = "getGroup", tag = "node",
    params(("name" = String, Path, description = "The group's name", min_length = 1)),
    responses((status = 200, description = "The group", body = Groups), BadInput, Missing)
)]
pub async fn group(request: RestRequest) -> Response {
    request.respond(async |_, request| find_group(request)).await
}

fn find_group(request: &RestRequest) -> RestResult {
    let name = request.name()?;
    let mut known = Groups::known(request.backend());
    known.groups.retain(|group| group.name == *name);
    if known.groups.is_empty() {
        let name = super::json::shorten(&name);
        let detail =
            format!("this node knows no group {name:?}; GET /nomad/v1/groups lists the known ones");
        return Err(ApiError::new(ErrorCode::NotFound, detail));
    }
    Ok(response::ok(&known))
}

/// Returns the node's metrics for Prometheus.
#[utoipa::path(
    get, path = "/metrics", operation_id = "metrics", tag = "node",
    responses((status = 200, description = "The metrics", body = String,
               content_type = "application/openmetrics-text"))
)]
pub async fn metrics(request: RestRequest) -> Response {
    let mut response = Response::new(request.backend().metrics.encode().into());
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    request.respond_untraced(Ok(response))
}
