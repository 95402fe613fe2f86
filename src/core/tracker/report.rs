//! A device's report in common units.
//!
//! Only a bad name, position or time makes a report invalid. Any other field that cannot be read counts as unknown.

use std::sync::Arc;

use serde::{Serialize, Serializer, ser::SerializeMap as _};

use super::{attributes::Attributes, readings::known};
use crate::{
    model::{compact_bytes, moves::Report, position::Spot, time::UnixMs},
    world::Position,
    write::{ClockOffset, ExpiryChange, Write},
};

/// The field of a device's value that has its [`ClockOffset`].
pub const CLOCK_FIELD: &str = "deviceClock";

/// For a message without a fix, Traccar repeats the device's last one. A smaller lag is that of an ordinary fix.
const REPETITION_MS: u64 = 60_000;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct DeviceReport {
    pub at: Option<Position>,
    /// Whether the device has marked the position as invalid.
    pub is_invalid: bool,
    pub recorded_at: Option<UnixMs>,
    /// When the device has repeated a position that it had recorded earlier.
    pub repeated_at: Option<UnixMs>,
    /// When the device has made its message, according to a Traccar server.
    pub message_time: Option<UnixMs>,
    pub altitude_m: Option<f64>,
    pub speed_mps: Option<f64>,
    pub heading_degrees: Option<f64>,
    pub accuracy_m: Option<f64>,
    pub ignition: Option<bool>,
    pub battery_percent: Option<f64>,
    pub is_charging: Option<bool>,
    pub attributes: Attributes,
}

/// The merge patch of a report. A null removes the field that described the previous position.
struct Patch<'a> {
    report: &'a DeviceReport,
    has_position: bool,
    attributes: Option<&'a Arc<str>>,
    clock_change: Option<Option<ClockOffset>>,
}

impl Serialize for Patch<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { report, has_position, attributes, clock_change } = *self;
        let mut patch = serializer.serialize_map(None)?;
        if has_position {
            patch.serialize_entry("accuracy", &known(report.accuracy_m))?;
        }
        if let Some((name, json_fields)) = attributes.zip(report.attributes.json_fields()) {
            patch.serialize_entry(name, json_fields)?;
        }
        let battery = known(report.battery_percent);
        if let Some(percent) = battery {
            patch.serialize_entry("battery", &percent)?;
        }
        // Traccar Client 8 says only that it is charging, and never that it is not.
        if report.is_charging.is_some() || battery.is_some() {
            patch.serialize_entry("charging", &report.is_charging)?;
        }
        if let Some(offset) = clock_change {
            patch.serialize_entry(CLOCK_FIELD, &offset)?;
        }
        if let Some(is_on) = report.ignition {
            patch.serialize_entry("ignition", &is_on)?;
        }
        if has_position {
            patch.serialize_entry("heading", &known(report.heading_degrees))?;
            patch.serialize_entry("speed", &known(report.speed_mps))?;
        }
        patch.end()
    }
}

impl DeviceReport {
    /// Dates the report by its message, if that has an alarm, has no valid fix, or repeats an old one.
    pub fn date_by_message(&mut self, now: UnixMs) {
        // Some devices give the message their local time.
        let Some(time) = self.message_time.map(|it| it.min(now)) else { return };
        let lag_min_ms =
            if self.attributes.has_alarm() || self.is_invalid { 1 } else { REPETITION_MS };
        let is_later = |time: &UnixMs| {
            self.recorded_at.is_some_and(|fix| time.0.saturating_sub(fix.0) >= lag_min_ms)
        };
        self.repeated_at = Some(time).filter(is_later);
    }

    /// Returns the device's time that dates the report.
    pub fn device_time(&self) -> Option<UnixMs> {
        self.repeated_at.or(self.recorded_at)
    }

    /// Returns a move to `at`, or else a heartbeat. `attributes` names the field that has the attributes.
    pub fn to_write(
        &self,
        at: Option<Position>,
        recorded_at: Option<UnixMs>,
        attributes: Option<&Arc<str>>,
        clock_change: Option<Option<ClockOffset>>,
    ) -> Write {
        let patch = Patch { report: self, has_position: at.is_some(), attributes, clock_change };
        // Even an empty patch removes the previous alarm.
        let json =
            serde_json::to_vec(&patch).ok().filter(|json| attributes.is_some() || json != b"{}");
        let patch = json.map(|json| compact_bytes::copy(&json));
        let write = match at {
            Some(at) => {
                let report =
                    Report { spot: Spot { z: self.altitude_m, ..Spot::of(at) }, recorded_at };
                Write::move_to(Some(report), patch, ExpiryChange::Keep, true)
            }
            None => Write::heartbeat(recorded_at, patch, ExpiryChange::Keep, true),
        };
        match attributes {
            Some(name) => write.of_device(Arc::clone(name)),
            None => write,
        }
    }
}
