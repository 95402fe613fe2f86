//! How one attempt can fail.

use std::{error::Error, fmt, io, iter, time::Duration};

use http::{HeaderMap, StatusCode, header};
use serde_json::Value;

use crate::object::FinitePosition;

/// Any error.
pub type BoxError = Box<dyn Error + Send + Sync>;

/// The failure of one attempt.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The path does not make a valid URL.
    #[error("{url}: {source}")]
    InvalidUrl { url: String, source: http::uri::InvalidUri },
    /// The connection failed: after the request may have been sent, or before.
    #[error("{}", root_cause(&**.source))]
    Connection { source: BoxError, is_sent: bool },
    /// The time ran out: after the request may have been sent, or before.
    #[error("no response within {waited:.1?}")]
    Timeout { waited: Duration, is_sent: bool },
    /// The response has an error status.
    #[error("{0}")]
    Refused(Box<Refusal>),
    /// The response has a status of success, but is not what a node sends.
    #[error("the response is not that of a nomad node: {0}")]
    Unexpected(String),
}

impl Failure {
    pub(crate) fn broken(source: impl Into<BoxError>) -> Self {
        Self::Connection { source: source.into(), is_sent: true }
    }

    pub(crate) fn unexpected(reason: impl fmt::Display) -> Self {
        Self::Unexpected(reason.to_string())
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(Box::new(refusal))
    }
}

/// The peer ended the TLS handshake without an alert, as one does that speaks no TLS.
#[derive(Debug, thiserror::Error)]
#[error("the TLS handshake broke off ({0})")]
pub struct HandshakeBroken(pub(super) io::Error);

/// The innermost cause is the OS error; the outer ones only say "client error (Connect)".
fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    iter::successors(Some(error), |&cause| cause.source()).last().unwrap_or(error)
}

/// Returns the TLS error among the causes of `error`, if there is one.
pub fn tls_cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    let mut causes = iter::successors(Some(error), |&cause| {
        // The source of an `io::Error` skips the error that it wraps.
        match cause.downcast_ref::<io::Error>() {
            Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
            None => cause.source(),
        }
    });
    causes.find_map(|cause| cause.downcast_ref())
}

/// A response with an error status. It is read leniently, since a proxy may have sent it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Refusal {
    pub status: StatusCode,
    /// The error code, if the response is a problem document.
    pub code: Option<String>,
    pub detail: String,
    /// The parameter, header or member that was refused.
    pub field: Option<String>,
    /// The request's id.
    pub request: Option<String>,
    /// The index of the operation that made a transaction fail.
    pub operation: Option<usize>,
    /// For `TOO_FAR`, the position that the object has.
    pub position: Option<FinitePosition>,
    pub retry_after: Option<Duration>,
}

impl Refusal {
    /// Decodes a response.
    pub fn read(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Self {
        let document: Value = serde_json::from_slice(body).unwrap_or_default();
        let text = |name: &str| document.get(name).and_then(Value::as_str).map(str::to_owned);
        let header = |name: &str| headers.get(name)?.to_str().ok();
        let index = document.pointer("/operation/index").and_then(Value::as_u64);
        let retry_after = header(header::RETRY_AFTER.as_str()).and_then(|it| it.parse().ok());
        let plain = || format!("the node returned {status}");
        Self {
            status,
            code: text("code"),
            detail: text("detail").or_else(|| text("title")).unwrap_or_else(plain),
            field: text("field"),
            request: text("requestId").or_else(|| header("nomad-request-id").map(str::to_owned)),
            operation: index.and_then(|index| index.try_into().ok()),
            position: document
                .get("position")
                .and_then(|at| serde_json::from_value(at.clone()).ok()),
            retry_after: retry_after.map(Duration::from_secs),
        }
    }

    /// The refusal that an error code in a stream stands for.
    pub(crate) fn of_code(code: String, detail: String) -> Self {
        let status = match code.as_str() {
            "UNAUTHENTICATED" => StatusCode::UNAUTHORIZED,
            "PERMISSION_DENIED" => StatusCode::FORBIDDEN,
            "NOT_FOUND" => StatusCode::NOT_FOUND,
            "FAILED_PRECONDITION" => StatusCode::PRECONDITION_FAILED,
            "RESOURCE_EXHAUSTED" => StatusCode::TOO_MANY_REQUESTS,
            "UNAVAILABLE" | "DEADLINE_EXCEEDED" | "REQUEST_TIMEOUT" | "INTERNAL" => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            _ => StatusCode::BAD_REQUEST,
        };
        Self { status, code: Some(code), detail, ..Self::default() }
    }

    /// Whether the same request may succeed at the same node later: 429, 503 or 504.
    pub fn is_transient(&self) -> bool {
        matches!(self.status.as_u16(), 429 | 503 | 504)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)?;
        match (&self.code, &self.request) {
            (Some(code), Some(request)) => write!(f, " ({code}, request {request})"),
            (Some(text), None) | (None, Some(text)) => write!(f, " ({text})"),
            (None, None) => Ok(()),
        }
    }
}
