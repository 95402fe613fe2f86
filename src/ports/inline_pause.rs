//! Limits the time that a task spends on work which is usually too short to be worth a hand-over, such as a query or a commit.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use nomad_core::model::time::MonotonicUs;

/// Work that takes longer was not short: it has met a lock or a slow disk, or a query has met many objects.
const SHORT_US_MAX: u64 = 500;
/// The pause after such work, in multiples of its duration.
const PAUSE_FACTOR: u64 = 20;

/// The time until which all work is handed over.
#[derive(Debug, Default)]
pub struct InlinePause(AtomicU64);

impl InlinePause {
    pub fn is_over(&self, now: MonotonicUs) -> bool {
        self.0.load(Relaxed) <= now.0
    }

    pub fn on_work(&self, start: MonotonicUs, end: MonotonicUs) {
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
    fn only_slow_work_causes_a_pause() {
        let pause = InlinePause::default();
        pause.on_work(MonotonicUs(0), MonotonicUs(500));
        assert!(pause.is_over(MonotonicUs(500)));
        pause.on_work(MonotonicUs(1_000), MonotonicUs(6_000));
        assert!(!pause.is_over(MonotonicUs(105_999)));
        assert!(pause.is_over(MonotonicUs(106_000)));
    }
}
