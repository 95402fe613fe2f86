//! Ballot counters and versions, which this node never issues twice. Both are reserved durably in
//! blocks before use (rule 1), so a single number costs no disk write.

use crate::{
    model::{
        hlc::{HybridClock, Skew},
        object::Version,
        time::UnixMs,
    },
    register::{ShardState, options::RegisterFaults},
};

/// Counters reserved at a time.
const COUNTER_BLOCK: u64 = 1 << 20;
/// Versions reserved at a time: about half a second's worth. After a restart, a shard waits at most
/// this long for its clock.
const VERSION_TIME_BLOCK: u64 = 512 << 16;

#[derive(Debug)]
pub(in crate::register) struct ReservedCounters {
    /// The last counter used.
    counter: u64,
    clock: HybridClock,
    /// The durable upper bounds of the counter and of the version time.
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

    /// Returns the last counter used.
    pub fn counter(&self) -> u64 {
        self.counter
    }

    /// Records a counter in use, so that the next local one is higher.
    pub fn observe_counter(&mut self, counter: u64) {
        self.counter = self.counter.max(counter);
    }

    /// Issues a version above `current`. Its time is even; the outbox has its own clock and issues
    /// odd times.
    pub fn next_version(&mut self, now: UnixMs, current: Option<Version>, skew: Skew) -> Version {
        self.clock.tick_above(now, current, skew)
    }

    /// Undoes the drift left by a wrong clock. Call only when the clock is known to be right.
    pub fn correct_clock(&mut self, now: UnixMs, skew: Skew) {
        self.clock.correct_drift(now, skew);
    }

    /// Returns an upper bound of the versions issued here.
    pub fn last_version(&self) -> Version {
        self.clock.last()
    }

    /// Extends the reservations in `state` if they are running out. Returns whether `state`
    /// changed, and whether the last numbers used must wait for it to be durable before they are
    /// sent.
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

    /// Records limits that have become durable.
    pub fn on_persisted(&mut self, (counter_limit, version_limit): (u64, u64)) {
        self.counter_limit = self.counter_limit.max(counter_limit);
        self.version_limit = self.version_limit.max(version_limit);
    }
}
