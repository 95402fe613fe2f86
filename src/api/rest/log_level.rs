//! Endpoints that read and change the log filter at runtime.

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

/// The log filter.
#[derive(Debug, Serialize, ToSchema)]
pub struct LogLevel {
    /// `off`, `error`, `warn`, `info`, `debug` or `trace`, and comma-separated `target=level`
    /// pairs, as in `log.level`.
    #[schema(example = "info,nomad=debug")]
    level: String,
}

/// Dispatches by method.
pub async fn level(request: RestRequest) -> Response {
    match request.method().as_str() {
        "PUT" => set(request).await,
        _ => get(request).await,
    }
}

/// Returns the log level.
#[utoipa::path(
    get, path = "/nomad/v1/log-level", operation_id = "logLevel", tag = "node",
    responses((status = 200, description = "The level", body = LogLevel), PreconditionFailed)
)]
pub async fn get(request: RestRequest) -> Response {
    request.respond(async |_, _| level_response()).await
}

/// Sets the log level until it is set again, the node reloads its configuration (SIGHUP), or the
/// process exits.
#[utoipa::path(
    put, path = "/nomad/v1/log-level", operation_id = "setLogLevel", tag = "node",
    request_body = LogLevel,
    responses((status = 200, description = "The new level", body = LogLevel), BadInput, MediaType, PreconditionFailed)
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
