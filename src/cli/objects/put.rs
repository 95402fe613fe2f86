//! `nomad put` and `update`.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::{Args, builder::NonEmptyStringValueParser};
use http::{HeaderValue, Method, StatusCode, header};

use super::{MODE, POSITION, check, format_result, header_value, path, quoted, value, with_expiry};
use crate::{
    args::{ConnectionArgs, Output, filter::IfArgs, point::LonLatArgs, storage_mode, ttl, version},
    client::{ApiClient, CliRequest},
    commands::run_and_print,
    error::CliError,
};
use nomad_core::{group::StorageMode, model::position::Spot};

pub(crate) const PUT_HELP: &str = "\
Examples:
  nomad put item:99 '{\"x\":1}' --content-type application/json
  nomad put map:7 --file map.bin --ttl 1h
  nomad put player:3 ada --at 0.5,0.25
  nomad put cafe:1 Zoë --lon -0.12 --lat 51.5
  date | nomad put now --replace
  nomad put lock:1 '{\"owner\":\"ada\"}' --if \"owner = 'nobody'\"

Fails if the object exists, unless --replace or --if is given. Put values that begin with a dash
after --, as in: nomad put item:1 -- --value";

pub(crate) const UPDATE_HELP: &str = "\
Examples:
  nomad update item:99 '{\"x\":2}'
  nomad update map:7 --file map.bin --if-version \"$VERSION\"

Fails if the object does not exist; use nomad put to create it. The expiry is replaced too: without --ttl
or --expires the object never expires. nomad get --output json shows the version.";

/// An object's id, value and attributes.
#[derive(Debug, Args)]
pub(crate) struct ContentArgs {
    /// The object's id: 1 to 1024 bytes of UTF-8
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// The value; read from standard input if - or omitted
    #[arg(allow_negative_numbers = true)]
    pub value: Option<OsString>,
    /// Read the value from this file; - is standard input
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    pub file: Option<PathBuf>,
    /// Expire after this time, such as 90s or 1h
    #[arg(long, value_name = "DURATION", value_parser = ttl, conflicts_with = "expires", allow_hyphen_values = true)]
    pub ttl: Option<Duration>,
    /// Expire at this Unix time in seconds
    #[arg(long, value_name = "SECONDS")]
    pub expires: Option<u64>,
    /// Media type to store with the value
    #[arg(long, value_name = "TYPE", value_parser = media_type)]
    pub content_type: Option<HeaderValue>,
    /// Position of the object: X,Y or X,Y,Z [default: its current position, if any]
    #[arg(id = "point", long = "at", value_name = "X,Y", allow_hyphen_values = true)]
    pub at: Option<Spot>,
    #[command(flatten)]
    pub lon_lat: LonLatArgs,
    /// When the write is acknowledged [default: safe; for put --replace, the node's setting]
    #[arg(long, value_parser = storage_mode())]
    pub mode: Option<StorageMode>,
    #[command(flatten)]
    pub condition: IfArgs,
}

/// `nomad put`.
#[derive(Debug, Args)]
pub(crate) struct PutArgs {
    #[command(flatten)]
    pub content: ContentArgs,
    /// Replace the object if it exists
    #[arg(long)]
    pub replace: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad update`.
#[derive(Debug, Args)]
pub(crate) struct UpdateArgs {
    #[command(flatten)]
    pub content: ContentArgs,
    /// Replace the object only if it has this version
    #[arg(long, value_name = "VERSION", value_parser = version)]
    pub if_version: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

fn media_type(text: &str) -> Result<HeaderValue, String> {
    HeaderValue::from_str(text).map_err(|_| "it must be printable ASCII on one line".to_owned())
}

/// Fails before it looks for a node if there is no value.
pub(crate) fn run_put(args: PutArgs) -> Result<(), CliError> {
    check(args.content.value.as_deref(), args.content.file.as_deref())?;
    run_and_print(&args.connection, async |client| put(&client, &args).await)
}

pub(crate) async fn put(client: &ApiClient, args: &PutArgs) -> Result<Vec<u8>, CliError> {
    let request = write(&args.content, "put")?;
    // Only an existing object meets a condition.
    if args.replace || args.content.condition.text.is_some() {
        let response = client.send(request).await?;
        let what =
            if response.headers.contains_key(header::LOCATION) { "created" } else { "replaced" };
        return Ok(format_result(&response, &args.content.id, what, args.output));
    }
    let request = request.header(header::IF_NONE_MATCH, HeaderValue::from_static("*"));
    let hint = "; --replace or nomad update replaces it";
    let response = client.send(request).await.map_err(|error| with_hint(error, hint))?;
    Ok(format_result(&response, &args.content.id, "created", args.output))
}

/// Fails before it looks for a node if there is no value.
pub(crate) fn run_update(args: UpdateArgs) -> Result<(), CliError> {
    check(args.content.value.as_deref(), args.content.file.as_deref())?;
    run_and_print(&args.connection, async |client| update(&client, &args).await)
}

pub(crate) async fn update(client: &ApiClient, args: &UpdateArgs) -> Result<Vec<u8>, CliError> {
    let (condition, hint) = match &args.if_version {
        Some(version) => (quoted(version)?, ""),
        None if args.content.condition.text.is_some() => (HeaderValue::from_static("*"), ""),
        None => (HeaderValue::from_static("*"), "; nomad put creates it"),
    };
    let request = write(&args.content, "update")?.header(header::IF_MATCH, condition);
    let response = client.send(request).await.map_err(|error| with_hint(error, hint))?;
    Ok(format_result(&response, &args.content.id, "updated", args.output))
}

fn write(content: &ContentArgs, verb: &str) -> Result<CliRequest, CliError> {
    let what = format!("{verb} {:?}", content.id);
    let body = value(content.value.as_deref(), content.file.as_deref())?;
    let request = CliRequest::new(Method::PUT, path(&content.id), what)
        .query(content.condition.parameters())
        .body(body);
    let mut request = with_expiry(request, content.ttl, content.expires);
    if let Some(at) = content.lon_lat.or_spot(content.at.as_ref()) {
        request = request.header(POSITION, header_value(&at.to_string())?);
    }
    if let Some(kind) = &content.content_type {
        request = request.header(header::CONTENT_TYPE, kind.clone());
    }
    if let Some(mode) = content.mode {
        request = request.header(MODE, HeaderValue::from_static(mode.as_str()));
    }
    Ok(request)
}

/// Adds a hint to a failed precondition.
fn with_hint(error: CliError, hint: &'static str) -> CliError {
    match error {
        CliError::Refused { what, refused, .. }
            if refused.status == StatusCode::PRECONDITION_FAILED =>
        {
            CliError::Refused { what, refused, hint }
        }
        other => other,
    }
}
