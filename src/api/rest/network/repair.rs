//! Endpoint that starts anti-entropy repair on demand.

use http::StatusCode;
use serde::Serialize;

use crate::{
    backend::Call,
    rest::{
        request::{RestRequest, RestResult},
        response,
    },
};

/// Confirms that repair has started.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RepairBegun {
    /// Number of members to compare with: those currently reachable.
    members: u64,
}

/// Starts anti-entropy: compares this node's replicas with every reachable member and repairs the
/// differences.
///
/// The node also does this every `schedule.repair`. `repair` in the status shows the progress: it
/// is done when `ordered` and `left` are 0.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/repair", operation_id = "repair", tag = "node",
    responses((status = 202, description = "Repair has started", body = RepairBegun), (status = 503))
))]
pub async fn repair(call: &mut Call, _: &RestRequest) -> RestResult {
    let members = call.sweep().await?;
    Ok(response::json(StatusCode::ACCEPTED, &RepairBegun { members }))
}
