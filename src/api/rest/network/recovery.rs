//! Endpoints for the steps that a group leaves to its operator where `group.quorumLossGrace` is `never`.

use http::StatusCode;

use crate::{
    backend::Call,
    error::{ApiError, ErrorCode},
    rest::{
        parsing::fields::parameters,
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::group::control::ControlRequest;

parameters! {
    /// The members that a recovery gives up.
    pub struct RecoverQuery in Query {
        /// The ids of the lost members, separated by commas.
        #[cfg_attr(test, param(required = true, min_length = 1))]
        "lost" => lost: Option<String> = query,
    }
}

/// Lets this node start a new network.
///
/// A node that reaches no group waits for this call if a bootstrap address has not answered,
/// if its data directory has belonged to a network, or with `bootstrap.requireInit`.
/// The call has no effect on a node that has a group or finds one, and a restart cancels it. The status shows when the node has a group.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/init", operation_id = "initNetwork", tag = "node",
    responses((status = 204, description = "The node has a group, or will have one after its next search"), (status = 503))
))]
pub async fn init(call: &mut Call, _: &RestRequest) -> RestResult {
    call.control(ControlRequest::Init).await??;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Lets this node continue after a reboot, without the members that it cannot reach.
///
/// Those members could have proved that its data directory is an old copy. If it is one, acknowledged writes may be lost.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/confirm-restart", operation_id = "confirmRestart", tag = "node",
    responses((status = 204, description = "The node no longer waits for those members"), (status = 503))
))]
pub async fn confirm_restart(call: &mut Call, _: &RestRequest) -> RestResult {
    call.control(ControlRequest::ConfirmRestart).await??;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Recovers this node's group from members that are lost for good.
///
/// The group continues without them, even if they were its majority. An object that has lost the majority of its replicas gets
/// the newest remaining value, which may lack acknowledged writes. This cannot be undone. All other members must respond, and
/// none of the lost ones. The recovery has ended when `change` in the status is null.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/recover", operation_id = "recoverGroup", tag = "node",
    params(RecoverQuery),
    responses(
        (status = 204, description = "The recovery has begun"),
        (status = 400), (status = 412), (status = 503), (status = 504)
    )
))]
pub async fn recover(call: &mut Call, request: &RestRequest) -> RestResult {
    let Some(lost) = RecoverQuery::read(request)?.lost.filter(|lost| !lost.is_empty()) else {
        let detail =
            "name the lost members, as in ?lost=ID,ID; GET /nomad/v1/status lists their ids";
        return Err(ApiError::new(ErrorCode::InvalidArgument, detail));
    };
    let lost = lost.split(',').map(str::to_owned).collect();
    call.control(ControlRequest::Recover { lost }).await??;
    Ok(response::empty(StatusCode::NO_CONTENT))
}
