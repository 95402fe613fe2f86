//! Records and lists each device's last report that was refused, or not stored as it was sent.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use http::{HeaderMap, StatusCode};
use serde::Serialize;

use super::{fields::Fields, owntracks};
use crate::{
    access::bearer::{self, Fallback},
    backend::{Backend, Call},
    error::ApiError,
    groups::NetworkGroup,
    rest::{
        parsing::fields::parameters,
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::read::report_problems::{ProblemPage, ReportProblem};

parameters! {
    pub struct ProblemQuery in Query {
        /// Only the devices whose ids begin with this.
        "prefix" => prefix: Option<String> = query,
    }
}

/// The devices' last problems.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct DeviceProblems {
    /// One for each device, the latest first; at most 200.
    items: Vec<DeviceProblem>,
    /// Whether further devices have earlier problems. A longer `prefix` finds them.
    more: bool,
    /// The groups, or members as `group/node`, that have not responded.
    missing: Vec<String>,
}

/// A report that was refused, or not stored as it was sent.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct DeviceProblem {
    /// The id of the device's object, as the request has claimed it. Empty if the request has named no device.
    id: String,
    /// When the report arrived, in Unix milliseconds.
    time: u64,
    /// 200, or the status of a refusal.
    status: u16,
    /// The reason, and how to fix it.
    detail: String,
}

pub fn record(backend: &Backend, id: &str, status: StatusCode, detail: &str) {
    let service = &backend.service;
    let problem = ReportProblem {
        id: id.to_owned(),
        time: service.system.clock.wall(),
        status: status.as_u16(),
        detail: detail.to_owned(),
    };
    service.group.edge.report_problems.lock().record(problem);
}

/// Records a request that was refused before its body was parsed.
pub fn record_refusal(request: &RestRequest, error: &ApiError) {
    record(request.backend(), &claimed_id(request), error.code.http(), &error.detail);
}

/// Returns the object that the URL or the headers name, or else the token's subject. Nothing of that is verified.
pub fn claimed_id(request: &RestRequest) -> String {
    let device = owntracks::device(request.raw_query(), request.headers())
        .or_else(|| claimed_subject(request.headers()));
    device
        .map(|device| format!("{}{device}", request.backend().config.trackers.prefix))
        .unwrap_or_default()
}

fn claimed_subject(headers: &HeaderMap) -> Option<String> {
    let claims = bearer::find(headers, Fallback::None).ok()??.split('.').nth(1)?;
    let claims = String::from_utf8(URL_SAFE_NO_PAD.decode(claims).ok()?).ok()?;
    Fields::of_json(&claims, &["sub"]).ok()?.text("sub").map(str::to_owned)
}

/// Lists each device's last report that was refused, or not stored as it was sent.
///
/// Each node remembers the 10,000 devices with the latest problems, until it restarts. A later success removes no entry.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/trackers/problems", operation_id = "listDeviceProblems", tag = "trackers", params(ProblemQuery),
    responses((status = 200, description = "The problems", body = DeviceProblems), (status = 400))
))]
pub async fn list(call: &mut Call, request: &RestRequest) -> RestResult {
    let prefix = ProblemQuery::read(request)?.prefix.unwrap_or_default();
    let (view, network) =
        (call.backend().service.view.load_full(), call.backend().service.map.network());
    let groups = NetworkGroup::all(&view, &network).into_iter();
    let live = groups.filter(|group| group.reachable || group.unreachable_since.is_some());
    let others = live
        .filter(|group| !view.is_member_of(&group.name))
        .map(|group| group.name.as_str().into())
        .collect();
    let ProblemPage { items, has_more, missing } =
        call.admin().report_problems(others, &prefix).await;
    let item = |ReportProblem { id, time, status, detail }| DeviceProblem {
        id,
        time: time.0,
        status,
        detail,
    };
    Ok(response::ok(&DeviceProblems {
        items: items.into_iter().map(item).collect(),
        more: has_more,
        missing,
    }))
}
