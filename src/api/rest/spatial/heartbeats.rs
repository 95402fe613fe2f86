//! The endpoint for heartbeats (trigger rule 16).

use bytes::Bytes;
use http::HeaderValue;

use super::positions::{self, IGNORED, UpsertQuery};
#[cfg(test)]
use crate::request_id::KeyHeaders;
#[cfg(test)]
use crate::rest::parsing::common::{ExpiryHeaders, IdPath};
use crate::{
    backend::Call,
    batch,
    error::ApiError,
    rest::{
        objects::resource::set_location,
        parsing::{fields::json_fields, json::JsonFields},
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::{model::time::UnixMs, write::Write};

json_fields! {
    /// A report without a position.
    #[cfg_attr(test, schema(example = json!({ "patch": { "battery": 80 } })))]
    pub struct NewHeartbeat {
        /// When the device has made the report, in Unix milliseconds or as a text in RFC 3339; default now. The heartbeat is
        /// ignored if the object has a newer position or heartbeat.
        #[cfg_attr(test, schema(value_type = Option<u64>))]
        "recordedAt" => recorded_at: Option<UnixMs> = instant,
        /// A JSON merge patch (RFC 7396) of the value, not in base64. It needs the grant `write`.
        #[cfg_attr(test, schema(value_type = Option<serde_json::Value>))]
        "patch" => patch: Option<Bytes> = merge_patch,
    }
}

/// Reports that an object's device is alive.
///
/// That ends or postpones the object's silence, and leaves its position, visits and history alone. It is always a safe write. The value
/// and its `ETag` change only with a `patch`, `Nomad-Ttl` or `Nomad-Expires`.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/objects/{id}/heartbeat", operation_id = "sendHeartbeat", tag = "objects",
    params(IdPath, KeyHeaders, ExpiryHeaders, UpsertQuery),
    request_body(content = Option<NewHeartbeat>, description = "May be empty"),
    responses(
        (status = 201, description = "`upsert` has created the object", headers(("Location" = String))),
        (status = 204, description = "The heartbeat was taken", headers(("Nomad-Ignored" = bool, description = "`true` if nothing has changed, because a report is newer than `recordedAt`"))),
        (status = 400), (status = 404), (status = 409), (status = 413), (status = 415), (status = 422)
    )
))]
pub async fn post(call: &mut Call, request: &RestRequest) -> RestResult {
    let id = request.id()?;
    let NewHeartbeat { recorded_at, patch } = read(&request.body()?)?;
    let is_upsert = UpsertQuery::read(request)?.upsert.unwrap_or_default();
    let write = Write::heartbeat(recorded_at, patch, positions::expiry(request)?, is_upsert);
    let written = call.execute(&id, write.into(), None).await.written()?;
    let mut response = response::empty(batch::status_of(written));
    if written.is_created() {
        set_location(response.headers_mut(), &id);
    }
    if written.is_late() {
        response.headers_mut().insert(IGNORED, HeaderValue::from_static("true"));
    }
    Ok(response)
}

fn read(body: &[u8]) -> Result<NewHeartbeat, ApiError> {
    let json_fields = JsonFields::read(if body.is_empty() { b"{}" } else { body })?;
    json_fields.refuse_unknown(NewHeartbeat::NAMES)?;
    NewHeartbeat::read(&json_fields)
}
