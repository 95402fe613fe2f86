//! The errors of a call.

use std::fmt;

use crate::{Position, object::FinitePosition, transport::Refusal};

/// The error of a call. All variants but [`Self::OutcomeUnknown`] mean that the call has changed
/// nothing, and never will.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An argument or a setting is wrong.
    #[error("{0}")]
    Invalid(Box<ErrorDetail>),
    /// The credential is missing, invalid, expired or revoked.
    #[error("{0}")]
    Unauthenticated(Box<ErrorDetail>),
    /// The credential lacks a grant.
    #[error("{0}")]
    PermissionDenied(Box<ErrorDetail>),
    /// The object to edit or move, the fence, or the centre of a query is absent.
    #[error("{0}")]
    NotFound(Box<ErrorDetail>),
    /// A condition does not hold.
    #[error("{0}")]
    PreconditionFailed(Box<ErrorDetail>),
    /// An increment is out of bounds, or the value has the wrong type for an edit.
    #[error("{0}")]
    EditRefused(Box<ErrorDetail>),
    /// No node has executed the call before its deadline.
    #[error("{0}")]
    Unavailable(Box<ErrorDetail>),
    /// The write may have taken effect, or may still do so.
    #[error("the outcome of the write is unknown; read the object to find out: {0}")]
    OutcomeUnknown(Box<ErrorDetail>),
}

/// What is known about an error. It never contains a token.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErrorDetail {
    pub message: String,
    /// The node's error code, such as `FAILED_PRECONDITION`.
    pub code: Option<String>,
    /// The HTTP status, if there was a response.
    pub status: Option<u16>,
    /// The id for `nomad trace --request`. For a write, it is the idempotency key.
    pub request_id: Option<String>,
    /// The index of the operation that made a transaction fail.
    pub operation: Option<usize>,
    pub(crate) position: Option<FinitePosition>,
}

impl ErrorDetail {
    /// For the code `TOO_FAR`, returns the position that the object has.
    pub fn position(&self) -> Option<Position> {
        self.position.map(|position| position.0)
    }

    pub(crate) fn new(message: impl fmt::Display) -> Box<Self> {
        Box::new(Self { message: message.to_string(), ..Self::default() })
    }

    pub(crate) fn of(refusal: &Refusal) -> Box<Self> {
        Box::new(Self {
            message: refusal.detail.clone(),
            code: refusal.code.clone(),
            status: Some(refusal.status.as_u16()),
            request_id: refusal.request.clone(),
            operation: refusal.operation,
            position: refusal.position,
        })
    }
}

impl fmt::Display for ErrorDetail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.code.iter().try_for_each(|code| write!(f, " ({code})"))
    }
}

impl Error {
    /// Returns an [`Self::Invalid`], with which the function of an update can end it.
    pub fn invalid(message: impl fmt::Display) -> Self {
        Self::Invalid(ErrorDetail::new(message))
    }

    /// Returns the error of a call that has changed nothing, by its status.
    pub(crate) fn not_done(detail: Box<ErrorDetail>) -> Self {
        match detail.status {
            Some(401) => Self::Unauthenticated(detail),
            Some(403) => Self::PermissionDenied(detail),
            Some(404) => Self::NotFound(detail),
            Some(409) => Self::EditRefused(detail),
            Some(412) => Self::PreconditionFailed(detail),
            Some(408 | 429) => Self::Unavailable(detail),
            Some(400..=499 | 501) => Self::Invalid(detail),
            _ => Self::Unavailable(detail),
        }
    }

    /// Whether the call has certainly changed nothing.
    pub fn is_not_done(&self) -> bool {
        !matches!(self, Self::OutcomeUnknown(_))
    }

    /// The message, and what the node has sent.
    pub fn detail(&self) -> &ErrorDetail {
        let (Self::Invalid(detail)
        | Self::Unauthenticated(detail)
        | Self::PermissionDenied(detail)
        | Self::NotFound(detail)
        | Self::PreconditionFailed(detail)
        | Self::EditRefused(detail)
        | Self::Unavailable(detail)
        | Self::OutcomeUnknown(detail)) = self;
        detail
    }
}
