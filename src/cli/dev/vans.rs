//! The demo's delivery vans in Paris, for the reports. Unlike the vehicles, they drive at a real speed.
//!
//! A van's position is a function of the time of day, so its live moves continue the history that the demo writes.

use std::{error::Error, net::SocketAddr, time::Duration};

use http::Method;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::{Value, json};

use crate::client::{ApiClient, CliRequest};
use nomad_client::{Client, HistoryRule, Mode};
use nomad_core::{
    model::{object::ObjectId, time::UnixMs},
    world::{Geometry, Position},
};
use nomad_ports::{Clock as _, SystemClock};

const VANS: u64 = 6;
const PREFIX: &str = "van:";
const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
/// No tour begins later in a van's day. The vans' days begin at different times, so some drive in every time zone.
const SHIFT_MS: u64 = 13 * 60 * MINUTE_MS;
/// The time between the reports of a van that stands.
const REST_REPORT_MS: u64 = 2 * MINUTE_MS;
const RETENTION: Duration = Duration::from_hours(7 * 24);
const MIN_INTERVAL: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const WAREHOUSE: Position = Position { x: 2.37, y: 48.85 };
const WAREHOUSE_RADIUS_M: f64 = 150.0;
/// The two sides of a block of the street grid, in degrees: about 250 metres.
const AVENUE: Position = Position { x: 0.0032, y: 0.0008 };
const STREET: Position = Position { x: -0.0012, y: 0.0021 };
/// The customers are at most this many blocks from the warehouse in each direction.
const BLOCKS_MAX: i32 = 14;

/// A corner of the street grid, in blocks from the warehouse.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Corner {
    east: i32,
    north: i32,
}

#[derive(Debug, Clone, Copy)]
struct Report {
    /// The time since the start of the van's day.
    after_ms: u64,
    at: Position,
}

/// A van's day so far.
struct DayPlan {
    reports: Vec<Report>,
    after_ms: u64,
    corner: Corner,
    rng: SmallRng,
}

pub(super) struct Van {
    pub id: ObjectId,
    /// How long its day has lasted at midnight in UTC.
    lead_ms: u64,
    /// The first and the last are at the warehouse, a day apart.
    reports: Vec<Report>,
}

impl Corner {
    fn position(self) -> Position {
        let (east, north) = (f64::from(self.east), f64::from(self.north));
        Position {
            x: WAREHOUSE.x + east * AVENUE.x + north * STREET.x,
            y: WAREHOUSE.y + east * AVENUE.y + north * STREET.y,
        }
    }
}

impl DayPlan {
    /// Returns the reports of a day of tours, each from the warehouse to some customers and back.
    fn reports(seed: u64) -> Vec<Report> {
        let rng = SmallRng::seed_from_u64(seed);
        let mut plan = Self { reports: Vec::new(), after_ms: 0, corner: Corner::default(), rng };
        plan.report_after(0);
        while plan.after_ms < SHIFT_MS {
            for _ in 0..plan.rng.random_range(3..=5) {
                let [east, north] =
                    [(); 2].map(|()| plan.rng.random_range(-BLOCKS_MAX..=BLOCKS_MAX));
                plan.drive_to(Corner { east, north });
                let minutes = plan.rng.random_range(6..25);
                plan.rest(minutes * MINUTE_MS);
            }
            plan.drive_to(Corner::default());
            let minutes = plan.rng.random_range(20..50);
            plan.rest(minutes * MINUTE_MS);
        }
        plan.rest(DAY_MS.saturating_sub(plan.after_ms));
        plan.reports
    }

    fn report_after(&mut self, ms: u64) {
        self.after_ms += ms;
        self.reports.push(Report { after_ms: self.after_ms, at: self.corner.position() });
    }

    fn rest(&mut self, ms: u64) {
        let end_ms = self.after_ms + ms;
        while self.after_ms < end_ms {
            self.report_after(REST_REPORT_MS.min(end_ms - self.after_ms));
        }
    }

