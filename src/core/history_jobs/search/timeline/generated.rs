//! Generated days whose true stops and distance are known, with the errors of a phone's receiver.

use std::f64::consts::{FRAC_PI_2, PI, TAU};

use rand::{RngExt as _, SeedableRng, rngs::SmallRng, seq::IndexedRandom};

use super::super::tests::START;
use crate::{
    history::Fix,
    model::{position::Position, time::UnixMs},
    world::EARTH_RADIUS_M,
};

/// The time constant of the error's slow part.
const DRIFT_S: f64 = 60.0;

/// The deviations of a receiver's error on each axis.
#[derive(Debug, Clone, Copy)]
pub struct Receiver {
    pub drift_m: f64,
    pub white_m: f64,
    /// Whether it has inaccurate fixes, spikes and reflections too.
    pub has_faults: bool,
}

pub const EXACT: Receiver = Receiver { drift_m: 0.0, white_m: 0.0, has_faults: false };
/// As in a sports watch.
pub const FILTERED: Receiver = Receiver { drift_m: 1.5, white_m: 0.3, has_faults: false };
pub const PHONE: Receiver = Receiver { drift_m: 5.0, white_m: 2.5, has_faults: true };

#[derive(Debug)]
pub struct TrueStop {
    pub start_s: u64,
    pub end_s: u64,
    pub at: Position,
    /// The length of the track before it.
    pub distance: f64,
}

pub struct Day {
    rng: SmallRng,
    receiver: Receiver,
    pub interval_s: u64,
    pub time_s: u64,
    pub at: Position,
    pub heading: f64,
    is_silent: bool,
    drift: [f64; 2],
    /// The spike in progress: its remaining samples, and its place.
    spike_len: u32,
    spike_at: Position,
    /// The number of good samples since the last bad one.
    good_len: u32,
    pub fixes: Vec<Fix>,
    pub stops: Vec<TrueStop>,
    pub distance: f64,
}

pub fn shifted(at: Position, [east, north]: [f64; 2]) -> Position {
    let x = at.x + (east / (EARTH_RADIUS_M * at.y.to_radians().cos())).to_degrees();
    Position { x: (x + 540.0) % 360.0 - 180.0, y: at.y + (north / EARTH_RADIUS_M).to_degrees() }
}

fn polar(distance: f64, angle: f64) -> [f64; 2] {
    [distance * angle.cos(), distance * angle.sin()]
}

