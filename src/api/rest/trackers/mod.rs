//! Endpoints for phones and GPS trackers. Each turns a report into one safe move with a patch.
//!
//! A device resends its oldest report until the response is a success. So a report that can never be stored gets 200,
//! and only a failure that time or an operator can end gets an error.

mod osmand;
mod owntracks;
mod report;

use http::{HeaderMap, HeaderValue, Method, header};
use serde::Serialize;

use self::report::DeviceReport;
use super::{
    request::{RestRequest, RestResult},
    response,
};
use crate::{
    backend::{Call, WARNING},
    error::{ApiError, ErrorCode},
    parsers,
};
use nomad_core::{
    model::{byte_order_mark, object::ObjectId},
    write::WriteMode,
};

/// The result of a device's report.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ReportReceipt {
    /// Whether the object has the report's position.
    stored: bool,
    /// Why it has not, or what was changed in the report. `Nomad-Warning` has the same text.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

/// Takes a report in the OsmAnd protocol, from the URL.
///
/// Needs `trackers.osmand`, and the grants `move` and `write`. The parameters are `id`, `lat` and `lon`, and optionally
/// `timestamp`, `speed`, `speedUnit`, `bearing`, `altitude`, `accuracy`, `batt` and `charge`. The token may be the parameter
/// `token`, or the password of basic authentication. Browsers are refused.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/trackers/osmand", operation_id = "reportOsmAndQuery", tag = "trackers",
    responses((status = 200, description = "The report is stored, or never can be", body = ReportReceipt), (status = 404), (status = 409))
))]
pub async fn osmand_query(call: &mut Call, request: &RestRequest) -> RestResult {
    osmand_body(call, request).await
}

/// Takes a report in the OsmAnd protocol, or of Traccar Client.
///
/// Like GET, with the parameters in the URL or as a form, or with the JSON that Traccar Client sends.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/trackers/osmand", operation_id = "reportOsmAnd", tag = "trackers",
    responses((status = 200, description = "The report is stored, or never can be", body = ReportReceipt), (status = 404), (status = 409))
))]
pub async fn osmand_body(call: &mut Call, request: &RestRequest) -> RestResult {
    admit(request, "osmand", request.backend().config.trackers.osmand)?;
    if request.method() == Method::HEAD {
        return Ok(response::ok(&ReportReceipt::default()));
    }
    let query = request.raw_query().to_owned();
    let receipt = take(call, request, move |body| osmand::parse(&query, body).map(Some)).await?;
    respond(&receipt, &receipt)
}

/// Takes a message of OwnTracks in HTTP mode.
///
/// Needs `trackers.owntracks`, and the grants `move` and `write`. Only messages of the type `location` are stored. The token
/// may be the parameter `token`, or the password of basic authentication. Browsers are refused.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/trackers/owntracks", operation_id = "reportOwnTracks", tag = "trackers",
    responses(
        (status = 200, description = "An empty list. The report is stored, or never can be", body = Vec<String>,
         headers(("Nomad-Warning" = String, description = "Why the report is not stored"))),
        (status = 404), (status = 409)
    )
))]
pub async fn owntracks_message(call: &mut Call, request: &RestRequest) -> RestResult {
    admit(request, "owntracks", request.backend().config.trackers.owntracks)?;
    let (query, headers) = (request.raw_query().to_owned(), request.headers().clone());
    let receipt = take(call, request, move |body| owntracks::parse(&query, &headers, body)).await?;
    respond(&[""; 0], &receipt)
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
    let named = ["Origin", "Referer", "Sec-Fetch-Site"]
        .into_iter()
        .find(|name| headers.contains_key(*name));
    let agent = headers.get(header::USER_AGENT).filter(|it| it.as_bytes().starts_with(b"Mozilla/"));
    named.or(agent.map(|_| "User-Agent"))
}

/// `parse` returns `None` for a message that is no report.
async fn take(
    call: &mut Call,
    request: &RestRequest,
    parse: impl FnOnce(&[u8]) -> Result<Option<DeviceReport>, ApiError> + Send + 'static,
) -> Result<ReportReceipt, ApiError> {
    use ErrorCode::{InvalidArgument, TooLarge, UnsupportedMediaType};
    let body = match request.body() {
        // The upload was interrupted, and the next may succeed.
        Err(error) if error.code == InvalidArgument => return Err(error),
        body => body,
    };
    let parsed = async {
        let body = body?;
        parsers::run(body.len(), move || {
            parse(byte_order_mark::strip(&body).map_err(report::malformed)?)
        })
        .await
    };
    let stored = match parsed.await {
        Ok(Some(report)) => store(call, report).await,
        other => other.map(|_| ReportReceipt::default()),
    };
    match stored {
        Err(error) if matches!(error.code, InvalidArgument | TooLarge | UnsupportedMediaType) => {
            let backend = request.backend();
            backend
                .metrics
                .discarded_reports
                .record(backend.service.system.clock.monotonic(), &error);
            Ok(ReportReceipt { stored: false, warning: Some(error.detail) })
        }
        other => other,
    }
}

async fn store(call: &mut Call, mut report: DeviceReport) -> Result<ReportReceipt, ApiError> {
    // A report above the limit would block the device's queue for ever.
    let unlimited =
        call.access().map_or(Ok(()), |access| access.check_unlimited("report for a device"));
    unlimited.map_err(nomad_service::ServiceError::from)?;
    let service = &call.backend().service;
    let id =
        ObjectId::parse(&format!("{}{}", call.backend().config.trackers.prefix, report.device))?;
    let tolerance_ms =
        service.system.clock.skew().max_ms.max(service.limits.device_skew.as_millis() as u64);
    // Otherwise a device whose clock is ahead would lose every report.
    let latest_ms = service.system.clock.wall().0.saturating_add(tolerance_ms);
    let future = report.recorded_at.take_if(|at| at.0 > latest_ms);
    let outcome = call.execute(&id, report.into_write().into(), Some(WriteMode::Safe)).await;
    let written = outcome.written().map_err(|error| {
        let error = ApiError::from(error);
        ApiError { detail: format!("{:?}: {}", id.as_str(), error.detail), ..error }
    })?;
    let warning = match written.is_late() {
        true => Some("the object has a newer position"),
        false => {
            future.map(|_| "the report's time is in the future, so the time of its arrival counts")
        }
    };
    Ok(ReportReceipt { stored: !written.is_late(), warning: warning.map(str::to_owned) })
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
