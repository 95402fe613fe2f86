//! Pages of other origins that may call this node (`rest.cors.origins`), by the CORS protocol (Fetch standard, section 3.2).
//!
//! A browser asks before it sends what a form could not, and lets a page read an answer only if that names the page's origin. No
//! page of another origin is let in by this file: whose writes are refused is for `origin` to say.

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use warp::reply::Response;

use super::response;

/// What the API takes.
const METHODS: HeaderValue = HeaderValue::from_static("GET, HEAD, PUT, POST, DELETE");
/// What a page may read of an answer, besides what every page may.
const EXPOSED: HeaderValue = HeaderValue::from_static(
    "Accept-Ranges, Content-Range, ETag, Location, Nomad-Adopted, Nomad-Durability, Nomad-Expires, \
     Nomad-Home, Nomad-Next-Cursor, Nomad-Position, Nomad-Position-Detail, \
     Nomad-Position-Version, Nomad-Request-Id, Nomad-Source, Retry-After",
);
/// For how many seconds a browser need not ask again.
const MAX_AGE: HeaderValue = HeaderValue::from_static("600");
/// How a browser asks for a page of the internet whether it may call a node in the local network, and is told.
const REQUEST_PRIVATE_NETWORK: HeaderName =
    HeaderName::from_static("access-control-request-private-network");
const ALLOW_PRIVATE_NETWORK: HeaderName =
    HeaderName::from_static("access-control-allow-private-network");

/// Tells whether an origin is one of these.
pub fn is_listed(origins: &[String], origin: &HeaderValue) -> bool {
    origins.iter().any(|listed| listed.as_bytes() == origin.as_bytes())
}

/// Answers a browser that asks what a page of these origins may do. `None` = that is not what is asked.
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

/// Lets the page that has asked read the answer, if it is of one of these origins.
pub fn set_headers(
    origins: &[String],
    request_origin: Option<HeaderValue>,
    response: &mut Response,
) {
    if origins.is_empty() {
        return;
    }
    let response_headers = response.headers_mut();
    // Whoever keeps the answer for others has to know that it is not the same for all.
    response_headers.append(header::VARY, HeaderValue::from_static("Origin"));
    if let Some(origin) = request_origin.filter(|origin| is_listed(origins, origin)) {
        response_headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        response_headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED);
    }
}
