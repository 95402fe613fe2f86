//! Reads the messages of OwnTracks in HTTP mode.

use http::HeaderMap;

use super::report::{DeviceReport, Fields, KILOMETRE_PER_HOUR};
use crate::error::ApiError;

const PARAMETERS: &[&str] = &["id", "u", "d"];
const MEMBERS: &[&str] =
    &["_type", "topic", "lon", "lat", "tst", "alt", "vel", "cog", "acc", "batt", "bs"];

/// Returns `None` for a message that is no location.
pub fn parse(
    query: &str,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Option<DeviceReport>, ApiError> {
    if body.trim_ascii().is_empty() {
        return Ok(None);
    }
    let message = Fields::of_json(body, MEMBERS)?;
    match message.text("_type").as_deref() {
        Some("location") => {}
        Some("encrypted") | None => {
            return Err(message.invalid("_type", "location, without an encryption key"));
        }
        Some(_) => return Ok(None),
    }
    let parameters = Fields::of_forms(&[query.as_bytes()], PARAMETERS);
    let unnamed = || parameters.invalid("id", "it in the URL, or a user and a device in the app");
    Ok(Some(DeviceReport {
        device: device(&parameters, headers, &message).ok_or_else(unnamed)?,
        at: message.position("lon", "lat")?,
        recorded_at: message.time("tst")?,
        altitude_m: message.number("alt"),
        speed_mps: message.number("vel").map(|speed| speed * KILOMETRE_PER_HOUR),
        heading_degrees: message.number("cog"),
        accuracy_m: message.number("acc"),
        battery_percent: message.number("batt"),
        // 1 is unplugged, 2 charging, and 3 full.
        is_charging: message.number("bs").filter(|state| *state > 0.0).map(|state| state > 1.0),
    }))
}

/// The member `tid` is not used: it has two characters, so devices would share an object.
fn device(parameters: &Fields, headers: &HeaderMap, message: &Fields) -> Option<String> {
    let part = |parameter: &str, header: &str| {
        let text = headers.get(header).and_then(|value| str::from_utf8(value.as_bytes()).ok());
        parameters.text(parameter).or(text.filter(|text| !text.is_empty()).map(str::to_owned))
    };
    let named = || Some(format!("{}:{}", part("u", "x-limit-u")?, part("d", "x-limit-d")?));
    let of_topic = || Some(message.text("topic")?.split_once('/')?.1.replace('/', ":"));
    parameters.text("id").or_else(named).or_else(of_topic)
}
