//! Paces one node's requests to a webhook. Only failures of the whole receiver slow all subjects down.

use crate::{
    model::{backoff, time::MonotonicUs},
    state_machine::Now,
    trigger::PostFailure,
};

/// After this many outages in a row, the receiver gets one request at a time, with pauses.
const OUTAGES_MAX: u32 = 8;
const PAUSE_FIRST_US: u64 = 100_000;
const PAUSE_MAX_US: u64 = 5_000_000;
/// The wait of a subject whose event has failed.
const RETRY_FIRST_US: u64 = 500_000;
const RETRY_MAX_US: u64 = 60_000_000;
const RETRY_AFTER_MAX_MS: u64 = 3_600_000;

#[derive(Debug, Default)]
pub(super) struct Pacing {
    outages: u32,
    paused_until: Option<MonotonicUs>,
    /// The end of the pause that the receiver has asked for. No other response shortens it.
    deferred_until: Option<MonotonicUs>,
    pub is_gone: bool,
}

/// Returns a half to the whole of a delay, so that the retries of many subjects and nodes spread out.
fn jittered(delay_us: u64, now: Now) -> u64 {
    delay_us - now.entropy % (delay_us / 2 + 1)
}

fn retry_after_us(failure: &PostFailure) -> Option<u64> {
    failure.retry_after_ms.map(|ms| ms.min(RETRY_AFTER_MAX_MS) * 1_000)
}

/// Returns when to send a subject's event again, after this many earlier failures.
pub(super) fn retry_at(now: Now, failure: &PostFailure, failures: u32) -> MonotonicUs {
    let backoff_us = jittered(backoff::exponential(RETRY_FIRST_US, failures, RETRY_MAX_US), now);
    now.monotonic.plus_us(backoff_us.max(retry_after_us(failure).unwrap_or_default()))
}

impl Pacing {
    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.paused_until.into_iter().chain(self.deferred_until).min()
    }

    pub fn run_timers(&mut self, now: MonotonicUs) {
        self.paused_until.take_if(|until| *until <= now);
        self.deferred_until.take_if(|until| *until <= now);
    }

    /// Returns the number of requests that may be in flight now.
    pub fn concurrency(&self, configured: u32) -> u32 {
        match self.outages {
            _ if self.is_gone || self.next_due().is_some() => 0,
            OUTAGES_MAX.. => 1,
            _ => configured,
        }
    }

    pub fn on_posted(&mut self, now: Now, failure: Option<&PostFailure>) {
        self.is_gone |= failure.is_some_and(PostFailure::is_gone);
        let outage = failure.filter(|it| it.is_outage());
        self.outages = if outage.is_some() { self.outages.saturating_add(1) } else { 0 };
        self.paused_until = self.outages.checked_sub(OUTAGES_MAX).map(|more| {
            let pause_us = backoff::exponential(PAUSE_FIRST_US, more / 16, PAUSE_MAX_US);
            now.monotonic.plus_us(jittered(pause_us, now))
        });
        let deferred = outage.and_then(retry_after_us).map(|us| now.monotonic.plus_us(us));
        self.deferred_until = self.deferred_until.max(deferred);
    }
}
