//! Decides whether an actor yields before it flushes.
//!
//! A yield lets other tasks add their messages to the batch. But it also makes the runtime poll its sockets and wake another
//! thread, which costs a lone client more than its write. So an actor whose yields bring no messages yields only now and then.

/// After this many yields in a row without a message, the actor stops yielding before each flush. Under load too,
/// most yields bring none.
const FUTILE_MAX: u8 = 64;
/// It then yields before one of this many flushes, to notice a growing load.
const PROBE_INTERVAL: u8 = 16;

#[derive(Debug, Default)]
pub(crate) struct YieldBackoff {
    futile: u8,
    /// The flushes that are still to go without a yield.
    skips: u8,
}

impl YieldBackoff {
    /// Is called once for each flush.
    pub fn should_yield(&mut self) -> bool {
        let is_due = self.skips == 0;
        self.skips = self.skips.saturating_sub(1);
        is_due
    }

    pub fn on_yielded(&mut self, has_messages: bool) {
        self.futile = if has_messages { 0 } else { self.futile.saturating_add(1) };
        if self.futile >= FUTILE_MAX {
            self.skips = PROBE_INTERVAL - 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_yields(backoff: &mut YieldBackoff, flushes: usize, has_messages: bool) -> usize {
        let mut yields = 0;
        for _ in 0..flushes {
            if backoff.should_yield() {
                backoff.on_yielded(has_messages);
                yields += 1;
            }
        }
        yields
    }

    #[test]
    fn idle_actor_rarely_yields_and_a_loaded_one_resumes_at_the_next_probe() {
        let mut backoff = YieldBackoff::default();
        assert_eq!(count_yields(&mut backoff, 64, false), 64);
        assert_eq!(count_yields(&mut backoff, 16_000, false), 1_000);
        assert_eq!(count_yields(&mut backoff, 100, true), 85);
        assert_eq!(count_yields(&mut backoff, 64, false), 64);
    }
}
