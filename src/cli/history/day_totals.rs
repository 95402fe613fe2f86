//! `nomad history trips --by-day`: each object's totals for each day.
//!
//! Each day is a search of its own, as in the console, so that the node cuts the items at midnight.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{
    range::{Day, Range},
    search::{Pages, SearchArgs, between},
    table::{Cell, Row},
    time::{date_of, now_ms},
    trips::{Kind, Trip},
};
use crate::{
    client::{ApiClient, CliRequest},
    error::CliError,
};

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct DayTotal {
    id: String,
    day: String,
    distance: f64,
    max_speed: f64,
    trips: u64,
    trip_ms: u64,
    stops: u64,
    stop_ms: u64,
    gaps: u64,
    gap_ms: u64,
    straight_distance: f64,
}

impl Row for DayTotal {
    const NOUN: &str = Trip::NOUN;
    const HEADINGS: &[&str] = &[
        "ID",
        "DAY",
        "DISTANCE",
        "MAX SPEED",
        "TRIPS",
        "MOVING",
        "STOPS",
        "STOPPED",
        "GAPS",
        "UNKNOWN",
        "STRAIGHT",
    ];
    const TEXTS: usize = 2;
    const CSV_HEADER: &str =
        "id,day,distance,maxSpeed,trips,tripMs,stops,stopMs,gaps,gapMs,straightDistance";

    fn cells(&self) -> Vec<Cell<'_>> {
        vec![
            Cell::Text(Some(&self.id)),
            Cell::Word(&self.day),
            Cell::Length(self.distance),
            Cell::Speed(self.max_speed),
            Cell::Count(self.trips),
            Cell::DurationMs(self.trip_ms),
            Cell::Count(self.stops),
            Cell::DurationMs(self.stop_ms),
            Cell::Count(self.gaps),
            Cell::DurationMs(self.gap_ms),
            Cell::Length(self.straight_distance),
        ]
    }
}

impl DayTotal {
    fn add(&mut self, item: &Trip) {
        let (count, time_ms) = match item.kind {
            Kind::Trip => (&mut self.trips, &mut self.trip_ms),
            Kind::Stop => (&mut self.stops, &mut self.stop_ms),
            Kind::Gap => (&mut self.gaps, &mut self.gap_ms),
        };
        *count += u64::from(!item.cut_at_start);
        *time_ms += item.end.saturating_sub(item.start);
        self.distance += item.distance;
        self.straight_distance += item.straight_distance;
        self.max_speed = self.max_speed.max(item.max_speed);
    }
}

/// `request` has the options of the search, but no subjects and no range.
pub(super) async fn print(
    client: &ApiClient,
    args: &SearchArgs,
    request: CliRequest,
) -> Result<(), CliError> {
    let now_ms = now_ms();
    let zone = &args.range.time_zone;
    let today = date_of(now_ms, zone);
    let range = match args.range.is_absent() {
        true => Range::of_days(today, today, zone),
        false => args.range.of_search(now_ms)?,
    };
    let days = range.days(now_ms, zone)?;
    range.print(zone);
    let request = request.query(args.subjects());
    let mut totals = BTreeMap::new();
    for Day { date, range } in days {
        let mut pages = Pages::<Trip>::new(client, between(request.clone(), range));
        while let Some(items) = pages.next().await? {
            for item in items {
                let empty = || DayTotal {
                    id: item.id.clone(),
                    day: date.to_string(),
                    ..Default::default()
                };
                totals.entry((item.id.clone(), date)).or_insert_with(empty).add(&item);
            }
        }
    }
    let mut table = args.table(client).await?;
    totals.values().try_for_each(|total| table.add(total))?;
    table.finish()
}
