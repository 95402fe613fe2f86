//! Rate limits: one token bucket per subject.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quick_cache::sync::Cache;

use crate::error::{ApiError, ErrorCode};
use nomad_core::{
    access::{Access, Rate},
    model::time::MonotonicUs,
};

/// Maximum buckets. The least used is dropped, and its subject starts with a full one.
const SUBJECTS_MAX: usize = 65_536;

/// A full bucket holds the operations of this many seconds.
const BURST_SECS: f64 = 2.0;

struct Bucket {
    /// Negative after a batch that was larger than the balance.
    balance: f64,
    updated: MonotonicUs,
}

pub struct RateLimiter {
    /// `security.rateLimit`.
    default_rate: u64,
    buckets: Cache<String, Arc<Mutex<Bucket>>>,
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
        self.take(access, 1.0, 1.0, now)
    }

    /// Counts the further items of a request that has been admitted. They may overdraw the bucket
    /// once, so that a batch of any size can pass.
    pub fn take_more(
        &self,
        access: &Access,
        count: usize,
        now: MonotonicUs,
    ) -> Result<(), ApiError> {
        self.take(access, count as f64, 0.0, now)
    }

    fn take(
        &self,
        access: &Access,
        cost: f64,
        balance_min: f64,
        now: MonotonicUs,
    ) -> Result<(), ApiError> {
        let Some(limit) = self.rate(access) else { return Ok(()) };
        let (subject, rate) = (access.subject(), limit as f64);
        let full = || Ok(Arc::new(Mutex::new(Bucket { balance: rate * BURST_SECS, updated: now })));
        let Ok::<_, std::convert::Infallible>(bucket) =
            self.buckets.get_or_insert_with(subject, full);
        let mut bucket = bucket.lock();
        let elapsed_secs = now.since(bucket.updated) as f64 / 1e6;
        bucket.balance = (bucket.balance + elapsed_secs * rate).min(rate * BURST_SECS);
        bucket.updated = bucket.updated.max(now);
        if bucket.balance >= balance_min {
            bucket.balance -= cost;
            return Ok(());
        }
        let retry_after = Some(Duration::from_secs_f64((1.0 - bucket.balance) / rate));
        let detail = format!(
            "the subject {subject:?} exceeds its {limit} operations per second on this node; slow \
             down, or raise security.rateLimit or its grant rate:N"
        );
        Err(ApiError { retry_after, ..ApiError::new(ErrorCode::ResourceExhausted, detail) })
    }
}
