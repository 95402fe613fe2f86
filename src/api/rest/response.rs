//! Response builders: JSON, NDJSON, empty, and problem documents (RFC 9457).

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use serde::Serialize;
use warp::reply::Response;

use super::objects::object_json::PointJson;
use crate::{
    backend::durability_header,
    error::{ApiError, ErrorCode, FailedOperation},
    request_id::REQUEST_ID,
};
use nomad_core::model::trace::TraceId;
use nomad_service::DurabilityGuarantee;

pub const DURABILITY: HeaderName = HeaderName::from_static("nomad-durability");

/// Room for the headers of most responses, and for those of the next request, for which hyper reuses the map.
const HEADERS_USUAL: usize = 12;

pub const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// An error, as a problem document (RFC 9457).
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// Identifies the problem type; one per code.
    #[serde(rename = "type")]
    #[cfg_attr(test, schema(example = "urn:nomad:error:not-found"))]
    kind: String,
    /// A summary that is the same for every problem of this type.
    title: &'static str,
    /// The HTTP status.
    #[cfg_attr(test, schema(minimum = 400, maximum = 599))]
    status: u16,
    /// What failed, with which value, and how to fix it.
    detail: String,
    /// The error code, from the closed set shared with gRPC.
    #[cfg_attr(test, schema(example = "NOT_FOUND"))]
    code: &'static str,
    /// The request id, as in `Nomad-Request-Id`.
    #[cfg_attr(test, schema(pattern = "^[0-9a-f]{32}$"))]
    request_id: String,
    /// The offending part of the request, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<&'static str>,
    /// The operation for which a transaction has failed, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    operation: Option<ProblemOperation>,
    /// For `TOO_FAR`, the position that the object has.
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<PointJson>,
}

/// The operation for which a transaction has failed.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ProblemOperation {
    /// Its position in the request, from 0.
    index: usize,
    /// Its object's id; absent if the operation is malformed.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    /// The stored version, if the operation was refused and the object exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    current_version: Option<String>,
}

impl ProblemOperation {
    fn of(FailedOperation { index, id, current }: &FailedOperation) -> Self {
        let id = id.as_ref().map(|id| id.as_str().to_owned());
        Self { index: *index, id, current_version: current.map(|version| version.to_string()) }
    }
}

pub fn problem(error: &ApiError, request_id: TraceId) -> Response {
    let ApiError { code, detail, field, retry_after, allow, operation, position } = error;
    let document = Problem {
        kind: format!("urn:nomad:error:{}", code.as_str().to_ascii_lowercase().replace('_', "-")),
        title: code.title(),
        status: code.http().as_u16(),
        detail: detail.clone(),
        code: code.as_str(),
        request_id: request_id.to_string(),
        field: *field,
        operation: operation.as_deref().map(ProblemOperation::of),
        position: position.as_deref().map(PointJson::of),
    };
    let mut response = json(code.http(), &document);
    let headers = response.headers_mut();
    let problem_json = HeaderValue::from_static("application/problem+json");
    headers.insert(header::CONTENT_TYPE, problem_json);
    if let Some(delay) = retry_after {
        // Round up, so that no client retries too early.
        let seconds = delay.as_secs() + u64::from(delay.subsec_nanos() > 0);
        headers.insert(header::RETRY_AFTER, seconds.max(1).into());
    }
    if let Some(allow) = allow {
        headers.insert(header::ALLOW, HeaderValue::from_static(allow));
    }
    if *code == ErrorCode::Unauthenticated {
        // RFC 6750, section 3: no error code if the request has no credential.
        let challenge = match field {
            Some(_) => r#"Bearer realm="nomad", error="invalid_token""#,
            None => r#"Bearer realm="nomad""#,
        };
        headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
    }
    if *code == ErrorCode::RequestTimeout {
        // The rest of the request may still arrive, so the connection cannot be reused.
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    set_request_id(&mut response, request_id);
    response
}

pub fn json(status: StatusCode, value: &impl Serialize) -> Response {
    let mut text = Vec::with_capacity(256);
    // Cannot fail: all map keys are strings and the writer is a `Vec`.
    let _ = serde_json::to_writer(&mut text, value);
    json_text(status, text)
}

pub fn json_text(status: StatusCode, text: Vec<u8>) -> Response {
    let mut response = empty(status);
    *response.body_mut() = text.into();
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    response
}

pub fn ok(value: &impl Serialize) -> Response {
    json(StatusCode::OK, value)
}

/// Like [`ok`], for a kind of JSON with its own media type.
pub fn ok_as(media_type: &'static str, value: &impl Serialize) -> Response {
    let mut response = ok(value);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

/// Builds a 200 response with one line of JSON per value.
pub fn ndjson(values: impl Iterator<Item = impl Serialize>) -> Response {
    let mut text = Vec::new();
    for value in values {
        // Writing to a `Vec` cannot fail.
        let _ = serde_json::to_writer(&mut text, &value);
        text.push(b'\n');
    }
    let mut response = Response::new(text.into());
    let kind = HeaderValue::from_static("application/x-ndjson");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

pub fn empty(status: StatusCode) -> Response {
    let mut response = Response::default();
    *response.status_mut() = status;
    *response.headers_mut() = HeaderMap::with_capacity(HEADERS_USUAL);
    response
}

pub fn set_request_id(response: &mut Response, request_id: TraceId) {
    if let Ok(value) = HeaderValue::from_bytes(&request_id.digits()) {
        response.headers_mut().insert(REQUEST_ID, value);
    }
}

/// Sets `Nomad-Durability`, unless the handler already has.
pub fn set_durability(response: &mut Response, durability: DurabilityGuarantee) {
    response.headers_mut().entry(DURABILITY).or_insert_with(|| durability_header(durability));
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn problem_response_has_contract_headers() {
        let mut error = ApiError::new(ErrorCode::ResourceExhausted, "full");
        error.retry_after = Some(Duration::from_millis(1_200));
        let id = TraceId(0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736);
        let response = problem(&error, id);
        assert_eq!(response.status(), 429);
        let header = |name| response.headers().get(name).unwrap().to_str().unwrap();
        assert_eq!(header("retry-after"), "2");
        assert_eq!(header("content-type"), "application/problem+json");
        assert_eq!(header("nomad-request-id"), id.to_string());
        set_request_id(&mut Response::default(), TraceId(1));
    }
}
