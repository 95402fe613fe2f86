//! A seeded, synthetic phone, for the demo and for tests. It follows a true route, and sends what its app would: with jitter, poor
//! fixes, tunnels, buffering, repeated requests and rests.

mod apps;

use std::{collections::VecDeque, f64::consts::TAU};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

pub use self::apps::{App, Endpoint, PhoneRequest};
use nomad_core::{
    model::time::UnixMs,
    world::{EARTH_RADIUS_M, Position},
};

/// A good fix lies at most this far from the true position, and claims this accuracy.
pub const JITTER_M: f64 = 15.0;
/// A poor fix, as from a cell tower, lies this far off, and claims about twice that as its accuracy.
const POOR_ERROR_M: f64 = 720.0;
const POOR_ACCURACY_M: f64 = 1_400.0;
/// The number of intervals between the signs of life of a resting phone.
const REST_INTERVALS: u32 = 3;
/// Maximum number of intervals in a tunnel or without a network.
const OUTAGE_INTERVALS_MAX: u32 = 4;
/// A phone that is switched on reaches the server at least once in this many intervals.
pub const GAP_INTERVALS_MAX: u32 = OUTAGE_INTERVALS_MAX + 2 * REST_INTERVALS;
/// The number of reports that a phone retains. It then drops the oldest.
const QUEUE_MAX: usize = 1_000;

/// Where the phone really is.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Truth {
    /// A whole second, since most apps send no more.
    pub time: UnixMs,
    pub at: Position,
    /// 0 at rest.
    pub speed_mps: f64,
}

/// A position as the phone has measured it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Fix {
    pub time: UnixMs,
    pub at: Position,
    pub accuracy_m: f64,
    pub speed_mps: f64,
}

/// An entry of the app's queue.
#[derive(Debug, Clone, Copy)]
enum Entry {
    Fix(Fix),
    /// A sign of life at rest, with the last good fix.
    Rest {
        time: UnixMs,
        last: Fix,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reception {
    Good,
    /// There are fixes, but there is no network.
    Offline,
    /// There is neither.
    Tunnel,
}

/// The number of each event so far, by which a test shows that all have occurred.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EventCounts {
    pub poor_fixes: u32,
    pub tunnels: u32,
    pub network_outages: u32,
    pub repeats: u32,
    pub rests: u32,
}

#[derive(Debug, Clone)]
pub struct Phone {
    app: App,
    name: String,
    rng: SmallRng,
    reception: Reception,
    /// The intervals for which the reception stays as it is.
    steady_intervals: u32,
    /// The intervals for which the last good fix has shown the phone at rest.
    resting_intervals: u32,
    last: Option<Fix>,
    queue: VecDeque<Entry>,
    pub counts: EventCounts,
}

impl Phone {
    pub fn new(app: App, name: String, seed: u64) -> Self {
        Self {
            app,
            name,
            rng: SmallRng::seed_from_u64(seed),
            reception: Reception::Good,
            steady_intervals: GAP_INTERVALS_MAX,
            resting_intervals: 0,
            last: None,
            queue: VecDeque::new(),
            counts: EventCounts::default(),
        }
    }

    /// Lets one interval of the app pass. Returns the fix that the phone has taken, if that is a good one.
    pub fn tick(&mut self, truth: Truth) -> Option<Fix> {
        self.change_reception();
        let resting = self.last.filter(|last| last.speed_mps == 0.0 && truth.speed_mps == 0.0);
        self.resting_intervals = resting.map_or(0, |_| self.resting_intervals + 1);
        let is_due = self.resting_intervals.is_multiple_of(REST_INTERVALS);
        if self.reception == Reception::Tunnel || !is_due {
            return None;
        }
        self.counts.rests += u32::from(resting.is_some());
        let entry = match resting {
            _ if self.rng.random_bool(0.06) => Entry::Fix(self.poor_fix(truth)),
            Some(last) if self.app.has_heartbeats() => Entry::Rest { time: truth.time, last },
            _ => {
                let error_m = self.rng.random_range(0.0..JITTER_M);
                Entry::Fix(self.measure(truth, error_m, JITTER_M))
            }
        };
        self.queue.push_back(entry);
        self.queue.drain(..self.queue.len().saturating_sub(QUEUE_MAX));
        let Entry::Fix(fix @ Fix { accuracy_m: JITTER_M, .. }) = entry else { return None };
        self.last = Some(fix);
        self.last
    }

    /// Returns the request that the app sends now. It is repeated until [`confirm`](Self::confirm) is called.
    pub fn request(&self) -> Option<PhoneRequest> {
        let entries = Vec::from_iter(self.queue.iter().copied().take(self.app.batch_len()));
        (self.reception == Reception::Good && !entries.is_empty())
            .then(|| self.app.encode(&self.name, &entries))
    }

    /// Takes the success of the last request. Now and then the response is lost, and the app repeats the request.
    pub fn confirm(&mut self) {
        if self.rng.random_bool(0.03) {
            self.counts.repeats += 1;
        } else {
            self.queue.drain(..self.app.batch_len().min(self.queue.len()));
        }
    }

    fn change_reception(&mut self) {
        self.steady_intervals = self.steady_intervals.saturating_sub(1);
        if self.steady_intervals > 0 {
            return;
        }
        let outage_intervals = self.rng.random_range(1..=OUTAGE_INTERVALS_MAX);
        (self.reception, self.steady_intervals) = match self.reception {
            Reception::Good if self.rng.random_bool(0.5) => (Reception::Tunnel, outage_intervals),
            Reception::Good => (Reception::Offline, outage_intervals),
            Reception::Tunnel | Reception::Offline => {
                (Reception::Good, self.rng.random_range(GAP_INTERVALS_MAX..40))
            }
        };
        self.counts.tunnels += u32::from(self.reception == Reception::Tunnel);
        self.counts.network_outages += u32::from(self.reception == Reception::Offline);
    }

    /// A receiver without a fix may report 0,0.
    fn poor_fix(&mut self, truth: Truth) -> Fix {
        self.counts.poor_fixes += 1;
        let fix = self.measure(truth, POOR_ERROR_M, POOR_ACCURACY_M);
        if self.rng.random_bool(0.2) {
            Fix { at: Position::default(), accuracy_m: 0.0, ..fix }
        } else {
            fix
        }
    }

    fn measure(
        &mut self,
        Truth { time, at, speed_mps }: Truth,
        error_m: f64,
        accuracy_m: f64,
    ) -> Fix {
        let (north, east) = self.rng.random_range(0.0..TAU).sin_cos();
        let degrees = (error_m / EARTH_RADIUS_M).to_degrees();
        let rounded = |degrees: f64| (degrees * 1e7).round() / 1e7;
        let at = Position {
            x: rounded(at.x + east * degrees / at.y.to_radians().cos()),
            y: rounded(at.y + north * degrees),
        };
        Fix { time, at, accuracy_m, speed_mps }
    }
}
