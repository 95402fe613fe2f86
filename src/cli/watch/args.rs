//! The flags of `nomad watch`, and the request that they stand for. The node validates the values.

use std::{path::PathBuf, time::Duration};

use clap::{ArgGroup, Args, builder::NonEmptyStringValueParser};

use crate::{
    args::{
        ConnectionArgs, Output,
        area_file::{LongSides, post_geojson, read_polygon},
        duration,
    },
    client::CliRequest,
    error::CliError,
};

pub(crate) const WATCH_HELP: &str = "\
Examples:
  nomad watch --id item:99 --value
  nomad watch --prefix player: --output json
  nomad watch --bbox 0,0,5,5 --kinds enter,exit
  nomad watch --geofence zone:1 --prefix bus: --kinds enter,exit
  nomad watch --prefix van: --where \"fuel < 10\"      enter and exit as they start and stop to match
  nomad watch --around player:3 --radius 2 --max-hz 1
  nomad watch --id job:7 --no-snapshot --count 1      wait for the next change
  nomad watch --prefix item: --resume \"$TOKEN\"

The objects that match come first, then snapshotEnd, then the changes: put, move, delete and expire, or in
an area enter, put, move and exit. Changes in quick succession may be reported as one. After gap, a new
snapshot replaces the old state. Between degraded and recovered, changes may be late or missing.
If the stream ends, the command reconnects and continues from its last bookmark, which may repeat events.
When it ends, also by Ctrl-C, it prints the token for --resume on standard error.";

const PATH: &str = "/nomad/v1/watch";
const SELECTION: &str = "Selection";
const EVENTS: &str = "Events";

/// `nomad watch`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("selector")))]
#[command(group(
    ArgGroup::new("selection")
        .args(["ids", "prefix", "bbox", "circle", "polygon", "geojson", "geofence", "around"])
        .multiple(true)
        .required(true)
))]
pub(crate) struct WatchArgs {
    /// The object with this id, whether or not it exists yet; repeatable
    #[arg(long = "id", value_name = "ID", group = "selector", conflicts_with = "prefix", value_parser = NonEmptyStringValueParser::new(), help_heading = SELECTION)]
    ids: Vec<String>,
    /// The objects with this id prefix; may be combined with an area, and '' matches all
    #[arg(long, help_heading = SELECTION)]
    prefix: Option<String>,
    /// The objects in a bounding box
    #[arg(long, value_name = "MINX,MINY,MAXX,MAXY", group = "selector", allow_hyphen_values = true, help_heading = SELECTION)]
    bbox: Option<String>,
    /// The objects in a circle
    #[arg(long, value_name = "X,Y,RADIUS", group = "selector", allow_hyphen_values = true, help_heading = SELECTION)]
    circle: Option<String>,
    /// The objects in a polygon, given as a JSON file with its corners: [[x,y],..]
    #[arg(long, value_name = "FILE", group = "selector", help_heading = SELECTION)]
    polygon: Option<PathBuf>,
    /// The objects in the polygons of a GeoJSON file
    #[arg(long, value_name = "FILE", group = "selector", help_heading = SELECTION)]
    geojson: Option<PathBuf>,
    /// On Earth, how a side of that GeoJSON runs that spans more than 180 degrees; needed if there is one
    #[arg(long, value_enum, requires = "geojson", help_heading = SELECTION)]
    long_sides: Option<LongSides>,
    /// The objects in the GeoJSON shape that is this object's value, whenever that changes
    #[arg(long, value_name = "ID", group = "selector", value_parser = NonEmptyStringValueParser::new(), help_heading = SELECTION)]
    geofence: Option<String>,
    /// The objects within --radius of this one, wherever it moves
    #[arg(long, value_name = "ID", group = "selector", requires = "radius", value_parser = NonEmptyStringValueParser::new(), help_heading = SELECTION)]
    around: Option<String>,
    /// The distance for --around; on Earth, in metres
    #[arg(long, requires = "around", conflicts_with_all = ["ids", "bbox", "circle", "polygon", "geojson", "geofence"], allow_hyphen_values = true, help_heading = SELECTION)]
    radius: Option<f64>,
    /// In an area: only objects at or above this height
    #[arg(long, value_name = "Z", allow_hyphen_values = true, help_heading = SELECTION)]
    min_z: Option<f64>,
    /// In an area: only objects at or below this height
    #[arg(long, value_name = "Z", allow_hyphen_values = true, help_heading = SELECTION)]
    max_z: Option<f64>,

