//! Formats a track, page by page.

use std::collections::BTreeSet;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::ValueEnum;
use jiff::tz::TimeZone;
use serde_json::json;

use super::time::local_time;
use crate::{
    error::CliError,
    files::{csv_json, csv_text},
    output::format,
};
use nomad_api::track_feature;
use nomad_client::operator::HistoryPosition;
use nomad_core::{
    history::{FieldValue, Sample, SampleFields},
    model::{
        position::{Position, Spot},
        time::UnixMs,
    },
};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum TrackFormat {
    /// The time and the position
    #[default]
    Text,
    /// One object per line
    Json,
    /// With a header
    Csv,
    /// A Feature with a LineString and its times
    Geojson,
    /// GPX 1.1; only on Earth
    Gpx,
}

pub(super) struct TrackWriter {
    format: TrackFormat,
    /// In CSV, it may change between pages.
    pub id: String,
    /// What precedes the first position, until it is written.
    header: String,
    /// Whether GeoJSON is cut at the antimeridian.
    pub is_cut: bool,
    /// The zone of the times in text and CSV.
    pub zone: TimeZone,
    /// GeoJSON has all coordinates before all times, so it is written at the end.
    samples: Vec<Sample>,
    fields: Vec<SampleFields>,
    /// The fields for which CSV has a column, and the others that it has met.
    columns: Vec<String>,
    omitted_fields: BTreeSet<String>,
}

impl TrackWriter {
    pub fn new(
        format: TrackFormat,
        id: &str,
        is_earth: bool,
        columns: Vec<String>,
    ) -> Result<Self, CliError> {
        let header = match format {
            TrackFormat::Csv => {
                let fields =
                    String::from_iter(columns.iter().map(|it| format!(",{}", csv_text(it))));
                format!("id,time,{},z,detail{fields}\r\n", if is_earth { "lon,lat" } else { "x,y" })
            }
            TrackFormat::Gpx if !is_earth => {
                let reason = "GPX has longitudes and latitudes, but this world is a plane; use csv or geojson";
                return Err(CliError::InvalidRequest {
                    what: "--output",
                    reason: reason.to_owned(),
                });
            }
            TrackFormat::Gpx => format!(
                "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
                 <gpx version=\"1.1\" creator=\"nomad\" xmlns=\"http://www.topografix.com/GPX/1/1\" \
                 xmlns:nomad=\"urn:x-nomad:gpx:1\">\n\
                 <trk><name>{}</name><trkseg>\n",
                xml_text(id)
            ),
            TrackFormat::Text | TrackFormat::Json | TrackFormat::Geojson => String::new(),
        };
        Ok(Self {
            format,
            id: id.to_owned(),
            header,
            is_cut: false,
            zone: TimeZone::UTC,
            samples: Vec::new(),
            fields: Vec::new(),
            columns,
            omitted_fields: BTreeSet::new(),
        })
    }

    pub fn omitted_fields(&self) -> &BTreeSet<String> {
        &self.omitted_fields
    }

    pub fn add(&mut self, positions: &[HistoryPosition]) -> String {
        let mut text = std::mem::take(&mut self.header);
        text.extend(positions.iter().map(|position| self.line(position)));
        text
    }

    fn line(&mut self, position: &HistoryPosition) -> String {
        let HistoryPosition { time, x, y, z, ref detail, ref fields } = *position;
        let fields = fields.as_ref().map(sample_fields).unwrap_or_default();
        let time = match self.format {
            TrackFormat::Text | TrackFormat::Csv => local_time(time, &self.zone),
            _ => format::time(&time.into()),
        };
        let spot = Spot { z, ..Spot::of(Position { x, y }) };
        match self.format {
            TrackFormat::Text => {
                let fields = fields.iter().map(|(name, value)| format!("  {name}={value}"));
                format!("{time}  {spot}{}\n", format::one_line(&String::from_iter(fields)))
            }
            TrackFormat::Json => format!("{}\n", json!(position)),
            TrackFormat::Csv => {
                let height = z.map(|z| z.to_string()).unwrap_or_default();
                let detail =
                    detail.as_ref().map(|it| csv_text(&STANDARD.encode(&it.0))).unwrap_or_default();
                let cell = |name: &String| match fields.get(name) {
                    Some(text @ FieldValue::Text(_)) => format!(
                        ",{}",
                        csv_json(&json!(text).to_string(), false).unwrap_or_default()
                    ),
                    Some(value) => format!(",{value}"),
                    None => ",".to_owned(),
                };
                let cells = String::from_iter(self.columns.iter().map(cell));
                let names = fields.iter().map(|(name, _)| format::one_line(name));
                self.omitted_fields.extend(names.filter(|name| !self.columns.contains(name)));
                format!("{},{time},{x},{y},{height},{detail}{cells}\r\n", csv_text(&self.id))
            }
            TrackFormat::Gpx => {
                let height = z.map(|z| format!("<ele>{z}</ele>")).unwrap_or_default();
                // The longitudes of GPX end below 180.
                let lon = if x < 180.0 { x } else { -x };
                let extensions = gpx_extensions(&fields);
                format!(
                    "<trkpt lat=\"{y}\" lon=\"{lon}\">{height}<time>{time}</time>{extensions}</trkpt>\n"
                )
            }
            TrackFormat::Geojson => {
                self.samples.push(Sample { time: UnixMs(position.time), spot });
                self.fields.push(fields);
                String::new()
            }
        }
    }

    pub fn finish(self) -> String {
        match self.format {
            TrackFormat::Gpx => "</trkseg></trk>\n</gpx>\n".to_owned(),
            TrackFormat::Geojson => {
                format!("{}\n", track_feature(&self.id, &self.samples, &self.fields, self.is_cut))
            }
            TrackFormat::Text | TrackFormat::Json | TrackFormat::Csv => String::new(),
        }
    }
}

fn sample_fields(object: &serde_json::Value) -> SampleFields {
    let names = object.as_object().into_iter().flat_map(|members| members.keys().cloned());
    SampleFields::of_json(object.to_string().as_bytes(), &names.collect())
}

/// The name of a rule's field is a valid name in XML.
fn gpx_extensions(fields: &SampleFields) -> String {
    if fields.is_empty() {
        return String::new();
    }
    let elements = fields.iter().map(|(name, value)| {
        format!("<nomad:{name}>{}</nomad:{name}>", xml_text(&value.to_string()))
    });
    format!("<extensions>{}</extensions>", String::from_iter(elements))
}

/// Escapes an id or a text. Of its possible characters, XML forbids two.
fn xml_text(id: &str) -> String {
    id.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}")
}
