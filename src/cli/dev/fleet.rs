//! The demo on Earth: vehicles that drive between depots and report by phone, their triggers and their history.

use std::time::{Duration, SystemTime};

use rand::{RngExt as _, rngs::SmallRng, seq::IteratorRandom as _};
use serde_json::json;
use tokio::sync::Mutex;

use super::{crowd::STEP_INTERVAL, node::DevNode};
use nomad_api::{
    phone::{App, Phone, Truth},
    take_from_phone,
};
use nomad_client::{Client, Error, HistoryRule, Mode, TriggerOptions, op, wire::NewTrigger};
use nomad_config::TrackersConfig;
use nomad_core::{
    model::{object::ObjectId, time::UnixMs},
    world::{Geometry, Position},
};

pub(super) const TRIGGER: &str = "visits";
pub(super) const VEHICLES: usize = 20;
const PREFIX: &str = "vehicle:";
const DEPOT_RADIUS_M: f64 = 35_000.0;
/// A journey takes about half a minute.
const STEP_M: f64 = 1_200.0;
/// A vehicle begins with a track of this many reports, this many steps apart.
const TRACK_REPORTS: u32 = 40;
const REPORT_STEPS: u32 = 30;
/// The first vehicle alternately reports and is silent, each for this many steps.
const SILENT_STEPS: u32 = 400;
const SILENT_AFTER: Duration = Duration::from_secs(15);
/// A vehicle rests at each depot for this many steps.
const REST_STEPS: u32 = 50;
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const MAX_ACCURACY_M: u64 = 100;

pub(super) struct City {
    name: &'static str,
    pub at: Position,
    /// The cities to which a road leads.
    roads: &'static [&'static str],
}

