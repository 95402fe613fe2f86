//! A record as named fields, and as a row of NDJSON or GeoJSON.

use std::{
    borrow::Cow,
    collections::HashSet,
    time::{Duration, UNIX_EPOCH},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::{
    args::ReadOptions,
    cell,
    json_record::{self, FEATURE_START, JsonFields, compact, json_string},
    point,
    record::{Field, GEOJSON, JSON, Record},
    roles::{self, BASE64, CONTENT_TYPE, DETAIL, EXPIRES, FIELD_PREFIX, POSITION_TIME, VALUE},
    shape,
};
use nomad_core::model::time::UnixMs;

/// A larger value is written in base64, because escapes could make it exceed the size of a row.
const TEXT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// A value with more fields is written whole.
pub(super) const JSON_FIELDS_MAX: usize = 1_000;

/// The names and compact JSON of a value's fields.
pub(super) type Spread<'a> = Vec<(String, Cow<'a, str>)>;

/// Returns the fields of a value that is a JSON object, if an import would join them to the same
/// bytes, or with `reformat` to the same JSON.
pub(super) fn spread(value: &[u8], reformat: bool) -> Option<Spread<'_>> {
    let text = as_text(value)?;
    let JsonFields(json_fields) = JsonFields::parse(text.trim_ascii_start(), "").ok()?;
    let mut names = HashSet::new();
    let is_distinct =
        json_fields.iter().all(|(name, _)| cell::is_printable(name) && names.insert(name));
    if !is_distinct || json_fields.len() > JSON_FIELDS_MAX {
        return None;
    }
    let json_fields: Spread<'_> =
        json_fields.into_iter().map(|(name, json)| (name, compact(json))).collect();
    (reformat || object(json_fields.iter().map(|(name, json)| (name, json))) == text)
        .then_some(json_fields)
}

/// Returns the reserved columns of a record, with their text. `is_spread` if the value has columns
/// of its own.
pub(super) fn reserved(record: &Record, is_spread: bool) -> Vec<(&'static str, Cow<'_, str>)> {
    let mut fields = Vec::new();
    if !is_spread {
        let encoded = || (BASE64, STANDARD.encode(&record.value).into());
        fields.push(as_text(&record.value).map_or_else(encoded, |text| (VALUE, text.into())));
    }
    let content_type = record.content_type.as_deref();
    if content_type != is_spread.then_some(JSON) {
        fields.push((CONTENT_TYPE, content_type.unwrap_or_default().into()));
    }
    fields.extend(record.expires.map(|at| (EXPIRES, at.to_string().into())));
    let detail = record.spot.as_ref().map(|spot| &spot.detail).filter(|detail| !detail.is_empty());
    fields.extend(detail.map(|detail| (DETAIL, STANDARD.encode(detail).into())));
    let rfc3339 =
        |at: UnixMs| humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(at.0));
    fields.extend(record.position_time.map(|at| (POSITION_TIME, rfc3339(at).to_string().into())));
    fields
}

/// Returns the columns `x`, `y` and `z`, as far as the record has them.
pub(super) fn coordinates(record: &Record) -> Vec<(&'static str, String)> {
    let Some(spot) = &record.spot else { return Vec::new() };
    let numbers = [("x", Some(spot.at.x)), ("y", Some(spot.at.y)), ("z", spot.z)];
    numbers.into_iter().filter_map(|(name, number)| Some((name, number?.to_string()))).collect()
}

/// A line of NDJSON, without its end.
pub(super) fn line(record: &Record, reformat: bool) -> String {
    let own = [("id", json_string(&record.id))].into_iter().chain(coordinates(record));
    let mut fields: Spread<'_> = own.map(|(name, json)| (name.to_owned(), json.into())).collect();
    let properties = properties(record, reformat, true);
    let is_point_free = || {
        let json_fields: Vec<_> =
            properties.iter().map(|(name, json)| (&**name, Field::json(json))).collect();
        point::find(&json_fields, &ReadOptions::default()) == Ok(None)
    };
    // Otherwise an import would take a position from the fields.
    if record.spot.is_none() && !is_point_free() {
        fields.extend(["x", "y"].map(|name| (name.to_owned(), "null".into())));
    }
    object(fields.into_iter().chain(properties))
}

pub(super) fn feature(record: &Record, reformat: bool) -> String {
    let start = format!(r#"{FEATURE_START}"id":{},"#, json_string(&record.id));
    if record.content_type.as_deref() == Some(GEOJSON)
        && let Some(rest) = as_text(&record.value).and_then(|it| it.strip_prefix(FEATURE_START))
    {
        let shape = format!("{start}{rest}");
        if json_record::parse_plain(&shape, true).as_ref() == Ok(record) {
            return shape;
        }
    }
    let numbers: Vec<_> = coordinates(record).into_iter().map(|(_, number)| number).collect();
    let shape = numbers.is_empty().then(|| shape::of_value(&record.value));
    let (geometry, properties) = match shape {
        Some(Some(shape)) => (shape.to_string(), reserved_properties(record, false).collect()),
        Some(None) => ("null".to_owned(), properties(record, reformat, false)),
        None => {
            let point = format!(r#"{{"type":"Point","coordinates":[{}]}}"#, numbers.join(","));
            (point, properties(record, reformat, false))
        }
    };
    let properties = object(properties);
    format!(r#"{start}"geometry":{geometry},"properties":{properties}}}"#)
}

fn reserved_properties(
    record: &Record,
    is_spread: bool,
) -> impl Iterator<Item = (String, Cow<'_, str>)> {
    reserved(record, is_spread).into_iter().map(|(name, text)| {
        (name.to_owned(), if name == EXPIRES { text } else { json_string(&text).into() })
    })
}

fn properties(record: &Record, reformat: bool, is_flat: bool) -> Spread<'_> {
    let json_fields = spread(&record.value, reformat);
    let reserved = reserved_properties(record, json_fields.is_some());
    let json_fields = json_fields.into_iter().flatten().map(|(name, json)| {
        // The line must not look like GeoJSON.
        let is_geojson =
            || serde_json::from_str::<String>(&json).is_ok_and(|kind| kind.starts_with("Feature"));
        match is_flat && name == "type" && is_geojson() {
            true => (format!("{FIELD_PREFIX}{name}"), json),
            false => (roles::field_column(&name, is_flat).into_owned(), json),
        }
    });
    json_fields.chain(reserved).collect()
}

fn object(json_fields: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>) -> String {
    let mut text = "{".to_owned();
    for (name, json) in json_fields {
        let comma = if text.len() > 1 { "," } else { "" };
        text.extend([comma, &json_string(name.as_ref()), ":", json.as_ref()]);
    }
    text + "}"
}

fn as_text(value: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(value).ok();
    text.filter(|text| text.len() <= TEXT_BYTES_MAX && cell::is_printable(text))
}