impl Day {
    /// Begins anywhere, and in any phase of the timeline's cells.
    pub fn new(seed: u64, interval_s: u64, receiver: Receiver) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let x = if rng.random_bool(0.1) { 179.99 } else { rng.random_range(-180.0..180.0) };
        let latitude_max = if interval_s > 60 { 10.0 } else { 70.0 };
        Self {
            at: Position { x, y: rng.random_range(-latitude_max..latitude_max) },
            time_s: rng.random_range(0..600),
            heading: 0.0,
            // A receiver that starts may report a position from far away.
            spike_len: u32::from(receiver.has_faults && rng.random_bool(0.3)),
            spike_at: Position { x: 0.0, y: 0.0 },
            rng,
            receiver,
            interval_s,
            is_silent: false,
            drift: [0.0; 2],
            good_len: 0,
            fixes: Vec::new(),
            stops: Vec::new(),
            distance: 0.0,
        }
    }

    /// A van's day in a town, with a fix every few seconds.
    pub fn of_van(seed: u64) -> Self {
        let mut day = Self::new(seed, [1, 2, 5, 5, 10, 10][seed as usize % 6], PHONE);
        day.park();
        for _ in 0..day.rng.random_range(3..12) {
            day.drive();
            day.park();
        }
        day
    }

    /// Each kind of travel and of rest once, at an interval of a second to an hour. They grow with the interval, so that the
    /// fixes can show them.
    pub fn of_each_kind(seed: u64) -> Self {
        let exponent = SmallRng::seed_from_u64(!seed).random_range(0.0..1.1_f64).min(1.0);
        let mut day = Self::new(seed, 3_600_f64.powf(exponent).round() as u64, FILTERED);
        let interval_s = day.interval_s;
        let interval = interval_s as f64;
        let rest_s = 600 + 12 * interval_s;
        let road_m = 3_000.0 + 100.0 * interval;
        let mut kinds = Vec::from_iter(0..11);
        kinds.sort_by_cached_key(|_| day.rng.random::<u32>());
        day.rest(rest_s);
        for kind in kinds {
            day.heading = *[0.0, PI].choose(&mut day.rng).unwrap();
            match kind {
                0 => day.go(150.0 + 10.0 * interval, 1.4),
                1 => day.go(2_000.0 + 4.0 * interval, 0.4),
                2 => day.laps(5, 400_f64.max(60.0 * interval), 3.5),
                3 => day.rows(12, 40.0 + 30.0 * interval, 8.0 + interval, 1.0),
                4 => {
                    day.go(road_m, 15.0);
                    day.fall_silent(|day| {
                        day.rest(2_400 + 6 * interval_s);
                        day.go(250.0, 15.0);
                    });
                    day.go(road_m, 15.0);
                }
                5 => {
                    day.go(road_m, 25.0);
                    day.fall_silent(|day| day.go(15_000.0, 20.0));
                    day.go(road_m, 25.0);
                }
                6 => day.fall_silent(|day| day.go(2_000_000.0, 220.0)),
                7 => day.stray(1_500.0 + 25.0 * interval, 1),
                8 => day.stray(300_000.0, 4),
                9 => day.fall_silent(|day| day.rest(38 * 3_600)),
                _ => {
                    day.go(road_m / 2.0, 10.0);
                    day.wait(120);
                    day.heading += FRAC_PI_2;
                    day.go(road_m / 2.0, 10.0);
                }
            }
            day.rest(rest_s);
        }
        day
    }

    fn normal_pair(&mut self, deviation: f64) -> [f64; 2] {
        let radius = deviation * (-2.0 * (1.0 - self.rng.random::<f64>()).ln()).sqrt();
        polar(radius, self.rng.random_range(0.0..TAU))
    }

    fn away(&mut self, distances: std::ops::Range<f64>) -> Position {
        shifted(self.at, polar(self.rng.random_range(distances), self.rng.random_range(0.0..TAU)))
    }

    /// Lets a second pass.
    fn tick(&mut self, is_parked: bool) {
        self.time_s += 1;
        if !self.is_silent && self.time_s.is_multiple_of(self.interval_s) {
            self.report(is_parked);
        }
    }

    fn report(&mut self, is_parked: bool) {
        let time = UnixMs(START + 1_000 * self.time_s);
        if self.fixes.last().is_some_and(|last| last.time == time) {
            return;
        }
        let Receiver { drift_m, white_m, has_faults } = self.receiver;
        let retained = (-(self.interval_s as f64) / DRIFT_S).exp();
        let step = self.normal_pair(drift_m * (1.0 - retained * retained).sqrt());
        let white = self.normal_pair(white_m);
        self.drift = [0, 1].map(|axis| self.drift[axis] * retained + step[axis]);
        let at = shifted(self.at, [0, 1].map(|axis| self.drift[axis] + white[axis]));
        let mut fix = Fix { accuracy: 10.0, ..Fix::new(time, at) };
        self.good_len += 1;
        match self.rng.random_range(0..1_000) {
            _ if self.spike_len > 0 || !has_faults => {}
            0..20 => {
                fix.accuracy = self.rng.random_range(101.0..2_000.0);
                fix.at = self.away(0.0..fix.accuracy);
                self.good_len -= 1;
            }
            20..25 if self.good_len > 6 => {
                self.spike_len = self.rng.random_range(1..=3);
                self.spike_at = self.away(5_000.0..50_000.0);
            }
            // A reflection, which is too near to be a spike.
            25..30 if is_parked && self.good_len > 6 => {
                fix.at = self.away(55.0..150.0);
                self.good_len = 0;
            }
            _ => {}
        }
        if self.spike_len > 0 {
            self.spike_len -= 1;
            self.good_len = 0;
            fix.at = self.spike_at;
        }
        self.fixes.push(fix);
    }

    /// Lets time pass without a stop, as at a traffic light.
    pub fn wait(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.tick(false));
    }

    pub fn rest(&mut self, seconds: u64) {
        let last = self.stops.pop_if(|last| last.end_s == self.time_s);
        let start_s = last.map_or(self.time_s, |last| last.start_s);
        (0..seconds).for_each(|_| self.tick(true));
        let Self { time_s: end_s, at, distance, .. } = *self;
        self.stops.push(TrueStop { start_s, end_s, at, distance });
    }

    /// Moves the next fixes this far away.
    pub fn stray(&mut self, distance: f64, len: u32) {
        self.spike_len = len;
        self.spike_at = self.away(distance..distance + 1.0);
    }

    /// Reports only just before and just after some time.
    pub fn fall_silent(&mut self, meanwhile: impl FnOnce(&mut Self)) {
        self.report(false);
        self.is_silent = true;
        meanwhile(self);
        self.is_silent = false;
        self.report(false);
    }

    fn curve(&mut self, distance: f64, speed: f64, turn: f64) {
        let seconds = (distance / speed).round();
        for _ in 0..seconds as u64 {
            self.at = shifted(self.at, polar(speed, self.heading));
            self.heading += turn / seconds;
            self.distance += speed;
            self.tick(false);
        }
    }

    pub fn go(&mut self, distance: f64, speed: f64) {
        self.curve(distance, speed, 0.0);
    }

    /// Runs on a track of the usual shape.
    pub fn laps(&mut self, count: u32, length: f64, speed: f64) {
        for _ in 0..2 * count {
            self.go(0.21 * length, speed);
            self.curve(0.29 * length, speed, PI);
        }
    }

    /// Goes back and forth, as on hairpins or in a field.
    pub fn rows(&mut self, count: u32, length: f64, spacing: f64, speed: f64) {
        for row in 0..count {
            self.go(length, speed);
            self.curve(FRAC_PI_2 * spacing, speed, if row % 2 == 0 { PI } else { -PI });
        }
    }

    fn park(&mut self) {
        let half_s = self.rng.random_range(180..900);
        self.rest(half_s);
        if self.rng.random_bool(0.1) {
            // The phone is off.
            let off_s = self.rng.random_range(600..10_000);
            self.is_silent = true;
            self.rest(off_s);
            self.is_silent = false;
        }
        self.rest(half_s);
    }

    fn drive(&mut self) {
        self.heading = self.rng.random_range(0.0..TAU);
        for road in 0..self.rng.random_range(2..12) {
            if road > 0 && self.rng.random_bool(0.4) {
                let light_s = self.rng.random_range(10..180);
                self.wait(light_s);
            }
            self.heading += self.rng.random_range(-FRAC_PI_2..FRAC_PI_2);
            let length = self.rng.random_range(300.0..2_000.0);
            let speed = self.rng.random_range(5.0..30.0);
            self.go(length, speed);
        }
    }
}
