//! The protocol client interface of a load worker.

use std::{borrow::Cow, future::Future};

use super::{mix::OpKind, workload::BenchOperation};

/// Connecting failed, or the connection broke before the response was complete.
pub(super) const CONNECTION: &str = "CONNECTION";
/// No response within the plan's timeout.
pub(super) const TIMEOUT: &str = "TIMEOUT";
/// The response violates the API contract.
pub(super) const BAD_RESPONSE: &str = "BAD_RESPONSE";

/// A worker's client. It stays usable after a call is cancelled by a timeout.
pub(super) trait Client: Send + 'static {
    /// Sends one operation and awaits its response.
    fn call(
        &mut self,
        op: &BenchOperation,
    ) -> impl Future<Output = Result<OpReply, OpFailure>> + Send;
}

/// A successful response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OpReply {
    /// Size of the value in the response; 0 for a write.
    pub value_bytes: u64,
}

/// An error response or a connection failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct OpFailure {
    /// The node's error code, or one of the constants above.
    pub code: Cow<'static, str>,
    pub detail: String,
    /// Whether the connection is gone, so that an immediate retry is pointless.
    pub is_connection_lost: bool,
}

impl OpFailure {
    /// An error returned by the node.
    pub(super) fn from_response(
        code: impl Into<Cow<'static, str>>,
        detail: impl Into<String>,
    ) -> Self {
        OpFailure { code: code.into(), detail: detail.into(), is_connection_lost: false }
    }

    /// The node returned `result=false`: it did not apply the operation.
    pub(super) fn refused(op: &BenchOperation) -> Self {
        let code = if op.kind == OpKind::Put { "ALREADY_EXISTS" } else { "NOT_FOUND" };
        Self::from_response(code, format!("{} {:?} returned result=false", op.kind.name(), op.key))
    }

    pub(super) fn connection(detail: impl ToString) -> Self {
        let (code, detail) = (Cow::Borrowed(CONNECTION), detail.to_string());
        OpFailure { code, detail, is_connection_lost: true }
    }
}

/// Formats an error with its causes, which hyper and tonic omit from their messages.
pub(super) fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text = format!("{text}: {cause}");
        next = cause.source();
    }
    text
}
