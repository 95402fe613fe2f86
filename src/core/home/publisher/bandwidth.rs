//! The publisher's bandwidth limit: a token bucket in which large values get only what the batches
//! leave over, so that they delay no small change.

use crate::model::time::MonotonicUs;

#[derive(Debug)]
pub(super) struct Bandwidth {
    /// Bytes per second, and the capacity of the bucket.
    rate: u64,
    /// Negative after overspending.
    budget: i64,
    /// Bytes of large values that were sent. Only the overflow of the bucket repays them.
    large_debt: u64,
    refilled: MonotonicUs,
}

impl Bandwidth {
    pub fn new(rate: u64) -> Self {
        Self { rate: rate.max(1), budget: 0, large_debt: 0, refilled: MonotonicUs(0) }
    }

    pub fn rate(&self) -> u64 {
        self.rate
    }

    pub fn refill(&mut self, now: MonotonicUs) {
        let more = self.rate.saturating_mul(now.since(self.refilled)) / 1_000_000;
        if more > 0 {
            let budget = self.budget.saturating_add_unsigned(more);
            self.budget = budget.min(self.rate as i64);
            self.large_debt = self.large_debt.saturating_sub(budget.abs_diff(self.budget));
            self.refilled = now;
        }
    }

    pub fn spend(&mut self, bytes: u64, is_large: bool) {
        match is_large {
            true => self.large_debt = self.large_debt.saturating_add(bytes),
            false => self.budget = self.budget.saturating_sub_unsigned(bytes),
        }
    }

    /// Returns when the next batch may be sent.
    pub fn batch_ready_at(&self) -> MonotonicUs {
        self.earned_at(1_i64.saturating_sub(self.budget).max(0) as u64)
    }

    /// Returns when the next large value may be sent, unless batches are sent before.
    pub fn large_ready_at(&self) -> MonotonicUs {
        match self.large_debt {
            0 => self.batch_ready_at(),
            debt => self.earned_at(debt.saturating_add(self.budget.abs_diff(self.rate as i64))),
        }
    }

    fn earned_at(&self, bytes: u64) -> MonotonicUs {
        self.refilled.plus_us(bytes.saturating_mul(1_000_000).div_ceil(self.rate))
    }
}