    /// Drives from corner to corner, and turns or changes its speed now and then.
    fn drive_to(&mut self, goal: Corner) {
        let mut prefers_avenue = self.rng.random_bool(0.5);
        let mut speed_mps: f64 = 6.0;
        while self.corner != goal {
            let from = self.corner;
            prefers_avenue ^= self.rng.random_bool(0.2);
            if from.east != goal.east && (prefers_avenue || from.north == goal.north) {
                self.corner.east += (goal.east - from.east).signum();
            } else {
                self.corner.north += (goal.north - from.north).signum();
            }
            speed_mps = (speed_mps + self.rng.random_range(-2.5..2.5)).clamp(3.0, 16.0);
            let length_m = Geometry::Earth.distance(from.position(), self.corner.position());
            self.report_after((1e3 * length_m / speed_mps) as u64);
        }
    }
}

impl Van {
    pub(super) fn all() -> Vec<Self> {
        let van = |number| {
            let id = ObjectId::parse(&format!("{PREFIX}{number}")).ok()?;
            Some(Self { id, lead_ms: number * DAY_MS / VANS, reports: DayPlan::reports(number) })
        };
        (1..=VANS).filter_map(van).collect()
    }

    pub(super) fn position(&self, time: UnixMs) -> Position {
        let after_ms = (time.0 + self.lead_ms) % DAY_MS;
        let next = self.reports.partition_point(|report| report.after_ms <= after_ms);
        let Some([from, to]) = self.reports.get(next.saturating_sub(1)..=next) else {
            return WAREHOUSE;
        };
        let part = (after_ms - from.after_ms) as f64 / (to.after_ms - from.after_ms) as f64;
        Position {
            x: from.at.x + (to.at.x - from.at.x) * part,
            y: from.at.y + (to.at.y - from.at.y) * part,
        }
    }

    /// Returns the reports of the 24 hours before `now`, as the items of `PUT /nomad/v1/history`.
    fn last_day(&self, now: UnixMs) -> Vec<Value> {
        let item = |Report { after_ms, at }: &Report| {
            let age_ms = (now.0 + self.lead_ms - after_ms) % DAY_MS;
            json!({ "time": now.0 - age_ms, "x": at.x, "y": at.y })
        };
        self.reports.iter().skip(1).map(item).collect()
    }
}

/// Creates or replaces the vans, their warehouse, their history rule and their last day, through the node at `rest`.
pub(super) async fn create(rest: SocketAddr, vans: &[Van]) -> Result<(), Box<dyn Error>> {
    let client = Client::new(rest.to_string())?;
    let rule = HistoryRule::new(PREFIX, RETENTION).min_interval(MIN_INTERVAL);
    client.put_history_rule("deliveries", rule).await?;
    let centre = json!({ "type": "Point", "coordinates": [WAREHOUSE.x, WAREHOUSE.y] });
    let warehouse = json!({ "type": "Feature", "geometry": centre, "properties": { "radius": WAREHOUSE_RADIUS_M } });
    client.put("warehouse:paris", warehouse).content_type("application/geo+json").await?;
    let api =
        ApiClient::new(format!("http://{rest}").parse()?, Default::default(), REQUEST_TIMEOUT)?;
    for van in vans {
        let (id, now) = (van.id.as_str(), SystemClock::new().wall());
        let Position { x, y } = van.position(now);
        client.put(id, json!({ "state": "delivering" })).position((x, y)).mode(Mode::Safe).await?;
        let query =
            [("id", id.into()), ("from", (now.0 - DAY_MS).to_string()), ("to", now.0.to_string())];
        let request =
            CliRequest::new(Method::PUT, "/nomad/v1/history", format!("write the history of {id}"))
                .query(query.map(|(name, value)| (name, Some(value))))
                .json(json!({ "items": van.last_day(now) }).to_string());
        api.send(request).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMs = UnixMs(1_779_010_200_120);

    #[test]
    fn history_of_a_van_has_the_positions_of_its_live_moves() {
        for van in Van::all() {
            assert_eq!(van.reports.last().unwrap().after_ms, DAY_MS);
            for item in van.last_day(NOW) {
                let time = item["time"].as_u64().unwrap();
                assert!((NOW.0 - DAY_MS..=NOW.0).contains(&time), "{item}");
                let Position { x, y } = van.position(UnixMs(time));
                assert_eq!(item, json!({ "time": time, "x": x, "y": y }));
            }
        }
    }
}
