//! The restart policy: a limited number of restarts per window, with exponential backoff.
//!
//! Modelled on Erlang/OTP's supervisor behaviour ("Maximum Restart Intensity").

use std::collections::VecDeque;

use nomad_core::model::{backoff, time::MonotonicUs};

/// The restart rate above which a supervisor gives up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestartIntensity {
    /// The maximum number of restarts within the window.
    pub restarts_max: usize,
    pub window_us: u64,
}

impl Default for RestartIntensity {
    /// Ten restarts in a minute.
    fn default() -> Self {
        Self { restarts_max: 10, window_us: 60_000_000 }
    }
}

/// A supervisor's reaction to a child's failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartDecision {
    /// Restart the child after a backoff.
    RestartAfter {
        /// 0 for the first failure in the window, then doubling up to [`RestartTracker::BACKOFF_MS_MAX`].
        backoff_ms: u64,
    },
    /// The child failed too often: the supervisor itself fails.
    Escalate,
}

/// The recent failures of one child.
#[derive(Debug, Clone)]
pub struct RestartTracker {
    intensity: RestartIntensity,
    recent: VecDeque<MonotonicUs>, // invariant: sorted, at most restarts_max long
}

impl RestartTracker {
    /// The maximum backoff before a restart.
    pub const BACKOFF_MS_MAX: u64 = 2_000;

    pub fn new(intensity: RestartIntensity) -> Self {
        Self { intensity, recent: VecDeque::new() }
    }

    /// Records a failure at `now` and decides whether to restart.
    pub fn on_failure(&mut self, now: MonotonicUs) -> RestartDecision {
        while self.recent.front().is_some_and(|&at| now.since(at) >= self.intensity.window_us) {
            self.recent.pop_front();
        }
        if self.recent.len() >= self.intensity.restarts_max {
            return RestartDecision::Escalate;
        }
        let earlier = self.recent.len() as u32;
        self.recent.push_back(now);
        let backoff_ms = match earlier {
            0 => 0,
            n => backoff::exponential(10, n, Self::BACKOFF_MS_MAX),
        };
        RestartDecision::RestartAfter { backoff_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_failures_escalate_and_rare_ones_restart() {
        let mut restarts =
            RestartTracker::new(RestartIntensity { restarts_max: 3, window_us: 1_000 });
        let at = |us| MonotonicUs(us);
        assert_eq!(restarts.on_failure(at(0)), RestartDecision::RestartAfter { backoff_ms: 0 });
        assert_eq!(restarts.on_failure(at(1)), RestartDecision::RestartAfter { backoff_ms: 20 });
        assert_eq!(restarts.on_failure(at(2)), RestartDecision::RestartAfter { backoff_ms: 40 });
        assert_eq!(restarts.on_failure(at(3)), RestartDecision::Escalate);
        for n in 2..50 {
            assert_ne!(restarts.on_failure(at(n * 600)), RestartDecision::Escalate);
        }
    }
}
