//! `nomad history trips`.

use std::time::Duration;

use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{
    PATH,
    search::SearchArgs,
    table::{Cell, Row},
};
use crate::{
    args::duration,
    client::{ApiClient, CliRequest},
    error::CliError,
};
use nomad_api::history_columns::{self, Column, Unit};

pub(super) const TRIPS_HELP: &str = "\
Examples:
  nomad history trips van:7                                             the last 24 hours
  nomad history trips van:7 --day 2026-05-17 --stop 2m
  nomad history trips --prefix van: --by-day --time-zone Europe/Berlin  today's distance of each van
  nomad history trips --prefix van: --by-day --month 2026-05 --output csv
  nomad history trips --prefix van: --by object,month --from 2026-01-01 --columns ignition,odometer
  nomad history trips van:7 --fences customer: --columns driver         who has stopped where

A TIME is one with an offset, a local time or a date (its start) in --time-zone, Unix milliseconds, or an age such as 90m.
A range has at most 32 days, and in totals by day or month 367. Items are cut exactly at its ends, so adjacent ranges add up.
A gap is a long time without positions, after which the object was far away. STRAIGHT is the part of a distance
that is a straight line between positions which are five minutes or more apart, or a shorter --stop.

Without a range, totals by day or month cover the present one. An item counts in the period in which it begins, and its
time and distance are divided between the periods. A total's distance includes that of its gaps. The time before an
object's first position, and after its last, is in no total. For ignition, TRUE IN STOPS is the time of idling.";

#[derive(Debug, Args)]
pub(crate) struct TripsArgs {
    /// The shortest stop, 1s to 1d [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    stop: Option<Duration>,
    /// The radius of a stop; required on a plane [default on Earth: 50 metres]
    #[arg(long, value_name = "DISTANCE", allow_negative_numbers = true)]
    stop_radius: Option<f64>,
    /// The time without a position that is a gap, 1s to 32d [default: 90m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    gap: Option<Duration>,
    /// Name the fences with this prefix that contain each stop
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["by", "by_day"])]
    fences: Option<String>,
    /// Print totals instead, by some of object, and day or month
    #[arg(long, value_name = "KEYS")]
    by: Option<String>,
    /// The same as --by object,day
    #[arg(long, conflicts_with = "by")]
    by_day: bool,
    /// Add columns for these recorded fields; JSON has all fields
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    columns: Vec<String>,
    #[command(flatten)]
    pub(super) search: SearchArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Trip,
    Stop,
    Gap,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct End {
    x: f64,
    y: f64,
}

/// A trip, a stop or a gap.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Trip {
    id: String,
    kind: Kind,
    start: u64,
    end: u64,
    first: End,
    last: End,
    distance: f64,
    max_speed: f64,
    #[serde(default)]
    straight_distance: f64,
    #[serde(default)]
    cut_at_start: bool,
    #[serde(default)]
    cut_at_end: bool,
    /// Its fields and its fences.
    #[serde(flatten)]
    further: Map<String, Value>,
}

impl Row for Trip {
    const NOUN: &str = "trips or stops";
    const HEADINGS: &[&str] = &[
        "ID",
        "KIND",
        "START",
        "END",
        "FROM",
        "TO",
        "TIME",
        "DISTANCE",
        "MAX SPEED",
        "STRAIGHT",
        "CUT",
    ];
    const TEXTS: usize = 6;
    const CSV_HEADER: &str = "id,kind,start,end,firstX,firstY,lastX,lastY,durationMs,distance,maxSpeed,straightDistance,cutAtStart,cutAtEnd";

    fn cells(&self) -> Vec<Cell<'_>> {
        let position = |End { x, y }| Cell::Position { x, y };
        vec![
            Cell::Text(Some(&self.id)),
            Cell::Word(match self.kind {
                Kind::Trip => "trip",
                Kind::Stop => "stop",
                Kind::Gap => "gap",
            }),
            Cell::UnixMs(self.start),
            Cell::UnixMs(self.end),
            position(self.first),
            position(self.last),
            Cell::DurationMs(self.end.saturating_sub(self.start)),
            Cell::Length(self.distance),
            Cell::Speed(self.max_speed),
            Cell::Length(self.straight_distance),
            Cell::Cut { start: self.cut_at_start, end: self.cut_at_end },
        ]
    }
}

pub(super) async fn run(client: &ApiClient, args: &TripsArgs) -> Result<(), CliError> {
    let millis = |span: Option<Duration>| span.map(|it| it.as_millis().to_string());
    let by = args.by.as_deref().or(args.by_day.then_some("object,day"));
    let path = format!("{PATH}/trips{}", by.map_or("", |_| "/totals"));
    let request = CliRequest::get(path, "find the trips").query(args.search.cleaning()).query([
        ("stopMs", millis(args.stop)),
        ("stopRadius", args.stop_radius.map(|it| it.to_string())),
        ("gapMs", millis(args.gap)),
        ("fences", args.fences.clone()),
    ]);
    if let Some(by) = by {
        let columns = |grouping: &_| history_columns::of_trip_totals(grouping, &args.columns);
        return args.search.print_totals(client, request, by, columns).await;
    }
    let fences = args.fences.iter().map(|_| Column::new(("fences", "FENCES", Unit::Any)));
    let columns = fences.chain(history_columns::of_fields(&args.columns, false)).collect();
    args.search.print_items::<Trip>(client, request, columns).await
}
