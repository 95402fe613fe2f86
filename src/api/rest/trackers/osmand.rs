//! Reads the OsmAnd protocol in its forms: parameters, the JSON of Traccar Client 9, and batches of that JSON. It also
//! recognizes Overland's batches, and what a Traccar server forwards.

use serde_json::value::RawValue;

use super::{
    fields::{Fields, json_of, malformed, unrecognized},
    overland,
    store::Upload,
    traccar,
};
use crate::{
    error::{ApiError, ErrorCode},
    moves::MOVES_MAX,
    rest::objects::batch::operations,
};
use nomad_core::{
    model::{json::json_fields, position::Spot},
    tracker::{
        DeviceReport,
        attributes::Attributes,
        readings::{KNOT, Measure, Readings, speed_unit},
    },
    world::Position,
};

pub const NAME_FORM: &str = "the name of the device";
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
    "latitude",
    "longitude",
    "deviceTime",
    "attributes",
    // These are no attributes.
    "clockOffset",
    "retain",
    "token",
    "notificationToken",
];
/// The protocol's own names of measures. Each overrides the earlier ones and any alias.
const MEASURES: [(&str, Measure); 5] = [
    ("valid", Measure::Valid),
    ("speed", Measure::Speed),
    ("heading", Measure::Heading),
    ("bearing", Measure::Heading),
    ("accuracy", Measure::Accuracy),
];
const JSON_FIELDS: &[&str] = &[
    "timestamp",
    "lat",
    "latitude",
    "coords.longitude",
    "coords.latitude",
    "coords.altitude",
    "coords.speed",
    "coords.heading",
    "coords.accuracy",
    "battery.level",
    "battery.is_charging",
    "activity.type",
];

pub fn parse(query: &str, body: &[u8]) -> Result<Upload, ApiError> {
    match body.trim_ascii_start().first() {
        Some(b'{') => {}
        Some(b'[' | b'<') => return Err(unrecognized("send a form, or an app's JSON object")),
        _ => return of_parameters(&[body, query.as_bytes()]),
    }
    let document = json_of(body)?;
    let in_url = Fields::of_forms(&[query.as_bytes()], &["id"]).text("id").map(str::to_owned);
    let reports = match json_fields(document, ["location", "locations", "position", "event"]) {
        [Some(batch), ..] if batch.starts_with('[') => {
            elements(batch)?.into_iter().map(of_location).collect()
        }
        [Some(location), ..] => vec![of_location(location)],
        [None, Some(batch), ..] => return overland::parse(in_url, &elements(batch)?),
        [.., Some(position), None] => return traccar::parse(query, document, position),
        [.., Some(_)] => {
            return Err(unrecognized("it is an event; give Traccar this URL as forward.url"));
        }
        _ => return Err(unrecognized("it has no field location, locations or position")),
    };
    let fields = Fields::of_json(document, &["device_id"])?;
    let device = fields.text("device_id").map(str::to_owned).or(in_url);
    Ok(Upload { device: device.ok_or_else(|| fields.invalid("device_id", NAME_FORM))?, reports })
}

fn elements(array: &str) -> Result<Vec<&str>, ApiError> {
    if !array.starts_with('[') {
        return Err(malformed("its locations are no array"));
    }
    let elements =
        operations::<_, &RawValue, MOVES_MAX>(&mut serde_json::Deserializer::from_str(array))
            .map_err(|_| {
                let detail = format!(
                    "the batch has more than {MOVES_MAX} reports; lower the batch size in the app"
                );
                ApiError::new(ErrorCode::TooLarge, detail)
            })?;
    Ok(elements.into_iter().map(RawValue::get).collect())
}

fn of_parameters(forms: &[&[u8]]) -> Result<Upload, ApiError> {
    let mut attributes = Attributes::default();
    let mut readings = Readings::default();
    let fields = Fields::with_others(forms, PARAMETERS, |name, text| {
        attributes.add_parameter(name, text);
        readings.add(name, text);
    });
    for (name, measure) in MEASURES {
        if let Some(text) = fields.text(name) {
            readings.add_measure(measure, None, text);
        }
    }
    let device = fields.text("id").or_else(|| fields.text("deviceid")).map(str::to_owned);
    let report = of_fields(&fields, readings, attributes);
    Ok(Upload {
        device: device.ok_or_else(|| fields.invalid("id", NAME_FORM))?,
        reports: vec![report],
    })
}

