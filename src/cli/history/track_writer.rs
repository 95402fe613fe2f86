//! Formats a track, page by page.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::ValueEnum;
use serde_json::json;

use crate::{error::CliError, files::csv_text, format};
use nomad_api::track_feature;
use nomad_client::operator::HistoryPosition;
use nomad_core::{
    history::Sample,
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

pub(super) struct TrackWriter<'a> {
    format: TrackFormat,
    id: &'a str,
    /// What precedes the first position, until it is written.
    header: String,
    /// GeoJSON has all coordinates before all times, so it is written at the end.
    samples: Vec<Sample>,
}

impl<'a> TrackWriter<'a> {
    pub fn new(format: TrackFormat, id: &'a str, is_earth: bool) -> Result<Self, CliError> {
        let header = match format {
            TrackFormat::Csv => {
                format!("id,time,{},z,detail\r\n", if is_earth { "lon,lat" } else { "x,y" })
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
                 <gpx version=\"1.1\" creator=\"nomad\" xmlns=\"http://www.topografix.com/GPX/1/1\">\n\
                 <trk><name>{}</name><trkseg>\n",
                xml_text(id)
            ),
            TrackFormat::Text | TrackFormat::Json | TrackFormat::Geojson => String::new(),
        };
        Ok(Self { format, id, header, samples: Vec::new() })
    }

    pub fn add(&mut self, positions: &[HistoryPosition]) -> String {
        let mut text = std::mem::take(&mut self.header);
        text.extend(positions.iter().map(|position| self.line(position)));
        text
    }

    fn line(&mut self, position: &HistoryPosition) -> String {
        let HistoryPosition { time, x, y, z, ref detail } = *position;
        let time = format::time(&time.into());
        let spot = Spot { z, ..Spot::of(Position { x, y }) };
        match self.format {
            TrackFormat::Text => format!("{time}  {spot}\n"),
            TrackFormat::Json => format!("{}\n", json!(position)),
            TrackFormat::Csv => {
                let height = z.map(|z| z.to_string()).unwrap_or_default();
                let detail =
                    detail.as_ref().map(|it| csv_text(&STANDARD.encode(&it.0))).unwrap_or_default();
                format!("{},{time},{x},{y},{height},{detail}\r\n", csv_text(self.id))
            }
            TrackFormat::Gpx => {
                let height = z.map(|z| format!("<ele>{z}</ele>")).unwrap_or_default();
                // The longitudes of GPX end below 180.
                let lon = if x < 180.0 { x } else { -x };
                format!("<trkpt lat=\"{y}\" lon=\"{lon}\">{height}<time>{time}</time></trkpt>\n")
            }
            TrackFormat::Geojson => {
                self.samples.push(Sample { time: UnixMs(position.time), spot });
                String::new()
            }
        }
    }

    pub fn finish(self) -> String {
        match self.format {
            TrackFormat::Gpx => "</trkseg></trk>\n</gpx>\n".to_owned(),
            TrackFormat::Geojson => format!("{}\n", track_feature(self.id, &self.samples)),
            TrackFormat::Text | TrackFormat::Json | TrackFormat::Csv => String::new(),
        }
    }
}

/// Escapes an id. Of its possible characters, XML forbids two.
fn xml_text(id: &str) -> String {
    id.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}")
}
