//! Delays between attempts, and retries at one node.

use std::time::Duration;

use http::StatusCode;

use super::{Failure, Request, Response, Transport, tls_cause};
use crate::clock::{after, now};

const BACKOFF_BASE: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Exponential backoff with full jitter: the nth delay is up to 10 ms × 2ⁿ, and at most 1 s.
#[derive(Debug, Clone, Default)]
pub struct Backoff {
    count: u32,
}

impl Backoff {
    /// Returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        self.count = self.count.saturating_add(1);
        let bound = BACKOFF_BASE.saturating_mul(2_u32.saturating_pow(self.count));
        bound.min(BACKOFF_MAX).mul_f64(rand::random())
    }
}

/// When [`Transport::send_with_retry`] repeats a request.
#[derive(Debug, Clone, Copy)]
pub struct Retry {
    /// The wait between attempts.
    pub delay: Duration,
    /// No retry follows a failure that comes later than this after the start.
    pub within: Duration,
    pub attempts_max: usize,
    /// Whether to retry without a response too, and not only after a transient refusal.
    pub without_response: bool,
}

/// The end of [`Transport::send_with_retry`] without success.
#[derive(Debug)]
pub struct GaveUp {
    pub last: Failure,
    /// The retries ran out, and at least one attempt ended with 504 or without a response.
    pub is_outcome_unknown: bool,
}

impl Transport {
    /// Like [`Self::send`], with retries. `limit` applies to each attempt. A write must be harmless
    /// to repeat, or have an idempotency key.
    pub async fn send_with_retry(
        &self,
        request: &Request,
        limit: Duration,
        retry: Retry,
    ) -> Result<Response, GaveUp> {
        let (end, mut attempts, mut is_outcome_unknown) = (after(retry.within), 0, false);
        loop {
            let last = match self.send(request, limit).await {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };
            // A later 503 says nothing about this attempt.
            is_outcome_unknown |= match &last {
                Failure::Refused(refusal) if refusal.is_transient() => {
                    refusal.status == StatusCode::GATEWAY_TIMEOUT
                }
                Failure::Connection { .. } | Failure::Timeout { .. }
                    if retry.without_response && tls_cause(&last).is_none() =>
                {
                    true
                }
                _ => return Err(GaveUp { last, is_outcome_unknown: false }),
            };
            attempts += 1;
            if attempts >= retry.attempts_max || now() >= end {
                return Err(GaveUp { last, is_outcome_unknown });
            }
            tokio::time::sleep(retry.delay).await;
        }
    }
}