    /// Include values of up to 16 KiB
    #[arg(long, help_heading = EVENTS)]
    value: bool,
    /// Include the versions in move events; only JSON shows them
    #[arg(long, help_heading = EVENTS)]
    versions: bool,
    /// Leave out the objects that match at the start
    #[arg(long, help_heading = EVENTS)]
    pub no_snapshot: bool,
    /// Only these kinds of object events: put, move, delete, expire, enter, exit, inside
    #[arg(long, value_name = "KIND,..", help_heading = EVENTS)]
    kinds: Option<String>,
    /// At most this many put and move events per second and object
    #[arg(long, value_name = "HZ", allow_hyphen_values = true, help_heading = EVENTS)]
    max_hz: Option<f64>,
    /// For --circle and --around: such rates by distance, innermost first
    #[arg(long, value_name = "RADIUS:HZ,..", help_heading = EVENTS)]
    rings: Option<String>,
    /// For --circle and --around: an object exits only this fraction of the radius farther out
    #[arg(long, value_name = "FRACTION", allow_hyphen_values = true, help_heading = EVENTS)]
    margin: Option<f64>,
    /// In an area: how long an object must be inside to enter, and outside to exit
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = EVENTS)]
    dwell: Option<Duration>,

    #[command(flatten)]
    condition: crate::args::filter::WhereArgs,
    /// Continue an earlier watch with the same selection, at any node
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true, value_parser = NonEmptyStringValueParser::new())]
    pub resume: Option<String>,
    /// End after this many events about objects, including those of the snapshot
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    /// End after the snapshot
    #[arg(long, conflicts_with_all = ["resume", "no_snapshot"])]
    pub until_snapshot: bool,
    /// How long to try to reconnect after the stream has ended
    #[arg(long, default_value = "1m", value_name = "DURATION", value_parser = duration)]
    pub reconnect_for: Duration,
    /// Output format: text = one line per event; json = one object per line, with the bookmarks
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

impl WatchArgs {
    /// Returns the request without a token.
    pub(super) fn request(&self) -> Result<CliRequest, CliError> {
        let request = match (&self.polygon, &self.geojson) {
            // The commas are not encoded, so that more corners fit into `limits.headerBytes`.
            (Some(file), _) => {
                let numbers = read_polygon(file)?.into_iter().flatten().map(|it| it.to_string());
                let corners = numbers.collect::<Vec<_>>().join(",");
                CliRequest::get(format!("{PATH}?polygon={corners}"), "watch")
            }
            (None, Some(file)) => post_geojson(PATH, "watch", file, self.long_sides)?,
            (None, None) => CliRequest::get(PATH, "watch"),
        };
        let number = |number: Option<f64>| number.map(|number| number.to_string());
        let ids = self.ids.iter().map(|id| ("id", Some(id.clone())));
        Ok(request.query(ids).query([
            ("prefix", self.prefix.clone()),
            self.condition.parameter(),
            ("bbox", self.bbox.clone()),
            ("circle", self.circle.clone()),
            ("geofence", self.geofence.clone()),
            ("around", self.around.clone()),
            ("radius", number(self.radius)),
            ("minZ", number(self.min_z)),
            ("maxZ", number(self.max_z)),
            ("value", self.value.then(|| "true".to_owned())),
            ("versions", self.versions.then(|| "true".to_owned())),
            ("kinds", self.kinds.clone()),
            ("maxHz", number(self.max_hz)),
            ("rings", self.rings.clone()),
            ("margin", number(self.margin)),
            ("dwellMs", self.dwell.map(|dwell| dwell.as_millis().to_string())),
        ]))
    }
}
