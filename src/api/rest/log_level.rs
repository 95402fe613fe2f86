//! What the node logs, shown and changed while it runs.

use serde::Serialize;
use utoipa::ToSchema;
use warp::reply::Response;

use super::{
    json::Members,
    openapi_parts::{BadInput, MediaType, PreconditionFailed},
    request::{RestRequest, RestResult},
    response,
    route::{BodyKind, RestRoute},
};
use crate::error::ApiError;
use nomad_service::{log_level, set_log_level};

pub static LOG_LEVEL: RestRoute = RestRoute::new(
    "GET, HEAD, PUT",
    &["GET /nomad/v1/log-level", "PUT /nomad/v1/log-level"],
    BodyKind::Small,
);

/// What is logged.
#[derive(Debug, Serialize, ToSchema)]
pub struct LogLevel {
    /// `off`, `error`, `warn`, `info`, `debug` or `trace`, and `target=level` pairs behind commas, as in `log.level`.
    #[schema(example = "info,nomad=debug")]
    level: String,
}

/// Answers all methods.
pub async fn level(request: RestRequest) -> Response {
    match request.method().as_str() {
        "PUT" => set(request).await,
        _ => get(request).await,
    }
}

/// Shows what the node logs.
#[utoipa::path(
    get, path = "/nomad/v1/log-level", operation_id = "logLevel", tag = "node",
    responses((status = 200, description = "The level", body = LogLevel), PreconditionFailed)
)]
pub async fn get(request: RestRequest) -> Response {
    request.respond(async |_, _| level_response()).await
}

/// Changes what the node logs, until it is changed again, the node is told to read its configuration (SIGHUP), or ends.
#[utoipa::path(
    put, path = "/nomad/v1/log-level", operation_id = "setLogLevel", tag = "node",
    request_body = LogLevel,
    responses((status = 200, description = "The level as it now is", body = LogLevel), BadInput, MediaType, PreconditionFailed)
)]
pub async fn set(request: RestRequest) -> Response {
    request
        .respond(async |_, request| {
            let body = request.body()?;
            let members = Members::read(&body)?;
            let wanted = members.text("level")?.ok_or_else(|| {
                ApiError::invalid("level", "level is missing; write {\"level\": \"debug\"}")
            })?;
            set_log_level(wanted)?;
            level_response()
        })
        .await
}

fn level_response() -> RestResult {
    Ok(response::ok(&LogLevel { level: log_level()? }))
}
