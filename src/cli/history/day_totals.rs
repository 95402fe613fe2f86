//! `nomad history trips --by-day`: each object's totals for each day.
//!
//! All days are one search, so that their sum is that of the range, also across a silence of many days.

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
    fn add(&mut self, item: &Trip, part: &Part) {
        let (count, time_ms) = match item.kind {
            Kind::Trip => (&mut self.trips, &mut self.trip_ms),
            Kind::Stop => (&mut self.stops, &mut self.stop_ms),
            Kind::Gap => (&mut self.gaps, &mut self.gap_ms),
        };
        *count += u64::from(part.start == item.start && !item.cut_at_start);
        *time_ms += part.end - part.start;
        self.distance += part.distance;
        self.straight_distance += part.straight_distance;
        self.max_speed = self.max_speed.max(part.max_speed);
    }
}

/// What one day has of an item.
#[derive(Debug)]
struct Part {
    start: u64,
    end: u64,
    distance: f64,
    straight_distance: f64,
    max_speed: f64,
}

impl Part {
    /// Divides the distance by the time, as the node does for a gap.
    fn of(item: &Trip, day: Range) -> Option<Self> {
        let start = item.start.max(day.from.unwrap_or(item.start));
        let end = item.end.min(day.to.unwrap_or(item.end));
        let share = end.checked_sub(start)? as f64 / (item.end - item.start) as f64;
        (start < end).then_some(Self {
            start,
            end,
            distance: share * item.distance,
            straight_distance: share * item.straight_distance,
            max_speed: item.max_speed,
        })
    }

    /// Has the node cut a trip, whose speed varies. `request` names its object.
    async fn measure(&mut self, client: &ApiClient, request: CliRequest) -> Result<(), CliError> {
        let range = Range { from: Some(self.start), to: Some(self.end) };
        let items = Pages::<Trip>::new(client, between(request, range)).next().await?;
        if let Some(trip) = items.iter().flatten().next() {
            self.distance = trip.distance;
            self.straight_distance = trip.straight_distance;
            self.max_speed = trip.max_speed;
        }
        Ok(())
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
    let mut pages =
        Pages::<Trip>::new(client, between(request.clone().query(args.subjects()), range));
    let mut table = args.table(client).await?;
    // Those of one object. The items come in the order of their objects.
    let mut totals = BTreeMap::<_, DayTotal>::new();
    while let Some(items) = pages.next().await? {
        for item in items {
            if totals.values().next().is_some_and(|total| total.id != item.id) {
                std::mem::take(&mut totals).values().try_for_each(|total| table.add(total))?;
            }
            for &Day { date, range } in &days {
                let Some(mut part) = Part::of(&item, range) else { continue };
                if item.kind == Kind::Trip && (part.start, part.end) != (item.start, item.end) {
                    let id = [("id", Some(item.id.clone()))];
                    part.measure(client, request.clone().query(id)).await?;
                }
                let empty = || DayTotal {
                    id: item.id.clone(),
                    day: date.to_string(),
                    ..Default::default()
                };
                totals.entry(date).or_insert_with(empty).add(&item, &part);
            }
        }
    }
    totals.values().try_for_each(|total| table.add(total))?;
    table.finish()
}
