//! Gives each point of Google's timeline a second of its own, since a history retains one position a second.
//!
//! The timeline has three kinds of entries, whose times coincide. A visit begins when an activity ends, but at the centre
//! of the place. A path runs beside both, and its times are whole minutes. Visits take their seconds first.

use std::{
    collections::{BTreeMap, VecDeque},
    mem::take,
    ops::RangeInclusive,
};

use serde_json::{Map, Value};

use crate::files::record::Parsed;
use nomad_core::model::{position::Spot, time::UnixMs};

const SECOND_MS: u64 = 1_000;
const DAY_MS: u64 = 86_400 * SECOND_MS;
/// The number of used seconds that are remembered, in about 20 MB. The earliest are forgotten.
const USED_SECONDS_MAX: usize = 1_000_000;
/// How far a point may move to find a free second.
const SHIFT_SECONDS_MAX: u64 = 60;
/// The number of days for which a visit gets a daily point.
const VISIT_DAYS_MAX: u64 = 366;

#[derive(Clone)]
pub(super) struct Point {
    pub line: u64,
    pub time_ms: u64,
    pub spot: Spot,
    pub fields: Map<String, Value>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Arrival,
    Departure,
    Other,
}

#[derive(Default)]
pub(super) struct Schedule {
    /// The kind of the point in each Unix second that has one.
    used: BTreeMap<u64, Kind>,
    last_visit_ms: Option<RangeInclusive<u64>>,
    /// The end of the last activity. It waits for the visit that may begin at its time.
    destination: Option<Point>,
    /// The last path. It waits for the visits that begin during it, which precede the next path in the file.
    path: Vec<Point>,
    /// The rows whose times are final, with their lines.
    pub rows: VecDeque<(u64, Parsed)>,
}

impl Schedule {
    /// Adds a point whose time is exact.
    pub fn add_fix(&mut self, Point { line, time_ms, spot, fields }: Point) {
        self.rows.push_back((line, Ok(super::point("", UnixMs(time_ms), spot, fields))));
    }

    /// Returns false for a visit within the previous one, such as that of a shop in a mall.
    pub fn add_visit(&mut self, arrival: Point, departure: Point) -> bool {
        let (start_ms, end_ms) = (arrival.time_ms, departure.time_ms);
        if self
            .last_visit_ms
            .as_ref()
            .is_some_and(|it| it.contains(&start_ms) && end_ms <= *it.end())
        {
            return false;
        }
        self.last_visit_ms = Some(start_ms..=end_ms);
        self.add_at_or_after(arrival, Kind::Arrival);
        // A search reads only a few days around its range.
        let days = (1..=VISIT_DAYS_MAX).map(|day| start_ms.saturating_add(day * DAY_MS));
        for time_ms in days.take_while(|it| it / SECOND_MS < end_ms / SECOND_MS) {
            self.add_if_free(Point { time_ms, ..departure.clone() });
        }
        let earlier = (0..=SHIFT_SECONDS_MAX).map(|shift| end_ms.saturating_sub(shift * SECOND_MS));
        if let Some(time_ms) = earlier.take_while(|it| *it > start_ms).find(|it| self.is_free(*it))
        {
            self.add(Point { time_ms, ..departure }, Kind::Departure);
        }
        self.place_destination();
        true
    }

    /// An end of an activity is dropped if another point has its second.
    pub fn add_activity(&mut self, origin: Option<Point>, destination: Option<Point>) {
        self.place_destination();
        if let Some(origin) = origin {
            self.add_if_free(origin);
        }
        self.destination = destination;
    }

    pub fn add_path(&mut self, path: Vec<Point>) {
        self.place_path();
        self.path = path;
    }

    /// Makes rows of the points that wait.
    pub fn finish(&mut self) {
        self.place_destination();
        self.place_path();
    }

    fn place_destination(&mut self) {
        if let Some(destination) = self.destination.take() {
            self.add_if_free(destination);
        }
    }

    fn place_path(&mut self) {
        let mut path = take(&mut self.path);
        path.chunk_by_mut(|a, b| a.time_ms == b.time_ms).for_each(|points| self.spread(points));
        path.into_iter().for_each(|point| self.add_at_or_after(point, Kind::Other));
    }

    /// Spreads points with the same whole minute evenly over the part of that minute that is outside visits.
    fn spread(&self, points: &mut [Point]) {
        let time_ms = points.first().map(|it| it.time_ms);
        let Some(minute_ms) = time_ms.filter(|it| it.is_multiple_of(60 * SECOND_MS)) else {
            return;
        };
        let minute = minute_ms / SECOND_MS..minute_ms / SECOND_MS + 60;
        let find = |from: u64, wanted: Kind| {
            let mut used = self.used.range(from..minute.end);
            used.find(|(_, kind)| **kind == wanted).map(|(second, _)| *second)
        };
        let departure = find(minute.start, Kind::Departure);
        let from = departure.unwrap_or(minute.start);
        let to = find(from, Kind::Arrival).unwrap_or(minute.end);
        let first_step = u64::from(departure.is_some());
        let steps = first_step + points.len() as u64;
        for (point, step) in points.iter_mut().zip(first_step..) {
            point.time_ms = (from + (to - from) * step / steps).saturating_mul(SECOND_MS);
        }
    }

    fn is_free(&self, time_ms: u64) -> bool {
        !self.used.contains_key(&(time_ms / SECOND_MS))
    }

    fn add_if_free(&mut self, point: Point) {
        if self.is_free(point.time_ms) {
            self.add(point, Kind::Other);
        }
    }

    fn add_at_or_after(&mut self, point: Point, kind: Kind) {
        let given_ms = point.time_ms;
        let mut later =
            (0..=SHIFT_SECONDS_MAX).map(|shift| given_ms.saturating_add(shift * SECOND_MS));
        let time_ms = later.find(|it| self.is_free(*it)).unwrap_or(given_ms);
        self.add(Point { time_ms, ..point }, kind);
    }

    fn add(&mut self, point: Point, kind: Kind) {
        if self.used.len() == USED_SECONDS_MAX {
            self.used.pop_first();
        }
        self.used.entry(point.time_ms / SECOND_MS).or_insert(kind);
        self.add_fix(point);
    }
}
