//! Audit lines, and the counters of refusals.
//!
//! A client's text is logged only as a string field, which both log formats quote and escape.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;

use super::{Caller, bearer};
use crate::error::{ApiError, ErrorCode};
use nomad_core::model::{log_limiter::LogLimiter, trace::TraceId};
use nomad_security::token::TokenError;

/// The log target of audit lines.
const TARGET: &str = "nomad::audit";

/// Why a request was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// It has no credential.
    Missing,
    Invalid,
    Expired,
    Revoked,
    /// It came without TLS.
    Plaintext,
    Permission,
    RateLimit,
    StreamLimit,
    /// The node does not know the revocations yet.
    Starting,
}

/// The names of the reasons, in their order.
pub const REFUSAL_REASONS: [&str; 9] = [
    "missing",
    "invalid",
    "expired",
    "revoked",
    "plaintext",
    "permission",
    "rate_limit",
    "stream_limit",
    "starting",
];

/// For each reason, a counter and a limit on the log lines, so that one flood hides no other reason.
#[derive(Debug, Default)]
pub struct Refusals([(AtomicU64, Mutex<LogLimiter>); REFUSAL_REASONS.len()]);

impl Refusals {
    /// Returns the count of the reason with this name.
    pub fn count(&self, name: &str) -> u64 {
        let row = REFUSAL_REASONS.iter().zip(&self.0).find(|(known, _)| **known == name);
        row.map_or(0, |(_, (count, _))| count.load(Relaxed))
    }
}

/// Hides text with a token, which a client may have put in place of an id or a subject.
fn without_token(text: &str) -> &str {
    // The start of a JSON object in base64, after the dot that ends the header.
    if text.contains(".eyJ") { "(hidden, because it has a token)" } else { text }
}

impl Caller {
    /// Counts and logs a refusal, and returns its error.
    pub(super) fn refuse(&self, reason: Reason, error: ApiError) -> ApiError {
        let mut rows = REFUSAL_REASONS.into_iter().zip(&self.guard.refusals.0);
        let Some((outcome, (counter, limiter))) = rows.nth(reason as usize) else { return error };
        counter.fetch_add(1, Relaxed);
        let ((credential, subject), address) = (self.labels(), self.address);
        let line = format!("{address} {} {subject}", self.call);
        let admitted = limiter.lock().admit(self.guard.clock().monotonic(), &line);
        if let Some(count) = admitted {
            tracing::info!(
                target: TARGET,
                subject,
                credential,
                %address,
                call = self.call,
                outcome,
                detail = without_token(&error.detail),
                count,
                "refused a request"
            );
        }
        error
    }

    pub(super) fn deny(&self, reason: Reason, detail: impl Into<String>) -> ApiError {
        self.refuse(reason, ApiError::new(ErrorCode::PermissionDenied, detail))
    }

    pub(super) fn refuse_token(&self, error: &TokenError) -> ApiError {
        let reason = match error {
            TokenError::Expired { .. } => Reason::Expired,
            TokenError::Revoked { .. } => Reason::Revoked,
            _ => Reason::Invalid,
        };
        self.refuse(reason, bearer::invalid(error.to_string()))
    }

    /// Logs an administrative call that has ended with this HTTP status or gRPC code.
    pub fn audit(&self, arguments: &str, request: TraceId, outcome: u16) {
        let (credential, subject) = self.labels();
        tracing::info!(
            target: TARGET,
            subject,
            credential,
            address = %self.address,
            call = self.call,
            arguments = without_token(arguments),
            outcome,
            %request,
            "served an administrative call"
        );
    }
}
