//! Actor stats (state, mailbox length, latencies, restarts) and the registry of a node's actors.
//!
//! ractor does not expose mailbox lengths, so the runtime counts messages. The actor's own task
//! writes the stats, and any thread may read them.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use hdrhistogram::Histogram;
use parking_lot::Mutex;
use ractor::ActorCell;

pub use nomad_core::read::inspection::{ActorFailure, ActorSnapshot, ActorState};

/// The maximum number of restart causes retained per actor.
const CAUSES_MAX: usize = 16;

/// Counters and histograms of one actor. They survive its restarts.
#[derive(Debug)]
pub struct ActorStats {
    pub name: Arc<str>,
    /// The name of its supervisor, `None` for the root.
    pub parent: Option<Arc<str>>,
    pub(crate) sent: AtomicU64,
    pub(crate) taken: AtomicU64,
    pub handled: AtomicU64,
    pub(crate) failed: AtomicU64,
    pub(crate) dropped: AtomicU64,
    times: Mutex<Latencies>,
    lifecycle: Mutex<Lifecycle>,
}

#[derive(Debug)]
struct Latencies {
    wait_us: Histogram<u32>,
    run_us: Histogram<u32>,
}

#[derive(Debug)]
struct Lifecycle {
    state: ActorState,
    restarts: u64,
    causes: VecDeque<ActorFailure>,
    cell: Option<ActorCell>,
}

impl ActorStats {
    fn new(name: Arc<str>, parent: Option<Arc<str>>) -> Self {
        Self {
            name,
            parent,
            sent: AtomicU64::new(0),
            taken: AtomicU64::new(0),
            handled: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
            times: Mutex::new(Latencies { wait_us: histogram(), run_us: histogram() }),
            lifecycle: Mutex::new(Lifecycle {
                state: ActorState::Starting,
                restarts: 0,
                causes: VecDeque::new(),
                cell: None,
            }),
        }
    }

    /// Records one message's mailbox and handler times. Skips the sample if another thread holds
    /// the lock, which hardly affects the percentiles.
    pub fn record_times(&self, wait_us: u64, run_us: u64) {
        let Some(mut times) = self.times.try_lock() else { return };
        // Recording fails only for a value that no histogram can grow to.
        let _ = times.wait_us.record(wait_us.min(RECORDED_MAX_US));
        let _ = times.run_us.record(run_us.min(RECORDED_MAX_US));
    }

    pub fn on_started(&self, cell: ActorCell) {
        let mut lifecycle = self.lifecycle.lock();
        lifecycle.state = ActorState::Running;
        lifecycle.cell = Some(cell);
    }

    pub fn on_failed(&self, cause: ActorFailure) {
        let mut lifecycle = self.lifecycle.lock();
        lifecycle.state = ActorState::Restarting;
        lifecycle.restarts += 1;
        lifecycle.cell = None;
        if lifecycle.causes.len() == CAUSES_MAX {
            lifecycle.causes.pop_front();
        }
        lifecycle.causes.push_back(cause);
    }

    pub fn on_stopped(&self) {
        let mut lifecycle = self.lifecycle.lock();
        lifecycle.state = ActorState::Stopped;
        lifecycle.cell = None;
    }

    pub fn read(&self) -> ActorSnapshot {
        let taken = self.taken.load(Relaxed);
        let mailbox = self.sent.load(Relaxed).saturating_sub(taken);
        let percentiles =
            |h: &Histogram<u32>| (h.value_at_quantile(0.5), h.value_at_quantile(0.99));
        let (wait_us, run_us) = {
            let times = self.times.lock();
            (percentiles(&times.wait_us), percentiles(&times.run_us))
        };
        let lifecycle = self.lifecycle.lock();
        ActorSnapshot {
            name: Arc::clone(&self.name),
            parent: self.parent.clone(),
            state: lifecycle.state,
            mailbox,
            handled: self.handled.load(Relaxed),
            failed: self.failed.load(Relaxed),
            dropped: self.dropped.load(Relaxed),
            restarts: lifecycle.restarts,
            causes: lifecycle.causes.iter().cloned().collect(),
            wait_us,
            run_us,
        }
    }
}

/// All actors of one node, by name.
#[derive(Debug, Default)]
pub struct ActorRegistry {
    actors: Mutex<BTreeMap<Arc<str>, Arc<ActorStats>>>,
}

impl ActorRegistry {
    /// Registers an actor, or returns the stats already registered under that name.
    pub fn register(&self, name: &str, parent: Option<&str>) -> Arc<ActorStats> {
        let mut actors = self.actors.lock();
        if let Some(stats) = actors.get(name) {
            return Arc::clone(stats);
        }
        let stats = Arc::new(ActorStats::new(name.into(), parent.map(Into::into)));
        actors.insert(Arc::clone(&stats.name), Arc::clone(&stats));
        stats
    }

    /// Unregisters an actor that has stopped permanently.
    pub fn remove(&self, name: &str) {
        self.actors.lock().remove(name);
    }

    /// Returns snapshots of all actors, sorted by name.
    pub fn read(&self) -> Vec<ActorSnapshot> {
        self.actors.lock().values().map(|stats| stats.read()).collect()
    }

    /// Kills an actor, for fault injection. Returns whether it was running.
    pub fn kill(&self, name: &str) -> bool {
        let stats = self.actors.lock().get(name).cloned();
        let cell = stats.and_then(|stats| stats.lifecycle.lock().cell.clone());
        cell.map(|cell| cell.kill()).is_some()
    }
}

/// Longer times are recorded as this.
const RECORDED_MAX_US: u64 = 60_000_000;

/// Returns a histogram that grows with its largest value, to at most 10 KiB.
fn histogram() -> Histogram<u32> {
    #[expect(clippy::expect_used, reason = "the precision is a constant that the crate accepts")]
    Histogram::new(2).expect("the precision is valid")
}
