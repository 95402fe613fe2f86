//! Counts and logs the reports of devices that are discarded. Their response is a success, so nothing else shows them.

use std::{
    fmt,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use parking_lot::Mutex;

use super::{MetricSource, Scrape};
use crate::error::ApiError;
use nomad_core::model::{log_limiter::LogLimiter, time::MonotonicUs};

#[derive(Debug, Default)]
pub(crate) struct DiscardedReports {
    count: AtomicU64,
    limiter: Mutex<LogLimiter>,
}

impl DiscardedReports {
    pub fn record(&self, now: MonotonicUs, error: &ApiError) {
        self.count.fetch_add(1, Relaxed);
        if let Some(count) = self.limiter.lock().admit(now, error.field.unwrap_or_default()) {
            tracing::warn!(count, reason = error.detail, "a device's report is discarded");
        }
    }
}

impl MetricSource for DiscardedReports {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let help = "Reports of devices that were invalid, and are not sent again";
        scrape.counters([("tracker_discarded_reports", help, self.count.load(Relaxed))])
    }
}
