//! Stores the reports of a request, and says truthfully what has become of them.

use std::sync::Arc;

use serde::Serialize;
use serde_json::json;

use super::{
    plan::{Planner, ReportPlan},
    problems,
    remark::Remark,
    report::{CLOCK_FIELD, DeviceReport, Upload},
    url,
};
use crate::{
    backend::{Backend, Call},
    error::{ApiError, ErrorCode},
    readings::FixCheck,
};
use nomad_config::TrackersConfig;
use nomad_core::{
    group::RetrievalMode,
    model::{
        change::{Condition, Written},
        edit::ValueEdit,
        json::members,
        object::ObjectId,
        time::UnixMs,
    },
    write::{ClockOffset, DeviceTime, ExpiryChange, Write, WriteMode},
};
use nomad_service::ServiceError;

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
    // Each would take a round of its own, and all would have one time.
    let untimed =
        fates.iter_mut().flatten().filter(|plan| plan.time.is_none() && !plan.writes.is_empty());
    for plan in untimed.rev().skip(1).filter(|plan| !plan.has_alarm) {
        plan.writes.clear();
        plan.remarks.push(Remark::Superseded);
    }
    let mut writes = Vec::with_capacity(fates.len());
    for (index, plan) in
        fates.iter_mut().enumerate().filter_map(|(index, it)| Some((index, it.as_mut().ok()?)))
    {
        writes.extend(plan.writes.drain(..).map(|write| (index, write)));
    }
    // Only adjacent reports with a time share rounds.
    writes.sort_by_key(|(_, write)| write.recorded_at().is_none());
    let (indexes, items): (Vec<_>, Vec<_>) =
        writes.into_iter().map(|(index, write)| (index, (id.clone(), write.into()))).unzip();
    call.set_object(id);
    let outcomes = call.execute_all(items, Some(WriteMode::Safe)).await?;
    let mut results = Vec::with_capacity(outcomes.len());
    results
        .extend(outcomes.into_iter().map(|it| it.written().map_err(|error| of_object(id, error))));
    check_complete(&results)?;
    // A late report changes no value, so the offset needs a write of its own.
    if let Some(offset) = planner.clock_change
        && !results.is_empty()
        && results.iter().all(|it| matches!(it, Ok(Written::Late(_))))
    {
        let patch = ValueEdit::Patch(json!({ CLOCK_FIELD: offset }).to_string().into());
        let write = Write::edit(patch, ExpiryChange::Keep, Condition::Any);
        // If this fails, the next request estimates the offset again.
        Box::pin(call.execute(id, write.into(), Some(WriteMode::Safe))).await;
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
    let times = reports.iter().flatten().filter_map(|it| it.repeated_at.or(it.recorded_at));
    let times = Vec::from_iter(times);
    let clock = planner.clock;
    if times.is_empty() {
        return Ok(planner);
    }
    // The report of a device whose clock is right costs no further round.
    let is_future = |time: &UnixMs| matches!(clock.assess(*time), DeviceTime::Future { .. });
    let mode = if times.iter().any(is_future) { RetrievalMode::Safe } else { RetrievalMode::Fast };
    let device = call.read_device(id, mode).await.map_err(|error| of_object(id, error))?;
    let value = device.as_ref().and_then(|it| str::from_utf8(&it.value).ok());
    let may_have_field = |json: &&str| json.contains(CLOCK_FIELD) || json.contains('\\');
    let field = value.filter(may_have_field).and_then(|it| members(it, [CLOCK_FIELD])[0]);
    let stored = field.and_then(|json| serde_json::from_str(json).ok());
    let position_time = device.and_then(|it| it.position_time());
    let new = ClockOffset::after(stored, position_time, times, clock);
    let offset_ms = new.map_or(0, |it| i64::try_from(it.offset_ms).unwrap_or(i64::MAX));
    let overtaken = new
        .filter(|it| stored.zip(position_time).is_some_and(|(last, at)| it.is_overtaken(last, at)));
    Ok(Planner {
        offset_ms,
        clock_change: (stored != new).then_some(new),
        is_offset_estimated: offset_ms > 0,
        overtaken_time: overtaken.map(|it| UnixMs(it.device_time)),
        ..planner
    })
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
        (Ok(plan), Ok(Written::Late(_))) => {
            let is_in_history = plan.heartbeat.is_none()
                && planner.horizon.is_some()
                && plan.time >= planner.horizon;
            plan.remarks.push(Remark::Late { is_in_history });
            plan.remarks.extend(plan.has_alarm.then_some(Remark::RaisedAlarm));
        }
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
                .count(plan.heartbeat, plan.remarks.iter().filter_map(|it| it.warning_reason())),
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
