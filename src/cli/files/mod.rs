//! `nomad import` and `nomad export`: objects as CSV, GeoJSON or NDJSON, and tracks and places also as GPX or KML. `docs/use/files.md`
//! defines the formats.
//!
//! Invariant: reading what a writer wrote gives equal records.

mod args;
mod bar;
pub(crate) mod batch;
mod cell;
mod columns;
mod csv_header;
mod csv_reader;
mod csv_records;
mod csv_writer;
pub(crate) mod destination;
mod distributor;
mod export;
mod fixes;
mod ids;
mod import;
mod input;
mod json_reader;
mod json_record;
mod json_writer;
mod lane;
mod local_times;
mod point;
mod put;
mod reader;
mod record;
mod roles;
mod rows;
mod shape;
mod spool;
mod tally;
#[cfg(test)]
mod tests;
mod text;
mod times;
mod tracks;
mod writer;

use std::{io, path::Path};

use clap::ValueEnum;

pub(super) use self::{
    args::{EXPORT_HELP, ExportArgs, IMPORT_HELP, ImportArgs},
    bar::Bar,
    cell::{of_json as csv_json, of_text as csv_text},
    export::export,
    import::import,
};
use crate::output::format::pluralize;
pub(super) use nomad_core::model::time_zone::parse as time_zone;
use nomad_core::model::truncate::truncate;

/// Maximum size of a row: the largest object in base64, plus its metadata.
const ROW_BYTES_MAX: usize = 96 * 1024 * 1024;
/// Maximum length of a user's text in a message.
const QUOTED_CHARS_MAX: usize = 60;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// A table with a header
    Csv,
    /// The same with tabs
    Tsv,
    /// A FeatureCollection
    Geojson,
    /// One JSON object per line
    Ndjson,
    /// One GeoJSON Feature per line
    Geojsonl,
}

impl Format {
    fn of_name(path: &Path) -> Option<Self> {
        let path = if is_gzip_name(path) { Path::new(path.file_stem()?) } else { path };
        match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "csv" => Some(Self::Csv),
            "tsv" | "tab" => Some(Self::Tsv),
            "geojson" => Some(Self::Geojson),
            "ndjson" | "jsonl" => Some(Self::Ndjson),
            "geojsonl" | "geojsons" => Some(Self::Geojsonl),
            _ => None,
        }
    }
}

/// What an import reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum InputFormat {
    /// A table with a header
    Csv,
    /// The same with tabs
    Tsv,
    /// A FeatureCollection
    Geojson,
    /// One JSON object per line
    Ndjson,
    /// One GeoJSON Feature per line
    Geojsonl,
    /// Tracks and waypoints
    Gpx,
    /// Placemarks and tracks, also zipped as KMZ
    Kml,
    /// Google's location history, from Takeout or from a phone
    Google,
}

impl From<Format> for InputFormat {
    fn from(format: Format) -> Self {
        match format {
            Format::Csv => Self::Csv,
            Format::Tsv => Self::Tsv,
            Format::Geojson => Self::Geojson,
            Format::Ndjson => Self::Ndjson,
            Format::Geojsonl => Self::Geojsonl,
        }
    }
}

fn is_gzip_name(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("gz"))
}

#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error("cannot read {path:?}: {source}")]
    Open { path: String, source: io::Error },
    /// The rest of the input cannot be read.
    #[error("line {line}: {reason}")]
    Unreadable { line: u64, reason: String },
    /// The flags do not say what the rows mean. The rows that were held back are not written.
    #[error("{0}")]
    Ambiguous(String),
    /// Each of them has been reported or counted.
    #[error("the input has {}; correct it and import it again", pluralize(*.0, "bad row"))]
    BadRows(u64),
    #[error("no row has a column {0}; the rows were read without it")]
    UnusedFlag(String),
    #[error("the input has nothing that can be imported with these flags")]
    NoRows,
    #[error("cannot write {path:?}: {source}")]
    Write { path: String, source: io::Error },
    #[error("cannot use a temporary file for the rows: {0}; TMPDIR names another directory")]
    Spool(io::Error),
}

impl FileError {
    fn at(line: u64, reason: impl ToString) -> Self {
        Self::Unreadable { line, reason: reason.to_string() }
    }
}

/// Shortens and escapes a user's text for a message.
fn quoted(text: &str) -> String {
    format!("{:?}", truncate(text, QUOTED_CHARS_MAX))
}
