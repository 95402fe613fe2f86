//! `nomad history trips`.

use std::time::Duration;

use clap::Args;
use serde::{Deserialize, Serialize};

use super::{
    PATH, day_totals,
    search::SearchArgs,
    table::{Cell, Row},
};
use crate::{
    args::duration,
    client::{ApiClient, CliRequest},
    error::CliError,
};

pub(super) const TRIPS_HELP: &str = "\
Examples:
  nomad history trips van:7                                            the last 24 hours
  nomad history trips van:7 --from 2026-05-17 --to 2026-05-18 --stop 2m
  nomad history trips --prefix van: --by-day --time-zone Europe/Berlin  today's distance of each van
  nomad history trips --prefix van: --by-day --from 2026-05-01 --to 2026-05-31 --output csv

A TIME is one with an offset, a date (its start in --time-zone), Unix milliseconds, or an age such as 90m.
A gap is a time without positions, after which the object was elsewhere. Its distance is a straight line.

--by-day covers whole days, from that of --from to that of --to, and by default today. An item that crosses
midnight is counted on its first day, and its time and distance are divided between the days. Gaps add no
distance. The time before an object's first position in the range, and after its last, is in no total.";

#[derive(Debug, Args)]
pub(crate) struct TripsArgs {
    /// The shortest stop, 1s to 1d [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(super) stop: Option<Duration>,
    /// The radius of a stop; required on a plane [default on Earth: 50 metres]
    #[arg(long, value_name = "DISTANCE", allow_negative_numbers = true)]
    stop_radius: Option<f64>,
    /// The time without a position that is a gap, 1s to 32d [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(super) gap: Option<Duration>,
    /// Print each object's totals for each day instead
    #[arg(long, conflicts_with = "limit")]
    by_day: bool,
    #[command(flatten)]
    pub(super) search: SearchArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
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
pub(super) struct Trip {
    pub id: String,
    pub kind: Kind,
    pub start: u64,
    pub end: u64,
    first: End,
    last: End,
    pub distance: f64,
    pub max_speed: f64,
}

impl Row for Trip {
    const NOUN: &str = "trips or stops";
    const HEADINGS: &[&str] =
        &["ID", "KIND", "START", "END", "FROM", "TO", "TIME", "DISTANCE", "MAX SPEED"];
    const TEXTS: usize = 6;
    const CSV_HEADER: &str =
        "id,kind,start,end,firstX,firstY,lastX,lastY,durationMs,distance,maxSpeed";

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
        ]
    }
}

pub(super) async fn run(client: &ApiClient, args: &TripsArgs) -> Result<(), CliError> {
    let millis = |span: Option<Duration>| span.map(|it| it.as_millis().to_string());
    let request = CliRequest::get(format!("{PATH}/trips"), "find the trips")
        .query(args.search.cleaning())
        .query([
            ("stopMs", millis(args.stop)),
            ("stopRadius", args.stop_radius.map(|it| it.to_string())),
            ("gapMs", millis(args.gap)),
        ]);
    match args.by_day {
        true => day_totals::print(client, args, &request).await,
        false => args.search.print::<Trip>(client, request).await,
    }
}
