//! When a read asks a second source: another replica, or the published copies instead of the home.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;

use super::quantile::Quantile;
use nomad_core::{
    home::{GroupName, hedge_budget::HedgeBudget},
    model::time::MonotonicUs,
};

/// The initial estimate of the p95 latency, and the bounds of the delay that follows from it.
const INITIAL_LATENCY_US: u64 = 10_000;
const DELAY_US_MIN: u64 = 1_000;
const DELAY_US_MAX: u64 = 500_000;
/// The minimum time that a read waits for the home before it also asks for copies. They may be
/// stale, and finding them takes several requests.
pub(super) const HOME_DELAY_MIN: Duration = Duration::from_millis(50);
/// Between distant nodes it waits this many round trips, up to a limit. A first read takes about a
/// dozen, to open links to the directory and to the home. A search for copies takes more.
const HOME_ROUND_TRIPS: u32 = 16;
const HOME_DELAY_MAX: Duration = Duration::from_secs(2);

pub(super) struct Hedging {
    /// The p95 latencies.
    replicas: Mutex<Quantile>,
    homes: Mutex<Quantile>,
    budget: Mutex<HedgeBudget>,
    /// The number of hedged requests to replicas.
    sent: AtomicU64,
}

impl Default for Hedging {
    fn default() -> Self {
        let latency = || Mutex::new(Quantile::new(0.95, INITIAL_LATENCY_US));
        Self {
            replicas: latency(),
            homes: latency(),
            budget: Mutex::default(),
            sent: AtomicU64::new(0),
        }
    }
}

fn delay(latency: &Mutex<Quantile>) -> Duration {
    Duration::from_micros(latency.lock().estimate_us().clamp(DELAY_US_MIN, DELAY_US_MAX))
}

impl Hedging {
    pub fn replica_delay(&self) -> Duration {
        delay(&self.replicas)
    }

    pub fn on_replica_response(&self, took_us: u64) {
        self.replicas.lock().observe(took_us);
    }

    pub fn on_hedged(&self) {
        self.sent.fetch_add(1, Relaxed);
    }

    pub fn sent(&self) -> u64 {
        self.sent.load(Relaxed)
    }

    pub fn home_delay(&self, round_trip: Duration) -> Duration {
        delay(&self.homes).max(HOME_ROUND_TRIPS * round_trip).clamp(HOME_DELAY_MIN, HOME_DELAY_MAX)
    }

    pub fn on_home_response(&self, start: MonotonicUs, now: MonotonicUs, home: Option<&GroupName>) {
        self.homes.lock().observe(now.since(start));
        self.budget.lock().on_response(now, home);
    }

    /// Returns whether a read of which `home` has not responded may ask for copies.
    pub fn admits_fallback(
        &self,
        now: MonotonicUs,
        home: Option<&GroupName>,
        is_any_down: bool,
    ) -> bool {
        self.budget.lock().admit(now, home, is_any_down)
    }
}
