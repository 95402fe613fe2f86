//! Endpoint that makes this node leave its group.

use http::StatusCode;
use serde::Serialize;
use utoipa::ToSchema;

use super::{
    request::{RestRequest, RestResult},
    response,
};
use crate::backend::Call;
use nomad_core::group::control::ControlRequest;

/// Confirms that the node has started to leave.
#[derive(Debug, Serialize, ToSchema)]
pub struct Leaving {
    /// The group that it is leaving.
    group: Option<String>,
}

/// Makes this node leave its group.
///
/// The response is sent once leaving has started; the node has left when `group` in its status is
/// null. It then joins no other group until it is restarted or added to one (`addPeer`,
/// `handleJoin`). Stopping a node is not leaving: it returns as the same member.
#[utoipa::path(
    post, path = "/nomad/v1/leave", operation_id = "leave", tag = "node",
    responses(
        (status = 202, description = "The node has started to leave", body = Leaving),
        (status = 412), (status = 501), (status = 503)
    )
)]
pub async fn leave(call: &mut Call, _: &RestRequest) -> RestResult {
    let group = call.backend().service.view.load().group().map(|table| table.name.clone());
    call.control(ControlRequest::Leave).await??;
    let mut response = response::ok(&Leaving { group });
    *response.status_mut() = StatusCode::ACCEPTED;
    Ok(response)
}
