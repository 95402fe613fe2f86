//! CORS for the origins in `rest.cors.origins` (Fetch standard, section 3.2).
//!
//! A browser sends a preflight before any request that a form could not make, and lets a page read
//! a response only if the response names its origin. This module only sets headers; `origin`
//! decides which writes are rejected.

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use warp::reply::Response;

use crate::rest::response;

const METHODS: HeaderValue = HeaderValue::from_static("GET, HEAD, PUT, POST, PATCH, DELETE");
/// Response headers that a page may read, in addition to the CORS-safelisted ones.
const EXPOSED: HeaderValue = HeaderValue::from_static(
    "Accept-Ranges, Content-Range, ETag, Location, Nomad-Adopted, Nomad-Complete, \
     Nomad-Creation-Time, Nomad-Durability, Nomad-Expires, Nomad-Home, Nomad-Next-Cursor, \
     Nomad-Ignored, Nomad-Position, Nomad-Position-Detail, Nomad-Position-Live, Nomad-Position-Time, Nomad-Position-Version, Nomad-Replicas, \
     Nomad-Request-Id, Nomad-Source, Nomad-Thinned, Nomad-Warning, Nomad-World, Retry-After, WWW-Authenticate",
);
/// Lifetime of a cached preflight, in seconds.
const MAX_AGE: HeaderValue = HeaderValue::from_static("600");
/// Private Network Access: the preflight of a public page that calls a node on the local network.
const REQUEST_PRIVATE_NETWORK: HeaderName =
    HeaderName::from_static("access-control-request-private-network");
const ALLOW_PRIVATE_NETWORK: HeaderName =
    HeaderName::from_static("access-control-allow-private-network");

pub fn is_listed(origins: &[String], origin: &HeaderValue) -> bool {
    origins.iter().any(|listed| listed.as_bytes() == origin.as_bytes())
}

/// Responds to a preflight from a listed origin; `None` for any other request.
pub fn preflight(origins: &[String], method: &Method, headers: &HeaderMap) -> Option<Response> {
    let is_preflight = *method == Method::OPTIONS
        && headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
        && headers.get(header::ORIGIN).is_some_and(|origin| is_listed(origins, origin));
    if !is_preflight {
        return None;
    }
    let mut response = response::empty(StatusCode::NO_CONTENT);
    let response_headers = response.headers_mut();
    response_headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, METHODS);
    response_headers.insert(header::ACCESS_CONTROL_MAX_AGE, MAX_AGE);
    if let Some(requested) = headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        response_headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, requested.clone());
    }
    if headers.contains_key(REQUEST_PRIVATE_NETWORK) {
        response_headers.insert(ALLOW_PRIVATE_NETWORK, HeaderValue::from_static("true"));
    }
    Some(response)
}

/// Lets a listed origin read the response.
pub fn set_headers(
    origins: &[String],
    request_origin: Option<HeaderValue>,
    response: &mut Response,
) {
    if origins.is_empty() {
        return;
    }
    let response_headers = response.headers_mut();
    // Caches must know that the response depends on the origin.
    response_headers.append(header::VARY, HeaderValue::from_static("Origin"));
    if let Some(origin) = request_origin.filter(|origin| is_listed(origins, origin)) {
        response_headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        response_headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED);
    }
}
