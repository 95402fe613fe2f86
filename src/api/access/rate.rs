//! Rate limits: one token bucket per subject.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quick_cache::sync::Cache;

use crate::error::{ApiError, ErrorCode};
use nomad_core::{
    access::{Access, Rate},
    model::{time::MonotonicUs, token_bucket::TokenBucket},
};

/// Maximum buckets. The least used is dropped, and its subject starts with a full one.
const SUBJECTS_MAX: usize = 65_536;

/// A full bucket holds the operations of this many seconds.
const BURST_SECS: u64 = 2;

pub struct RateLimiter {
    /// `security.rateLimit`.
    default_rate: u64,
    buckets: Cache<String, Arc<Mutex<TokenBucket>>>,
}

impl RateLimiter {
    pub fn new(default_rate: u64) -> Self {
        Self { default_rate, buckets: Cache::new(SUBJECTS_MAX) }
    }

    /// Returns a subject's operations per second; `None` if there is no limit.
    pub fn rate(&self, access: &Access) -> Option<u64> {
        match access.rate() {
            Some(Rate::PerSecond(rate)) => Some(rate),
            Some(Rate::Unlimited) => None,
            None => Some(self.default_rate).filter(|rate| *rate > 0 && !access.is_admin()),
        }
    }

    /// Counts a request as one operation.
    pub fn take_one(&self, access: &Access, now: MonotonicUs) -> Result<(), ApiError> {
        self.take(access, 1, 1, now)
    }

    /// Counts the further items of a request that has been admitted. They may overdraw the bucket
    /// once, so that a batch of any size can pass.
    pub fn take_more(
        &self,
        access: &Access,
        count: usize,
        now: MonotonicUs,
    ) -> Result<(), ApiError> {
        self.take(access, count as u64, 0, now)
    }

    fn take(
        &self,
        access: &Access,
        cost: u64,
        balance_min: u64,
        now: MonotonicUs,
    ) -> Result<(), ApiError> {
        let Some(limit) = self.rate(access) else { return Ok(()) };
        let (subject, burst) = (access.subject(), limit.saturating_mul(BURST_SECS));
        let full = || Ok(Arc::new(Mutex::new(TokenBucket::full(limit, burst, now))));
        let Ok::<_, std::convert::Infallible>(bucket) =
            self.buckets.get_or_insert_with(subject, full);
        let mut bucket = bucket.lock();
        // A subject's tokens may have different rates.
        (bucket.rate, bucket.capacity) = (limit.max(1), burst);
        bucket.refill(now);
        if bucket.has(balance_min) {
            bucket.take(cost);
            return Ok(());
        }
        let retry_after = Some(Duration::from_micros(bucket.time_of(1).since(now)));
        let detail = format!(
            "the subject {subject:?} exceeds its {limit} operations per second on this node; slow \
             down, or raise security.rateLimit or its grant rate:N"
        );
        Err(ApiError { retry_after, ..ApiError::new(ErrorCode::ResourceExhausted, detail) })
    }
}
