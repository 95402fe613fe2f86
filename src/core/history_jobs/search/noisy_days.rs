//! Generated days of a van whose true stops and distance are known, with the errors of a phone's receiver.

use std::f64::consts::{FRAC_PI_2, TAU};

use rand::{RngExt as _, SeedableRng, rngs::SmallRng, seq::IndexedRandom};

use super::{
    TripKind,
    tests::{START, trips_of},
};
use crate::{
    history::Fix,
    model::{position::Position, time::UnixMs},
    world::{EARTH_RADIUS_M, Geometry},
};

/// The error has a slow part with this deviation and time constant, and a white part.
const DRIFT_M: f64 = 5.0;
const DRIFT_S: f64 = 60.0;
const WHITE_M: f64 = 2.5;

#[derive(Debug)]
struct TrueStop {
    start_s: u64,
    end_s: u64,
    at: Position,
}

struct Day {
    rng: SmallRng,
    interval_s: u64,
    time_s: u64,
    at: Position,
    drift: [f64; 2],
    /// The spike in progress: its remaining samples, and its place.
    spike_len: u32,
    spike_at: Position,
    /// The number of good samples since the last bad one.
    good_len: u32,
    fixes: Vec<Fix>,
    stops: Vec<TrueStop>,
    distance: f64,
}

fn shifted(at: Position, [east, north]: [f64; 2]) -> Position {
    let x = at.x + (east / (EARTH_RADIUS_M * at.y.to_radians().cos())).to_degrees();
    Position { x: (x + 540.0) % 360.0 - 180.0, y: at.y + (north / EARTH_RADIUS_M).to_degrees() }
}

fn polar(distance: f64, angle: f64) -> [f64; 2] {
    [distance * angle.cos(), distance * angle.sin()]
}

impl Day {
    fn generate(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let x = if rng.random_bool(0.1) { 179.99 } else { rng.random_range(-180.0..180.0) };
        let at = Position { x, y: rng.random_range(-70.0..70.0) };
        let mut day = Self {
            interval_s: *[1, 2, 5, 5, 10, 10].choose(&mut rng).unwrap(),
            // A receiver that starts may report a position from far away.
            spike_len: u32::from(rng.random_bool(0.3)),
            spike_at: Position { x: 0.0, y: 0.0 },
            rng,
            time_s: 0,
            at,
            drift: [0.0; 2],
            good_len: 0,
            fixes: Vec::new(),
            stops: Vec::new(),
            distance: 0.0,
        };
        day.park();
        for _ in 0..day.rng.random_range(3..12) {
            day.drive();
            day.park();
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
        if !self.time_s.is_multiple_of(self.interval_s) {
            return;
        }
        let retained = (-(self.interval_s as f64) / DRIFT_S).exp();
        let step = self.normal_pair(DRIFT_M * (1.0 - retained * retained).sqrt());
        let white = self.normal_pair(WHITE_M);
        self.drift = [0, 1].map(|axis| self.drift[axis] * retained + step[axis]);
        let at = shifted(self.at, [0, 1].map(|axis| self.drift[axis] + white[axis]));
        let mut fix = Fix { time: UnixMs(START + 1_000 * self.time_s), at, accuracy: 10.0 };
        self.good_len += 1;
        match self.rng.random_range(0..1_000) {
            _ if self.spike_len > 0 => {}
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

    fn park(&mut self) {
        let start_s = self.time_s;
        let half_s = self.rng.random_range(180..900);
        (0..half_s).for_each(|_| self.tick(true));
        if self.rng.random_bool(0.1) {
            // The phone is off.
            self.time_s += self.rng.random_range(600..10_000);
        }
        (0..half_s).for_each(|_| self.tick(true));
        self.stops.push(TrueStop { start_s, end_s: self.time_s, at: self.at });
    }

    fn drive(&mut self) {
        let mut heading = self.rng.random_range(0.0..TAU);
        for road in 0..self.rng.random_range(2..12) {
            if road > 0 && self.rng.random_bool(0.4) {
                // A traffic light.
                (0..self.rng.random_range(10..180)).for_each(|_| self.tick(false));
            }
            heading += self.rng.random_range(-FRAC_PI_2..FRAC_PI_2);
            let speed = self.rng.random_range(5.0..30.0);
            for _ in 0..(self.rng.random_range(300.0..2_000.0) / speed) as u32 {
                self.at = shifted(self.at, polar(speed, heading));
                self.distance += speed;
                self.tick(false);
            }
        }
    }
}

#[test]
fn noisy_days_have_their_true_stops_and_distance() {
    let mut worst: f64 = 0.0;
    for seed in 0..1_000 {
        let day = Day::generate(seed);
        let parts = trips_of(Geometry::Earth, &day.fixes, Default::default());
        let stops = Vec::from_iter(parts.iter().filter(|it| it.kind == TripKind::Stop));
        let seconds = |time: UnixMs| (time.0 - START) / 1_000;
        let found = Vec::from_iter(stops.iter().map(|it| seconds(it.start)..seconds(it.end)));
        let truth = Vec::from_iter(day.stops.iter().map(|it| it.start_s..it.end_s));
        assert_eq!(found.len(), truth.len(), "seed {seed}: {found:?} {truth:?}");
        for (found, truth) in stops.iter().zip(&day.stops) {
            let error_s = |time: UnixMs, true_s: u64| seconds(time).abs_diff(true_s);
            assert!(
                error_s(found.start, truth.start_s).max(error_s(found.end, truth.end_s)) <= 60
                    && Geometry::Earth.distance(found.first, truth.at) < 20.0,
                "seed {seed}: {found:?} {truth:?}"
            );
        }
        assert!(parts.iter().all(|it| it.kind != TripKind::Gap), "seed {seed}");
        assert!(
            parts.is_sorted_by(|a, b| a.end == b.start && a.last == b.first && a.kind != b.kind),
            "seed {seed}"
        );
        let error = parts.iter().map(|it| it.distance).sum::<f64>() / day.distance - 1.0;
        assert!(error.abs() <= 0.03, "seed {seed}: {error} of {} m", day.distance);
        worst = worst.max(error.abs());
    }
    println!("the worst distance is off by {:.2} %", 100.0 * worst);
}
