//! Stores the reports of a request, and says truthfully what has become of them.

use std::sync::Arc;

use nomad_config::TrackersConfig;
use nomad_core::{
    model::{change::Written, object::ObjectId},
    tracker::{DeviceReport, Planner, ReportPlan, ordered_writes, readings::FixCheck},
    write::OpMode,
};
use nomad_service::ServiceError;
use serde::Serialize;

use super::{problems, url};
use crate::{
    backend::{Backend, Call},
    error::{ApiError, ErrorCode},
    metrics::trackers::WarningReason,
};

/// The reports of one request, which are all of one device.
#[derive(Debug, PartialEq)]
pub struct Upload {
    pub device: String,
    pub reports: Vec<Result<DeviceReport, ApiError>>,
}

/// The result of a device's report, or of a batch.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ReportReceipt {
    /// Whether every report is where its sender expects it: at the object, with its own time, and within the retention of the history.
    pub stored: bool,
    /// Why one is not, or what was corrected. `Nomad-Warning` has the same text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// `ok` in the response to Overland, which needs that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<&'static str>,
}

/// What has become of a report: its plan with all remarks, or why it can never be stored.
type Fate = Result<ReportPlan, ApiError>;

/// Returns whether no repetition of a report can succeed.
pub fn is_permanent(error: &ApiError) -> bool {
    matches!(
        error.code,
        ErrorCode::InvalidArgument | ErrorCode::TooLarge | ErrorCode::UnsupportedMediaType
    )
}

/// Counts a report that can never be stored, and confirms it, so that the device goes on.
pub fn discard(backend: &Backend, id: &str, error: ApiError) -> ReportReceipt {
    conclude(backend, id, vec![Err(error)])
}

/// # Errors
/// The device should send the request again.
pub async fn store(
    call: &mut Call,
    config: &TrackersConfig,
    query: &str,
    upload: Upload,
) -> Result<ReportReceipt, ApiError> {
    let backend = Arc::clone(call.backend());
    let name = [&*config.prefix, &upload.device].concat();
    let id = match ObjectId::parse(&name) {
        Ok(id) => id,
        Err(error) => return Ok(discard(&backend, &name, error.into())),
    };
    match execute(call, config, query, &id, upload.reports).await {
        Ok(fates) => Ok(conclude(&backend, &name, fates)),
        Err(error) => {
            problems::record(&backend, &name, error.code.http(), &error.detail);
            Err(error)
        }
    }
}

async fn execute(
    call: &mut Call,
    config: &TrackersConfig,
    query: &str,
    id: &ObjectId,
    mut reports: Vec<Result<DeviceReport, ApiError>>,
) -> Result<Vec<Fate>, ApiError> {
    if let Some(access) = call.access().map(|access| access.for_report(id)) {
        call.set_access(Arc::new(access.map_err(ServiceError::from)?));
    }
    call.count_items(reports.len())?;
    for report in reports.iter_mut().flatten().filter(|it| it.message_time.is_some()) {
        report.date_by_message(call.device_clock().now);
    }
    // An operator can correct the URL, so the device retains its reports.
    let planner = match url::clock_offset_ms(query)? {
        Some(offset_ms) => planner(call, config, id, offset_ms),
        None => estimate_offset(call, id, &reports, planner(call, config, id, 0)).await?,
    };
    let plan =
        |report: &Result<_, _>| report.as_ref().map(|it| planner.plan(it)).map_err(ApiError::clone);
    let mut fates = Vec::from_iter(reports.iter().map(plan));
    let writes = ordered_writes(&mut fates);
    let (indexes, items): (Vec<_>, Vec<_>) =
        writes.into_iter().map(|(index, write)| (index, (id.clone(), write.into()))).unzip();
    call.set_object(id);
    let outcomes = call.execute_all(items, Some(OpMode::Safe)).await?;
    let mut results = Vec::with_capacity(outcomes.len());
    results
        .extend(outcomes.into_iter().map(|it| it.written().map_err(|error| of_object(id, error))));
    check_complete(&results)?;
    let are_all_late =
        !results.is_empty() && results.iter().all(|it| matches!(it, Ok(Written::Late(_))));
    if are_all_late && let Some(write) = planner.offset_write() {
        // If this fails, the next request estimates the offset again.
        Box::pin(call.execute(id, write.into(), Some(OpMode::Safe))).await;
    }
    let mut results = indexes.into_iter().zip(results).peekable();
    while let Some((index, result)) = results.next() {
        let is_last = results.peek().is_none_or(|(next, _)| *next != index);
        if let Some(fate) = fates.get_mut(index).filter(|_| is_last) {
            settle(fate, result, &planner);
        }
    }
    Ok(fates)
}

