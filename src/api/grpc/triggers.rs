//! The calls of `SpatialService` that put, delete and list triggers.

use super::call::GrpcCall;
use crate::{
    error::ApiError,
    new_trigger::{NewTrigger, hints},
};
use nomad_core::model::time::UnixMs;
use nomad_proto::spatial::{
    DeleteTriggerRequest, DeleteTriggerResponse, Trigger, TriggerList, TriggerStatus,
};
use nomad_security::webhook::format_secret;
use nomad_service::TriggerInfo;

pub(super) async fn put(ctx: &mut GrpcCall, trigger: Trigger) -> Result<TriggerStatus, ApiError> {
    let text = |text: String| (!text.is_empty()).then_some(text);
    let duration = |ms: Option<u64>| ms.map(|ms| format!("{ms}ms"));
    let definition = NewTrigger {
        subjects: trigger.subjects,
        fences: trigger.fences,
        pair_by: text(trigger.pair_by),
        fields: Some(trigger.fields),
        r#where: text(trigger.r#where),
        until: text(trigger.until),
        hours: text(trigger.hours),
        time_zone: text(trigger.time_zone),
        kinds: (!trigger.kinds.is_empty()).then_some(trigger.kinds),
        dwell_ms: Some(trigger.dwell_ms),
        silent_ms: Some(trigger.silent_ms),
        exit_buffer: trigger.exit_buffer,
        retention: duration(trigger.retention_ms),
        webhook: text(trigger.webhook),
        secret: text(trigger.secret),
        secret_overlap: duration(trigger.secret_overlap_ms),
        webhook_timeout: duration(trigger.webhook_timeout_ms),
        webhook_concurrency: trigger.webhook_concurrency,
        webhook_headers: trigger.webhook_headers.map(|it| it.values.into_iter().collect()),
    };
    let (info, _) = definition.put(&mut ctx.call, &trigger.name).await?;
    Ok(TriggerStatus { warnings: hints(&info.rule.spec), ..status(ctx, info) })
}

pub(super) async fn delete(
    ctx: &mut GrpcCall,
    request: DeleteTriggerRequest,
) -> Result<DeleteTriggerResponse, ApiError> {
    ctx.call.triggers().delete(&request.name).await?;
    Ok(DeleteTriggerResponse {})
}

pub(super) async fn list(ctx: &mut GrpcCall) -> Result<TriggerList, ApiError> {
    let all = ctx.call.triggers().list().await?;
    Ok(TriggerList { items: all.into_iter().map(|info| status(ctx, info)).collect() })
}

fn status(ctx: &GrpcCall, TriggerInfo { rule, report, missing }: TriggerInfo) -> TriggerStatus {
    let (spec, UnixMs(now)) = (&rule.spec, ctx.call.backend().service.system.clock.wall());
    let shown = NewTrigger::of(spec, false);
    let webhook = spec.webhook.as_ref();
    let secret = webhook.map(|it| &it.secret).filter(|it| !it.is_empty());
    let trigger = Trigger {
        name: rule.name.to_string(),
        subjects: shown.subjects,
        fences: shown.fences,
        pair_by: shown.pair_by.unwrap_or_default(),
        fields: shown.fields.unwrap_or_default(),
        r#where: shown.r#where.unwrap_or_default(),
        until: shown.until.unwrap_or_default(),
        hours: shown.hours.unwrap_or_default(),
        time_zone: shown.time_zone.unwrap_or_default(),
        kinds: shown.kinds.unwrap_or_default(),
        dwell_ms: spec.dwell_ms,
        silent_ms: spec.silent_ms,
        exit_buffer: shown.exit_buffer,
        retention_ms: Some(spec.retention_ms),
        webhook: webhook.map(|it| it.url.clone()).unwrap_or_default(),
        secret: secret.map(|it| format_secret(it)).unwrap_or_default(),
        secret_overlap_ms: None,
        webhook_timeout_ms: webhook.map(|it| it.options.timeout_ms),
        webhook_concurrency: webhook.map(|it| it.options.concurrency),
        webhook_headers: None,
    };
    TriggerStatus {
        trigger: Some(trigger),
        webhook_header_names: webhook.iter().flat_map(|it| it.headers.keys().cloned()).collect(),
        ready: report.is_loaded,
        fence_count: report.fences,
        invalid_fence_count: report.invalid_count,
        waiting: report.queue.waiting,
        lag_ms: report.queue.oldest.map_or(0, |at| now.saturating_sub(at.0)),
        stuck_count: report.queue.problems.stuck_count,
        webhook_error: report.queue.problems.error.unwrap_or_default(),
        missing,
        warnings: Vec::new(),
    }
}
