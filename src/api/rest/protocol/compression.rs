//! Compresses large responses for the clients that accept gzip.

use std::io::Write as _;

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use warp::reply::Response;

use crate::parsers;

/// A smaller body fits into the first round trip of a TCP connection.
const BODY_BYTES_MIN: u64 = 16 << 10;
/// The fastest level that searches for more than one match.
const LEVEL: Compression = Compression::new(2);

pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    let is_gzip = |coding: &str| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
        let weight =
            weight.split_once('=').and_then(|(_, number)| number.trim().parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight != Some(0.0)
    };
    let values = headers.get_all(header::ACCEPT_ENCODING).into_iter();
    values.filter_map(|value| value.to_str().ok()).any(|value| value.split(',').any(is_gzip))
}

pub fn gzip(bytes: &[u8], level: Compression) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), level);
    // Writing to a `Vec` cannot fail.
    encoder.write_all(bytes).and_then(|()| encoder.finish()).unwrap_or_default().into()
}

/// Returns whether a response is large, complete and uncompressed. An object's value stays as it is, since its `ETag` and its
/// ranges refer to those bytes.
pub fn is_worthwhile(response: &Response) -> bool {
    response.body().size_hint().exact().is_some_and(|len| len >= BODY_BYTES_MIN)
        && response.status() == StatusCode::OK
        && [header::ETAG, header::CONTENT_ENCODING]
            .iter()
            .all(|name| !response.headers().contains_key(name))
}

/// Returns a response for which [`is_worthwhile`] holds, in the form that the client accepts.
pub async fn negotiate(mut response: Response, accepts_gzip: bool) -> Response {
    response.headers_mut().append(header::VARY, HeaderValue::from_static("accept-encoding"));
    if !accepts_gzip {
        return response;
    }
    let (mut head, body) = response.into_parts();
    // A body of an exact size is in memory.
    let plain = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let input = plain.clone();
    let compressed = parsers::run(plain.len(), move || Ok(gzip(&input, LEVEL))).await;
    let body = compressed.map_or(plain, |compressed| {
        head.headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        head.headers.remove(header::CONTENT_LENGTH);
        compressed
    });
    Response::from_parts(head, body.into())
}
