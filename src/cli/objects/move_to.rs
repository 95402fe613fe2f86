//! `nomad move`.

use std::time::Duration;

use clap::{
    Args,
    builder::{NonEmptyStringValueParser, PossibleValue, PossibleValuesParser, TypedValueParser},
};
use http::{HeaderValue, Method, header};
use serde::Serialize;
use serde_json::{json, value::RawValue};

use super::{MODE, path, pretty, print_warning, recorded_at::RecordedAtArgs, with_expiry};
use crate::{
    args::{ConnectionArgs, Output, point::LonLatArgs, ttl, write_modes},
    client::{ApiClient, CliRequest},
    error::CliError,
};
use nomad_core::model::position::Spot;

pub(crate) const MOVE_HELP: &str = "\
Examples:
  nomad move player:3 0.5,0.3
  nomad move bird:1 0.1,0.2,35 --mode safe
  nomad move player:3 0.5,0.4 --mode live
  nomad move bus:7 --lon -0.12 --lat 51.5 --upsert
  nomad move bus:7 --lon -0.13 --lat 51.5 --recorded-at 2026-05-17T09:30:00Z
  nomad move bus:7 --lon -0.14 --lat 51.5 --patch '{\"speed\":31}' --ttl 10m

nomad world shows the world's bounds. On Earth, X,Y is longitude,latitude. The third number is the height.
A move changes neither the value nor its version, unless it has --patch, --ttl or --expires. It is then one
safe write, and mode live is refused. If the object has a newer position than --recorded-at, nothing changes,
the result is \"ignored\", and the exit code is 0.";

/// `nomad move`.
#[derive(Debug, Args)]
pub(crate) struct MoveArgs {
    /// The object's id
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// New position: X,Y or X,Y,Z
    #[arg(id = "point", value_name = "X,Y", allow_hyphen_values = true, required_unless_present_any = ["lon", "lat"])]
    pub to: Option<Spot>,
    #[command(flatten)]
    pub lon_lat: LonLatArgs,
    /// Create the object, with an empty value, if it does not exist
    #[arg(long)]
    pub upsert: bool,
    /// The payload of the position: up to 64 bytes, in base64
    #[arg(long, value_name = "BASE64")]
    pub detail: Option<String>,
    #[command(flatten)]
    pub recorded_at: RecordedAtArgs,
    /// Also apply this JSON merge patch (RFC 7396) to the value
    #[arg(long, value_name = "JSON", value_parser = merge_patch)]
    pub patch: Option<Box<RawValue>>,
    /// Expire after this time, such as 90s or 1h
    #[arg(long, value_name = "DURATION", value_parser = ttl, conflicts_with = "expires", allow_hyphen_values = true)]
    pub ttl: Option<Duration>,
    /// Expire at this Unix time in seconds; 0 = never
    #[arg(long, value_name = "SECONDS")]
    pub expires: Option<u64>,
    /// When the move is acknowledged [default: the node's setting]
    #[arg(long, value_parser = move_mode())]
    pub mode: Option<HeaderValue>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MoveBody<'a> {
    x: f64,
    y: f64,
    z: Option<f64>,
    detail: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    recorded_at: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    patch: Option<&'a RawValue>,
}

/// The text is passed on, so that the patch retains its exact numbers.
pub(super) fn merge_patch(text: &str) -> Result<Box<RawValue>, String> {
    serde_json::from_str(text)
        .map_err(|error| format!(r#"{error}; write JSON, such as '{{"speed":31}}'"#))
}

/// Parser for the modes of a move, with help for each value.
fn move_mode() -> impl TypedValueParser<Value = HeaderValue> {
    let live = PossibleValue::new("live").help("Once in this node's memory; persisted later");
    PossibleValuesParser::new(write_modes().into_iter().chain([live]))
        .try_map(|text| HeaderValue::from_str(&text))
}

pub(crate) async fn move_to(client: &ApiClient, args: &MoveArgs) -> Result<Vec<u8>, CliError> {
    let MoveArgs { id, mode, output, upsert, .. } = args;
    let to = args.lon_lat.required_spot(args.to.as_ref())?;
    let recorded_at = args.recorded_at.text()?;
    let body = MoveBody {
        x: to.at.x,
        y: to.at.y,
        z: to.z,
        detail: args.detail.as_deref(),
        recorded_at: recorded_at.as_deref(),
        patch: args.patch.as_deref(),
    };
    let body = serde_json::to_vec(&body).expect("the body has only strings as keys");
    let path = format!("{}/position", path(id));
    let mut request = CliRequest::new(Method::PUT, path, format!("move {id:?}"))
        .query([("upsert", upsert.then(|| "true".to_owned()))])
        .json(body);
    request = with_expiry(request, args.ttl, args.expires);
    if let Some(mode) = mode {
        request = request.header(MODE, mode.clone());
    }
    let response = client.send(request).await?;
    print_warning(&response);
    let is_created = response.headers.contains_key(header::LOCATION);
    let is_ignored = response.header("nomad-ignored").is_some();
    let (result, preposition) = if is_created { ("created", "at") } else { ("moved", "to") };
    let (moved, durability) =
        (response.header("nomad-position-version"), response.header("nomad-durability"));
    Ok(match output {
        Output::Json => pretty(&json!({
            "id": id,
            "result": if is_ignored { "ignored" } else { result },
            "position": { "x": to.at.x, "y": to.at.y, "z": to.z },
            "positionVersion": moved,
            "durability": durability,
            "requestId": response.header("nomad-request-id"),
        })),
        Output::Text if is_ignored => format!("ignored: {id} has a newer position\n").into_bytes(),
        Output::Text => {
            let durability = durability.unwrap_or("unknown");
            format!("{result} {id} {preposition} {to}, durable: {durability}\n").into_bytes()
        }
    })
}
