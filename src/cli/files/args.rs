//! The flags and help of `nomad import` and `nomad export`.

use std::path::PathBuf;

use clap::{Args, builder::NonEmptyStringValueParser};
use encoding_rs::Encoding;

use super::{Format, cell::DecimalMark};
use crate::args::{ConnectionArgs, storage_mode};
use nomad_core::group::StorageMode;

pub(crate) const IMPORT_HELP: &str = "\
Examples:
  nomad import shops.csv --id-prefix shop:
  nomad import stops.geojson --id stop_code --dry-run
  nomad import trees.csv --x easting --y northing --text zip
  zcat tracks.ndjson.gz | nomad import

The columns id, x or lon, y or lat, and z are found by name. The others become a JSON value. A GeoJSON Point
becomes the position; a Feature with another geometry is stored whole, without a position.
Existing objects are replaced, so an import can be run again. Of several rows with one id, the last wins.
Bad rows are skipped and reported with their line, and the exit code is then 1.";

pub(crate) const EXPORT_HELP: &str = "\
Examples:
  nomad export objects.csv
  nomad export shops.geojson --prefix shop:
  nomad export | gzip > objects.ndjson.gz

Covers all groups, and fails if one does not answer; a file is then left as it was. nomad import restores
ids, values, content types, expiries and positions exactly. For a backup, see nomad snapshot.";

/// `nomad import`.
#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// The file to read; standard input if - or omitted
    pub(super) file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) read: ReadOptions,
    /// Check the rows and write nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// When a write is acknowledged
    #[arg(long, value_parser = storage_mode(), default_value = "safe")]
    pub(super) mode: StorageMode,
    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
}

/// How a file becomes records.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct ReadOptions {
    /// The format [default: by the file's name, or else its content]
    #[arg(long, value_enum)]
    pub format: Option<Format>,
    /// The column of the ids [default: id, _id, uuid, fid or objectid]
    #[arg(long, value_name = "COLUMN")]
    pub id: Option<String>,
    /// Put this before each id
    #[arg(long, value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    pub id_prefix: Option<String>,
    /// Use the rows' numbers, from 1, as their ids
    #[arg(long, requires = "id_prefix", conflicts_with = "id")]
    pub number_rows: bool,
    /// The column of x [default: x, lon, lng, long or longitude]
    #[arg(long, visible_alias = "lon", value_name = "COLUMN")]
    pub x: Option<String>,
    /// The column of y [default: y, lat or latitude]
    #[arg(long, visible_alias = "lat", value_name = "COLUMN")]
    pub y: Option<String>,
    /// The column of the height [default: z, alt, altitude or elevation]
    #[arg(long, value_name = "COLUMN")]
    pub z: Option<String>,
    /// Take no column for a coordinate
    #[arg(long, conflicts_with_all = ["x", "y", "z"])]
    pub no_position: bool,
    /// CSV: store this column as text, even where it looks like a number; may be repeated
    #[arg(long, value_name = "COLUMN")]
    pub text: Vec<String>,
    /// CSV: the separator, one character or "tab" [default: comma, semicolon, tab or |, by the header]
    #[arg(long, value_name = "CHARACTER", value_parser = separator)]
    pub separator: Option<u8>,
    /// CSV: the decimal mark [default: by the first rows]
    #[arg(long, value_enum)]
    pub decimal: Option<DecimalMark>,
    /// The encoding, such as windows-1251 [default: UTF-8, UTF-16 or Windows-1252, by the content]
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    pub encoding: Option<&'static Encoding>,
}

/// `nomad export`.
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// The file to create or replace; standard output if - or omitted
    pub(super) file: Option<PathBuf>,
    /// The format [default: by the file's name, or else ndjson]
    #[arg(long, value_enum)]
    pub(super) format: Option<Format>,
    /// Export only the objects whose ids begin with this
    #[arg(long)]
    pub(super) prefix: Option<String>,
    /// Give a JSON object's members their own columns even if an import would then change its
    /// spacing, escapes or order
    #[arg(long)]
    pub(super) reformat: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

fn separator(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" | b"\t" => Ok(b'\t'),
        [byte] if byte.is_ascii_punctuation() && *byte != b'"' => Ok(*byte),
        _ => Err("give one punctuation character other than a quote, or tab"),
    }
}

fn encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("give a name such as utf-8, utf-16le, windows-1250, windows-1251 or shift_jis")
}
