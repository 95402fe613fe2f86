//! Buffers request bodies within their limits. No other REST module reads a body.

use bytes::{Buf, Bytes, BytesMut};
use futures::{Stream, StreamExt as _};
use http::{HeaderMap, header};

use crate::{
    error::{ApiError, ErrorCode},
    rest::route::BodyKind,
};
use nomad_core::model::byte_order_mark;

/// Allowance for the escaped members of a JSON body other than the value.
const JSON_OVERHEAD_BYTES: u64 = 16 << 10;

/// Maximum size of a [`BodyKind::Small`] body.
const SMALL_BYTES: u64 = 16 << 10;
const SMALL_LIMIT_NAME: &str = "a call without a value";

/// A rejected body is read and discarded for up to this much more than its limit, so that a client that
/// writes before it reads still gets its response.
const DISCARDED_EXCESS_BYTES: u64 = 16 << 20;
/// What a chunk counts as at least.
const CHUNK_BYTES_MIN: u64 = 64;

/// Returns the maximum size of a JSON body that holds a value of `value_bytes` in base64.
pub fn object_bytes_max(value_bytes: u64) -> u64 {
    value_bytes.div_ceil(3) * 4 + JSON_OVERHEAD_BYTES
}

/// Returns the maximum size of any body: that of a value with the visits and events of all triggers.
pub fn saved_bytes_max(value_bytes: u64) -> u64 {
    object_bytes_max(value_bytes) + (1 << 20)
}

/// Buffers a body of the given kind.
///
/// # Errors
/// The media type is unsupported, or the body is too large, too slow or truncated.
pub async fn collect<S, B>(
    kind: BodyKind,
    headers: &HeaderMap,
    value_bytes_max: u64,
    mut parts: S,
) -> Result<Bytes, ApiError>
where
    S: Stream<Item = Result<B, warp::Error>> + Unpin,
    B: Buf,
{
    let (max, limit_name) = match kind {
        BodyKind::Nothing => return Ok(Bytes::new()),
        BodyKind::Object => {
            (object_bytes_max(value_bytes_max), "a value of node.storage.maxObjectBytes in base64")
        }
        BodyKind::Saved => (
            saved_bytes_max(value_bytes_max),
            "a value of node.storage.maxObjectBytes in base64, with its events",
        ),
        BodyKind::Batch => (
            object_bytes_max(value_bytes_max),
            "a batch, the size of one value of node.storage.maxObjectBytes in base64",
        ),
        BodyKind::Area => (
            object_bytes_max(value_bytes_max),
            "an area, the size of one value of node.storage.maxObjectBytes in base64",
        ),
        BodyKind::Small => (SMALL_BYTES, SMALL_LIMIT_NAME),
        BodyKind::SmallOrRaw => (value_bytes_max.max(SMALL_BYTES), "node.storage.maxObjectBytes"),
        BodyKind::Raw => (value_bytes_max, "node.storage.maxObjectBytes"),
    };
    let too_large = || too_large(max, limit_name);
    let declared = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok());
    let declared = declared.and_then(|text| text.parse::<u64>().ok());
    let refused = match check_types(kind, headers) {
        Ok(()) if declared.is_some_and(|len| len > max) => Some(too_large()),
        Ok(()) => None,
        Err(error) => Some(error),
    };
    if let Some(error) = refused {
        // A client that sent `Expect` is not prompted for the body.
        if !headers.contains_key(header::EXPECT) {
            Box::pin(discard(&mut parts, max)).await;
        }
        return Err(error);
    }
    let collected = read(&mut parts, max, too_large).await;
    if collected.is_err() {
        discard(&mut parts, max).await;
    }
    if kind.is_raw() { collected } else { without_mark(&collected?) }
}

/// Checks a body that was buffered as [`BodyKind::SmallOrRaw`] as a [`BodyKind::Small`] one.
pub fn small(headers: &HeaderMap, body: Result<Bytes, ApiError>) -> Result<Bytes, ApiError> {
    check_types(BodyKind::Small, headers)?;
    match body {
        Ok(body) if body.len() as u64 <= SMALL_BYTES => without_mark(&body),
        Err(error) if error.code != ErrorCode::TooLarge => Err(error),
        _ => Err(too_large(SMALL_BYTES, SMALL_LIMIT_NAME)),
    }
}

/// Checks a body that was buffered as [`BodyKind::Raw`] as a JSON merge patch.
pub fn merge_patch(headers: &HeaderMap, body: Result<Bytes, ApiError>) -> Result<Bytes, ApiError> {
    check_types(BodyKind::Small, headers)?;
    // As a merge patch, its array of operations would replace the whole value.
    if essence(headers).eq_ignore_ascii_case("application/json-patch+json") {
        let detail = "JSON Patch (RFC 6902) is not supported; send application/merge-patch+json";
        return Err(ApiError::new(ErrorCode::UnsupportedMediaType, detail));
    }
    without_mark(&body?)
}

fn without_mark(body: &Bytes) -> Result<Bytes, ApiError> {
    let text = byte_order_mark::strip(body)
        .map_err(|error| ApiError::invalid("body", format!("the body cannot be read: {error}")))?;
    Ok(body.slice_ref(text))
}

fn too_large(max: u64, limit_name: &str) -> ApiError {
    let detail = format!("the body has more than the {max} bytes allowed for {limit_name}");
    ApiError { field: Some("body"), ..ApiError::new(ErrorCode::TooLarge, detail) }
}