fn of_fields(
    fields: &Fields<'_>,
    readings: Readings,
    attributes: Attributes,
) -> Result<DeviceReport, ApiError> {
    let at = match fields.text("location").map(|text| text.parse::<Spot>()) {
        Some(Ok(Spot { at, .. })) => Some(Position { x: at.y, y: at.x }),
        Some(Err(_)) => return Err(fields.invalid("location", "latitude,longitude")),
        None => fields.position("lon", "lat")?,
    };
    // Otherwise such a report would pass for a heartbeat.
    if at.is_none() && fields.text("latitude").or_else(|| fields.text("longitude")).is_some() {
        return Err(fields.invalid("lat", "the position as lat and lon"));
    }
    let unit = fields.text("speedUnit").map_or(Some(KNOT), speed_unit);
    let unit = unit.ok_or_else(|| fields.invalid("speedUnit", "kn, kmh, mph or mps"))?;
    let mut report = DeviceReport {
        at,
        is_invalid: readings.is_invalid,
        recorded_at: fields.time("timestamp")?,
        altitude_m: fields.number("altitude"),
        speed_mps: readings.speed_mps(unit),
        heading_degrees: readings.heading_degrees,
        accuracy_m: readings.accuracy_m,
        ignition: readings.ignition,
        battery_percent: fields.number("batt"),
        is_charging: fields.flag("charge"),
        attributes,
        repeated_at: None,
        message_time: fields.time("deviceTime").ok().flatten(),
    };
    match fields.text("attributes") {
        Some(json) if json.starts_with('{') && json_of(json.as_bytes()).is_ok() => {
            super::traccar::add_attributes(&mut report, json)?;
        }
        Some(text) => report.attributes.add_parameter("attributes", text),
        None => {}
    }
    Ok(report)
}

fn of_location(location: &str) -> Result<DeviceReport, ApiError> {
    let fields = Fields::of_json(location, JSON_FIELDS)?;
    let at = fields.position("coords.longitude", "coords.latitude")?;
    let recorded_at = fields.time("timestamp")?;
    let has_other_form = fields.text("lat").or_else(|| fields.text("latitude")).is_some();
    if at.is_none() && (has_other_form || recorded_at.is_none()) {
        return Err(fields.invalid(
            "coords.latitude",
            "a location with coords, or a heartbeat with a timestamp",
        ));
    }
    let mut attributes = Attributes::default();
    attributes.add_fields(json_fields(location, ["extras"])[0], &[]);
    // The field `_` repeats the position for older servers.
    attributes.add_fields(Some(location), &["timestamp", "_", "uuid"]);
    attributes.add_text("activity", fields.text("activity.type"));
    Ok(DeviceReport {
        at,
        recorded_at,
        altitude_m: fields.number("coords.altitude"),
        speed_mps: fields.number("coords.speed"),
        heading_degrees: fields.number("coords.heading"),
        accuracy_m: fields.number("coords.accuracy"),
        battery_percent: fields.number("battery.level").map(|fraction| fraction * 100.0),
        is_charging: fields.flag("battery.is_charging"),
        attributes,
        ..DeviceReport::default()
    })
}

#[cfg(test)]
mod tests {
    use nomad_core::model::time::UnixMs;
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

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
            let batch = serde_json::json!({ "device_id": device, "location": [json["location"]] });
            let properties = serde_json::json!({ "device_id": device, "timestamp": time_ms, "speed": noise, "wifi": noise });
            let overland = serde_json::json!({ "locations": [{ "geometry": { "coordinates": [x, y] }, "properties": properties }] });
            for (query, body) in [(&*query, form), ("", json.to_string()), ("", batch.to_string()), ("", overland.to_string())] {
                let mut upload = parse(query, body.as_bytes()).unwrap();
                let report = upload.reports.pop().unwrap().unwrap();
                prop_assert_eq!(&upload.device, &device);
                prop_assert_eq!(report.at, Some(Position { x, y }));
                prop_assert_eq!(report.recorded_at, Some(UnixMs(time_ms)));
            }
        }
    }
}
