//! Request id and trace context from the headers: the client's idempotency key, or its
//! `traceparent`.

use std::time::Duration;

use http::{HeaderMap, HeaderName};

use super::error::ApiError;
use nomad_core::model::trace::{TraceContext, TraceId};

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
/// The request id header. On a request it is an idempotency key; every response has one.
pub const REQUEST_ID: HeaderName = HeaderName::from_static("nomad-request-id");
/// Announces a resend: the milliseconds since the first attempt, and optionally a comma and the key
/// of a write that had succeeded before it.
const RESEND: HeaderName = HeaderName::from_static("nomad-resend");

/// The idempotency key of a write.
#[derive(Clone, Copy, Default)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Header))]
pub struct KeyHeaders {
    /// Idempotency key: the write is executed once, however often it is retried. 32 lower-case hex
    /// digits, not all 0; use the same key for each retry and a new one for each write. If absent,
    /// the node generates one. A live move is applied each time that it is sent.
    #[cfg_attr(test, param(
        rename = "Nomad-Request-Id",
        value_type = Option<String>,
        min_length = 32,
        max_length = 32,
        pattern = "^[0-9a-f]*[1-9a-f][0-9a-f]*$"
    ))]
    pub trace: Option<TraceContext>,
    /// On a retry after an unknown outcome: the milliseconds since the first attempt, and optionally a
    /// comma and the key of an earlier successful write of the object. A safe write then gets 504 if
    /// the object may have forgotten its key.
    #[cfg_attr(test, param(rename = "Nomad-Resend", value_type = Option<String>, pattern = "^[0-9]{1,15}(,[0-9a-f]{32})?$"))]
    pub resend: Option<(Duration, Option<TraceId>)>,
}

impl KeyHeaders {
    /// Like [`read`](Self::read) after [`check`].
    pub fn checked(headers: &HeaderMap) -> Result<Self, ApiError> {
        // Most requests have none, and one pass takes less than a search for each.
        if !headers.keys().any(|name| [REQUEST_ID, RESEND, TRACEPARENT].contains(name)) {
            return Ok(Self::default());
        }
        check(headers).map(|()| Self::read(headers))
    }

    /// An invalid header counts as absent; [`check`] reports it.
    pub fn read(headers: &HeaderMap) -> Self {
        Self { trace: trace(headers), resend: resend(headers) }
    }
}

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

/// Returns the two parts of `Nomad-Resend`, if that is present and valid.
fn resend(headers: &HeaderMap) -> Option<(Duration, Option<TraceId>)> {
    parse_resend(headers.get(RESEND)?.to_str().ok()?)
}

pub fn parse_resend(text: &str) -> Option<(Duration, Option<TraceId>)> {
    let mut parts = text.splitn(2, ',').map(str::trim);
    let age = Duration::from_millis(parts.next()?.parse().ok()?);
    match parts.next() {
        Some(previous) => Some((age, Some(TraceContext::parse_request_id(previous)?.trace))),
        None => Some((age, None)),
    }
}

/// Validates the idempotency key and the announcement of a resend, if there are any.
pub fn check(headers: &HeaderMap) -> Result<(), ApiError> {
    if let Some(value) = headers.get(RESEND)
        && (resend(headers).is_none() || !headers.contains_key(REQUEST_ID))
    {
        return Err(resend_error("nomad-resend", value.as_bytes()));
    }
    let Some(value) = headers.get(REQUEST_ID) else { return Ok(()) };
    if value.to_str().ok().and_then(TraceContext::parse_request_id).is_some() {
        return Ok(());
    }
    Err(key_error("nomad-request-id", value.as_bytes()))
}

pub fn resend_error(field: &'static str, value: &[u8]) -> ApiError {
    let shown: String = String::from_utf8_lossy(value).chars().take(64).collect();
    let detail = format!(
        "Nomad-Resend is {shown:?}; it needs a Nomad-Request-Id, and has the milliseconds since the first attempt, then optionally a comma and an earlier request id"
    );
    ApiError::invalid(field, detail)
}

pub fn key_error(field: &'static str, value: &[u8]) -> ApiError {
    let shown: String = String::from_utf8_lossy(value).chars().take(64).collect();
    let detail = format!(
        "the request id {shown:?} is not 32 lower-case hex digits, at least one of them not 0; omit it to have one generated"
    );
    ApiError::invalid(field, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

    fn headers(resend: &str) -> HeaderMap {
        HeaderMap::from_iter([
            (REQUEST_ID, KEY.parse().unwrap()),
            (RESEND, resend.parse().unwrap()),
        ])
    }

    #[test]
    fn resend_needs_a_key_an_age_and_optionally_an_earlier_key() {
        let (age, previous) = (Duration::from_millis(250), u128::from_str_radix(KEY, 16).unwrap());
        for (text, previous) in [("250".to_owned(), None), (format!("250,{KEY}"), Some(previous))] {
            let mut headers = headers(&text);
            assert_eq!(check(&headers), Ok(()), "{text}");
            assert_eq!(resend(&headers), Some((age, previous.map(TraceId))));
            headers.remove(REQUEST_ID);
            assert_eq!(check(&headers).unwrap_err().field, Some("nomad-resend"));
        }
        for text in ["", "-1", "1.5", "1s", "1,", "1,abc", "99999999999999999999", KEY] {
            let error = check(&headers(text)).unwrap_err();
            assert_eq!(error.field, Some("nomad-resend"), "{text}");
            assert!(error.detail.contains(&format!("{text:?}")), "{error}");
        }
    }
}
