//! Conversion between [`ApiError`] and gRPC statuses with `google.rpc` details.

use std::{borrow::Cow, collections::HashMap, error::Error as _};

use http::{HeaderValue, Response};
use tonic::{Code, Status, body::Body};
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::error::{ApiError, ErrorCode, FailedOperation};
use nomad_core::model::trace::TraceId;

/// Maximum length of an error text. It is sent once percent-encoded and twice in base64, and common
/// clients accept 8 KiB of trailers in total.
const TEXT_BYTES_MAX: usize = 960;

/// Builds a trailers-only error response.
pub(super) fn response(error: &ApiError, id: TraceId) -> Response<Body> {
    let mut response = status(error, id).into_http::<Body>();
    match error.code {
        // A client that does not speak gRPC sees only the HTTP status.
        ErrorCode::MethodNotAllowed | ErrorCode::UnsupportedMediaType => {
            *response.status_mut() = error.code.http();
        }
        ErrorCode::Unimplemented => {
            let encodings = HeaderValue::from_static("identity");
            response.headers_mut().insert("grpc-accept-encoding", encodings);
        }
        _ => {}
    }
    response
}

pub(super) fn status(error: &ApiError, id: TraceId) -> Status {
    // An object id is sent once in base64, so each of its bytes costs a quarter of one of the text.
    let object = error.operation.as_ref().and_then(|operation| operation.id.as_ref());
    let id_bytes = object.map_or(0, |id| id.as_str().len());
    let text = truncate_middle(&error.detail, TEXT_BYTES_MAX - id_bytes / 4);
    let mut details = ErrorDetails::new();
    let mut metadata = error.operation.as_deref().map(operation_metadata).unwrap_or_default();
    metadata.extend(error.position.iter().map(|spot| ("position".to_owned(), spot.to_string())));
    details.set_error_info(error.code.as_str(), "nomad", metadata);
    details.set_request_info(id.to_string(), "");
    if let Some(field) = error.field {
        details.add_bad_request_violation(field, text.as_ref());
    }
    if error.retry_after.is_some() {
        details.set_retry_info(error.retry_after);
    }
    Status::with_error_details(error.code.grpc(), text, details)
}

fn operation_metadata(operation: &FailedOperation) -> HashMap<String, String> {
    let entries = [
        ("operationIndex", Some(operation.index.to_string())),
        ("objectId", operation.id.as_ref().map(|id| id.as_str().to_owned())),
        ("currentVersion", operation.current.map(|version| version.to_string())),
    ];
    entries.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}

/// Classifies tonic's failure to decode a request.
///
/// tonic reports `INTERNAL` or `UNKNOWN`, but the cause is either a body limit, whose error is in
/// the source chain, or a malformed message from the client.
pub(super) fn decode_error(status: &Status) -> ApiError {
    let mut cause = status.source();
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<ApiError>() {
            return error.clone();
        }
        cause = error.source();
    }
    let message = status.message();
    match status.code() {
        Code::OutOfRange => ApiError::new(
            ErrorCode::TooLarge,
            format!(
                "the message is too large: {message}; the limit is node.storage.maxObjectBytes \
                 plus an allowance for the other fields, or less for calls without an object"
            ),
        ),
        _ => ApiError::new(
            ErrorCode::InvalidArgument,
            format!(
                "the message cannot be read: {}; send one message, complete and uncompressed",
                message.trim_end_matches('.')
            ),
        ),
    }
}

/// Cuts the middle out of a long text, because the start says what failed and the end how to fix
/// it.
fn truncate_middle(text: &str, max_bytes: usize) -> Cow<'_, str> {
    if text.len() <= max_bytes {
        return text.into();
    }
    let half = max_bytes / 2;
    let start = text.get(..text.floor_char_boundary(half)).unwrap_or_default();
    let end = text.get(text.ceil_char_boundary(text.len() - half)..).unwrap_or_default();
    format!("{start} [...] {end}").into()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const ID: TraceId = TraceId(0xabc);

    #[test]
    fn error_maps_to_status_with_rpc_details() {
        for &code in ErrorCode::ALL {
            let error = ApiError { field: Some("id"), ..ApiError::new(code, "the value 7") };
            let response = response(&error, ID);
            let status = Status::from_header_map(response.headers()).unwrap();
            assert_eq!(status.code(), code.grpc());
            assert_eq!(status.message(), "the value 7");
            assert_ne!(status.code(), Code::Unknown);
            let details = status.get_error_details();
            let info = details.error_info().unwrap();
            assert_eq!((info.reason.as_str(), info.domain.as_str()), (code.as_str(), "nomad"));
            assert_eq!(details.request_info().unwrap().request_id, ID.to_string());
            let [violation] = &details.bad_request().unwrap().field_violations[..] else {
                panic!("{details:?}")
            };
            assert_eq!(
                (violation.field.as_str(), violation.description.as_str()),
                ("id", "the value 7")
            );
            let is_retryable =
                matches!(code, ErrorCode::ResourceExhausted | ErrorCode::Unavailable);
            let retry_delay = details.retry_info().and_then(|info| info.retry_delay);
            assert_eq!(retry_delay, is_retryable.then_some(Duration::from_secs(1)), "{code:?}");
        }
    }

    #[test]
    fn long_detail_is_truncated_in_the_middle() {
        let detail = format!("first {} last", "ü".repeat(9_000));
        let (id, current) = ("x".repeat(1_024).parse().ok(), Some(Default::default()));
        for operation in [None, Some(Box::new(FailedOperation { index: 63, id, current }))] {
            let error = ApiError { operation, ..ApiError::invalid("id", &detail) };
            let response = response(&error, ID);
            let bytes: usize = response
                .headers()
                .iter()
                .map(|(name, value)| name.as_str().len() + value.len())
                .sum();
            assert!(bytes < 7 << 10, "{bytes}");
            let status = Status::from_header_map(response.headers()).unwrap();
            assert!(
                status.message().starts_with("first ü") && status.message().ends_with("ü last")
            );
        }
    }

    #[test]
    fn decode_failure_maps_to_client_or_limit_error() {
        let limit = ApiError::new(ErrorCode::RequestTimeout, "too slow");
        let status = Status::from_error(Box::new(Status::from_error(Box::new(limit.clone()))));
        assert_eq!(decode_error(&status), limit);
        for (status, code) in [
            (Status::internal("x 7"), ErrorCode::InvalidArgument),
            (Status::unknown("x 7"), ErrorCode::InvalidArgument),
            (Status::out_of_range("x 7"), ErrorCode::TooLarge),
        ] {
            let error = decode_error(&status);
            assert_eq!(error.code, code);
            assert!(error.detail.contains("x 7"), "{error}");
        }
    }
}
