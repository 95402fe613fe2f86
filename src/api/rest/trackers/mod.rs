//! Endpoints for phones and GPS trackers. Each turns a report into a safe move or heartbeat with a patch.
//!
//! Many devices resend their oldest report until the response is a success. So a report that can never be stored gets 200,
//! and only a failure that time or an operator can end gets an error.

mod fields;
mod osmand;
mod overland;
mod owntracks;
pub(super) mod problems;
mod store;
mod traccar;
pub(super) mod url;

use std::sync::Arc;

use http::{HeaderMap, HeaderValue, Method, header};
use serde::Serialize;

use self::store::{ReportReceipt, Upload};
use super::{
    request::{RestRequest, RestResult},
    response,
};
use crate::{
    backend::{Backend, Call, WARNING},
    error::{ApiError, ErrorCode},
    parsers,
    phone::{Endpoint, PhoneRequest},
};
use nomad_config::TrackersConfig;
use nomad_core::model::{byte_order_mark, json::visit_fields};
use nomad_service::Frontend;

/// Takes a report in the OsmAnd protocol, from the URL.
///
/// Needs `trackers.osmand`, and the grant `report`, or `move` and `write`. The parameters are `id`, and optionally `lat`, `lon`,
/// `timestamp`, `speed`, `speedUnit`, `bearing`, `altitude`, `accuracy`, `batt`, `charge`, `deviceTime`, `attributes`, `clockOffset` and `retain`. The token may be the
/// parameter `token`, a further part of the path, or the password of basic authentication. Browsers are refused.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/trackers/osmand", operation_id = "reportOsmAndQuery", tag = "trackers",
    responses((status = 200, description = "The report is stored, or never can be", body = ReportReceipt), (status = 400), (status = 404), (status = 409))
))]
pub async fn osmand_query(call: &mut Call, request: &RestRequest) -> RestResult {
    osmand_body(call, request).await
}

/// Takes reports in the OsmAnd protocol, of Traccar Client, of Overland, or from a Traccar server.
///
/// Like GET, with the parameters in the URL or as a form, or with the JSON of those apps. A batch has up to 10,000 reports.
/// With `idFrom=name`, a forwarded position belongs to the device's name instead of its unique id. A body of no known form gets 415.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/trackers/osmand", operation_id = "reportOsmAnd", tag = "trackers",
    responses((status = 200, description = "The reports are stored, or never can be", body = ReportReceipt), (status = 400), (status = 404), (status = 409), (status = 413), (status = 415))
))]
pub async fn osmand_body(call: &mut Call, request: &RestRequest) -> RestResult {
    admit(request, "osmand", request.backend().config.trackers.osmand)
        .inspect_err(|it| problems::record_refusal(request, it))?;
    if request.method() == Method::HEAD {
        return Ok(response::ok(&ReportReceipt::default()));
    }
    let receipt = take(call, request, Endpoint::OsmAnd).await?;
    respond(&receipt, &receipt)
}

/// Takes a message of OwnTracks in HTTP mode.
///
/// Needs `trackers.owntracks`, and the grant `report`, or `move` and `write`. Only messages of the type `location` are stored. The token
/// may be the parameter `token`, a further part of the path, or the password of basic authentication. Each refusal has the status 503, unless the URL has `retain=false`.
/// Browsers are refused.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/trackers/owntracks", operation_id = "reportOwnTracks", tag = "trackers",
    responses(
        (status = 200, description = "An empty list. The report is stored, or never can be", body = Vec<String>,
         headers(("Nomad-Warning" = String, description = "Why the report is not stored"))),
        (status = 400), (status = 404), (status = 409), (status = 415)
    )
))]
pub async fn owntracks_message(call: &mut Call, request: &RestRequest) -> RestResult {
    admit(request, "owntracks", request.backend().config.trackers.owntracks)
        .inspect_err(|it| problems::record_refusal(request, it))?;
    respond(&[""; 0], &take(call, request, Endpoint::OwnTracks).await?)
}

/// Takes a request of a synthetic phone without HTTP, whatever the node's own settings are. Returns whether the phone may go on.
pub async fn take_from_phone(
    backend: &Arc<Backend>,
    config: &TrackersConfig,
    request: &PhoneRequest,
) -> bool {
    let PhoneRequest { endpoint, query, body } = request;
    let Ok(Some(upload)) = parse(*endpoint, query, &HeaderMap::new(), body.as_bytes()) else {
        return true;
    };
    let mut call = Call::begin(backend, Frontend::Embedded, "report", None, None);
    let status = store::store(&mut call, config, query, upload)
        .await
        .map_or_else(|error| error.code.http(), |_| http::StatusCode::OK);
    call.finish(status.as_u16());
    status.is_success()
}

