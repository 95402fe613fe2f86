//! The flags and help of `nomad import` and `nomad export`.

use std::path::PathBuf;

use clap::{Args, ValueEnum, builder::NonEmptyStringValueParser};
use encoding_rs::Encoding;
use jiff::tz::TimeZone;

use super::{Format, InputFormat, cell::DecimalMark};
use crate::args::{ConnectionArgs, area_file::LongSides, storage_mode};
use nomad_core::{group::StorageMode, tracker::readings};

pub(crate) const IMPORT_HELP: &str = "\
Examples:
  nomad import shops.csv --id-prefix shop:
  nomad import stops.geojson --id stop_code --dry-run
  nomad import trees.csv --x easting --y northing --text zip
  nomad import cities.tsv.gz --columns id,name,,lat,lon --quoting none
  nomad import track.csv --id-prefix vehicle: --recorded-at time
  nomad import ride.gpx --object bike:7
  nomad import log.csv --object van:7 --time-zone Europe/Berlin --replace
  nomad import december.csv --recorded-at time --speed-unit kmh --history-only
  nomad import plates.csv --id-prefix van: --merge
  nomad import zones.kmz --id-prefix site:
  nomad import depots.csv --id-prefix site: --circles

The columns id, x or lon, y or lat, and z are found by name. The others become a JSON value. A GeoJSON or WKT
point becomes the position; a Feature with another geometry is stored whole, without a position.
Existing objects are replaced unless --merge is given, and an import can be run again. Of several rows with one id,
the last wins; if they have times, --recorded-at or --last-wins must say what is meant.
With --recorded-at or --object, each row is a move at its time instead, which triggers report and a history rule
records. The rows may be in any order. GPX, KML and Google's location history have tracks too.
As from a tracker, a point is skipped if it is at 0,0 on Earth, has valid=false, or is too inaccurate.
Bad rows are skipped and reported with their line, and the exit code is then 1.";

pub(crate) const EXPORT_HELP: &str = "\
Examples:
  nomad export objects.csv
  nomad export shops.geojson --prefix shop:
  nomad export open.csv --prefix shop: --where \"state = 'open'\"
  nomad export objects.ndjson.gz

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
    #[command(flatten)]
    pub(super) target: TargetOptions,
    /// When a write is acknowledged
    #[arg(long, value_parser = storage_mode(), default_value = "safe")]
    pub(super) mode: StorageMode,
    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
}

/// What the rows change.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct TargetOptions {
    /// Replace each object's history between its first and its last row, instead of adding to it
    #[arg(long)]
    pub replace: bool,
    /// Write tracks into the history alone: the objects stay as they are, and no trigger reports an event
    #[arg(long)]
    pub history_only: bool,
    /// Change only the fields and positions that the rows have, instead of replacing the objects
    #[arg(long, conflicts_with_all = ["history_only", "circles"])]
    pub merge: bool,
}

