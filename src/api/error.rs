//! API error codes, and the single table that maps each to an HTTP status and a gRPC code.

use std::{fmt, time::Duration};

use http::StatusCode;
use tonic::Code;

use crate::moves;
use nomad_core::{
    group::{ModeError, control::ControlError},
    model::{
        change::WriteRefusal,
        object::{ObjectId, ObjectIdError, Version, VersionError},
        position::Spot,
    },
    world::PositionError,
};
use nomad_service::{ErrorKind, LogLevelError, RETRY_AFTER, ServiceError};

/// Defines [`ErrorCode`] and its table. A row is: variant, wire name, HTTP status, gRPC code,
/// title.
macro_rules! error_codes {
    ($($(#[$doc:meta])* $code:ident: $name:literal, $http:ident, $grpc:ident, $title:literal;)+) => {
        /// The closed set of API error codes.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum ErrorCode { $($(#[$doc])* $code,)+ }

        impl ErrorCode {
            pub const ALL: &[Self] = &[$(Self::$code),+];

            fn properties(self) -> (&'static str, StatusCode, Code, &'static str) {
                match self {
                    $(Self::$code => ($name, StatusCode::$http, Code::$grpc, $title),)+
                }
            }
        }
    };
}

error_codes! {
    /// The request is malformed or out of range.
    InvalidArgument: "INVALID_ARGUMENT", BAD_REQUEST, InvalidArgument, "The request is not valid";
    /// There is no such object or path.
    NotFound: "NOT_FOUND", NOT_FOUND, NotFound, "Not found";
    MethodNotAllowed: "METHOD_NOT_ALLOWED", METHOD_NOT_ALLOWED, Unimplemented, "Method not allowed";
    AlreadyExists: "ALREADY_EXISTS", CONFLICT, AlreadyExists, "The object already exists";
    /// An increment or a patch does not fit the current value. Repeating it does not help.
    EditRefused: "EDIT_REFUSED", CONFLICT, FailedPrecondition, "The edit does not fit the value";
    /// A precondition of the request does not hold.
    FailedPrecondition: "FAILED_PRECONDITION", PRECONDITION_FAILED, FailedPrecondition, "Precondition failed";
    /// A move exceeds the speed limit of its token.
    TooFar: "TOO_FAR", PRECONDITION_FAILED, FailedPrecondition, "The move is too far";
    /// The idempotency key was already used for a different request.
    RequestIdReused: "REQUEST_ID_REUSED", UNPROCESSABLE_ENTITY, InvalidArgument, "The idempotency key was already used";
    /// The value, or the body, is too large.
    TooLarge: "TOO_LARGE", PAYLOAD_TOO_LARGE, InvalidArgument, "The body is too large";
    /// The path does not accept the body's media type.
    UnsupportedMediaType: "UNSUPPORTED_MEDIA_TYPE", UNSUPPORTED_MEDIA_TYPE, InvalidArgument, "Unsupported media type";
    /// The requested range lies outside the value.
    RangeNotSatisfiable: "RANGE_NOT_SATISFIABLE", RANGE_NOT_SATISFIABLE, OutOfRange, "Range not satisfiable";
    HeadersTooLarge: "HEADERS_TOO_LARGE", REQUEST_HEADER_FIELDS_TOO_LARGE, ResourceExhausted, "The headers are too large";
    /// The client took too long to send its request.
    RequestTimeout: "REQUEST_TIMEOUT", REQUEST_TIMEOUT, Cancelled, "The request was sent too slowly";
    /// The node is overloaded; retry later.
    ResourceExhausted: "RESOURCE_EXHAUSTED", TOO_MANY_REQUESTS, ResourceExhausted, "The node is overloaded";
    /// The node cannot serve the request now; retry later.
    Unavailable: "UNAVAILABLE", SERVICE_UNAVAILABLE, Unavailable, "The node is temporarily unavailable";
    /// The deadline passed; the outcome is unknown.
    DeadlineExceeded: "DEADLINE_EXCEEDED", GATEWAY_TIMEOUT, DeadlineExceeded, "The outcome is unknown";
    Unauthenticated: "UNAUTHENTICATED", UNAUTHORIZED, Unauthenticated, "The caller is not authenticated";
    PermissionDenied: "PERMISSION_DENIED", FORBIDDEN, PermissionDenied, "Permission denied";
    /// Not supported by this node.
    Unimplemented: "UNIMPLEMENTED", NOT_IMPLEMENTED, Unimplemented, "Not implemented";
    /// A bug in the node.
    Internal: "INTERNAL", INTERNAL_SERVER_ERROR, Internal, "Internal error";
}

impl ErrorCode {
    /// Returns the wire name, as in `code` of a problem document.
    pub fn as_str(self) -> &'static str {
        self.properties().0
    }

    pub fn http(self) -> StatusCode {
        self.properties().1
    }

    pub fn grpc(self) -> Code {
        self.properties().2
    }

    /// Returns the `title` of a problem document, which is fixed per code.
    pub fn title(self) -> &'static str {
        self.properties().3
    }
}

/// An error response, independent of the protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiError {
    pub code: ErrorCode,
    /// What failed, with which value, and how to fix it.
    pub detail: String,
    /// The offending request field, if any.
    pub field: Option<&'static str>,
    /// Delay before a retry, if retrying can help.
    pub retry_after: Option<Duration>,
    /// The allowed methods, for [`ErrorCode::MethodNotAllowed`].
    pub allow: Option<&'static str>,
    /// The operation for which a transaction has failed.
    pub operation: Option<Box<FailedOperation>>,
    /// The position that the object has, for [`ErrorCode::TooFar`].
    pub position: Option<Box<Spot>>,
}

