//! The options in a tracker's URL. They may be in the path, since Traccar Client drops the query of a scanned URL.

use http::{HeaderValue, StatusCode, Uri, header};
use warp::reply::Response;

use super::fields::Fields;
use crate::error::ApiError;

pub const PREFIX: &str = "/nomad/v1/trackers/";

/// Returns the URL with the rest of an endpoint's path as parameters. A part without `=` is the token. So no later step sees a token
/// in a path.
pub fn with_query(uri: &Uri) -> Option<Uri> {
    let (endpoint, rest) = uri.path().strip_prefix(PREFIX)?.split_once('/')?;
    let parameter = |part: &str| match part.contains('=') {
        true => part.to_owned(),
        false => format!("token={part}"),
    };
    let parameters = rest.split('/').filter(|part| !part.is_empty()).map(parameter);
    let query = Vec::from_iter(parameters.chain(uri.query().map(str::to_owned))).join("&");
    format!("{PREFIX}{endpoint}?{query}").parse().ok()
}

/// Returns whether a request gets 503 in place of each 4xx. That is the default for OwnTracks, whose app for iOS would
/// delete its report.
pub fn asks_to_retain(uri: &Uri) -> bool {
    let Some(path) = uri.path().strip_prefix(PREFIX) else { return false };
    let query = uri.query().filter(|query| query.contains("retain=")).unwrap_or_default();
    let mut parts = path.split('/').chain(query.split('&'));
    match parts.find_map(|it| it.strip_prefix("retain=")) {
        Some(choice) => choice == "true",
        None => path.split('/').next() == Some("owntracks"),
    }
}

/// Only the status changes. The problem document still has the original one.
pub fn retain(response: &mut Response) {
    // No app sends another method.
    if response.status().is_client_error() && response.status() != StatusCode::METHOD_NOT_ALLOWED {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        response.headers_mut().entry(header::RETRY_AFTER).or_insert(HeaderValue::from_static("60"));
    }
}

/// Returns how far the device's clock is ahead, in milliseconds, if the URL says so.
pub fn clock_offset_ms(query: &str) -> Result<Option<i64>, ApiError> {
    if !query.contains("clockOffset") && !query.contains('%') {
        return Ok(None);
    }
    let fields = Fields::of_forms(&[query.as_bytes()], &["clockOffset"]);
    let Some(text) = fields.text("clockOffset") else { return Ok(None) };
    let (sign, span) =
        text.strip_prefix('-').map_or((1, text.trim_start_matches('+')), |span| (-1, span));
    let span_ms =
        humantime::parse_duration(span).ok().and_then(|span| i64::try_from(span.as_millis()).ok());
    span_ms.map(|ms| Some(sign * ms)).ok_or_else(|| {
        fields.invalid("clockOffset", "how far the device's clock is ahead, such as 2h or -90m")
    })
}