fn admit(request: &RestRequest, key: &str, is_enabled: bool) -> Result<(), ApiError> {
    if !is_enabled {
        let detail = format!("this node takes no such reports; start it with trackers.{key}: true");
        return Err(ApiError::new(ErrorCode::NotFound, detail));
    }
    browser_header(request.headers()).map_or(Ok(()), |name| {
        let detail = format!("the header {name} shows a browser, in which any page could send this request; send it from the device, or with curl");
        Err(ApiError { field: Some(name), ..ApiError::new(ErrorCode::PermissionDenied, detail) })
    })
}

/// A page can have an image loaded over plain HTTP without any of the first three headers, but cannot change its `User-Agent`.
fn browser_header(headers: &HeaderMap) -> Option<&'static str> {
    let named = headers.keys().filter_map(|name| match name.as_str() {
        "origin" => Some("Origin"),
        "referer" => Some("Referer"),
        "sec-fetch-site" => Some("Sec-Fetch-Site"),
        _ => None,
    });
    let agent = headers.get(header::USER_AGENT).filter(|it| it.as_bytes().starts_with(b"Mozilla/"));
    named.min().or(agent.map(|_| "User-Agent"))
}

/// Returns `None` for a message that is no report.
fn parse(
    endpoint: Endpoint,
    query: &str,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Option<Upload>, ApiError> {
    let body = byte_order_mark::strip(body).map_err(fields::malformed)?;
    match endpoint {
        Endpoint::OsmAnd => osmand::parse(query, body).map(Some),
        Endpoint::OwnTracks => owntracks::parse(query, headers, body),
    }
}

async fn take(
    call: &mut Call,
    request: &RestRequest,
    endpoint: Endpoint,
) -> Result<ReportReceipt, ApiError> {
    let backend = request.backend();
    let refuse = |error| {
        problems::record_refusal(request, &error);
        Err(error)
    };
    let discard = |error| store::discard(backend, &problems::claimed_id(request), error);
    let is_json = request
        .headers()
        .get(header::CONTENT_TYPE)
        .is_some_and(|it| it.as_bytes().starts_with(b"application/json"));
    let body = match request.body() {
        Ok(body) => body,
        // The upload was interrupted, and the next may succeed.
        Err(error) if error.code == ErrorCode::InvalidArgument || !store::is_permanent(&error) => {
            return refuse(error);
        }
        // Only a batch is so large. Its reports can be stored in smaller ones.
        Err(error)
            if error.code == ErrorCode::TooLarge && endpoint == Endpoint::OsmAnd && is_json =>
        {
            return refuse(error);
        }
        Err(error) => return Ok(discard(error)),
    };
    let query = request.raw_query().to_owned();
    let headers = (endpoint == Endpoint::OwnTracks).then(|| request.headers().clone());
    let (parsed, is_overland, is_forwarded) = parsers::run(body.len(), move || {
        // Also if the text after that field is malformed.
        let [mut is_overland, mut is_forwarded] = [false; 2];
        let json = str::from_utf8(&body).unwrap_or_default().trim_start();
        visit_fields(json, |json_field| match &*json_field.name() {
            "locations" => is_overland = true,
            "position" => is_forwarded = true,
            _ => {}
        });
        Ok((
            parse(endpoint, &query, &headers.unwrap_or_default(), &body),
            is_overland,
            is_forwarded,
        ))
    })
    .await?;
    let receipt = match parsed {
        Ok(Some(upload)) => {
            store::store(call, &backend.config.trackers, request.raw_query(), upload).await?
        }
        Ok(None) => ReportReceipt::default(),
        // The reports of a batch are stored once the app has a name, or a lower batch size.
        Err(error) if is_overland || error.code == ErrorCode::TooLarge => return refuse(error),
        // No queue waits behind these, and Traccar logs only the responses that are errors.
        Err(error) if is_forwarded || error.code == ErrorCode::UnsupportedMediaType => {
            return refuse(error);
        }
        Err(error) => discard(error),
    };
    Ok(ReportReceipt { result: is_overland.then_some("ok"), ..receipt })
}

fn respond(body: &impl Serialize, receipt: &ReportReceipt) -> RestResult {
    let mut response = response::ok(body);
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let text =
        receipt.warning.as_ref().map(|it| it.replace(|letter| !matches!(letter, ' '..='~'), "?"));
    if let Some(text) = text.and_then(|text| HeaderValue::try_from(text).ok()) {
        headers.insert(WARNING, text);
    }
    Ok(response)
}
