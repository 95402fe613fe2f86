//! Reads the batches of Overland, whose reports are GeoJSON Features.

use super::{fields::Fields, osmand::NAME_FORM, store::Upload};
use crate::error::ApiError;
use nomad_core::{
    model::json::json_fields,
    tracker::{DeviceReport, attributes::Attributes},
    world::Position,
};

const NAMES: &[&str] = &["device_id", "unique_id"];
const PROPERTIES: &[&str] = &[
    "device_id",
    "unique_id",
    "timestamp",
    "altitude",
    "speed",
    "course",
    "horizontal_accuracy",
    "battery_level",
    "battery_state",
];

/// The name in the URL overrides those in the reports. Of these the last counts, since a phone may be renamed while it buffers.
pub fn parse(in_url: Option<String>, features: &[&str]) -> Result<Upload, ApiError> {
    let names = |feature| Fields::of_json(properties(feature), NAMES).ok();
    let last_named = |name| {
        features.iter().rev().find_map(|feature| Some(names(feature)?.text(name)?.to_owned()))
    };
    let device = in_url.or_else(|| NAMES.iter().copied().find_map(last_named));
    let unnamed = || {
        ApiError::invalid(
            "device_id",
            format!("device_id is missing; give {NAME_FORM} in the app, or as id in the URL"),
        )
    };
    Ok(Upload {
        device: device.ok_or_else(unnamed)?,
        reports: features.iter().copied().map(of_feature).collect(),
    })
}

fn properties(feature: &str) -> &str {
    json_fields(feature, ["properties"])[0].unwrap_or("{}")
}

fn of_feature(feature: &str) -> Result<DeviceReport, ApiError> {
    let properties = properties(feature);
    let fields = Fields::of_json(properties, PROPERTIES)?;
    let geometry = Fields::of_json(feature, &["geometry.coordinates"])?;
    // A visit, a trip or an action of the app has the position of another time, or none.
    let is_fix = json_fields(properties, ["action", "type"]) == [None, None];
    let coordinates = geometry.text("geometry.coordinates").unwrap_or_default();
    let at = match serde_json::from_str::<[f64; 2]>(coordinates)
        .or_else(|_| serde_json::from_str(coordinates).map(|[x, y, _]: [f64; 3]| [x, y]))
    {
        _ if !is_fix => None,
        Ok([x, y]) => Some(Position { x, y }),
        Err(_) => return Err(geometry.invalid("geometry.coordinates", "[longitude, latitude]")),
    };
    let mut attributes = Attributes::default();
    attributes.add_fields(Some(properties), PROPERTIES);
    let state = fields.text("battery_state").filter(|state| *state != "unknown");
    Ok(DeviceReport {
        at,
        recorded_at: fields.time("timestamp")?,
        altitude_m: fields.number("altitude"),
        speed_mps: fields.number("speed"),
        heading_degrees: fields.number("course"),
        accuracy_m: fields.number("horizontal_accuracy"),
        battery_percent: fields.number("battery_level").map(|fraction| fraction * 100.0),
        is_charging: state.map(|state| state != "unplugged"),
        attributes,
        ..DeviceReport::default()
    })
}
