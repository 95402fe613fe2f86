//! Endpoints that change an object at its home, without the client sending its value: increment,
//! merge patch and touch.

use http::{StatusCode, header};
use serde::Serialize;

use super::{object_json::AsText, resource::written_response};
#[cfg(test)]
use crate::request_id::KeyHeaders;
#[cfg(test)]
use crate::rest::parsing::common::{ExpiryHeaders, IdPath, IfMatch, IfNoneMatch};
use crate::{
    backend::Call,
    edit,
    error::ApiError,
    rest::{
        parsing::{fields::json_fields, json::JsonFields},
        protocol::{body, preconditions::Preconditions},
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::{
    model::{change::Written, edit::ValueEdit, object::Version},
    write::{ExpiryChange, Write},
};

json_fields! {
    /// An increment. Its integers have 64 bits, and may also be given as strings of digits.
    #[cfg_attr(test, schema(example = json!({ "by": -30, "pointer": "/gold", "min": 0 })))]
    pub struct NewIncrement {
        /// The amount to add, which may be negative; default 1.
        "by" => by: Option<i64> = signed,
        /// A JSON Pointer (RFC 6901) to the field to change. If absent, the whole value is a decimal
        /// integer.
        "pointer" => pointer: Option<String> = string,
        /// Refuse a result below this.
        "min" => min: Option<i64> = signed,
        /// Refuse a result above this.
        "max" => max: Option<i64> = signed,
        /// Stop at `min` or `max`, instead of refusing the result; default false.
        "clamp" => clamp: Option<bool> = flag,
    }
}

/// The result of an increment.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Incremented {
    /// The number after this increment.
    number: i64,
    /// The same in decimal, for clients whose JSON numbers have only 53 bits.
    #[cfg_attr(test, schema(value_type = String))]
    number_text: AsText<i64>,
    /// The object's new version.
    #[cfg_attr(test, schema(value_type = String))]
    version: AsText<Version>,
}

/// Adds to an integer: the whole value, or a field of a JSON value.
///
/// A missing object or field starts at 0. On a node that enforces security, the caller needs
/// `read` as well as `write`.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/objects/{id}/increment", operation_id = "incrementObject", tag = "objects",
    params(IdPath, KeyHeaders, IfMatch, IfNoneMatch, crate::rest::protocol::preconditions::IfQuery, crate::rest::parsing::near::NearQuery, ExpiryHeaders),
    request_body(content = Option<NewIncrement>, description = "Without a body, adds 1 to the whole value"),
    responses(
        (status = 200, description = "The number was changed", body = Incremented, headers(("ETag" = String))),
        (status = 201, description = "The object was created", body = Incremented,
         headers(("ETag" = String), ("Location" = String))),
        (status = 400), (status = 409), (status = 412), (status = 413), (status = 415), (status = 422)
    )
))]
pub async fn increment(call: &mut Call, request: &RestRequest) -> RestResult {
    execute(call, request, increment_of(request)?).await
}

fn increment_of(request: &RestRequest) -> Result<ValueEdit, ApiError> {
    let body = request.body()?;
    let json_fields = JsonFields::read(if body.is_empty() { &b"{}"[..] } else { &body[..] })?;
    json_fields.refuse_unknown(NewIncrement::NAMES)?;
    let NewIncrement { by, pointer, min, max, clamp } = NewIncrement::read(&json_fields)?;
    Ok(edit::increment(by, pointer, min, max, clamp == Some(true)))
}

/// Applies a JSON merge patch (RFC 7396) to an object's value.
#[cfg_attr(test, utoipa::path(
    patch, path = "/nomad/v1/objects/{id}", operation_id = "patchObject", tag = "objects",
    params(IdPath, KeyHeaders, IfMatch, IfNoneMatch, crate::rest::protocol::preconditions::IfQuery, crate::rest::parsing::near::NearQuery, ExpiryHeaders),
    request_body(content = serde_json::Value, content_type = "application/merge-patch+json",
                 description = "The fields to set; null removes one", example = json!({ "hp": 9 })),
    responses(
        (status = 204, description = "The value was changed", headers(("ETag" = String))),
        (status = 400), (status = 404), (status = 409), (status = 412), (status = 413), (status = 415), (status = 422)
    )
))]
pub async fn patch(call: &mut Call, request: &RestRequest) -> RestResult {
    let patch = body::merge_patch(request.headers(), request.body())?;
    execute(call, request, ValueEdit::Patch(patch)).await
}

/// Sets or removes an object's expiry, and leaves its value unchanged.
///
/// Needs `Nomad-Ttl` or `Nomad-Expires`. The object gets a new `ETag`.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/objects/{id}/touch", operation_id = "touchObject", tag = "objects",
    params(IdPath, KeyHeaders, IfMatch, IfNoneMatch, crate::rest::protocol::preconditions::IfQuery, crate::rest::parsing::near::NearQuery, ExpiryHeaders),
    responses(
        (status = 204, description = "The expiry was set", headers(("ETag" = String))),
        (status = 400), (status = 404), (status = 412), (status = 422)
    )
))]
pub async fn touch(call: &mut Call, request: &RestRequest) -> RestResult {
    execute(call, request, ValueEdit::Keep).await
}

async fn execute(call: &mut Call, request: &RestRequest, value: ValueEdit) -> RestResult {
    let (id, expiry) = (request.id()?, request.new_expiry()?);
    edit::check_mode(request.storage_mode()?)?;
    if value == ValueEdit::Keep && expiry.is_none() {
        let detail = "a touch needs the header Nomad-Ttl, or Nomad-Expires with a Unix time or 0";
        return Err(ApiError::invalid("nomad-ttl", detail));
    }
    if request.headers().contains_key("nomad-position") {
        let detail = "an increment, a patch or a touch takes no Nomad-Position; \
                      move the object in another request";
        return Err(ApiError::invalid("nomad-position", detail));
    }
    let expected = Preconditions::read(request, matches!(value, ValueEdit::Increment(_)))?;
    let expiry = expiry.map_or(ExpiryChange::Keep, ExpiryChange::to);
    let make = |condition| Write::edit(value.clone(), expiry, condition);
    let written = expected.write(call, &id, None, make).await?;
    let mut response = written_response(&id, written);
    if let Written::Incremented { version, created, number } = written {
        let shown = Incremented { number, number_text: AsText(number), version: AsText(version) };
        *response.status_mut() = if created { StatusCode::CREATED } else { StatusCode::OK };
        *response.body_mut() = response::ok(&shown).into_body();
        response.headers_mut().insert(header::CONTENT_TYPE, response::JSON);
    }
    Ok(response)
}
