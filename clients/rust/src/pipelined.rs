//! A call as an operation of a pipeline, and its result as a response.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};

use crate::{
    Mode, Position,
    attempts::Key,
    batch::{self, WireResult},
    moves::IGNORED,
    op::{AnyOperation, Condition, Verb},
    transport::{Failure, Refusal, Request, Response},
};

const OPERATION_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub(crate) struct Pipelined {
    pub id: String,
    mode: Mode,
    json: String,
}

impl Pipelined {
    /// Returns `None` unless the operation means the same as the request.
    pub fn of((AnyOperation(operation), mode): (AnyOperation, Mode)) -> Option<Self> {
        let is_large = matches!(&operation.verb, Verb::Put(put) if put.value.bytes.len() > OPERATION_BYTES_MAX);
        let is_malformed =
            matches!(&operation.condition, Some(Condition::Version(it)) if !is_version(it));
        if is_large || is_malformed || operation.ttl.is_some() || mode == Mode::Live {
            return None;
        }
        batch::check_for_batch(&operation).ok()?;
        let id = operation.id.clone();
        let json = serde_json::to_string(&batch::encode_for_batch(operation).ok()?).ok()?;
        (json.len() <= OPERATION_BYTES_MAX).then_some(Self { id, mode, json })
    }

    pub fn tagged(&self, tag: u64, key: Option<Key>) -> String {
        let (mode, key) = (self.mode.name(), key.map(|key| key.to_string()).unwrap_or_default());
        format!(r#"{{"tag":{tag},"mode":"{mode}","requestId":"{key}","operation":{}}}"#, self.json)
    }

    /// Returns the batch that a node recognizes as a retry of the operation.
    pub fn into_retry(self) -> Request {
        let request = Request::new(Method::POST, "/nomad/v1/batch")
            .header(header::CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"));
        self.mode.add_to(request.body(self.json))
    }
}

fn is_version(text: &str) -> bool {
    let is_half =
        |it: &str| it.len() == 16 && it.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'));
    text.split_once('-').is_some_and(|(time, node)| is_half(time) && is_half(node))
}

/// Returns the response that the operation would have had as a request.
pub(crate) fn response_of(
    WireResult { mut result, ignored, position }: WireResult,
) -> Result<Response, Failure> {
    let status = u16::try_from(result.status).ok().and_then(|it| StatusCode::from_u16(it).ok());
    let status = status.ok_or_else(|| Failure::unexpected("a result has no status"))?;
    let mut headers = HeaderMap::new();
    let mut set = |name: &'static str, text: Option<&str>| {
        text.and_then(|it| HeaderValue::from_str(it).ok()).map(|it| headers.insert(name, it))
    };
    set("retry-after", (status == StatusCode::TOO_MANY_REQUESTS).then_some("1"));
    set("etag", result.version.as_deref());
    set(IGNORED, ignored.then_some("true"));
    set("nomad-home", result.home.as_deref());
    set("nomad-warning", result.warnings.first().map(String::as_str));
    set("nomad-durability", Some(&result.durability));
    let body = match result.object.take() {
        Some(object) => {
            set(
                "content-type",
                object.content_type.as_deref().or(Some("application/octet-stream")),
            );
            set("nomad-expires", Some(&object.ttl.to_string()));
            set(
                "nomad-position-detail",
                object.position_detail.map(|it| STANDARD.encode(it.0)).as_deref(),
            );
            set("nomad-position", object.position.map(|it| Position::from(it).header()).as_deref());
            set("nomad-position-version", object.position_version.as_deref());
            object.value.0
        }
        None => serde_json::to_vec(&result).map_err(Failure::unexpected)?.into(),
    };
    match status.is_success() {
        true => Ok(Response { headers, body }),
        false => Err(Refusal { position, ..Refusal::read(status, &headers, &body) }.into()),
    }
}