/// How a file becomes records.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct ReadOptions {
    /// The format [default: by the file's name, or else its content]
    #[arg(long, value_enum)]
    pub format: Option<InputFormat>,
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
    /// The column of whole points: WKT, GeoJSON, [x,y], or an object with lon and lat
    #[arg(long, value_name = "COLUMN", conflicts_with_all = ["x", "y"])]
    pub position: Option<String>,
    /// Give the objects no position; coordinates stay in the value
    #[arg(long, conflicts_with_all = ["x", "y", "z", "position"])]
    pub no_position: bool,
    /// Take positions only from x and y, or a Feature's Point, and not from columns such as stop_lat
    #[arg(long, conflicts_with = "position")]
    pub no_guess: bool,
    /// Take no column for the height
    #[arg(long, conflicts_with = "z")]
    pub no_height: bool,
    /// The column of the times at which the positions were recorded. Each row is then a move, and its other
    /// columns patch the value
    #[arg(long, value_name = "COLUMN", conflicts_with_all = ["no_position", "circles"])]
    pub recorded_at: Option<String>,
    /// The input is the track of this one object. Its times are in a column such as time or timestamp, unless --recorded-at names one
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new(), conflicts_with_all = ["id", "number_rows", "no_position", "circles"])]
    pub object: Option<String>,
    /// With --object, accept rows of several devices
    #[arg(long, requires = "object")]
    pub one_track: bool,
    /// Store the last row of each id, although the rows have times and could be tracks
    #[arg(long, conflicts_with_all = ["recorded_at", "object"])]
    pub last_wins: bool,
    /// Skip the points of tracks whose accuracy is worse than this; 0 for no limit [default: 100]
    #[arg(long, value_name = "METRES")]
    pub max_accuracy: Option<u64>,
    /// The unit of a track's speeds, unless the column's name has one: mps, kmh, mph or kn [default: mps, or kn in Traccar's files]
    #[arg(long, value_name = "UNIT", value_parser = speed_unit)]
    pub speed_unit: Option<f64>,
    /// The zone of the times that have none, such as Europe/Berlin, UTC or +02:00
    #[arg(long, value_name = "ZONE", value_parser = super::time_zone, allow_hyphen_values = true)]
    pub time_zone: Option<TimeZone>,
    /// Store each point that has a column radius as a circle, which can be a fence
    #[arg(long, conflicts_with = "no_position")]
    pub circles: bool,
    /// On Earth, how a polygon's side runs that spans more than 180 degrees; needed if there is one
    #[arg(long, value_enum)]
    pub long_sides: Option<LongSides>,
    /// Store this column as text, even where it looks like a number; may be repeated
    #[arg(long, value_name = "COLUMN")]
    pub text: Vec<String>,
    /// CSV: the separator, one character, "tab" or "space" [default: comma, semicolon, tab or |, by the header]
    #[arg(long, value_name = "CHARACTER", value_parser = separator)]
    pub separator: Option<u8>,
    /// CSV: the names of the columns. The input then has no header, unless --header names its line
    #[arg(long, value_name = "NAME,..", value_delimiter = ',')]
    pub columns: Vec<String>,
    /// CSV: the line of the header [default: the first that looks like one]
    #[arg(long, value_name = "LINE", value_parser = clap::value_parser!(u64).range(1..=100))]
    pub header: Option<u64>,
    /// CSV: what a double quote means [default: csv, unless quotes seem to join rows]
    #[arg(long, value_enum)]
    pub quoting: Option<Quoting>,
    /// The decimal mark of numbers in text [default: in CSV by the first rows, else point]
    #[arg(long, value_enum)]
    pub decimal: Option<DecimalMark>,
    /// The encoding, such as windows-1251 [default: UTF-8, UTF-16 or Windows-1252, by the content]
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    pub encoding: Option<&'static Encoding>,
}

impl ReadOptions {
    /// Whether each row is a move.
    pub fn is_track(&self) -> bool {
        self.recorded_at.is_some() || self.object.is_some()
    }

    pub fn needs_id_column(&self) -> bool {
        !self.number_rows && self.object.is_none()
    }

    /// Whether a column of heights also applies to a position from elsewhere.
    pub fn has_separate_height(&self) -> bool {
        self.z.is_some() || self.object.is_some() && !self.no_height
    }

    /// The columns that flags name for coordinates, for times or as text.
    pub fn named_columns(&self) -> impl Iterator<Item = &String> {
        [&self.x, &self.y, &self.z, &self.position, &self.recorded_at]
            .into_iter()
            .flatten()
            .chain(&self.text)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Quoting {
    /// It can enclose a cell
    Csv,
    /// It is ordinary text
    None,
}

/// `nomad export`.
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// The file to create or replace, compressed if it ends in .gz; standard output if - or omitted
    pub(super) file: Option<PathBuf>,
    /// The format [default: by the file's name, or else ndjson]
    #[arg(long, value_enum)]
    pub(super) format: Option<Format>,
    /// Export only the objects whose ids begin with this
    #[arg(long)]
    pub(super) prefix: Option<String>,
    #[command(flatten)]
    pub(super) condition: crate::args::filter::WhereArgs,
    #[command(flatten)]
    pub(super) history: crate::objects::list::HistoryArgs,
    #[command(flatten)]
    pub(super) write: WriteOptions,
    /// Add the column nomad:positionTime, with the time of each position
    #[arg(long)]
    pub(super) times: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// How records become a file.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(super) struct WriteOptions {
    /// Give a JSON object's fields their own columns even if an import would then change its
    /// spacing, escapes or order
    #[arg(long)]
    pub reformat: bool,
    /// CSV: add a column with each point or shape as WKT, which GDAL and QGIS read as the geometry
    #[arg(long)]
    pub wkt: bool,
}

fn separator(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" | b"\t" => Ok(b'\t'),
        b"space" | b" " => Ok(b' '),
        [byte] if byte.is_ascii_punctuation() && *byte != b'"' => Ok(*byte),
        _ => Err("give one punctuation character other than a quote, or tab or space"),
    }
}

fn speed_unit(name: &str) -> Result<f64, &'static str> {
    readings::speed_unit(name).ok_or("give mps, kmh, mph or kn")
}

fn encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("give a name such as utf-8, utf-16le, windows-1250, windows-1251 or shift_jis")
}
