//! The call that has the node's replicas compared with those of the others at once.

use http::StatusCode;
use serde::Serialize;
use utoipa::ToSchema;
use warp::reply::Response;

use super::{
    openapi_parts::Unready,
    request::RestRequest,
    response,
    route::{BodyKind, RestRoute},
};

pub static REPAIR: RestRoute = RestRoute::post(&["POST /nomad/v1/repair"], BodyKind::Nothing);

/// That the comparisons have begun.
#[derive(Debug, Serialize, ToSchema)]
pub struct RepairBegun {
    /// With how many members: those that answer now.
    members: u64,
}

/// Compares this node's replicas with those of every member that answers, and repairs what differs.
///
/// The node does so of itself every `schedule.repair`. `repair` in the status shows how far it is: it is through when `ordered`
/// and `left` are 0.
#[utoipa::path(
    post, path = "/nomad/v1/repair", operation_id = "repair", tag = "node",
    responses((status = 202, description = "It has begun", body = RepairBegun), Unready)
)]
pub async fn repair(request: RestRequest) -> Response {
    request
        .respond(async |call, _| {
            let members = call.sweep().await?;
            Ok(response::json(StatusCode::ACCEPTED, &RepairBegun { members }))
        })
        .await
}
