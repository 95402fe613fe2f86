//! What the node tells of itself: status, groups, health, readiness, figures.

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

/// That the node is alive.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Health {
    /// `UP`.
    status: &'static str,
    /// The node's id.
    node_id: String,
}

/// That the node takes requests.
#[derive(Debug, Serialize, ToSchema)]
pub struct Ready {
    /// Always true; a node that is not ready answers 503.
    ready: bool,
}

/// Groups.
#[derive(Debug, Serialize, ToSchema)]
pub struct Groups {
    /// The groups that this node knows.
    groups: Vec<GroupSummary>,
}

/// A group.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupSummary {
    /// Its name.
    name: String,
    /// The id of its super-peer; null during an election.
    super_peer: Option<String>,
    /// How many members it has.
    members: u32,
    /// How many it may have.
    capacity: u32,
    /// The number of its configuration.
    epoch: u64,
    /// Where its super-peer stands.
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
    /// The node's own group, as it knows it best, and then those that it has heard of, nearest first.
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

/// Tells that the node is alive, as older clients ask.
#[utoipa::path(
    get, path = "/nomad/storage/get/health", operation_id = "storageHealth", tag = "storage",
    responses((status = 200, description = "It is alive", body = Health))
)]
pub async fn storage_health(request: RestRequest) -> Response {
    request.respond(async |_, request| Ok(health(request))).await
}

/// Tells that the process is alive.
#[utoipa::path(
    get, path = "/healthz", operation_id = "healthz", tag = "node",
    responses((status = 200, description = "It is alive", body = Health))
)]
pub async fn healthz(request: RestRequest) -> Response {
    request.respond_untraced(Ok(health(&request)))
}

fn health(request: &RestRequest) -> Response {
    alive(request.backend().service.view.load().this.node)
}

/// Says that a node is alive.
pub fn alive(node: NodeId) -> Response {
    response::ok(&Health { status: "UP", node_id: node.to_string() })
}

/// Tells whether the node takes requests, and if not, why.
///
/// It does once it has started and is in a group, until it stops or leaves. A new member waits, ten seconds at most, until as
/// many members vote as can: before that, the loss of one could stop the group. A group that elects, or that has no majority,
/// still takes reads and writes in fast mode, so its members are ready.
#[utoipa::path(
    get, path = "/readyz", operation_id = "readyz", tag = "node",
    responses((status = 200, description = "It takes requests", body = Ready), Unready)
)]
pub async fn readyz(request: RestRequest) -> Response {
    let result = match request.backend().unready_reason() {
        None => Ok(response::ok(&Ready { ready: true })),
        Some(reason) => Err(ApiError::new(ErrorCode::Unavailable, reason)),
    };
    request.respond_untraced(result)
}

/// Describes this node.
#[utoipa::path(
    get, path = "/nomad/v1/status", operation_id = "status", tag = "node",
    responses((status = 200, description = "The node", body = NodeStatus))
)]
pub async fn status(request: RestRequest) -> Response {
    request.respond(async |_, request| Ok(response::ok(&request.backend().status()))).await
}

/// Lists the groups that this node knows: its own first, then those whose super-peers it has heard of lately.
#[utoipa::path(
    get, path = "/nomad/v1/groups", operation_id = "listGroups", tag = "node",
    responses((status = 200, description = "The groups", body = Groups))
)]
pub async fn groups(request: RestRequest) -> Response {
    request.respond(async |_, request| Ok(response::ok(&Groups::known(request.backend())))).await
}

/// Shows one group, as a list of one.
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
        let detail = format!(
            "this node knows no group {name:?}; GET /nomad/v1/groups lists those that it does"
        );
        return Err(ApiError::new(ErrorCode::NotFound, detail));
    }
    Ok(response::ok(&known))
}

/// Shows the node's figures for Prometheus.
#[utoipa::path(
    get, path = "/metrics", operation_id = "metrics", tag = "node",
    responses((status = 200, description = "The figures", body = String,
               content_type = "application/openmetrics-text"))
)]
pub async fn metrics(request: RestRequest) -> Response {
    let mut response = Response::new(request.backend().metrics.encode().into());
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    request.respond_untraced(Ok(response))
}
