//! The flags and help of `nomad nearby`, `within` and `intersects`.

use std::{path::PathBuf, time::Duration};

use clap::{
    ArgGroup, Args, ValueEnum,
    builder::{NonEmptyStringValueParser, PossibleValue, PossibleValuesParser, TypedValueParser},
};

use crate::{
    args::{
        ConnectionArgs, duration,
        filter::{OrderArgs, WhereArgs},
        point::{LonLatArgs, PointArg},
    },
    client::CliRequest,
};
use nomad_core::group::RetrievalMode;

pub(crate) const NEARBY_HELP: &str = "\
Examples:
  nomad nearby 0.5,0.3 --radius 0.1
  nomad nearby 0.5,0.3 --limit 10 --prefix player: --max-age 5m
  nomad nearby 0.5,0.3 --limit 5 --where \"state = 'free' AND seats >= 4\"
  nomad nearby -0.12,51.5 --radius 2000 --output geojson
  nomad nearby --around bus:7 --radius 500 --count

On Earth, X,Y is longitude,latitude, and distances are metres on the great circle. Height is ignored.";

pub(crate) const WITHIN_HELP: &str = "\
Examples:
  nomad within --bbox 0,0,0.5,0.5
  echo '[[0,0],[0.5,0],[0,0.5]]' > corner.json && nomad within --polygon corner.json
  nomad within --bbox 0,0,5,5 --order-by 'score DESC' --limit 10
  nomad within --geojson borough.geojson --count
  nomad put zone:1 --file borough.geojson --content-type application/geo+json && nomad within --geofence zone:1

An area includes its border. GeoJSON is a Polygon, a MultiPolygon, or a Feature or collection of them.
A Feature with the property radius may have points, which are circles, and lines, which are corridors.";

pub(crate) const INTERSECTS_HELP: &str = "\
Examples:
  nomad put zone:1 --file borough.geojson --content-type application/geo+json
  nomad intersects -0.12,51.5 --prefix zone:
  nomad intersects -0.12,51.5 --radius 500 --where \"tariff = 'night'\"
  nomad intersects --bbox 0,0,5,5 --output geojson

A shape is an object with the content type application/geo+json: polygons, lines or points. nomad import stores
polygons and lines so. Borders count. Each shape is printed with the centre of its bounding box.";

