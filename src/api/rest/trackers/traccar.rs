//! Reads the positions that a Traccar server forwards from its hardware trackers.

use super::{
    attributes::is_input,
    fields::Fields,
    report::{DeviceReport, Upload},
};
use crate::{error::ApiError, readings::KNOT};
use nomad_core::model::{json::members, time::UnixMs};

const DEVICE_MEMBERS: &[&str] = &["device.uniqueId", "device.name"];
const POSITION_MEMBERS: &[&str] = &[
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
/// For a message without a fix, Traccar repeats the device's last one. A smaller lag is that of an ordinary fix.
const REPETITION_MS: u64 = 60_000;

/// `position` is that member of the `document`.
pub fn parse(query: &str, document: &str, position: &str) -> Result<Upload, ApiError> {
    let parameters = Fields::of_forms(&[query.as_bytes()], &["id", "idFrom"]);
    let source = match parameters.text("idFrom") {
        None | Some("uniqueId") => "device.uniqueId",
        Some("name") => "device.name",
        Some(_) => return Err(parameters.invalid("idFrom", "uniqueId or name")),
    };
    let names = Fields::of_json(document, DEVICE_MEMBERS)?;
    let device = parameters.text("id").or_else(|| names.text(source));
    let device = device.ok_or_else(|| names.invalid(source, "what Traccar forwards as json"))?;
    Ok(Upload { device: device.to_owned(), reports: vec![of_position(position)] })
}

fn of_position(position: &str) -> Result<DeviceReport, ApiError> {
    let fields = Fields::of_json(position, POSITION_MEMBERS)?;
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
    let [attributes] = members(position, ["attributes"]);
    report.add_traccar_attributes(attributes.unwrap_or_default())?;
    Ok(report)
}

impl DeviceReport {
    /// `json` is valid. The named attributes precede the numbered inputs, of which a unit may have more than the limit.
    pub(super) fn add_traccar_attributes(&mut self, json: &str) -> Result<(), ApiError> {
        self.attributes.add_members_if(json, |name| !is_input(name));
        self.attributes.add_members_if(json, is_input);
        // Traccar has 0 for an unknown accuracy.
        self.accuracy_m.take_if(|it| *it == 0.0);
        let states = Fields::of_json(json, STATES)?;
        self.ignition = self.ignition.or(states.flag("ignition"));
        self.battery_percent = self.battery_percent.or(states.number("batteryLevel"));
        self.is_charging = self.is_charging.or(states.flag("charge"));
        Ok(())
    }

    /// Dates the report by its message, if that has an alarm, has no valid fix, or repeats an old one.
    pub(super) fn date_by_message(&mut self, now: UnixMs) {
        // Some devices give the message their local time.
        let Some(time) = self.message_time.map(|it| it.min(now)) else { return };
        let lag_min_ms =
            if self.attributes.has_alarm() || self.is_invalid { 1 } else { REPETITION_MS };
        let is_later = |time: &UnixMs| {
            self.recorded_at.is_some_and(|fix| time.0.saturating_sub(fix.0) >= lag_min_ms)
        };
        self.repeated_at = Some(time).filter(is_later);
    }
}
