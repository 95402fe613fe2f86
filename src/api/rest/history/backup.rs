//! Endpoints with which `nomad snapshot` and `nomad restore` carry history (history rule 6).

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::StatusCode;
use serde::{Deserialize, Serialize};

use super::rules::NewHistoryRule;
#[cfg(test)]
use super::rules::RulePath;
#[cfg(test)]
use crate::rest::parsing::common::IdPath;
use crate::{
    area,
    backend::Call,
    rest::{
        objects::{
            backup::{DeletedQuery, DeletedSubjects},
            resource::decode_base64,
        },
        request::{RestRequest, RestResult},
        response,
        triggers::read,
    },
};

/// The history rules that the caller may save.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SavedHistory {
    /// By name.
    rules: Vec<SavedHistoryRule>,
    /// The prefixes of segments, those of deleted rules included.
    prefixes: Vec<String>,
    /// Whether there are rules, but the caller lacks the grant `history:*` or `read:*`.
    hidden: bool,
}

/// A history rule in a snapshot.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SavedHistoryRule {
    /// Its name.
    name: String,
    /// The body of the request that creates it.
    definition: NewHistoryRule,
}

/// Positions of one object and hour.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, schema(example = json!({ "id": "history:van:7/2026051709", "value": "AQAA" })))]
pub struct SavedSegment {
    /// The segment's id.
    id: String,
    /// The positions, in an internal form that later releases read too.
    value: String,
}

/// The positions of an object that wait to be stored in segments.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SavedSegments {
    /// By hour.
    items: Vec<SavedSegment>,
}

/// Returns the definitions of the history rules.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/backup/history", operation_id = "saveHistoryRules", tag = "backup",
    responses((status = 200, description = "The rules", body = SavedHistory))
))]
pub async fn rules(call: &mut Call, _: &RestRequest) -> RestResult {
    let saved = call.history().saved().await?;
    let rules = saved
        .rules
        .into_iter()
        .map(|(name, spec)| SavedHistoryRule { name, definition: NewHistoryRule::of(spec) });
    Ok(response::ok(&SavedHistory {
        rules: rules.collect(),
        prefixes: saved.prefixes,
        hidden: saved.is_hidden,
    }))
}

/// Lists the deleted subjects that have waiting positions.
///
/// It needs the grant `history:*`.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/backup/history/{name}/deleted", operation_id = "listDeletedHistorySubjects", tag = "backup",
    params(RulePath, DeletedQuery),
    responses((status = 200, description = "A page", body = DeletedSubjects), (status = 400), (status = 404), (status = 503))
))]
pub async fn deleted(call: &mut Call, request: &RestRequest) -> RestResult {
    let after = DeletedQuery::read(request)?.after()?;
    let (ids, has_more) = call.history().deleted_subjects(&request.name()?, after).await?;
    Ok(response::ok(&DeletedSubjects::new(&ids, has_more)))
}

/// Returns an object's waiting positions.
///
/// Save them before the stored segments.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/backup/pending/{id}", operation_id = "savePendingPositions", tag = "backup", params(IdPath),
    responses((status = 200, description = "The positions", body = SavedSegments), (status = 400), (status = 404), (status = 503))
))]
pub async fn pending(call: &mut Call, request: &RestRequest) -> RestResult {
    let segments = call.history().pending_segments(&request.id()?).await?;
    let items = segments.iter().map(|(id, segment)| SavedSegment {
        id: id.as_str().to_owned(),
        value: STANDARD.encode(segment.encode()),
    });
    Ok(response::ok(&SavedSegments { items: items.collect() }))
}

/// Merges a saved segment into the history.
///
/// Its rule must exist. Positions that were erased in this network stay erased.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/backup/segments", operation_id = "restoreSegment", tag = "backup", request_body = SavedSegment,
    responses((status = 204, description = "The segment is merged"), (status = 400), (status = 404), (status = 413), (status = 415), (status = 503))
))]
pub async fn restore(call: &mut Call, request: &RestRequest) -> RestResult {
    let SavedSegment { id, value } = read(request, "the id and the value of a segment")?;
    call.history().restore_segment(&area::id("id", &id)?, &decode_base64("value", &value)?).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}