const fn city(name: &'static str, x: f64, y: f64, roads: &'static [&'static str]) -> City {
    City { name, at: Position { x, y }, roads }
}

pub(super) static CITIES: [City; 12] = [
    city("london", -0.13, 51.51, &["paris", "brussels"]),
    city("paris", 2.35, 48.86, &["london", "brussels", "frankfurt", "lyon"]),
    city("brussels", 4.35, 50.85, &["london", "paris", "amsterdam", "frankfurt"]),
    city("amsterdam", 4.90, 52.37, &["brussels", "hamburg", "frankfurt"]),
    city("hamburg", 9.99, 53.55, &["amsterdam", "berlin", "frankfurt"]),
    city("berlin", 13.40, 52.52, &["hamburg", "prague", "frankfurt"]),
    city("prague", 14.44, 50.08, &["berlin", "vienna", "munich"]),
    city("vienna", 16.37, 48.21, &["prague", "munich"]),
    city("munich", 11.58, 48.14, &["prague", "vienna", "milan", "frankfurt"]),
    city("milan", 9.19, 45.46, &["munich", "lyon"]),
    city("lyon", 4.84, 45.76, &["paris", "milan"]),
    city(
        "frankfurt",
        8.68,
        50.11,
        &["paris", "brussels", "amsterdam", "hamburg", "berlin", "munich"],
    ),
];

pub(super) struct Vehicle {
    pub id: ObjectId,
    pub at: Position,
    origin: &'static str,
    destination: &'static City,
    is_unreliable: bool,
    steps: u32,
    resting_steps: u32,
    /// Its reports before the demo's start.
    track: Vec<Position>,
}

impl Vehicle {
    pub(super) fn new(number: usize, rng: &mut SmallRng) -> Option<Self> {
        let start = CITIES.get(number % CITIES.len())?;
        let mut vehicle = Self {
            id: ObjectId::parse(&format!("{PREFIX}{number}")).ok()?,
            at: start.at,
            origin: start.name,
            destination: start,
            is_unreliable: number == 0,
            steps: 0,
            resting_steps: 0,
            track: Vec::new(),
        };
        for _ in 0..TRACK_REPORTS {
            vehicle.track.push(vehicle.at);
            (0..REPORT_STEPS).for_each(|_| vehicle.drive(rng));
        }
        Some(vehicle)
    }

    /// Drives one step. At its destination, the vehicle takes another road than the one on which it came.
    pub(super) fn drive(&mut self, rng: &mut SmallRng) {
        self.steps = self.steps.wrapping_add(1);
        if self.resting_steps > 0 {
            self.resting_steps -= 1;
            return;
        }
        let City { name, at: goal, roads } = *self.destination;
        let part = (STEP_M * rng.random_range(0.5..1.5) / Geometry::Earth.distance(self.at, goal))
            .min(1.0);
        self.at = Position {
            x: self.at.x + (goal.x - self.at.x) * part,
            y: self.at.y + (goal.y - self.at.y) * part,
        };
        if part == 1.0 {
            self.resting_steps = REST_STEPS;
            let onward =
                CITIES.iter().filter(|city| roads.contains(&city.name) && city.name != self.origin);
            self.destination = onward.choose(rng).unwrap_or(self.destination);
            self.origin = name;
        }
    }

    /// Returns what the vehicle's phone measures; `None` while that is switched off.
    pub(super) fn truth(&self, now: UnixMs) -> Option<Truth> {
        let is_silent = self.is_unreliable && self.steps / SILENT_STEPS % 2 == 1;
        let speed_mps =
            if self.resting_steps > 0 { 0.0 } else { STEP_M / STEP_INTERVAL.as_secs_f64() };
        (!is_silent).then_some(Truth { time: UnixMs(now.secs().0 * 1_000), at: self.at, speed_mps })
    }
}

/// Returns a phone for each vehicle. The apps take turns.
pub(super) fn phones(count: usize) -> impl Iterator<Item = Phone> {
    (0..count)
        .zip(App::ALL.into_iter().cycle())
        .map(|(number, app)| Phone::new(app, number.to_string(), number as u64))
}

/// Sends all that a phone has queued, until a request fails.
pub(super) async fn send_reports(dev: &DevNode, phone: &Mutex<Phone>) {
    let config = TrackersConfig {
        prefix: PREFIX.to_owned(),
        max_accuracy: MAX_ACCURACY_M,
        ..TrackersConfig::default()
    };
    let Ok(mut phone) = phone.try_lock() else { return };
    while let Some(request) = phone.request()
        && dev.enter(take_from_phone(dev.node.backend(), &config, &request)).await
    {
        phone.confirm();
    }
}

/// Creates or replaces the depots, the vehicles and the rules.
pub(super) async fn create(dev: &DevNode, vehicles: &[Vehicle]) -> Result<(), Error> {
    let client = Client::new(dev.node.addresses().rest.to_string())?;
    for City { name, at, .. } in &CITIES {
        let centre = json!({ "type": "Point", "coordinates": [at.x, at.y] });
        let depot = json!({ "type": "Feature", "geometry": centre, "properties": { "kind": "depot", "radius": DEPOT_RADIUS_M } });
        client.put(format!("site:{name}"), depot).content_type("application/geo+json").await?;
    }
    let is_first_run = client.get("vehicle:spare").mode(Mode::Safe).await?.is_none();
    client.put_history_rule("fleet", HistoryRule::new(PREFIX, Duration::from_hours(24))).await?;
    if is_first_run {
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(dev.node.status().at);
        futures::future::try_join_all(
            vehicles.iter().map(|vehicle| create_vehicle(&client, vehicle, now)),
        )
        .await?;
        // The demo never moves this one, so it stays where a visitor drags it.
        client
            .put("vehicle:spare", json!({ "state": "parked" }))
            .position((6.2, 48.7))
            .mode(Mode::Safe)
            .await?;
    }
    let of_vehicles = || NewTrigger { subjects: PREFIX.into(), ..NewTrigger::default() };
    client.put_trigger(TRIGGER, NewTrigger { fences: "site:".into(), ..of_vehicles() }).await?;
    let after = SILENT_AFTER.max(3 * dev.node.backend().config.spatial.persist_every);
    let driving = NewTrigger { r#where: Some("state = 'driving'".into()), ..of_vehicles() };
    client
        .put_trigger_with("offline", driving, TriggerOptions::default().silent(after))
        .await
        .map(drop)
}

async fn create_vehicle(client: &Client, vehicle: &Vehicle, now: SystemTime) -> Result<(), Error> {
    let id = vehicle.id.as_str();
    client
        .put(id, json!({ "state": "driving" }))
        .position((vehicle.at.x, vehicle.at.y))
        .mode(Mode::Safe)
        .await?;
    let times =
        (1..=TRACK_REPORTS).rev().map(|reports| now - STEP_INTERVAL * REPORT_STEPS * reports);
    let reports = vehicle
        .track
        .iter()
        .zip(times)
        .map(|(at, time)| op::move_to(id, (at.x, at.y)).recorded_at(time).into());
    client
        .batch(reports)
        .mode(Mode::Safe)
        .await?
        .into_iter()
        .try_for_each(|result| result.map(drop))
}
