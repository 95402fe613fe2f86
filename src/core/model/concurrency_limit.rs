//! A limit on background work in flight that adapts to its queueing delay, as in LEDBAT (RFC 6817).
//!
//! With a fixed limit, an overloaded node queues the work until it times out and is retried. The retries
//! then take all its time, and clients' requests time out behind them.

/// The limit before any work has finished.
const INITIAL: usize = 8;

#[derive(Debug, Clone, Copy)]
pub struct ConcurrencyLimit {
    current: usize,
    min: usize,
    max: usize,
    /// The queueing delay above which the limit falls. It rises below half of that.
    delay_max_us: u64,
    /// The lowest latency of a success, which stands for the latency without queueing. It is at most
    /// `delay_max_us`, in case the node has been overloaded throughout.
    base_us: u64,
    /// Whether the last work was delayed although the limit was at its minimum.
    is_stalled: bool,
}

impl ConcurrencyLimit {
    pub fn new(min: usize, max: usize, delay_max_us: u64) -> Self {
        let current = INITIAL.clamp(min, max);
        Self { current, min, max, delay_max_us, base_us: delay_max_us, is_stalled: false }
    }

    pub fn get(&self) -> usize {
        self.current
    }

    pub fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    /// Records finished work. Each moves the limit by one, so it can double within a round trip. A quick
    /// failure says nothing about the load.
    pub fn record(&mut self, latency_us: u64, has_succeeded: bool) {
        if has_succeeded {
            self.base_us = self.base_us.min(latency_us);
        }
        let delay_us = latency_us.saturating_sub(self.base_us);
        self.is_stalled = delay_us > self.delay_max_us && self.current == self.min;
        if delay_us > self.delay_max_us {
            self.current = self.current.saturating_sub(1).max(self.min);
        } else if has_succeeded && delay_us <= self.delay_max_us / 2 {
            self.current = (self.current + 1).min(self.max);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the limits in each of 40 round trips to a server that needs `each_us` for an item.
    fn limits(network_us: u64, each_us: u64) -> Vec<usize> {
        let mut limit = ConcurrencyLimit::new(2, 128, 400_000);
        let round_trip = |_| {
            let in_flight = limit.get();
            (0..in_flight)
                .for_each(|_| limit.record(network_us + each_us * in_flight as u64, true));
            limit.get()
        };
        (0..40).map(round_trip).collect()
    }

    #[test]
    fn limit_reaches_its_maximum_also_for_a_distant_server() {
        for network_us in [100, 300_000, 550_000] {
            assert_eq!(limits(network_us, 100)[..5], [16, 32, 64, 128, 128], "{network_us}");
        }
    }

    #[test]
    fn limit_bounds_the_queue_of_a_slow_server() {
        for each_us in [20_000, 100_000, 300_000] {
            let longest_us = limits(100, each_us).into_iter().max().unwrap() as u64 * each_us;
            assert!(longest_us <= 1_200_000, "{each_us}: {longest_us}");
        }
    }

    #[test]
    fn timeouts_lower_the_limit_and_quick_failures_do_not_change_it() {
        let mut limit = ConcurrencyLimit::new(2, 128, 400_000);
        (0..100).for_each(|_| limit.record(10, false));
        assert_eq!(limit.get(), INITIAL);
        (0..100).for_each(|_| limit.record(3_000_000, false));
        assert_eq!(limit.get(), 2);
    }
}
