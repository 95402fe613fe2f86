//! A device's report in common units.
//!
//! Only a bad name, position or time makes a report invalid. Any other field that cannot be read counts as unknown.

use std::sync::Arc;

use serde_json::{Map, Value, json};

use super::attributes::Attributes;
use crate::error::ApiError;
use nomad_core::{
    model::{moves::Report, position::Spot, time::UnixMs},
    world::Position,
    write::{ClockOffset, ExpiryChange, Write},
};

/// In metres a second.
pub const KILOMETRE_PER_HOUR: f64 = 1_000.0 / 3_600.0;

/// The field of a device's value that has its [`ClockOffset`].
pub const CLOCK_FIELD: &str = "deviceClock";

/// The reports of one request, which are all of one device.
#[derive(Debug, PartialEq)]
pub struct Upload {
    pub device: String,
    pub reports: Vec<Result<DeviceReport, ApiError>>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct DeviceReport {
    pub at: Option<Position>,
    /// Whether the device has marked the position as invalid.
    pub is_invalid: bool,
    pub recorded_at: Option<UnixMs>,
    /// When the device has repeated a position that it had recorded earlier.
    pub repeated_at: Option<UnixMs>,
    pub altitude_m: Option<f64>,
    pub speed_mps: Option<f64>,
    pub heading_degrees: Option<f64>,
    pub accuracy_m: Option<f64>,
    pub battery_percent: Option<f64>,
    pub is_charging: Option<bool>,
    pub attributes: Attributes,
}

/// Devices send -1 for what they do not know. Two decimals hide the conversion of units.
fn known(number: Option<f64>) -> Option<f64> {
    number.filter(|it| *it >= 0.0).map(|it| (it * 100.0).round() / 100.0)
}

impl DeviceReport {
    /// Returns a move to `at`, or else a heartbeat. `attributes` names the member that the attributes replace.
    pub fn to_write(
        &self,
        at: Option<Position>,
        recorded_at: Option<UnixMs>,
        attributes: Option<&Arc<str>>,
        clock_change: Option<Option<ClockOffset>>,
    ) -> Write {
        let of_position = [
            ("speed", self.speed_mps),
            ("heading", self.heading_degrees),
            ("accuracy", self.accuracy_m),
        ];
        // A null removes the field that described the previous position.
        let of_position = of_position.map(|(name, number)| (name.to_owned(), json!(known(number))));
        let mut patch = Map::from_iter(of_position.into_iter().filter(|_| at.is_some()));
        patch.extend(known(self.battery_percent).map(|it| ("battery".to_owned(), json!(it))));
        patch.extend(self.is_charging.map(|it| ("charging".to_owned(), json!(it))));
        patch.extend(attributes.map(|member| (member.to_string(), self.attributes.to_json())));
        patch.extend(clock_change.map(|it| (CLOCK_FIELD.to_owned(), json!(it))));
        let patch = (!patch.is_empty()).then(|| Value::Object(patch).to_string().into());
        let write = match at {
            Some(at) => {
                let report =
                    Report { spot: Spot { z: self.altitude_m, ..Spot::of(at) }, recorded_at };
                Write::move_to(Some(report), patch, ExpiryChange::Keep, true)
            }
            None => Write::heartbeat(recorded_at, patch, ExpiryChange::Keep, true),
        };
        match attributes {
            Some(member) => write.replacing(Arc::clone(member)),
            None => write,
        }
    }
}
