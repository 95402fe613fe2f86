//! The calls of `SpatialService` about history.

use super::{call::GrpcCall, object};
use crate::{area, error::ApiError};
use nomad_core::{
    history::{FieldValue, HistorySpec, Sample, SampleFields},
    history_jobs::{TrackPage, TrackQuery, Updated},
    model::time::UnixMs,
};
use nomad_proto::spatial::{
    DeleteHistoryRuleRequest, DeleteHistoryRuleResponse, EraseHistoryRequest, GetHistoryRequest,
    HistoryErasure, HistoryField, HistoryPage, HistoryPosition, HistoryRule, HistoryRuleList,
    HistoryRuleStatus, history_field,
};
use nomad_service::{HistoryInfo, ServiceError};

pub(super) async fn get(
    ctx: &mut GrpcCall,
    request: GetHistoryRequest,
) -> Result<HistoryPage, ApiError> {
    let GetHistoryRequest { id, from_time, to_time, limit, at, allow_partial } = request;
    let limit = (limit > 0).then_some(limit as usize);
    let query = TrackQuery::new(from_time.map(UnixMs), to_time.map(UnixMs), limit, at.map(UnixMs))
        .map_err(ServiceError::from)?;
    let TrackPage { samples, fields, next, dropped, warnings, missing_hours, .. } =
        ctx.call.history().track(&area::id("id", &id)?, query, allow_partial).await?;
    let item = |(Sample { time, spot }, fields): (_, SampleFields)| HistoryPosition {
        time: time.0,
        position: Some(object::point(spot.at, spot.z)),
        detail: spot.detail,
        fields: fields.iter().map(|(name, value)| field(name, value)).collect(),
    };
    Ok(HistoryPage {
        items: samples.into_iter().zip(fields).map(item).collect(),
        next: next.map(|time| time.0),
        dropped,
        warnings,
        missing_hours: missing_hours.iter().map(|start| start.0).collect(),
    })
}

pub(super) fn field(name: &str, value: FieldValue) -> HistoryField {
    let value = match value {
        FieldValue::Number(number) => Some(history_field::Value::Number(number)),
        FieldValue::Truth(truth) => Some(history_field::Value::Truth(truth)),
        FieldValue::Text(text) => Some(history_field::Value::Text(text.to_string())),
        _ => None,
    };
    HistoryField { name: name.to_owned(), value }
}

pub(super) async fn erase(
    ctx: &mut GrpcCall,
    EraseHistoryRequest { id, from_time, to_time }: EraseHistoryRequest,
) -> Result<HistoryErasure, ApiError> {
    let id = area::id("id", &id)?;
    let Updated { erased, next } =
        ctx.call.history().erase(&id, from_time.map(UnixMs), to_time.map(UnixMs)).await?;
    Ok(HistoryErasure { erased, next: next.map(|time| time.0) })
}

pub(super) async fn put_rule(
    ctx: &mut GrpcCall,
    rule: HistoryRule,
) -> Result<HistoryRuleStatus, ApiError> {
    let mut spec = HistorySpec::new(rule.subjects, rule.retention_ms);
    spec.fields = rule.fields.into_iter().collect();
    if rule.min_interval_ms > 0 {
        spec.min_interval_ms = rule.min_interval_ms;
    }
    if !rule.into.is_empty() {
        spec.into = rule.into;
    }
    let (info, _) = ctx.call.history().put_rule(&rule.name, spec).await?;
    Ok(status(info))
}

pub(super) async fn delete_rule(
    ctx: &mut GrpcCall,
    request: DeleteHistoryRuleRequest,
) -> Result<DeleteHistoryRuleResponse, ApiError> {
    ctx.call.history().delete_rule(&request.name).await?;
    Ok(DeleteHistoryRuleResponse {})
}

pub(super) async fn rules(ctx: &mut GrpcCall) -> Result<HistoryRuleList, ApiError> {
    Ok(HistoryRuleList {
        items: ctx.call.history().rules().await?.into_iter().map(status).collect(),
    })
}

fn status(
    HistoryInfo { name, spec, is_ready, backlog, lag_ms, missing }: HistoryInfo,
) -> HistoryRuleStatus {
    let HistorySpec { subjects, retention_ms, min_interval_ms, into, fields, .. } = spec;
    let fields = fields.into_iter().collect();
    HistoryRuleStatus {
        rule: Some(HistoryRule { name, subjects, retention_ms, min_interval_ms, into, fields }),
        ready: is_ready,
        waiting: backlog.waiting,
        lag_ms,
        error: backlog.error.unwrap_or_default(),
        missing,
    }
}
