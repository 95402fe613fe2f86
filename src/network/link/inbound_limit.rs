//! Limits on inbound requests in flight: count and size, per link and in total.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use super::options::LinkOptions;

/// Count and bytes of requests in flight.
#[derive(Debug, Default)]
pub(super) struct WorkGauge {
    count: AtomicUsize,
    bytes: AtomicUsize,
}

impl WorkGauge {
    pub(super) fn count(&self) -> usize {
        self.count.load(Relaxed)
    }

    fn add(&self, bytes: usize) {
        self.count.fetch_add(1, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
    }

    fn subtract(&self, bytes: usize) {
        self.count.fetch_sub(1, Relaxed);
        self.bytes.fetch_sub(bytes, Relaxed);
    }
}

/// Permit for one inbound request; released when its response is sent or it is dropped.
#[derive(Debug)]
pub(super) struct Work {
    link: Arc<WorkGauge>,
    all: Arc<WorkGauge>,
    bytes: usize,
}

impl Work {
    /// Acquires a permit if the limits allow. A link with no request in flight always gets one.
    pub(super) fn take(
        link: &Arc<WorkGauge>,
        all: &Arc<WorkGauge>,
        bytes: usize,
        options: &LinkOptions,
    ) -> Option<Self> {
        // Only the link's reader adds, so per-link limits are exact. Each link may exceed the total
        // by one request.
        let is_over = link.count() >= options.inbound_requests_max
            || link.bytes.load(Relaxed) + bytes > options.inbound_bytes_max
            || all.bytes.load(Relaxed) + bytes > options.inbound_bytes_total_max;
        if is_over && link.count() > 0 {
            return None;
        }
        link.add(bytes);
        all.add(bytes);
        Some(Self { link: Arc::clone(link), all: Arc::clone(all), bytes })
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        self.link.subtract(self.bytes);
        self.all.subtract(self.bytes);
    }
}
