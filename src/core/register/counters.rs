//! The numbers that this node never gives twice: its counter and its versions. Both are reserved durably in blocks before
//! they are used (rule 1), so that a single number costs no disk write.

use super::{ShardState, options::RegisterFaults};
use crate::model::{
    hlc::{HybridClock, Skew},
    object::Version,
    time::UnixMs,
};

/// How many counters are reserved at a time.
const COUNTER_BLOCK: u64 = 1 << 20;
/// How many versions: those of about half a second. After a restart versions run ahead of the clock by no more.
const VERSION_TIME_BLOCK: u64 = 512 << 16;

#[derive(Debug)]
pub(super) struct ReservedCounters {
    /// The counter used last.
    counter: u64,
    clock: HybridClock,
    /// The durable limits of the two.
    counter_limit: u64,
    version_limit: u64,
}

impl ReservedCounters {
    pub fn new(
        tag: u64,
        state: Option<&ShardState>,
        floor: Option<Version>,
        faults: RegisterFaults,
    ) -> Self {
        let (counter_limit, version_limit) =
            state.map_or((0, 0), |state| (state.counter_limit, state.version_limit));
        let floor = Version { time: version_limit, node: tag }.max(floor.unwrap_or_default());
        Self {
            counter: if faults.volatile_counter { 0 } else { counter_limit },
            clock: HybridClock::new(tag, Some(floor)),
            counter_limit,
            version_limit,
        }
    }

    /// Returns the counter used last.
    pub fn counter(&self) -> u64 {
        self.counter
    }

    /// Records a counter that another node has used: the next one here is greater.
    pub fn observe_counter(&mut self, counter: u64) {
        self.counter = self.counter.max(counter);
    }

    /// Gives a version above `current`. Its time is even: the outbox, which has a clock of its own, gives odd ones.
    pub fn next_version(&mut self, now: UnixMs, current: Option<Version>, skew: Skew) -> Version {
        self.clock.tick_above(now, current, skew)
    }

    /// The clock is known to be right: forgets how far a wrong one was ahead.
    pub fn correct_clock(&mut self, now: UnixMs, skew: Skew) {
        self.clock.correct_drift(now, skew);
    }

    /// Returns a version that no version is above which was given here.
    pub fn last_version(&self) -> Version {
        self.clock.last()
    }

    /// Reserves what has been used, and some more, in `state`. Returns whether that has changed, and whether what was used last
    /// may leave only once it is durable.
    pub fn reserve(&self, state: &mut ShardState) -> (bool, bool) {
        let mut is_changed = false;
        if self.counter + COUNTER_BLOCK / 2 >= state.counter_limit {
            state.counter_limit = self.counter + COUNTER_BLOCK;
            is_changed = true;
        }
        let time = self.clock.last().time;
        if time.saturating_add(VERSION_TIME_BLOCK / 2) >= state.version_limit {
            state.version_limit = time.saturating_add(VERSION_TIME_BLOCK);
            is_changed = true;
        }
        (is_changed, self.counter >= self.counter_limit || time >= self.version_limit)
    }

    /// Takes note of limits that have become durable.
    pub fn on_persisted(&mut self, (counter_limit, version_limit): (u64, u64)) {
        self.counter_limit = self.counter_limit.max(counter_limit);
        self.version_limit = self.version_limit.max(version_limit);
    }
}
