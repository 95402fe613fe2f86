//! Clock port. All code that needs the time takes a [`Clock`], so that tests can control it.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::Entropy;
use nomad_core::{
    group::clock_skew::{ClockComparison, ClockFault, ClockSample, PeerClocks},
    model::{
        hlc::{ClockStatus, Skew},
        node_id::NodeId,
        time::{MonotonicUs, UnixMs},
    },
    state_machine::Now,
};

/// A snapshot of a [`Clock`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockReading {
    pub monotonic: MonotonicUs,
    pub wall: UnixMs,
    /// How the wall clock compares with those of the other members.
    pub status: ClockStatus,
}

/// A wall clock, which may jump, and a monotonic one, which does not.
pub trait Clock: Send + Sync + 'static {
    /// Returns the wall-clock time.
    fn wall(&self) -> UnixMs;
    /// Returns the monotonic time.
    fn monotonic(&self) -> MonotonicUs;

    /// Returns how the wall clock compares with those of the other members.
    fn status(&self) -> ClockStatus {
        ClockStatus::Standalone
    }

    /// Returns the monotonic time, wall-clock time and status as one snapshot.
    fn reading(&self) -> ClockReading {
        let (monotonic, wall, status) = (self.monotonic(), self.wall(), self.status());
        ClockReading { monotonic, wall, status }
    }

    /// Returns the time and a random number for a step of a state machine.
    fn now(&self, entropy: &dyn Entropy) -> Now {
        let ClockReading { monotonic, wall, status } = self.reading();
        Now { monotonic, wall, clock: status, skew: self.skew(), entropy: entropy.next_u64() }
    }

    /// Returns the tolerated offset of a correct clock.
    fn skew(&self) -> Skew {
        Skew::default()
    }

    /// Returns why the clock is not confirmed by the other members, if it is not.
    fn fault(&self) -> Option<ClockFault> {
        None
    }
}

/// A member's clock: the node's own time, or the group's time while the local clock is wrong. So a
/// wrong clock neither disables a replica nor issues versions that the others reject.
pub struct GroupClock {
    own: Arc<dyn Clock>,
    skew: Skew,
    clocks: Mutex<PeerClocks>,
    comparison: ArcSwap<ClockComparison>,
}

impl GroupClock {
    /// Wraps this node's own clock.
    pub fn new(own: Arc<dyn Clock>, skew: Skew) -> Arc<Self> {
        let clocks = PeerClocks::new(own.monotonic(), skew.max_ms);
        let comparison = ArcSwap::from_pointee(clocks.compare(own.monotonic()));
        Arc::new(Self { own, skew, clocks: Mutex::new(clocks), comparison })
    }

    /// Returns the uncorrected local time, which other members compare their clocks with.
    pub fn own_wall(&self) -> UnixMs {
        self.own.wall()
    }

    /// Sets the members to compare with.
    pub fn set_peers(&self, others: BTreeSet<NodeId>) {
        self.change(|clocks| clocks.set_peers(others));
    }

    /// Records a sample of another node's clock.
    pub fn observe(&self, node: NodeId, sample: ClockSample) {
        self.change(|clocks| clocks.observe(node, sample));
    }

    fn change(&self, change: impl FnOnce(&mut PeerClocks)) {
        let mut clocks = self.clocks.lock();
        change(&mut clocks);
        self.comparison.store(Arc::new(clocks.compare(self.own.monotonic())));
    }
}

impl Clock for GroupClock {
    fn wall(&self) -> UnixMs {
        self.comparison.load().corrected(self.own.monotonic(), self.own.wall())
    }

    fn monotonic(&self) -> MonotonicUs {
        self.own.monotonic()
    }

    fn status(&self) -> ClockStatus {
        self.comparison.load().status_at(self.own.monotonic(), self.own.wall())
    }

    fn reading(&self) -> ClockReading {
        let (monotonic, own) = (self.own.monotonic(), self.own.wall());
        let comparison = self.comparison.load();
        let (wall, status) =
            (comparison.corrected(monotonic, own), comparison.status_at(monotonic, own));
        ClockReading { monotonic, wall, status }
    }

    fn skew(&self) -> Skew {
        self.skew
    }

    fn fault(&self) -> Option<ClockFault> {
        self.comparison.load().fault(self.own.monotonic(), self.own.wall())
    }
}

/// The operating system's clocks.
#[derive(Debug, Clone, Copy)]
pub struct SystemClock {
    start: Instant,
}

impl SystemClock {
    /// Starts the monotonic clock at 1 second, so that no reading is 0.
    #[expect(clippy::disallowed_methods, reason = "this is the adapter for the real clock")]
    pub fn new() -> Self {
        Self { start: Instant::now() }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "this is the adapter for the real clock")]
    fn wall(&self) -> UnixMs {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        UnixMs(since.as_millis() as u64)
    }

    fn monotonic(&self) -> MonotonicUs {
        MonotonicUs(self.start.elapsed().as_micros() as u64 + 1_000_000)
    }
}
