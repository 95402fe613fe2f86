//! Reads a track that is one GeoJSON Feature, with the times of its positions in an array.

use std::collections::BTreeMap;

use serde_json::{Map, value::RawValue};

use crate::files::{
    args::ReadOptions,
    json_record::{JsonFields, coordinates},
    record::{Field, Parsed},
    roles,
};
use nomad_core::model::object::ObjectId;

/// Each point visits all fields, and has a copy of their names.
const FIELDS_MAX: usize = 64;
const FIELD_NAME_BYTES_MAX: usize = 256;
const FIELD_BYTES_MAX: usize = 64 << 10;

/// The properties of an exported track, and the id, which GDAL moves there.
const EXPORTED: [&str; 7] =
    ["times", "fields", "next", "dropped", "warnings", "missingHours", "id"];

/// Returns `None` unless the Feature is a track: an exported one, or any if the flags ask for one.
pub(in crate::files) fn points(
    feature: &JsonFields<'_>,
    properties: &JsonFields<'_>,
    options: &ReadOptions,
) -> Option<Vec<Parsed>> {
    let is_times = |name: &str| match &options.recorded_at {
        Some(given) => roles::is_named(name, given),
        None => ["times", "coordTimes"].contains(&name),
    };
    let (_, times) =
        properties.0.iter().find(|(name, json)| is_times(name) && json.starts_with('['))?;
    let is_exported = properties.0.iter().all(|(name, _)| EXPORTED.contains(&name.as_str()));
    if !is_exported && !options.is_track() || options.no_position {
        return None;
    }
    let (times, positions) = (elements(times)?, positions(feature)?);
    if times.len() != positions.len() {
        let fault =
            format!("the Feature has {} positions, but {} times", positions.len(), times.len());
        return options.is_track().then(|| vec![Err(fault)]);
    }
    let id = match &options.id {
        Some(given) => properties.get(given),
        None => feature.get("id").or(properties.get("id")),
    };
    let id = id.and_then(|id| Field::json(id).text("").ok()).unwrap_or_default();
    let fields: BTreeMap<String, Vec<&RawValue>> = properties
        .get("fields")
        .and_then(|json| serde_json::from_str(json).ok())
        .unwrap_or_default();
    let is_too_large = |(name, values): (&String, &Vec<&RawValue>)| {
        name.len() > FIELD_NAME_BYTES_MAX
            || values.iter().any(|it| it.get().len() > FIELD_BYTES_MAX)
    };
    if id.len() > ObjectId::BYTES_MAX
        || fields.len() > FIELDS_MAX
        || fields.iter().any(is_too_large)
    {
        let fault = format!(
            "the track exceeds a limit: an id of {} bytes, or {FIELDS_MAX} fields with names of {FIELD_NAME_BYTES_MAX} \
             and values of {FIELD_BYTES_MAX} bytes",
            ObjectId::BYTES_MAX
        );
        return options.is_track().then(|| vec![Err(fault)]);
    }
    let point = |(index, (time, position)): (usize, (&str, &str))| {
        let time = super::time(Some(&Field::json(time).text("the time")?), options)?;
        let spot = coordinates(position)?.ok_or("the point has no coordinates")?;
        let json_fields = fields.iter().filter_map(|(name, values)| {
            let json = values.get(index).map(|it| it.get()).filter(|it| *it != "null")?;
            Some((name.clone(), serde_json::from_str(json).ok()?))
        });
        Ok(super::point(&id, time, spot, Map::from_iter(json_fields)))
    };
    let points = Vec::from_iter(times.into_iter().zip(positions).enumerate().map(point));
    // A shape may have a property of that name which means something else.
    let is_report = |point: &Parsed| {
        point.as_ref().is_ok_and(|it| it.recorded_at.is_some_and(|at| at.0 >= 1_000_000_000_000))
    };
    // An exported object with a position may have such a field too.
    (options.is_track() || points.len() > 1 && points.iter().all(is_report)).then_some(points)
}

fn elements(array: &str) -> Option<Vec<&str>> {
    serde_json::from_str::<Vec<&RawValue>>(array)
        .ok()
        .map(|all| all.into_iter().map(RawValue::get).collect())
}

fn positions<'a>(feature: &JsonFields<'a>) -> Option<Vec<&'a str>> {
    let Some(geometry) = feature.get("geometry") else { return Some(Vec::new()) };
    let geometry = JsonFields::parse(geometry, "").ok()?;
    let coordinates = geometry.get("coordinates")?;
    match geometry.kind().as_str() {
        "Point" => Some(vec![coordinates]),
        "LineString" => elements(coordinates),
        "MultiLineString" => without_cuts(coordinates),
        _ => None,
    }
}

/// Joins the parts of a track that is cut at the antimeridian, without the positions that the cuts have added.
fn without_cuts(parts: &str) -> Option<Vec<&str>> {
    let is_on_edge = |position: &str| {
        coordinates(position).ok().flatten().is_some_and(|it| it.at.x.abs() == 180.0)
    };
    let mut parts = elements(parts)?.into_iter();
    let mut positions = elements(parts.next()?)?;
    for part in parts {
        let mut part = elements(part)?.into_iter();
        if !is_on_edge(positions.pop()?) || !is_on_edge(part.next()?) {
            return None;
        }
        positions.extend(part);
    }
    Some(positions)
}
