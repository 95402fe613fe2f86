//! Reads the positions that a Traccar server forwards from its hardware trackers.

use super::{fields::Fields, store::Upload};
use crate::error::ApiError;
use nomad_core::{
    model::json::json_fields,
    tracker::{DeviceReport, attributes::is_input, readings::KNOT},
};

const DEVICE_FIELDS: &[&str] = &["device.uniqueId", "device.name"];
const POSITION_FIELDS: &[&str] = &[
    "deviceTime",
    "fixTime",
    "valid",
    "latitude",
    "longitude",
    "altitude",
    "speed",
    "course",
    "accuracy",
];
/// The attribute `battery` is in volts.
const STATES: &[&str] = &["ignition", "batteryLevel", "charge"];

/// `position` is that field of the `document`.
pub fn parse(query: &str, document: &str, position: &str) -> Result<Upload, ApiError> {
    let parameters = Fields::of_forms(&[query.as_bytes()], &["id", "idFrom"]);
    let source = match parameters.text("idFrom") {
        None | Some("uniqueId") => "device.uniqueId",
        Some("name") => "device.name",
        Some(_) => return Err(parameters.invalid("idFrom", "uniqueId or name")),
    };
    let names = Fields::of_json(document, DEVICE_FIELDS)?;
    let device = parameters.text("id").or_else(|| names.text(source));
    let device = device.ok_or_else(|| names.invalid(source, "what Traccar forwards as json"))?;
    Ok(Upload { device: device.to_owned(), reports: vec![of_position(position)] })
}

fn of_position(position: &str) -> Result<DeviceReport, ApiError> {
    let fields = Fields::of_json(position, POSITION_FIELDS)?;
    let mut report = DeviceReport {
        at: fields.position("longitude", "latitude")?,
        is_invalid: fields.flag("valid") == Some(false),
        recorded_at: fields.time("fixTime")?,
        altitude_m: fields.number("altitude"),
        speed_mps: fields.number("speed").map(|speed| speed * KNOT),
        heading_degrees: fields.number("course"),
        accuracy_m: fields.number("accuracy"),
        message_time: fields.time("deviceTime").ok().flatten(),
        ..DeviceReport::default()
    };
    let [attributes] = json_fields(position, ["attributes"]);
    add_attributes(&mut report, attributes.unwrap_or_default())?;
    Ok(report)
}

/// `json` is valid. The named attributes precede the numbered inputs, of which a unit may have more than the limit.
pub(super) fn add_attributes(report: &mut DeviceReport, json: &str) -> Result<(), ApiError> {
    report.attributes.add_fields_if(json, |name| !is_input(name));
    report.attributes.add_fields_if(json, is_input);
    // Traccar has 0 for an unknown accuracy.
    report.accuracy_m.take_if(|it| *it == 0.0);
    let states = Fields::of_json(json, STATES)?;
    report.ignition = report.ignition.or(states.flag("ignition"));
    report.battery_percent = report.battery_percent.or(states.number("batteryLevel"));
    report.is_charging = report.is_charging.or(states.flag("charge"));
    Ok(())
}
