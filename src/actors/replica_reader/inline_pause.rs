//! Limits the time that queries take on a link's task, which also reads the frames of replication.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use nomad_core::model::time::MonotonicUs;

/// A query that takes longer was not short: many objects were equally far away, or the index was locked.
const SHORT_US_MAX: u64 = 500;
/// The pause after such a query, in multiples of its duration.
const PAUSE_FACTOR: u64 = 20;

/// The time until which all queries go to the actor.
#[derive(Debug, Default)]
pub(super) struct InlinePause(AtomicU64);

impl InlinePause {
    pub fn is_over(&self, now: MonotonicUs) -> bool {
        self.0.load(Relaxed) <= now.0
    }

    pub fn on_query(&self, start: MonotonicUs, end: MonotonicUs) {
        let duration_us = end.since(start);
        if duration_us > SHORT_US_MAX {
            self.0.fetch_max(end.plus_us(duration_us * PAUSE_FACTOR).0, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_query_causes_a_pause() {
        let pause = InlinePause::default();
        pause.on_query(MonotonicUs(0), MonotonicUs(500));
        assert!(pause.is_over(MonotonicUs(500)));
        pause.on_query(MonotonicUs(1_000), MonotonicUs(6_000));
        assert!(!pause.is_over(MonotonicUs(105_999)));
        assert!(pause.is_over(MonotonicUs(106_000)));
    }
}
