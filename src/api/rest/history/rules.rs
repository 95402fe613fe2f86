//! Endpoints for history rules.

use http::StatusCode;
use serde::{Deserialize, Serialize};

use crate::{
    backend::Call,
    error::ApiError,
    new_trigger::duration_ms,
    rest::{
        parsing::fields::parameters,
        request::{RestRequest, RestResult},
        response,
        triggers::read,
    },
};
use nomad_core::history::HistorySpec;
use nomad_service::HistoryInfo;

parameters! {
    pub struct RulePath in Path {
        /// The rule's name.
        #[cfg_attr(test, param(min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9_-]+$", example = "fleet"))]
        "name" => name: String = path_name,
    }
}

/// The definition of a history rule.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(test, schema(example = json!({ "subjects": "van:", "retention": "30d" })))]
pub struct NewHistoryRule {
    /// The prefix of the objects whose positions are recorded. It cannot change, and overlaps that of no other rule.
    #[cfg_attr(test, schema(min_length = 1))]
    subjects: String,
    /// How long positions are retained, `1m` to `3660d`.
    retention: String,
    /// Of each interval of this length, the earliest position is retained: `100ms` to `1h`; default `1s`.
    min_interval: Option<String>,
    /// The prefix of the objects that store the history; default `history:`. It cannot change.
    into: Option<String>,
    /// Up to eight fields of a report that are recorded with its position: numbers, truth values and short texts. A dot leads to a
    /// nested field. Without any, `accuracy` on Earth.
    #[serde(skip_serializing_if = "Option::is_none")]
    fields: Option<Vec<String>>,
}

/// A history rule, and its state in the whole network.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct HistoryRule {
    /// Its name.
    name: String,
    /// The prefix of the objects whose positions are recorded.
    subjects: String,
    /// How long positions are retained.
    retention: String,
    /// Of each interval of this length, the earliest position is retained.
    min_interval: String,
    /// The prefix of the objects that store the history.
    into: String,
    /// The fields of a report that are recorded with its position; absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fields: Vec<String>,
    /// Whether every node has had the rule, so that every later report is recorded.
    ready: bool,
    /// The number of positions that wait to be stored in segments. Reads include them.
    waiting: u64,
    /// How long the oldest of them has waited. Up to five minutes is normal.
    lag_ms: u64,
    /// Why some cannot be stored. Only an admin sees it.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// The groups, or members as `group/node`, that these numbers lack, or that the rule needs to become ready.
    missing: Vec<String>,
}

/// History rules.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct HistoryRuleList {
    /// By name.
    items: Vec<HistoryRule>,
}

/// Uses the largest unit that gives a whole number.
fn format_duration(ms: u64) -> String {
    let mut units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")].into_iter();
    let (unit_ms, unit) =
        units.find(|(unit_ms, _)| ms.is_multiple_of(*unit_ms)).unwrap_or((1, "ms"));
    format!("{}{unit}", ms / unit_ms)
}

impl NewHistoryRule {
    pub fn of(
        HistorySpec { subjects, retention_ms, min_interval_ms, into, fields, .. }: HistorySpec,
    ) -> Self {
        Self {
            subjects,
            retention: format_duration(retention_ms),
            min_interval: Some(format_duration(min_interval_ms)),
            into: Some(into),
            fields: (!fields.is_empty()).then(|| fields.into_iter().collect()),
        }
    }

    fn into_spec(self) -> Result<HistorySpec, ApiError> {
        let spec =
            HistorySpec::new(self.subjects, duration_ms("retention", Some(&self.retention), 0)?);
        let min_interval_ms =
            duration_ms("minInterval", self.min_interval.as_deref(), spec.min_interval_ms)?;
        let fields = self.fields.into_iter().flatten().collect();
        Ok(HistorySpec { min_interval_ms, into: self.into.unwrap_or(spec.into), fields, ..spec })
    }
}

impl HistoryRule {
    fn of(HistoryInfo { name, spec, is_ready, backlog, lag_ms, missing }: HistoryInfo) -> Self {
        Self {
            name,
            subjects: spec.subjects,
            retention: format_duration(spec.retention_ms),
            min_interval: format_duration(spec.min_interval_ms),
            into: spec.into,
            fields: spec.fields.into_iter().collect(),
            ready: is_ready,
            waiting: backlog.waiting,
            lag_ms,
            error: backlog.error,
            missing,
        }
    }
}

/// Creates or changes a history rule.
///
/// The response waits up to 3 s until the rule is `ready`.
#[cfg_attr(test, utoipa::path(
    put, path = "/nomad/v1/history/rules/{name}", operation_id = "putHistoryRule", tag = "history",
    params(RulePath), request_body = NewHistoryRule,
    responses(
        (status = 200, description = "The rule existed", body = HistoryRule),
        (status = 201, description = "The rule was created", body = HistoryRule),
        (status = 400), (status = 412), (status = 413), (status = 415), (status = 503)
    )
))]
pub async fn put(call: &mut Call, request: &RestRequest) -> RestResult {
    let RulePath { name } = RulePath::read(request)?;
    let rule: NewHistoryRule = read(request, r#"{"subjects":"van:","retention":"30d"}"#)?;
    let (info, is_new) = call.history().put_rule(&name, rule.into_spec()?).await?;
    Ok(response::json(
        if is_new { StatusCode::CREATED } else { StatusCode::OK },
        &HistoryRule::of(info),
    ))
}

/// Returns a history rule.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/history/rules/{name}", operation_id = "getHistoryRule", tag = "history", params(RulePath),
    responses((status = 200, description = "The rule", body = HistoryRule), (status = 400), (status = 404))
))]
pub async fn get(call: &mut Call, request: &RestRequest) -> RestResult {
    Ok(response::ok(&HistoryRule::of(call.history().rule(&request.name()?).await?)))
}

/// Deletes a history rule with the positions that wait.
///
/// The stored positions stay until they expire. A new rule with the same `into` reads them.
#[cfg_attr(test, utoipa::path(
    delete, path = "/nomad/v1/history/rules/{name}", operation_id = "deleteHistoryRule", tag = "history", params(RulePath),
    responses((status = 204, description = "The rule was deleted"), (status = 400), (status = 404), (status = 503))
))]
pub async fn delete(call: &mut Call, request: &RestRequest) -> RestResult {
    call.history().delete_rule(&request.name()?).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Lists the history rules for some of whose subjects the caller has the grant `history`.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/history/rules", operation_id = "listHistoryRules", tag = "history",
    responses((status = 200, description = "The rules", body = HistoryRuleList))
))]
pub async fn list(call: &mut Call, _: &RestRequest) -> RestResult {
    let items = call.history().rules().await?.into_iter().map(HistoryRule::of).collect();
    Ok(response::ok(&HistoryRuleList { items }))
}
