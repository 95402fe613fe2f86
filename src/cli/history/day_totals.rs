//! `nomad history trips --by-day`: each object's totals for each day.
//!
//! All days are one search, since a search of a single day would miss the stops and gaps across midnight.

use std::{collections::BTreeMap, time::Duration};

use serde::Serialize;

use super::{
    range::{Day, RANGE_MS_MAX, Range, now_ms},
    search::{Pages, between},
    table::{Cell, Row},
    trips::{Kind, Trip, TripsArgs},
};
use crate::{
    client::{ApiClient, CliRequest},
    error::CliError,
};

/// How far at least the search goes beyond the days: the default of `--gap`, which is the longest step of a trip.
const MARGIN_MIN: Duration = Duration::from_secs(3_600);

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
    ];
    const TEXTS: usize = 2;
    const CSV_HEADER: &str = "id,day,distance,maxSpeed,trips,tripMs,stops,stopMs,gaps,gapMs";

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
        ]
    }
}

/// The part of an item between two midnights.
#[derive(Debug)]
struct Part {
    start: u64,
    end: u64,
    distance: f64,
    max_speed: f64,
}

impl DayTotal {
    fn add(&mut self, item: &Trip, part: &Part) {
        let (count, time_ms) = match item.kind {
            Kind::Trip => (&mut self.trips, &mut self.trip_ms),
            Kind::Stop => (&mut self.stops, &mut self.stop_ms),
            Kind::Gap => (&mut self.gaps, &mut self.gap_ms),
        };
        *count += u64::from(part.start == item.start);
        *time_ms += part.end.saturating_sub(part.start);
        self.distance += part.distance;
        self.max_speed = self.max_speed.max(part.max_speed);
    }
}

/// `request` has the options of the search, but no subjects and no range.
pub(super) async fn print(
    client: &ApiClient,
    args: &TripsArgs,
    request: &CliRequest,
) -> Result<(), CliError> {
    let now_ms = now_ms();
    let days = args.search.range(now_ms)?.days(now_ms, &args.search.time_zone)?;
    let margin = [args.stop, args.gap].into_iter().flatten().fold(MARGIN_MIN, Duration::max);
    let search = between(request.clone().query(args.search.subjects()), widened(&days, margin));
    let mut pages = Pages::<Trip>::new(client, search);
    let mut table = args.search.table(client).await?;
    // Those of one object, by the start of the day. The items come in the order of their objects.
    let mut totals = BTreeMap::<u64, DayTotal>::new();
    while let Some(items) = pages.next().await? {
        for item in items {
            if totals.values().next().is_some_and(|total| total.id != item.id) {
                std::mem::take(&mut totals).values().try_for_each(|total| table.add(total))?;
            }
            let mut parts = cut(&item, &days);
            if item.kind == Kind::Trip {
                measure(client, request, &item, &mut parts).await?;
            }
            for part in parts {
                let day = days.iter().find(|day| (day.start..day.end).contains(&part.start));
                let Some(Day { date, start, .. }) = day else { continue };
                let empty = || DayTotal {
                    id: item.id.clone(),
                    day: date.to_string(),
                    ..Default::default()
                };
                totals.entry(*start).or_insert_with(empty).add(&item, &part);
            }
        }
    }
    totals.values().try_for_each(|total| table.add(total))?;
    table.finish()
}

/// Returns the range of the days with a margin, so that the first and the last midnight cut no step and no short stop.
fn widened(days: &[Day], margin: Duration) -> Range {
    let from = days.first().map_or(0, |day| day.start);
    let to = days.last().map_or(from, |day| day.end);
    let room_ms = RANGE_MS_MAX.saturating_sub(to - from) / 2;
    let margin_ms = u64::try_from(margin.as_millis()).unwrap_or(u64::MAX).min(room_ms);
    Range { from: Some(from.saturating_sub(margin_ms)), to: Some(to + margin_ms) }
}

/// Divides an item's time at each midnight. The parts have no distance yet.
fn cut(item: &Trip, days: &[Day]) -> Vec<Part> {
    let midnights = days.iter().map(|day| day.start).chain(days.last().map(|day| day.end));
    let ends = midnights.filter(|time| item.start < *time && *time < item.end).chain([item.end]);
    let mut start = item.start;
    let part = |end| Part {
        start: std::mem::replace(&mut start, end),
        end,
        distance: 0.0,
        max_speed: 0.0,
    };
    ends.map(part).collect()
}

/// Gives each part of a trip its distance. The speed varies, so the node measures each part. The step across
/// midnight belongs to the later part.
async fn measure(
    client: &ApiClient,
    request: &CliRequest,
    trip: &Trip,
    parts: &mut [Part],
) -> Result<(), CliError> {
    if let [whole] = parts {
        whole.distance = trip.distance;
        whole.max_speed = trip.max_speed;
        return Ok(());
    }
    let request = request.clone().query([("id", Some(trip.id.clone()))]);
    let mut from = trip.start;
    for part in &mut *parts {
        let range = Range { from: Some(from), to: Some(part.end) };
        let mut pages = Pages::<Trip>::new(client, between(request.clone(), range));
        while let Some(items) = pages.next().await? {
            for item in items {
                part.distance += item.distance;
                part.max_speed = part.max_speed.max(item.max_speed.min(trip.max_speed));
                from = item.end;
            }
        }
    }
    // The parts are smoothed separately, so their sum differs slightly from the trip's distance.
    let measured: f64 = parts.iter().map(|part| part.distance).sum();
    for part in parts {
        let share = match measured > 0.0 {
            true => part.distance / measured,
            false => (part.end - part.start) as f64 / (trip.end - trip.start) as f64,
        };
        part.distance = trip.distance * share;
    }
    Ok(())
}
