//! The publisher's bandwidth limit: a token bucket in which large values get only what the batches
//! leave over, so that they delay no small change.

use crate::model::{time::MonotonicUs, token_bucket::TokenBucket};

#[derive(Debug)]
pub(super) struct Bandwidth {
    /// Holds the bytes of one second.
    bucket: TokenBucket,
    /// Bytes of large values that were sent. Only the overflow of the bucket repays them.
    large_debt: u64,
}

impl Bandwidth {
    pub fn new(rate: u64) -> Self {
        Self { bucket: TokenBucket::empty(rate, rate.max(1), MonotonicUs(0)), large_debt: 0 }
    }

    pub fn rate(&self) -> u64 {
        self.bucket.rate
    }

    pub fn refill(&mut self, now: MonotonicUs) {
        self.large_debt = self.large_debt.saturating_sub(self.bucket.refill(now));
    }

    pub fn spend(&mut self, bytes: u64, is_large: bool) {
        match is_large {
            true => self.large_debt = self.large_debt.saturating_add(bytes),
            false => self.bucket.take(bytes),
        }
    }

    /// Returns when the next batch may be sent.
    pub fn batch_ready_at(&self) -> MonotonicUs {
        self.bucket.time_of(1)
    }

    /// Returns when the next large value may be sent, unless batches are sent before.
    pub fn large_ready_at(&self) -> MonotonicUs {
        match self.large_debt {
            0 => self.batch_ready_at(),
            debt => self.bucket.time_of(debt.saturating_add(self.bucket.capacity)),
        }
    }
}
