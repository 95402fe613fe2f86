//! `nomad heartbeat`.

use std::time::Duration;

use clap::{Args, builder::NonEmptyStringValueParser};
use http::{Method, header};
use serde::Serialize;
use serde_json::value::RawValue;

use super::{format_result, move_to::merge_patch, path, recorded_at::RecordedAtArgs, with_expiry};
use crate::{
    args::{ConnectionArgs, Output, ttl},
    client::{ApiClient, CliRequest},
    error::CliError,
};

pub(crate) const HEARTBEAT_HELP: &str = "\
Examples:
  nomad heartbeat van:7
  nomad heartbeat van:7 --patch '{\"battery\":80}' --recorded-at 2026-05-17T09:30:00Z

Ends or postpones the object's silence. Its position, visits and history stay. The write is safe. If the object has
a newer position or heartbeat than --recorded-at, nothing changes, the result is \"ignored\", and the exit code is 0.";

/// `nomad heartbeat`.
#[derive(Debug, Args)]
pub(crate) struct HeartbeatArgs {
    /// The object's id
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    id: String,
    /// Create the object if it does not exist
    #[arg(long)]
    upsert: bool,
    #[command(flatten)]
    recorded_at: RecordedAtArgs,
    /// Also apply this JSON merge patch (RFC 7396) to the value
    #[arg(long, value_name = "JSON", value_parser = merge_patch)]
    patch: Option<Box<RawValue>>,
    /// Expire after this time, such as 90s or 1h
    #[arg(long, value_name = "DURATION", value_parser = ttl, conflicts_with = "expires", allow_hyphen_values = true)]
    ttl: Option<Duration>,
    /// Expire at this Unix time in seconds; 0 = never
    #[arg(long, value_name = "SECONDS")]
    expires: Option<u64>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct HeartbeatBody<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    recorded_at: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    patch: Option<&'a RawValue>,
}

pub(crate) async fn heartbeat(
    client: &ApiClient,
    args: &HeartbeatArgs,
) -> Result<Vec<u8>, CliError> {
    let HeartbeatArgs { id, upsert, recorded_at, patch, ttl, expires, output, .. } = args;
    let recorded_at = recorded_at.text()?;
    let body = HeartbeatBody { recorded_at: recorded_at.as_deref(), patch: patch.as_deref() };
    let body = serde_json::to_vec(&body).map_err(CliError::setup("encode the heartbeat"))?;
    let request = CliRequest::new(
        Method::POST,
        path(id) + "/heartbeat",
        format!("send a heartbeat of {id:?}"),
    )
    .query([("upsert", upsert.then(|| "true".to_owned()))])
    .json(body);
    let response = client.send(with_expiry(request, *ttl, *expires)).await?;
    let result = match response.header("nomad-ignored") {
        Some(_) => "ignored",
        None if response.headers.contains_key(header::LOCATION) => "created",
        None => "reported",
    };
    Ok(format_result(&response, id, result, *output))
}
