//! Endpoints for status, liveness, readiness and metrics.

use http::{HeaderValue, header};
use serde::Serialize;
use warp::reply::Response;

#[cfg(test)]
use crate::status::NodeStatus;
use crate::{
    backend::Call,
    error::{ApiError, ErrorCode},
    rest::{
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::model::node_id::NodeId;

/// The response to a liveness probe.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Health {
    /// `UP`.
    status: &'static str,
    /// The node's id.
    node_id: String,
}

/// The response to a readiness probe.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Ready {
    /// Always true; a node that is not ready returns 503.
    ready: bool,
}

/// Liveness probe, the same as `/healthz`.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/storage/get/health", operation_id = "storageHealth", tag = "storage",
    responses((status = 200, description = "The node is alive", body = Health))
))]
pub async fn storage_health(_: &mut Call, request: &RestRequest) -> RestResult {
    Ok(health(request))
}

/// Liveness probe: succeeds while the process is running.
#[cfg_attr(test, utoipa::path(
    get, path = "/healthz", operation_id = "healthz", tag = "node",
    responses((status = 200, description = "The node is alive", body = Health))
))]
pub async fn healthz(request: &RestRequest) -> RestResult {
    Ok(health(request))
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
///
/// With the query `indexes=true`, the node must also have loaded its indexes of positions and shapes.
/// Other parameters are ignored.
#[cfg_attr(test, utoipa::path(
    get, path = "/readyz", operation_id = "readyz", tag = "node",
    responses((status = 200, description = "The node is ready", body = Ready), (status = 400), (status = 503))
))]
pub async fn readyz(request: &RestRequest) -> RestResult {
    let needs_indexes = request.query_flag("indexes")? == Some(true);
    match request.backend().unready_reason() {
        None if needs_indexes && !request.backend().service.reads.has_indexes() => {
            Err(ApiError::new(
                ErrorCode::Unavailable,
                "the node is loading its indexes of positions and shapes",
            ))
        }
        None => Ok(response::ok(&Ready { ready: true })),
        Some(reason) => Err(ApiError::new(ErrorCode::Unavailable, reason)),
    }
}

/// Returns the status of this node.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/status", operation_id = "status", tag = "node",
    responses((status = 200, description = "The node", body = NodeStatus))
))]
pub async fn status(_: &mut Call, request: &RestRequest) -> RestResult {
    Ok(response::ok(&request.backend().status()))
}

/// Returns the node's metrics for Prometheus.
#[cfg_attr(test, utoipa::path(
    get, path = "/metrics", operation_id = "metrics", tag = "node",
    responses((status = 200, description = "The metrics", body = String,
               content_type = "application/openmetrics-text"))
))]
pub async fn metrics(request: &RestRequest) -> RestResult {
    let mut response = Response::new(request.backend().metrics.encode().into());
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    Ok(response)
}