/// Gives the planner the device's clock offset after these reports.
async fn estimate_offset(
    call: &Call,
    id: &ObjectId,
    reports: &[Result<DeviceReport, ApiError>],
    planner: Planner,
) -> Result<Planner, ApiError> {
    let times = reports.iter().flatten().filter_map(DeviceReport::device_time);
    let times = Vec::from_iter(times);
    let Some(mode) = planner.mode_of_offset_read(&times) else { return Ok(planner) };
    let device = call.read_device(id, mode).await.map_err(|error| of_object(id, error))?;
    Ok(planner.with_estimated_offset(device.as_ref(), times))
}

fn planner(call: &Call, config: &TrackersConfig, id: &ObjectId, offset_ms: i64) -> Planner {
    let name = Some(&*config.attributes).filter(|name| !name.is_empty());
    Planner {
        clock: call.device_clock(),
        offset_ms,
        clock_change: None,
        is_offset_estimated: false,
        overtaken_time: None,
        check: FixCheck {
            geometry: call.backend().service.view.load().world.geometry,
            max_accuracy_m: config.max_accuracy,
        },
        attributes: name.map(Into::into),
        horizon: call.history_horizon(id),
    }
}

fn of_object(id: &ObjectId, error: ServiceError) -> ApiError {
    let error = ApiError::from(error);
    ApiError { detail: format!("{:?}: {}", id.as_str(), error.detail), ..error }
}

/// Fails if a write may succeed later. A request can be repeated as a whole.
fn check_complete(results: &[Result<Written, ApiError>]) -> Result<(), ApiError> {
    let Some(error) =
        results.iter().find_map(|it| it.as_ref().err().filter(|error| !is_permanent(error)))
    else {
        return Ok(());
    };
    // These codes promise that nothing was done.
    if matches!(error.code, ErrorCode::Unavailable | ErrorCode::ResourceExhausted)
        && results.iter().any(Result::is_ok)
    {
        return Err(ApiError::new(
            ErrorCode::DeadlineExceeded,
            format!("only a part of the batch is stored; send it again. {}", error.detail),
        ));
    }
    Err(error.clone())
}

fn settle(fate: &mut Fate, result: Result<Written, ApiError>, planner: &Planner) {
    match (fate, result) {
        (Ok(plan), Ok(Written::Late(_))) => planner.on_late(plan),
        (_, Ok(_)) => {}
        (fate, Err(error)) => *fate = Err(error),
    }
}

/// Counts the reports. The warning describes the last one that is not stored, or else the last one with a remark.
fn conclude(backend: &Backend, id: &str, fates: Vec<Fate>) -> ReportReceipt {
    let metrics = &backend.metrics.trackers;
    for fate in &fates {
        match fate {
            Ok(plan) => metrics
                .count(plan.heartbeat, plan.remarks.iter().filter_map(|it| WarningReason::of(*it))),
            Err(error) => metrics.discard(backend.service.system.clock.monotonic(), error),
        }
    }
    let is_unstored = |fate: &&Fate| {
        !fate.as_ref().is_ok_and(|plan| plan.remarks.iter().all(|it| it.is_stored()))
    };
    let unstored = fates.iter().filter(is_unstored).count();
    let remarkable =
        || fates.iter().rfind(|fate| fate.as_ref().is_ok_and(|plan| !plan.remarks.is_empty()));
    let warning = fates.iter().rfind(is_unstored).or_else(remarkable).map(|fate| match fate {
        Ok(plan) => Vec::from_iter(plan.remarks.iter().map(|remark| remark.text())).join("; "),
        Err(error) => error.detail.clone(),
    });
    let warning = match fates.len() {
        count @ 2.. if unstored > 0 => warning.map(|last| {
            format!(
                "{unstored} of {count} reports are not stored as they were sent. The last: {last}"
            )
        }),
        _ => warning,
    };
    if let Some(warning) = warning.as_ref().filter(|_| unstored > 0) {
        problems::record(backend, id, http::StatusCode::OK, warning);
    }
    ReportReceipt { stored: unstored == 0, warning, result: None }
}
