//! The four endpoints that change a setting at runtime.

use serde::Serialize;

use crate::{
    backend::Call,
    error::ApiError,
    rest::{
        parsing::{fields::json_fields, json::JsonFields},
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::group::SettingChange;

/// The default write mode.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct StorageModeSet {
    /// `fast` or `safe`.
    storage_mode: &'static str,
}

/// The default read mode.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct RetrievalModeSet {
    /// `fast`, `safe` or `parallel`.
    retrieval_mode: &'static str,
}

/// Whether nodes migrate to the group of their cell.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Migration {
    /// True if migration is enabled.
    migration: bool,
}

/// The number of replicas per object.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ReplicationFactor {
    /// Replicas per object, provided that the group has that many members.
    #[cfg_attr(test, schema(minimum = 1, maximum = 64))]
    replication_factor: u32,
}

json_fields! {
    /// A write mode.
    pub struct NewStorageMode {
        /// `fast` or `safe`.
        #[cfg_attr(test, schema(value_type = String, pattern = "^(fast|safe)$", example = "safe"))]
        "mode" => mode: Option<String> = string,
    }
}

json_fields! {
    /// A read mode.
    pub struct NewRetrievalMode {
        /// `fast`, `safe` or `parallel`.
        #[cfg_attr(test, schema(value_type = String, pattern = "^(fast|safe|parallel)$", example = "parallel"))]
        "mode" => mode: Option<String> = string,
    }
}

/// Sets the default write mode.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/config/storage", operation_id = "setStorageMode", tag = "config",
    request_body = NewStorageMode,
    responses((status = 200, description = "The new mode", body = StorageModeSet), (status = 400), (status = 415))
))]
pub async fn storage(call: &mut Call, request: &RestRequest) -> RestResult {
    let in_body = |json_fields: &JsonFields<'_>, _| Ok(NewStorageMode::read(json_fields)?.mode);
    let mode = value(request, "mode", in_body)?;
    set(call, SettingChange::StorageMode(mode.parse()?)).await
}

/// Sets the default read mode.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/config/retrieval", operation_id = "setRetrievalMode", tag = "config",
    request_body = NewRetrievalMode,
    responses((status = 200, description = "The new mode", body = RetrievalModeSet), (status = 400), (status = 415))
))]
pub async fn retrieval(call: &mut Call, request: &RestRequest) -> RestResult {
    let in_body = |json_fields: &JsonFields<'_>, _| Ok(NewRetrievalMode::read(json_fields)?.mode);
    let mode = value(request, "mode", in_body)?;
    set(call, SettingChange::RetrievalMode(mode.parse()?)).await
}

/// Sets whether nodes migrate to the group of their cell.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/config/groups/migration", operation_id = "setMigration", tag = "config",
    request_body = Migration,
    responses((status = 200, description = "The new setting", body = Migration), (status = 400), (status = 415))
))]
pub async fn migration(call: &mut Call, request: &RestRequest) -> RestResult {
    let on = value(request, "migration", |json_fields, name| json_fields.flag(name))?;
    set(call, SettingChange::Migration(on)).await
}

/// Sets the replication factor of the whole group.
///
/// Any member accepts the request and forwards it to the super-peer. During a membership change, or
/// without a super-peer, the response is 503 and the request should be retried.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/config/groups/replication-factor", operation_id = "setReplicationFactor", tag = "config",
    request_body = ReplicationFactor,
    responses((status = 200, description = "The new setting", body = ReplicationFactor), (status = 400), (status = 415))
))]
pub async fn replication_factor(call: &mut Call, request: &RestRequest) -> RestResult {
    let factor = value(request, "replicationFactor", |json_fields, name| json_fields.number(name))?;
    set(call, SettingChange::ReplicationFactor(factor)).await
}

async fn set(call: &mut Call, change: SettingChange) -> RestResult {
    let settings = call.set(change).await?;
    Ok(match change {
        SettingChange::StorageMode(_) => {
            response::ok(&StorageModeSet { storage_mode: settings.storage_mode.as_str() })
        }
        SettingChange::RetrievalMode(_) => {
            response::ok(&RetrievalModeSet { retrieval_mode: settings.retrieval_mode.as_str() })
        }
        SettingChange::Migration(_) => response::ok(&Migration { migration: settings.migration }),
        SettingChange::ReplicationFactor(_) => {
            response::ok(&ReplicationFactor { replication_factor: settings.replication_factor })
        }
    })
}

/// Reads the setting's value from a field of the body.
fn value<T>(
    request: &RestRequest,
    json_field: &'static str,
    read: impl Fn(&JsonFields<'_>, &'static str) -> Result<Option<T>, ApiError>,
) -> Result<T, ApiError> {
    let body = request.body()?;
    let given = if body.is_empty() { None } else { read(&JsonFields::read(&body)?, json_field)? };
    given.ok_or_else(|| {
        let detail = format!(
            "{json_field} is missing: give it in a JSON body, as {{\"{json_field}\": ...}}"
        );
        ApiError::invalid(json_field, detail)
    })
}