async fn read<S, B>(
    parts: &mut S,
    max: u64,
    too_large: impl Fn() -> ApiError,
) -> Result<Bytes, ApiError>
where
    S: Stream<Item = Result<B, warp::Error>> + Unpin,
    B: Buf,
{
    // A single-chunk body, as small ones are, is not copied.
    let mut first = Bytes::new();
    let mut all = BytesMut::new();
    while let Some(part) = parts.next().await {
        let mut part = part.map_err(|error| to_api_error(&error))?;
        if (first.len() + all.len() + part.remaining()) as u64 > max {
            return Err(too_large());
        }
        let part = part.copy_to_bytes(part.remaining());
        if first.is_empty() && all.is_empty() {
            first = part;
        } else {
            all.extend_from_slice(&std::mem::take(&mut first));
            all.extend_from_slice(&part);
        }
    }
    Ok(if all.is_empty() { first } else { all.freeze() })
}

/// Reads the body of a refused request. Otherwise HTTP/1.1 closes the connection, and a client that is still
/// writing never sees the refusal.
pub async fn discard<S, B>(parts: &mut S, max: u64)
where
    S: Stream<Item = Result<B, warp::Error>> + Unpin,
    B: Buf,
{
    let mut left = max.saturating_add(DISCARDED_EXCESS_BYTES);
    while left > 0 {
        left = left.saturating_sub(match parts.next().await {
            None => return,
            Some(Ok(part)) => CHUNK_BYTES_MIN.max(part.remaining() as u64),
            Some(Err(error)) => match to_api_error(&error).code {
                // The first chunk over a limit is an error, but the next one can still be read.
                ErrorCode::TooLarge | ErrorCode::ResourceExhausted => CHUNK_BYTES_MIN,
                _ => return,
            },
        });
    }
}

fn to_api_error(error: &warp::Error) -> ApiError {
    let reason = std::error::Error::source(error).and_then(|source| source.downcast_ref());
    reason
        .cloned()
        .unwrap_or_else(|| ApiError::invalid("body", format!("the body is incomplete: {error}")))
}

/// Checks content coding and type. The form type is accepted as JSON because `curl -d` sends it by
/// default.
fn check_types(kind: BodyKind, headers: &HeaderMap) -> Result<(), ApiError> {
    let refuse = |detail| Err(ApiError::new(ErrorCode::UnsupportedMediaType, detail));
    if let Some(coding) = headers.get(header::CONTENT_ENCODING)
        && !coding.as_bytes().eq_ignore_ascii_case(b"identity")
    {
        return refuse(format!(
            "the content coding {coding:?} is not supported; send the body unencoded"
        ));
    }
    let Some(given) = headers.get(header::CONTENT_TYPE) else { return Ok(()) };
    if kind.is_raw() || given == "application/json" {
        return Ok(());
    }
    let text = String::from_utf8_lossy(given.as_bytes());
    let essence = text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let taken = matches!(&*essence, "application/json" | "application/x-www-form-urlencoded")
        || (essence.starts_with("application/") && essence.ends_with("+json"));
    if taken || essence.is_empty() || kind == BodyKind::Batch && is_ndjson(headers) {
        return Ok(());
    }
    refuse(format!("the content type {text:?} is not supported; send JSON as application/json"))
}

/// Returns the content type without its parameters; empty if there is none.
fn essence(headers: &HeaderMap) -> &str {
    let given = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    given.and_then(|text| text.split(';').next()).unwrap_or_default().trim()
}

/// Returns whether the content type is newline-delimited JSON.
pub fn is_ndjson(headers: &HeaderMap) -> bool {
    let essence = essence(headers);
    ["application/x-ndjson", "application/ndjson", "application/jsonl"]
        .iter()
        .any(|lines| essence.eq_ignore_ascii_case(lines))
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use http::HeaderValue;

    use super::*;

    fn headers(name: &'static str, value: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(name.parse().unwrap(), HeaderValue::from_static(value))])
    }

    async fn collected(kind: BodyKind, headers: HeaderMap, parts: &[&'static str]) -> String {
        let parts = stream::iter(parts.iter().map(|part| Ok(Bytes::from_static(part.as_bytes()))));
        match collect(kind, &headers, 6, parts).await {
            Ok(body) => String::from_utf8(body.to_vec()).unwrap(),
            Err(error) => error.code.as_str().to_owned(),
        }
    }

    #[tokio::test]
    async fn body_is_collected_whole_or_rejected() {
        let none = HeaderMap::new;
        assert_eq!(collected(BodyKind::Raw, none(), &["abc", "", "def"]).await, "abcdef");
        assert_eq!(collected(BodyKind::Raw, none(), &["abcdef"]).await, "abcdef");
        assert_eq!(collected(BodyKind::Raw, none(), &["abc", "defg"]).await, "TOO_LARGE");
        assert_eq!(collected(BodyKind::Nothing, none(), &["abcdefg"]).await, "");
        let declared = headers("content-length", "7");
        assert_eq!(collected(BodyKind::Raw, declared, &["a"]).await, "TOO_LARGE");
        let coded = headers("content-encoding", "gzip");
        assert_eq!(collected(BodyKind::Raw, coded, &["a"]).await, "UNSUPPORTED_MEDIA_TYPE");
    }

    #[tokio::test]
    async fn json_body_accepts_json_and_form_content_types() {
        let table = [
            ("application/json", true),
            ("Application/JSON; charset=utf-8", true),
            ("application/x-www-form-urlencoded", true),
            ("application/merge-patch+json", true),
            ("text/xml", false),
            ("application/xml", false),
            ("application/jsonp", false),
        ];
        for (content_type, taken) in table {
            let given = headers("content-type", content_type);
            let body = collected(BodyKind::Small, given, &["{}"]).await;
            assert_eq!(body == "{}", taken, "{content_type}: {body}");
        }
        let raw = headers("content-type", "text/xml");
        assert_eq!(collected(BodyKind::Raw, raw, &["<a/>"]).await, "<a/>");
    }
}
