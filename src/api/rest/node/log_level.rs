//! Endpoints that read and change the log filter at runtime.

use serde::Serialize;

use crate::{
    backend::Call,
    error::ApiError,
    rest::{
        parsing::json::JsonFields,
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_service::{log_level, set_log_level};

/// The log filter.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct LogLevel {
    /// `off`, `error`, `warn`, `info`, `debug` or `trace`, and comma-separated `target=level`
    /// pairs, as in `log.level`.
    #[cfg_attr(test, schema(example = "info,nomad=debug"))]
    level: String,
}

/// Returns the log level.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/log-level", operation_id = "logLevel", tag = "node",
    responses((status = 200, description = "The level", body = LogLevel), (status = 412))
))]
pub async fn get(_: &mut Call, _: &RestRequest) -> RestResult {
    level_response()
}

/// Sets the log level until it is set again, the node reloads its configuration (SIGHUP), or the
/// process exits.
#[cfg_attr(test, utoipa::path(
    put, path = "/nomad/v1/log-level", operation_id = "setLogLevel", tag = "node",
    request_body = LogLevel,
    responses((status = 200, description = "The new level", body = LogLevel), (status = 400), (status = 415), (status = 412))
))]
pub async fn set(_: &mut Call, request: &RestRequest) -> RestResult {
    let body = request.body()?;
    let json_fields = JsonFields::read(&body)?;
    let wanted = json_fields.text("level")?.ok_or_else(|| {
        ApiError::invalid("level", "level is missing; write {\"level\": \"debug\"}")
    })?;
    set_log_level(wanted)?;
    level_response()
}

fn level_response() -> RestResult {
    Ok(response::ok(&LogLevel { level: log_level()? }))
}
