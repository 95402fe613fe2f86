//! Tracks: the formats that only they have, their sorting, and their way into the history.

pub(super) mod google;
pub(super) mod gpx;
pub(super) mod history;
mod inreach;
pub(super) mod kml;
pub(super) mod line_string;
pub(super) mod listing;
mod overlap;
mod schedule;
pub(super) mod sorter;
pub(super) mod xml;

use serde::Serialize;
use serde_json::{Map, Value};

use super::{
    args::ReadOptions,
    quoted,
    record::{JSON, Parsed, Record},
    times,
};
use nomad_core::model::{object::ObjectId, position::Spot, time::UnixMs};

pub(super) const OBJECT_ADVICE: &str = "name its object with --object, as in --object van:7";

/// Checks that a track's name can be the id of each of its points.
fn check_name(name: &str, options: &ReadOptions) -> Result<(), String> {
    match name.len() {
        0 if options.object.is_none() => Err(format!("the track has no name; {OBJECT_ADVICE}")),
        len if len > ObjectId::BYTES_MAX => Err(format!(
            "the track's name has {len} bytes, but the limit for an id is {}; {OBJECT_ADVICE}",
            ObjectId::BYTES_MAX
        )),
        _ => Ok(()),
    }
}

/// Returns a move. Its fields patch the value.
fn point(id: &str, time: UnixMs, spot: Spot, json_fields: Map<String, Value>) -> Record {
    Record {
        id: id.to_owned(),
        value: Value::Object(json_fields).to_string().into(),
        content_type: Some(JSON.to_owned()),
        spot: Some(spot),
        recorded_at: Some(time),
        ..Record::default()
    }
}

fn time(text: Option<&str>, options: &ReadOptions) -> Result<UnixMs, String> {
    let text = text
        .map(str::trim)
        .filter(|text| !text.is_empty())
        .ok_or("the point has no time, which a track needs")?;
    times::parse(text, options.time_zone.as_ref())
        .map_err(|reason| format!("the time is {}, but {reason}", quoted(text)))
}

/// Returns a Feature as a row of GeoJSON would give it.
fn feature(
    feature: &impl Serialize,
    context: (&ReadOptions, &mut super::record::Findings),
) -> Parsed {
    let text = serde_json::to_string(feature).map_err(|error| error.to_string())?;
    super::json_record::parse(&text, context, true)
}
