//! Endpoints with which `nomad snapshot` and `nomad restore` carry triggers, events and the times of positions.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};

use super::{
    compat::missing,
    listing::{decode_cursor, encode_cursor},
    object_json,
    resource::{decode_base64, parse_spot, written_response},
};
#[cfg(test)]
use crate::rest::{parsing::common::IdPath, triggers::NamePath};
use crate::{
    backend::Call,
    error::ApiError,
    new_trigger::NewTrigger,
    rest::{
        parsing::fields::parameters,
        protocol::preconditions::precondition_failed,
        request::{RestRequest, RestResult},
        response, triggers,
    },
};
use nomad_core::{
    model::{
        change::Content,
        hlc,
        object::{Object, ObjectId},
        time::{UnixMs, UnixSecs},
    },
    trigger::{Rule, TriggerLog},
};
use nomad_service::{SavedRules, ServiceError};

parameters! {
    pub struct DeletedQuery in Query {
        /// The `next` of the previous page.
        #[cfg_attr(test, param(max_length = 1366, pattern = "^([A-Za-z0-9_-]{4})*([A-Za-z0-9_-][AQgw]|[A-Za-z0-9_-]{2}[AEIMQUYcgkosw048])?$"))]
        "cursor" => cursor: Option<String> = query_cursor,
    }
}

/// The triggers that the caller may save.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct SavedTriggers<'a> {
    /// Those for which it has the grant `events:NAME`, by name.
    items: Vec<SavedTrigger<'a>>,
    /// The number of the others.
    hidden_count: usize,
    /// Whether the caller gets webhooks and secrets, and may restore triggers and events.
    admin: bool,
    /// Always true. The command line of 0.5.0 requires the field.
    supported: bool,
}

/// A trigger in a snapshot.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct SavedTrigger<'a> {
    /// Its name.
    name: &'a str,
    /// The body of the request that creates it.
    definition: NewTrigger,
    /// Whether it has a webhook, which only an admin's `definition` shows.
    has_webhook: bool,
}

/// Deleted subjects whose events or positions wait.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DeletedSubjects<'a> {
    /// Their ids, sorted.
    ids: Vec<&'a str>,
    /// The `cursor` of the next page; null on the last page.
    next: Option<String>,
}

/// An object in a snapshot.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(test, schema(example = json!({ "value": "e30=", "position": "0.5,0.25", "positionTime": 1_779_010_200_000_u64 })))]
pub struct SavedObject {
    /// Its version. A restore assigns a new one.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    /// The media type of the value.
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    /// Creation time, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    creation_time: Option<u64>,
    /// Expiry time, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<u64>,
    /// The position: x,y or x,y,z.
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<String>,
    /// The payload attached to the position, in standard base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    position_detail: Option<String>,
    /// The time of the position, in Unix milliseconds. Reports with an earlier `recordedAt` are late.
    #[serde(skip_serializing_if = "Option::is_none")]
    position_time: Option<u64>,
    /// The value, in standard base64. Absent for a deleted subject.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// Its visits and waiting events, for each trigger that has had some.
    #[serde(skip_serializing_if = "Option::is_none")]
    triggers: Option<Vec<SavedState>>,
}

/// A subject's visits and waiting events for one trigger.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SavedState {
    /// The trigger's name.
    name: String,
    /// The number of events.
    #[serde(default)]
    waiting: usize,
    /// The visits and the events, in an internal form that later releases read too.
    state: String,
}

impl DeletedQuery {
    pub fn after(&self) -> Result<Option<ObjectId>, ApiError> {
        let after = self.cursor.as_deref().map(decode_cursor).transpose()?;
        let after = after.as_deref().map(ObjectId::parse).transpose();
        after.map_err(|_| ApiError::invalid("cursor", "cursor is not the next of a page"))
    }
}

impl<'a> DeletedSubjects<'a> {
    pub fn new(ids: &'a [ObjectId], has_more: bool) -> Self {
        let next = ids.last().filter(|_| has_more).map(|last| encode_cursor(last.as_str()));
        Self { ids: ids.iter().map(ObjectId::as_str).collect(), next }
    }
}

impl SavedObject {
    fn of(object: &Object) -> Self {
        let (spot, position) = (object.spot(), object.position.as_ref());
        Self {
            version: Some(object.version.to_string()),
            content_type: object.content_type.as_deref().map(str::to_owned),
            creation_time: Some(object.creation_time.0),
            expires: object.expires_at.map(|at| at.secs),
            position: spot.map(ToString::to_string),
            position_detail: spot
                .filter(|it| !it.detail.is_empty())
                .map(|it| STANDARD.encode(&it.detail)),
            position_time: spot.and(position).map(|it| hlc::to_wall(it.version).0),
            value: Some(STANDARD.encode(&object.value)),
            triggers: None,
        }
    }

