//! The vehicles' reports, and the events that those must cause. Each system has a fleet of its own.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::city::{Point, fence_at};

/// The time between a vehicle's reports, by its own clock. It exceeds the history's thinning.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The vehicles' clocks run faster than the real one, and must not overtake it. An event's retention is longer.
const HEAD_START: Duration = Duration::from_secs(3 * 86_400);
/// The distance between two reports, in degrees: about 110 m.
const STEP_LENGTH: f64 = 0.001_25;
/// The tracks of so many vehicles are read back after a row.
const CHECKED_VEHICLES: usize = 40;

/// A vehicle drives in a circle.
#[derive(Debug, Clone, Copy)]
pub struct Vehicle {
    pub number: u32,
    /// The circle's centre, as a fraction of the city's width.
    pub east: f64,
    centre: Point,
    radius: f64,
    /// In Unix seconds. The starts are spread over an hour, and so are the ends of the history's segments.
    start_s: u64,
}

#[derive(Debug, Clone, Copy)]
pub struct Report {
    pub vehicle: Vehicle,
    /// The number of the vehicle's earlier reports.
    pub step: u32,
}

impl Vehicle {
    fn new(number: u32, earliest_s: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(number.into());
        let east = rng.random();
        Self {
            number,
            east,
            centre: Point::in_city(east, rng.random()),
            radius: rng.random_range(0.005..0.015),
            start_s: earliest_s + rng.random_range(0..3_600),
        }
    }

    /// The id of its object, with the default of `trackers.prefix`.
    pub fn id(self) -> String {
        format!("device:{}", self.number)
    }

    pub fn report(self, step: u32) -> Report {
        Report { vehicle: self, step }
    }
}

impl Report {
    fn angle(self) -> f64 {
        f64::from(self.vehicle.number) + f64::from(self.step) * STEP_LENGTH / self.vehicle.radius
    }

    /// The coordinates have six decimals, as those of a device do.
    pub fn position(self) -> Point {
        let at = self.vehicle.centre.on_circle(self.vehicle.radius, self.angle());
        Point { x: (at.x * 1e6).round() / 1e6, y: (at.y * 1e6).round() / 1e6 }
    }

    /// In Unix seconds.
    pub fn time_s(self) -> u64 {
        self.vehicle.start_s + u64::from(self.step) * REPORT_INTERVAL.as_secs()
    }

    pub fn time(self) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(self.time_s())
    }

    pub fn speed_mps(self) -> f64 {
        f64::from(90 + (self.vehicle.number + 7 * self.step) % 40) / 10.0
    }

    pub fn heading_degrees(self) -> u32 {
        359 - self.angle().to_degrees() as u32 % 360
    }

    pub fn accuracy_m(self) -> u32 {
        3 + (self.vehicle.number + self.step / 3) % 12
    }

    pub fn battery_percent(self) -> u32 {
        100 - (self.vehicle.number + self.step / 20) % 90
    }

    /// The patch that a node derives from the report's parameters.
    pub fn patch(self) -> String {
        format!(
            r#"{{"speed":{:.1},"heading":{}.0,"accuracy":{}.0,"battery":{}.0}}"#,
            self.speed_mps(),
            self.heading_degrees(),
            self.accuracy_m(),
            self.battery_percent(),
        )
    }

    fn fence(self) -> Option<u32> {
        fence_at(self.position())
    }
}

pub struct Fleet {
    /// The last stored report of each vehicle that has none in flight. The vehicles take turns.
    idle: RefCell<VecDeque<Report>>,
    events: Cell<u64>,
}

impl Fleet {
    /// Returns a fleet in which each vehicle has sent its reports up to `last_step`.
    /// Each that is now inside a fence has entered it, and there were no other events.
    pub fn new(vehicles: u32, last_step: impl Fn(u32) -> u32) -> Result<Self> {
        #[allow(
            clippy::disallowed_methods,
            reason = "the nodes compare reports with the real time"
        )]
        let earliest = SystemTime::now().duration_since(UNIX_EPOCH + HEAD_START)?;
        let last = |number| Vehicle::new(number, earliest.as_secs()).report(last_step(number));
        let idle = VecDeque::from_iter((0..vehicles).map(last));
        let inside = idle.iter().filter_map(|report| report.fence()).count();
        Ok(Self { idle: RefCell::new(idle), events: Cell::new(inside as u64) })
    }

    /// Returns the next report of the vehicle that has waited longest.
    pub fn take(&self) -> Result<Report> {
        let last = self.idle.borrow_mut().pop_front().context("more clients than vehicles")?;
        Ok(last.vehicle.report(last.step + 1))
    }

    /// Records that a report of [`take`](Self::take) is stored.
    pub fn finish(&self, report: Report) {
        let left = report.vehicle.report(report.step - 1).fence();
        let entered = report.fence();
        if left != entered {
            self.events.update(|count| count + left.iter().chain(&entered).count() as u64);
        }
        self.idle.borrow_mut().push_back(report);
    }

    /// The number of events that the stored reports must have caused.
    pub fn events(&self) -> u64 {
        self.events.get()
    }

    pub fn last_reports(&self) -> Vec<Report> {
        self.idle.borrow().iter().copied().collect()
    }

    /// The last reports of the vehicles that are to be checked.
    pub fn sample(&self) -> Vec<Report> {
        let idle = self.idle.borrow();
        idle.iter().copied().step_by((idle.len() / CHECKED_VEHICLES).max(1)).collect()
    }
}
