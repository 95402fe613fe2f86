//! Pause-aware time and jitter for the membership state machine.
//!
//! If the process is suspended or its clock jumps, that time must not count as silence of other
//! nodes. One step therefore advances the time by at most two seconds.

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use crate::{
    model::time::{MonotonicUs, UnixSecs},
    state_machine::Now,
};

/// An instant in pause-aware time, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct ActiveTime(u64);

impl ActiveTime {
    pub(super) fn plus(self, us: u64) -> Self {
        Self(self.0.saturating_add(us))
    }

    pub(super) fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Pause-aware clock that also tracks the next deadline and generates jitter.
#[derive(Debug)]
pub(super) struct ActiveClock {
    last: Option<MonotonicUs>,
    active: ActiveTime,
    wake: ActiveTime,
    /// Time at which the last pause ended; 0 if there was none.
    resumed: ActiveTime,
    /// For times that are stored or sent. No timer uses it.
    wall: UnixSecs,
    is_wall_confirmed: bool,
    random: SmallRng,
}

/// Maximum advance per step.
const STEP_US_MAX: u64 = 2_000_000;
/// Maximum sleep. Below [`STEP_US_MAX`], so that a running process loses no time.
const SLEEP_US_MAX: u64 = 1_000_000;

impl ActiveClock {
    pub(super) fn new(seed: u64) -> Self {
        let (never, random) = (ActiveTime(0), SmallRng::seed_from_u64(seed));
        Self {
            last: None,
            active: never,
            wake: never,
            resumed: never,
            wall: UnixSecs(0),
            is_wall_confirmed: false,
            random,
        }
    }

    /// Advances the clock at the beginning of a step.
    pub(super) fn advance(&mut self, Now { monotonic: now, wall, clock, .. }: Now) {
        self.wall = wall.secs();
        self.is_wall_confirmed = clock.is_confirmed();
        let passed = self.last.map_or(0, |last| now.since(last));
        self.last = Some(self.last.map_or(now, |last| last.max(now)));
        self.active = self.active.plus(passed.min(STEP_US_MAX));
        self.wake = self.active.plus(SLEEP_US_MAX);
        if passed > STEP_US_MAX {
            self.resumed = self.active;
        }
    }

    /// Returns whether there was no pause in the last `us` microseconds.
    pub(super) fn has_run_for(&self, us: u64) -> bool {
        self.resumed == ActiveTime(0) || self.active.since(self.resumed) >= us
    }

    pub(super) fn now(&self) -> ActiveTime {
        self.active
    }

    pub(super) fn wall(&self) -> UnixSecs {
        self.wall
    }

    /// Returns whether the other members' clocks confirm the wall clock (rule 22).
    pub(super) fn is_wall_confirmed(&self) -> bool {
        self.is_wall_confirmed
    }

    /// Returns the runtime's monotonic time of the current step.
    pub(super) fn monotonic(&self) -> MonotonicUs {
        self.last.unwrap_or_default()
    }

    /// Returns whether `at` has passed; otherwise schedules a wakeup for it.
    pub(super) fn is_due(&mut self, at: ActiveTime) -> bool {
        if self.active >= at {
            return true;
        }
        self.wake = self.wake.min(at);
        false
    }

    /// Returns the deadline for the next step.
    pub(super) fn wake(&self) -> MonotonicUs {
        self.monotonic().plus_us(self.wake.since(self.active))
    }

    /// Returns a random number in `0..below`; `below` should be positive.
    pub(super) fn random_below(&mut self, below: u64) -> u64 {
        self.random.random_range(0..below.max(1))
    }

    /// Returns a random instant between `us` and 1.5 times `us` from now.
    pub(super) fn jittered(&mut self, us: u64) -> ActiveTime {
        let jitter = self.random_below(us / 2 + 1);
        self.active.plus(us.saturating_add(jitter))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_jump_counts_as_one_step() {
        let mut clock = ActiveClock::new(1);
        clock.advance(Now::at(MonotonicUs(5_000_000_000)));
        let grace = clock.now().plus(10_000_000);
        clock.advance(Now::at(MonotonicUs(9_000_000_000)));
        assert!(!clock.is_due(grace));
        for second in 1..=8 {
            assert!(!clock.is_due(grace));
            clock.advance(Now::at(MonotonicUs(9_000_000_000 + second * 1_000_000)));
        }
        assert!(clock.is_due(grace));
    }

    #[test]
    fn backward_clock_is_ignored() {
        let mut clock = ActiveClock::new(1);
        clock.advance(Now::at(MonotonicUs(10_000_000)));
        clock.advance(Now::at(MonotonicUs(1_000_000)));
        clock.advance(Now::at(MonotonicUs(10_500_000)));
        assert_eq!(clock.now(), ActiveTime(500_000));
    }
}