/// Flags shared by the spatial queries.
#[derive(Debug, Args)]
pub(crate) struct SpatialArgs {
    /// Maximum number of objects to list
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub limit: u32,
    /// Print only the number of objects
    #[arg(long, conflicts_with = "limit")]
    pub count: bool,
    /// Only objects with this id prefix
    #[arg(long)]
    pub prefix: Option<String>,
    #[command(flatten)]
    pub condition: WhereArgs,
    #[command(flatten)]
    pub order: OrderArgs,
    /// Only objects at this height or above
    #[arg(long, value_name = "Z", allow_hyphen_values = true)]
    pub min_z: Option<f64>,
    /// Only objects at this height or below
    #[arg(long, value_name = "Z", allow_hyphen_values = true)]
    pub max_z: Option<f64>,
    /// Only objects whose position is at most this old, such as 90s or 5m; not for shapes
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub max_age: Option<Duration>,
    /// Include the values
    #[arg(long, conflicts_with = "count")]
    pub value: bool,
    /// Whether an incomplete result is acceptable [default: refuse]
    #[arg(long, value_parser = ["allow", "refuse"])]
    pub partial: Option<String>,
    /// Consistency of the result [default: the node's setting]
    #[arg(long, value_parser = spatial_mode())]
    pub mode: Option<RetrievalMode>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: SpatialOutput,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

impl SpatialArgs {
    /// Adds the parameters that all pages have.
    pub(super) fn add_to(&self, request: CliRequest) -> CliRequest {
        request.query([
            ("prefix", self.prefix.clone()),
            self.condition.parameter(),
            self.order.parameter(),
            ("minZ", self.min_z.map(|z| z.to_string())),
            ("maxZ", self.max_z.map(|z| z.to_string())),
            ("maxAge", self.max_age.map(|age| format!("{}ms", age.as_millis()))),
            ("value", self.value.then(|| true.to_string())),
            ("partial", self.partial.clone()),
        ])
    }
}

/// `nomad nearby`.
#[derive(Debug, Args)]
pub(crate) struct NearbyArgs {
    /// Center of the search
    #[arg(id = "point", value_name = "X,Y", allow_hyphen_values = true, required_unless_present_any = ["lon", "lat", "around"])]
    pub from: Option<PointArg>,
    #[command(flatten)]
    pub lon_lat: LonLatArgs,
    /// Search from the position of this object instead, and leave it out
    #[arg(long, value_name = "ID", conflicts_with_all = ["point", "lon", "lat"], value_parser = NonEmptyStringValueParser::new())]
    pub around: Option<String>,
    /// Only objects within this distance; on Earth, in metres
    #[arg(long, allow_hyphen_values = true, required_if_eq("count", "true"))]
    pub radius: Option<f64>,
    #[command(flatten)]
    pub spatial: SpatialArgs,
}

/// `nomad within`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("area").required(true)))]
pub(crate) struct WithinArgs {
    #[command(flatten)]
    pub area: AreaArgs,
    #[command(flatten)]
    pub spatial: SpatialArgs,
}

/// `nomad intersects`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("area")))]
pub(crate) struct IntersectsArgs {
    /// The point that the shapes contain
    #[arg(id = "point", value_name = "X,Y", allow_hyphen_values = true, required_unless_present_any = ["lon", "lat", "area"], conflicts_with = "area")]
    pub at: Option<PointArg>,
    #[command(flatten)]
    pub lon_lat: LonLatArgs,
    /// Also the shapes within this distance of the point; on Earth, in metres
    #[arg(long, allow_hyphen_values = true, conflicts_with = "area")]
    pub radius: Option<f64>,
    /// In GeoJSON, divide the shapes where they cross the antimeridian, as GIS tools expect
    #[arg(long)]
    pub cut_antimeridian: bool,
    #[command(flatten)]
    pub area: AreaArgs,
    #[command(flatten)]
    pub spatial: SpatialArgs,
}

/// The flags of the group `area`.
#[derive(Debug, Args)]
pub(crate) struct AreaArgs {
    /// Bounding box; on Earth west,south,east,north, which may cross the antimeridian
    #[arg(long, value_name = "MINX,MINY,MAXX,MAXY", group = "area", allow_hyphen_values = true)]
    pub bbox: Option<String>,
    /// JSON file with the corners of a polygon, at most 1 MiB: [[x,y],..]
    #[arg(long, value_name = "FILE", group = "area")]
    pub polygon: Option<PathBuf>,
    /// GeoJSON file with polygons of up to 100,000 vertices in all
    #[arg(long, value_name = "FILE", group = "area")]
    pub geojson: Option<PathBuf>,
    /// On Earth, how a side of that GeoJSON runs that spans more than 180 degrees; needed if there is one
    #[arg(long, value_enum, conflicts_with_all = ["bbox", "polygon", "geofence"])]
    pub long_sides: Option<crate::args::area_file::LongSides>,
    /// The object whose value is such GeoJSON
    #[arg(long, value_name = "ID", group = "area", value_parser = NonEmptyStringValueParser::new())]
    pub geofence: Option<String>,
}

/// Output format of a spatial query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum SpatialOutput {
    #[default]
    Text,
    Json,
    Geojson,
}

/// Parser for spatial query modes, with help for each value.
fn spatial_mode() -> impl TypedValueParser<Value = RetrievalMode> {
    PossibleValuesParser::new([
        PossibleValue::new("fast").help("May miss recent writes"),
        PossibleValue::new("safe").help("Includes every write acknowledged before the query"),
    ])
    .try_map(|text| text.parse::<RetrievalMode>())
}