/// The operation for which a transaction has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedOperation {
    /// Its position in the request, from 0.
    pub index: usize,
    /// `None` if the operation is malformed.
    pub id: Option<ObjectId>,
    /// The stored version, if the operation was refused and the object exists.
    pub current: Option<Version>,
}

impl ApiError {
    /// Creates an error. Retryable codes get a retry hint of one second.
    pub fn new(code: ErrorCode, detail: impl Into<String>) -> Self {
        let is_retryable = matches!(code, ErrorCode::ResourceExhausted | ErrorCode::Unavailable);
        Self {
            code,
            detail: detail.into(),
            field: None,
            retry_after: is_retryable.then_some(RETRY_AFTER),
            allow: None,
            operation: None,
            position: None,
        }
    }

    /// Creates the error for request headers larger than `max` bytes.
    pub fn headers_too_large(max: u64) -> Self {
        let detail = format!(
            "the request's headers have more than the {max} bytes that limits.headerBytes allows"
        );
        Self::new(ErrorCode::HeadersTooLarge, detail)
    }

    /// Creates the error for a body that takes longer than `timeout`.
    pub fn body_timeout(timeout: Duration) -> Self {
        let detail = format!("the body did not arrive within {timeout:?} (limits.bodyTimeout)");
        Self::new(ErrorCode::RequestTimeout, detail)
    }

    /// Creates an [`ErrorCode::InvalidArgument`] for a request field.
    pub fn invalid(field: &'static str, detail: impl Into<String>) -> Self {
        Self { field: Some(field), ..Self::new(ErrorCode::InvalidArgument, detail) }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code.as_str(), self.detail)
    }
}

impl std::error::Error for ApiError {}

/// Converts each parse error into an [`ErrorCode::InvalidArgument`] for the given field.
macro_rules! invalid_fields {
    ($($error:ty: $field:literal;)+) => {$(
        impl From<$error> for ApiError {
            fn from(error: $error) -> Self {
                Self::invalid($field, error.to_string())
            }
        }
    )+};
}

invalid_fields! {
    ObjectIdError: "id";
    VersionError: "version";
    PositionError: "position";
}

impl From<ModeError> for ApiError {
    fn from(error: ModeError) -> Self {
        match &*error.given {
            moves::LIVE_MODE => Self::invalid("mode", format!("{error}; {}", moves::LIVE_SCOPE)),
            _ => Self::invalid("mode", error.to_string()),
        }
    }
}

impl From<ServiceError> for ApiError {
    fn from(error: ServiceError) -> Self {
        let detail = error.to_string();
        if let ServiceError::Operation { index, id, current, cause } = error {
            let operation = Some(Box::new(FailedOperation { index, id: Some(id), current }));
            return Self { detail, operation, ..Self::from(*cause) };
        }
        if let ServiceError::Refused(WriteRefusal::TooFar { position }) = error {
            return Self { position: Some(position), ..Self::new(ErrorCode::TooFar, detail) };
        }
        let code = match error.kind() {
            _ if matches!(error, ServiceError::Denied(_)) => ErrorCode::PermissionDenied,
            _ if matches!(error, ServiceError::Refused(WriteRefusal::Edit(_))) => {
                ErrorCode::EditRefused
            }
            ErrorKind::Invalid => ErrorCode::InvalidArgument,
            ErrorKind::TooLarge => ErrorCode::TooLarge,
            ErrorKind::Missing => ErrorCode::NotFound,
            ErrorKind::Exists => ErrorCode::AlreadyExists,
            ErrorKind::Unmet => ErrorCode::FailedPrecondition,
            ErrorKind::NameTaken => ErrorCode::RequestIdReused,
            ErrorKind::Busy => ErrorCode::ResourceExhausted,
            ErrorKind::Unavailable => ErrorCode::Unavailable,
            ErrorKind::OutcomeUnknown => ErrorCode::DeadlineExceeded,
            ErrorKind::Defect => ErrorCode::Internal,
        };
        Self { field: error.field(), ..Self::new(code, detail) }
    }
}

impl From<WriteRefusal> for ApiError {
    fn from(refusal: WriteRefusal) -> Self {
        ServiceError::from(refusal).into()
    }
}

impl From<ControlError> for ApiError {
    fn from(error: ControlError) -> Self {
        ServiceError::from(error).into()
    }
}

impl From<LogLevelError> for ApiError {
    fn from(error: LogLevelError) -> Self {
        match error {
            LogLevelError::Unknown(_) => Self::invalid("level", error.to_string()),
            LogLevelError::Foreign => Self::new(ErrorCode::FailedPrecondition, error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn error_codes_have_unique_names_and_error_statuses() {
        let names: BTreeSet<_> = ErrorCode::ALL.iter().map(|code| code.as_str()).collect();
        assert_eq!(names.len(), ErrorCode::ALL.len());
        for &code in ErrorCode::ALL {
            assert!(code.http().is_client_error() || code.http().is_server_error(), "{code:?}");
            assert_ne!(code.grpc(), Code::Ok);
            assert_ne!(code.grpc(), Code::Unknown, "{code:?}");
            // `Internal` is reserved for the node's own bugs, in both protocols.
            assert_eq!(
                code.http() == StatusCode::INTERNAL_SERVER_ERROR,
                code.grpc() == Code::Internal
            );
        }
    }
}
