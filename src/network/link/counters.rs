//! Per-peer link counters.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use nomad_ports::peer_transport::LinkFlow;

/// Counters accumulated over all links to one node.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) sent: Flow,
    pub(super) received: Flow,
    pub(super) refused: AtomicU64,
    pub(super) shed: AtomicU64,
    pub(super) corrupted: AtomicU64,
    pub(super) links: AtomicU64,
    /// Smoothed round-trip time; 0 until the first sample.
    pub(super) round_trip_us: AtomicU64,
    pub(super) totals: Arc<Totals>,
}

/// Counters over all nodes, including those that are forgotten.
#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) sent: Flow,
    pub(super) corrupted: AtomicU64,
}

/// Traffic in one direction.
#[derive(Debug, Default)]
pub(super) struct Flow {
    messages: AtomicU64,
    bytes: AtomicU64,
    batches: AtomicU64,
}

impl Flow {
    pub(super) fn add(&self, messages: usize, bytes: usize) {
        self.messages.fetch_add(messages as u64, Relaxed);
        self.bytes.fetch_add(bytes as u64, Relaxed);
        self.batches.fetch_add(1, Relaxed);
    }

    pub(super) fn read(&self) -> LinkFlow {
        LinkFlow {
            messages: self.messages.load(Relaxed),
            bytes: self.bytes.load(Relaxed),
            batches: self.batches.load(Relaxed),
        }
    }
}

impl Counters {
    pub(super) fn on_round_trip(&self, us: u64) {
        // Only each link's reader writes this, and a lost sample is harmless.
        let old = self.round_trip_us.load(Relaxed);
        let new = if old == 0 { us } else { old - old / 8 + us / 8 };
        self.round_trip_us.store(new.max(1), Relaxed);
    }
}
