//! Request id and trace context from the headers: the client's idempotency key, or its
//! `traceparent`.

use http::{HeaderMap, HeaderName};

use super::error::ApiError;
use nomad_core::model::trace::TraceContext;

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
/// The request id header. On a request it is an idempotency key; every response has one.
pub const REQUEST_ID: HeaderName = HeaderName::from_static("nomad-request-id");

/// Returns the request's trace context. `Nomad-Request-Id` takes precedence over `traceparent`.
pub fn trace(headers: &HeaderMap) -> Option<TraceContext> {
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let request_id = text(REQUEST_ID).and_then(TraceContext::parse_request_id);
    request_id.or_else(|| text(TRACEPARENT).and_then(TraceContext::parse))
}

/// Checks the total size of the headers, counting 32 extra bytes each as HTTP/2 does (RFC 9113,
/// section 6.5.2).
pub fn check_size(headers: &HeaderMap, max_bytes: u64) -> Result<(), ApiError> {
    let len_bytes: usize =
        headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 32).sum();
    if len_bytes as u64 > max_bytes { Err(ApiError::headers_too_large(max_bytes)) } else { Ok(()) }
}

/// Validates the idempotency key, if there is one.
pub fn check(headers: &HeaderMap) -> Result<(), ApiError> {
    let Some(value) = headers.get(REQUEST_ID) else { return Ok(()) };
    if value.to_str().ok().and_then(TraceContext::parse_request_id).is_some() {
        return Ok(());
    }
    let shown = String::from_utf8_lossy(value.as_bytes());
    let shown: String = shown.chars().take(64).collect();
    let detail = format!(
        "the request id {shown:?} is not 32 lower-case hex digits, at least one of them not 0; omit it to have one generated"
    );
    Err(ApiError::invalid("nomad-request-id", detail))
}
