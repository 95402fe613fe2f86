//! Reads the OsmAnd protocol in both of its forms: parameters, and the JSON of Traccar Client 9.

use super::report::{DeviceReport, Fields, KILOMETRE_PER_HOUR};
use crate::error::ApiError;
use nomad_core::{model::position::Spot, world::Position};

/// In metres a second.
const KNOT: f64 = 1.852 * KILOMETRE_PER_HOUR;
const NAME_FORM: &str = "the name of the device";
const PARAMETERS: &[&str] = &[
    "id",
    "deviceid",
    "valid",
    "location",
    "lon",
    "lat",
    "timestamp",
    "altitude",
    "speed",
    "speedUnit",
    "bearing",
    "heading",
    "accuracy",
    "batt",
    "charge",
];
const MEMBERS: &[&str] = &[
    "device_id",
    "location.timestamp",
    "location.coords.longitude",
    "location.coords.latitude",
    "location.coords.altitude",
    "location.coords.speed",
    "location.coords.heading",
    "location.coords.accuracy",
    "location.battery.level",
    "location.battery.is_charging",
];

pub fn parse(query: &str, body: &[u8]) -> Result<DeviceReport, ApiError> {
    match body.trim_ascii_start().starts_with(b"{") {
        true => of_json(&Fields::of_json(body, MEMBERS)?),
        false => of_parameters(&Fields::of_forms(&[body, query.as_bytes()], PARAMETERS)),
    }
}

fn of_parameters(fields: &Fields) -> Result<DeviceReport, ApiError> {
    let device = fields.text("id").or_else(|| fields.text("deviceid"));
    if fields.flag("valid") == Some(false) {
        return Err(fields.invalid("valid", "a report with a valid position"));
    }
    let at = match fields.text("location").map(|text| text.parse::<Spot>()) {
        Some(Ok(Spot { at, .. })) => Position { x: at.y, y: at.x },
        Some(Err(_)) => return Err(fields.invalid("location", "latitude,longitude")),
        None => fields.position("lon", "lat")?,
    };
    let speed_unit = match fields.text("speedUnit").as_deref() {
        None | Some("kn") => KNOT,
        Some("kmh") => KILOMETRE_PER_HOUR,
        Some("mps") => 1.0,
        Some(_) => return Err(fields.invalid("speedUnit", "kn, kmh or mps")),
    };
    Ok(DeviceReport {
        device: device.ok_or_else(|| fields.invalid("id", NAME_FORM))?,
        at,
        recorded_at: fields.time("timestamp")?,
        altitude_m: fields.number("altitude"),
        speed_mps: fields.number("speed").map(|speed| speed * speed_unit),
        heading_degrees: fields.number("bearing").or_else(|| fields.number("heading")),
        accuracy_m: fields.number("accuracy"),
        battery_percent: fields.number("batt"),
        is_charging: fields.flag("charge"),
    })
}

fn of_json(fields: &Fields) -> Result<DeviceReport, ApiError> {
    Ok(DeviceReport {
        device: fields.text("device_id").ok_or_else(|| fields.invalid("device_id", NAME_FORM))?,
        at: fields.position("location.coords.longitude", "location.coords.latitude")?,
        recorded_at: fields.time("location.timestamp")?,
        altitude_m: fields.number("location.coords.altitude"),
        speed_mps: fields.number("location.coords.speed"),
        heading_degrees: fields.number("location.coords.heading"),
        accuracy_m: fields.number("location.coords.accuracy"),
        battery_percent: fields.number("location.battery.level").map(|fraction| fraction * 100.0),
        is_charging: fields.flag("location.battery.is_charging"),
    })
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;
    use nomad_core::model::time::UnixMs;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn name_position_and_time_are_exact_whatever_the_other_fields_hold(
            device in "[!-~ä]{1,20}",
            x in -180.0..180.0_f64,
            y in -90.0..90.0_f64,
            time_ms in 1_000_000_000_000..4_000_000_000_000_u64,
            noise in ".{0,12}",
        ) {
            let form = form_urlencoded::Serializer::new(String::new())
                .extend_pairs([("id", &device), ("speed", &noise), ("batt", &noise), ("other", &noise)])
                .finish();
            let query = format!("lat={y}&lon={x}&timestamp={}", time_ms as f64 / 1e3);
            let coords = serde_json::json!({ "latitude": y, "longitude": x, "speed": noise });
            let json = serde_json::json!({ "device_id": device, "location": { "timestamp": time_ms, "coords": coords } });
            for body in [form, json.to_string()] {
                let report = parse(&query, body.as_bytes()).unwrap();
                prop_assert_eq!(&report.device, &device);
                prop_assert_eq!(report.at, Position { x, y });
                prop_assert_eq!(report.recorded_at, Some(UnixMs(time_ms)));
            }
        }
    }
}
