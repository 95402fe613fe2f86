//! Endpoints that take a member out of its group: this node, or a dead one.

use http::StatusCode;
use serde::Serialize;

use crate::{
    backend::Call,
    error::{ApiError, ErrorCode},
    rest::{
        parsing::json::shorten,
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::group::{control::ControlRequest, view::Liveness};

/// Confirms that the node has started to leave.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Leaving {
    /// The group that it is leaving.
    group: Option<String>,
}

/// Makes this node leave its group.
///
/// The response is sent once leaving has started; the node has left when `group` in its status is
/// null. It then joins no other group until it is restarted or added to one (`addPeer`,
/// `handleJoin`). Stopping a node is not leaving: it returns as the same member.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/leave", operation_id = "leave", tag = "node",
    responses(
        (status = 202, description = "The node has started to leave", body = Leaving),
        (status = 412), (status = 501), (status = 503)
    )
))]
pub async fn leave(call: &mut Call, _: &RestRequest) -> RestResult {
    let group = call.backend().service.view.load().group().map(|table| table.name.clone());
    call.control(ControlRequest::Leave).await??;
    let mut response = response::ok(&Leaving { group });
    *response.status_mut() = StatusCode::ACCEPTED;
    Ok(response)
}

/// Removes a dead member from this node's group.
///
/// The group copies its replicas to the other members at once, instead of after `group.removeAfter`.
/// If the node is started again, it joins as a new member.
#[cfg_attr(test, utoipa::path(
    delete, path = "/nomad/v1/members/{node}", operation_id = "removeMember", tag = "node",
    params(("node" = String, Path, description = "The member's id or peer address", min_length = 1)),
    responses(
        (status = 204, description = "The member is removed"),
        (status = 400), (status = 404), (status = 412), (status = 503), (status = 504)
    )
))]
pub async fn remove(call: &mut Call, request: &RestRequest) -> RestResult {
    let (name, view) = (request.name()?, call.backend().service.view.load_full());
    let table = view.group().ok_or_else(|| view.no_group())?;
    let Some(node) = table.find_member(&name).map(|entry| entry.member.node) else {
        let detail = format!(
            "the group {} has no member {:?}; GET /nomad/v1/groups lists the members of each group",
            table.name,
            shorten(&name)
        );
        return Err(ApiError::new(ErrorCode::NotFound, detail));
    };
    if view.observation(&node).liveness == Liveness::Alive {
        let detail = format!("{node} answers, so it is not removed; run `nomad leave` against it");
        return Err(ApiError::new(ErrorCode::FailedPrecondition, detail));
    }
    call.control(ControlRequest::RemovePeer { name: node.to_string() }).await??;
    Ok(response::empty(StatusCode::NO_CONTENT))
}