    fn content(&self) -> Result<Option<Content>, ApiError> {
        let Some(value) = &self.value else { return Ok(None) };
        let (position, detail) = (self.position.as_deref(), self.position_detail.as_deref());
        Ok(Some(Content {
            value: decode_base64("value", value)?.into(),
            creation_time: self.creation_time.filter(|at| *at > 0).map(UnixSecs),
            expires_at: self.expires.filter(|at| *at > 0).map(|at| UnixSecs(at).into()),
            content_type: object_json::content_type(self.content_type.as_deref())?,
            spot: parse_spot(["position", "positionDetail"], position, detail)?,
        }))
    }
}

impl SavedState {
    fn of(log: &TriggerLog) -> Self {
        Self {
            name: log.name.to_string(),
            waiting: log.events.len(),
            state: STANDARD.encode(log.encode()),
        }
    }

    fn log(&self) -> Result<TriggerLog, ApiError> {
        let log = TriggerLog::decode(&decode_base64("triggers", &self.state)?);
        log.filter(|log| *log.name == self.name).ok_or_else(|| {
            let name = crate::rest::parsing::json::shorten(&self.name);
            ApiError::invalid(
                "triggers",
                format!("triggers has a damaged state for {name:?}; send it as it was saved"),
            )
        })
    }
}

/// Returns the definitions of the triggers.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/backup/triggers", operation_id = "saveTriggers", tag = "backup",
    responses((status = 200, description = "The triggers", body = SavedTriggers))
))]
pub async fn triggers(call: &mut Call, _: &RestRequest) -> RestResult {
    let SavedRules { rules, hidden_count, is_admin } = call.backup().saved_rules().await?;
    let items = rules.iter().map(|rule| {
        // A restore creates the rule anew (rule 30).
        let Rule { name, spec, created: _, version: _, state: _, lineage: _ } = &**rule;
        SavedTrigger {
            name,
            definition: NewTrigger::of(spec, is_admin),
            has_webhook: spec.webhook.is_some(),
        }
    });
    let items = items.collect();
    Ok(response::ok(&SavedTriggers { items, hidden_count, admin: is_admin, supported: true }))
}

/// Lists the deleted subjects that have waiting events.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/backup/triggers/{name}/deleted", operation_id = "listDeletedSubjects", tag = "backup",
    params(NamePath, DeletedQuery),
    responses((status = 200, description = "A page", body = DeletedSubjects), (status = 400), (status = 404), (status = 503))
))]
pub async fn deleted(call: &mut Call, request: &RestRequest) -> RestResult {
    let (ids, has_more) = call
        .backup()
        .deleted_subjects(&request.name()?, DeletedQuery::read(request)?.after()?)
        .await?;
    Ok(response::ok(&DeletedSubjects::new(&ids, has_more)))
}

/// Returns an object with its visits and waiting events.
///
/// It has those of the triggers for which the caller has the grant `events:NAME`.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/backup/objects/{id}", operation_id = "saveObject", tag = "backup", params(IdPath),
    responses((status = 200, description = "The object", body = SavedObject), (status = 400), (status = 404), (status = 503))
))]
pub async fn object(call: &mut Call, request: &RestRequest) -> RestResult {
    let id = request.id()?;
    let nomad_service::SavedObject { object, logs } = call.backup().saved_object(&id).await?;
    if object.is_none()
        && logs.iter().all(|log| log.events.is_empty() && log.visited_fences().next().is_none())
    {
        return Err(missing(&id));
    }
    let triggers = (!logs.is_empty()).then(|| logs.iter().map(SavedState::of).collect());
    Ok(response::ok(&SavedObject {
        triggers,
        ..object.as_ref().map(SavedObject::of).unwrap_or_default()
    }))
}

/// Creates an object as it was saved, unless it exists.
///
/// With `triggers`, it needs the grant `admin`, and those triggers must exist. Restore their fences first.
#[cfg_attr(test, utoipa::path(
    put, path = "/nomad/v1/backup/objects/{id}", operation_id = "restoreObject", tag = "backup",
    params(IdPath), request_body = SavedObject,
    responses(
        (status = 201, description = "The object was created"),
        (status = 204, description = "The events of a deleted subject were stored"),
        (status = 400), (status = 404), (status = 412), (status = 413), (status = 415), (status = 503)
    )
))]
pub async fn restore(call: &mut Call, request: &RestRequest) -> RestResult {
    let id = request.id()?;
    let saved: SavedObject = triggers::read(request, "what a GET of this path has returned")?;
    let logs: Vec<_> =
        saved.triggers.iter().flatten().map(SavedState::log).collect::<Result<_, _>>()?;
    if saved.value.is_none() && logs.is_empty() {
        return Err(ApiError::invalid("value", "value is missing; give value, triggers or both"));
    }
    match call
        .backup()
        .restore_object(&id, saved.content()?, saved.position_time.map(UnixMs), logs)
        .await
    {
        Err(ServiceError::Refused(refusal)) => Err(precondition_failed(&id, refusal)),
        written => Ok(written_response(&id, written?)),
    }
}
