//! A token bucket that may be overdrawn, so that a cost above its capacity can pass.

use super::time::MonotonicUs;

/// The parts of a token. With these, a refill after any number of microseconds is exact.
const PARTS: i128 = 1_000_000;

#[derive(Debug, Clone)]
pub struct TokenBucket {
    /// Tokens per second, above 0.
    pub rate: u64,
    pub capacity: u64,
    parts: i128,
    /// The overflow that is less than a token.
    spilled: i128,
    refilled_at: MonotonicUs,
}

impl TokenBucket {
    pub fn empty(rate: u64, capacity: u64, now: MonotonicUs) -> Self {
        Self { rate: rate.max(1), capacity, parts: 0, spilled: 0, refilled_at: now }
    }

    pub fn full(rate: u64, capacity: u64, now: MonotonicUs) -> Self {
        Self { parts: i128::from(capacity) * PARTS, ..Self::empty(rate, capacity, now) }
    }

    /// Adds the tokens since the last refill. Returns the number that did not fit.
    pub fn refill(&mut self, now: MonotonicUs) -> u64 {
        let more = i128::from(self.rate).saturating_mul(now.since(self.refilled_at).into());
        self.refilled_at = self.refilled_at.max(now);
        self.parts = self.parts.saturating_add(more);
        let excess = (self.parts - i128::from(self.capacity) * PARTS).max(0);
        let overflow = excess.saturating_add(self.spilled);
        (self.parts, self.spilled) = (self.parts - excess, overflow % PARTS);
        (overflow / PARTS).try_into().unwrap_or(u64::MAX)
    }

    /// Returns whether it had this many tokens at the last refill. With 0: whether it is not overdrawn.
    pub fn has(&self, tokens: u64) -> bool {
        self.parts >= i128::from(tokens) * PARTS
    }

    /// Takes tokens, whether it has them or not.
    pub fn take(&mut self, tokens: u64) {
        self.parts -= i128::from(tokens) * PARTS;
    }

    /// Refills it, and takes a token if there is one.
    pub fn try_take_one(&mut self, now: MonotonicUs) -> bool {
        self.refill(now);
        let has_one = self.has(1);
        self.take(has_one.into());
        has_one
    }

    /// Returns when it will have received enough for a balance of `tokens`, its overflow included.
    pub fn time_of(&self, tokens: u64) -> MonotonicUs {
        let missing = (i128::from(tokens) * PARTS - self.parts).max(0).unsigned_abs();
        self.refilled_at.plus_us(missing.div_ceil(self.rate.into()).try_into().unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_refills_lose_nothing_and_debt_is_repaid_at_the_rate() {
        let mut bucket = TokenBucket::full(3, 2, MonotonicUs(0));
        bucket.take(5);
        assert_eq!(bucket.time_of(1), MonotonicUs(1_333_334));
        assert!(!bucket.try_take_one(MonotonicUs(1_333_333)));
        assert!(bucket.try_take_one(MonotonicUs(1_333_334)));
        let refills = (1_334..=4_000).map(|ms| bucket.refill(MonotonicUs(ms * 1_000)));
        assert_eq!(refills.sum::<u64>(), 6);
        assert!(bucket.has(2) && !bucket.has(3));
        bucket.refill(MonotonicUs(4_333_000));
        assert_eq!(bucket.time_of(3), MonotonicUs(4_666_334), "a full bucket keeps no fraction");
    }
}
