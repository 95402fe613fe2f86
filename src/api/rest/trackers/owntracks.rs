//! Reads the messages of OwnTracks in HTTP mode.

use http::HeaderMap;

use super::{
    fields::{Fields, json_of, unrecognized},
    store::Upload,
};
use crate::error::ApiError;
use nomad_core::{
    model::time::UnixMs,
    tracker::{DeviceReport, attributes::Attributes, readings::KILOMETRE_PER_HOUR},
};

const PARAMETERS: &[&str] = &["id", "u", "d"];
const JSON_FIELDS: &[&str] = &[
    "_type",
    "topic",
    "lon",
    "lat",
    "tst",
    "alt",
    "vel",
    "cog",
    "acc",
    "batt",
    "bs",
    "t",
    "created_at",
];
/// These are no attributes either. An image is far above the limit.
const SKIPPED: &[&str] = &["_id", "image"];
/// A message that is created this long after its position repeats that position, whatever has caused the message.
const REPETITION_MS: u64 = 60_000;

/// Returns `None` for a message that is no location.
pub fn parse(query: &str, headers: &HeaderMap, body: &[u8]) -> Result<Option<Upload>, ApiError> {
    if body.trim_ascii().is_empty() {
        return Ok(None);
    }
    let json = json_of(body)?;
    let message = Fields::of_json(json, JSON_FIELDS)?;
    match message.text("_type") {
        Some("location") => {}
        None => return Err(unrecognized("it has no _type; only OwnTracks reports to this URL")),
        Some("encrypted") => {
            return Err(message.invalid("_type", "location, without an encryption key"));
        }
        Some(_) => return Ok(None),
    }
    let parameters = Fields::of_forms(&[query.as_bytes()], PARAMETERS);
    let unnamed = || parameters.invalid("id", "it in the URL, or a user and a device in the app");
    let of_topic = || Some(message.text("topic")?.split_once('/')?.1.replace('/', ":"));
    let device = device(query, headers).or_else(of_topic).ok_or_else(unnamed)?;
    Ok(Some(Upload { device, reports: vec![of_location(json, &message)] }))
}

fn of_location(json: &str, message: &Fields<'_>) -> Result<DeviceReport, ApiError> {
    let recorded_at = message.time("tst")?;
    let lag_min_ms = if message.text("t") == Some("p") { 1 } else { REPETITION_MS };
    let is_repetition = |created_at: &UnixMs| {
        recorded_at.is_some_and(|at| created_at.0.saturating_sub(at.0) >= lag_min_ms)
    };
    let mut attributes = Attributes::default();
    attributes.add_fields(Some(json), &[JSON_FIELDS, SKIPPED].concat());
    Ok(DeviceReport {
        at: message.position("lon", "lat")?,
        is_invalid: false,
        recorded_at,
        repeated_at: message.time("created_at").ok().flatten().filter(is_repetition),
        message_time: None,
        attributes,
        altitude_m: message.number("alt"),
        speed_mps: message.number("vel").map(|speed| speed * KILOMETRE_PER_HOUR),
        heading_degrees: message.number("cog"),
        accuracy_m: message.number("acc"),
        ignition: None,
        battery_percent: message.number("batt"),
        // 1 is unplugged, 2 charging, and 3 full.
        is_charging: message.number("bs").filter(|state| *state > 0.0).map(|state| state > 1.0),
    })
}

/// Returns the device that a request names outside its body. The field `tid` is not used: it has two characters, so devices would share an object.
pub fn device(query: &str, headers: &HeaderMap) -> Option<String> {
    let parameters = Fields::of_forms(&[query.as_bytes()], PARAMETERS);
    let part = |parameter: &str, header: &str| {
        let text = headers.get(header).and_then(|value| str::from_utf8(value.as_bytes()).ok());
        parameters.text(parameter).or(text.filter(|text| !text.is_empty()))
    };
    let named = || Some(format!("{}:{}", part("u", "x-limit-u")?, part("d", "x-limit-d")?));
    parameters.text("id").map(str::to_owned).or_else(named)
}
