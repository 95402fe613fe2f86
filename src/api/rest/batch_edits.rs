//! The operations `increment`, `patch` and `touch` of a batch or a transaction. They refuse unknown
//! members, since a misspelt bound or condition must not be ignored. `more` names the members that
//! the caller parses itself.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::{
    batch::{read_id, read_version},
    edits::read_increment,
    json::Members,
};
use crate::{
    batch::{self, BatchItem},
    edit::EditRequest,
    error::ApiError,
};
use nomad_core::model::edit::ValueEdit;

pub fn increment(members: &Members<'_>, more: &[&'static str]) -> Result<BatchItem, ApiError> {
    let known = ["id", "by", "pointer", "min", "max", "mustExist", "version", "ttl"];
    members.refuse_unknown(&[&known, more].concat())?;
    item(members, read_increment(members)?)
}

/// Takes the operation's text, so that the patch retains its exact numbers.
pub fn patch(operation: &RawValue, more: &[&'static str]) -> Result<BatchItem, ApiError> {
    let members = Members::read(operation.get().as_bytes())?;
    members.refuse_unknown(&[&["id", "patch", "version", "ttl"], more].concat())?;
    let texts: BTreeMap<String, &RawValue> =
        serde_json::from_str(operation.get()).unwrap_or_default();
    let patch = texts.get("patch").ok_or_else(|| {
        ApiError::invalid("patch", "patch is missing; give a JSON merge patch, such as {\"hp\":9}")
    })?;
    item(&members, ValueEdit::Patch(Bytes::copy_from_slice(patch.get().as_bytes())))
}

pub fn touch(members: &Members<'_>, more: &[&'static str]) -> Result<BatchItem, ApiError> {
    members.refuse_unknown(&[&["id", "version", "ttl"], more].concat())?;
    item(members, ValueEdit::Keep)
}

fn item(members: &Members<'_>, value: ValueEdit) -> Result<BatchItem, ApiError> {
    batch::edit(EditRequest {
        id: read_id(members)?,
        value,
        ttl: members.integer("ttl")?.map(|_| members.unsigned("ttl")).transpose()?,
        version: read_version(members)?,
        must_exist: members.flag("mustExist")?.unwrap_or_default(),
    })
}

/// An increment in a batch. Its integers may also be given as strings of digits.
#[derive(ToSchema)]
#[schema(rename_all = "camelCase")]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub struct BatchIncrement {
    /// The object's id.
    #[schema(min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$")]
    id: String,
    /// The amount to add, which may be negative; default 1.
    by: Option<i64>,
    /// A JSON Pointer (RFC 6901) to the member to change; absent = the whole value.
    pointer: Option<String>,
    /// Refuse a result below this.
    min: Option<i64>,
    /// Refuse a result above this.
    max: Option<i64>,
    /// Do not create the object; default false.
    must_exist: Option<bool>,
    /// Change only this version.
    #[schema(nullable, pattern = "^([0-9a-f]{16}-[0-9a-f]{16})?$")]
    version: Option<String>,
    /// The new expiry time, in Unix seconds; 0 = never, absent = unchanged.
    ttl: Option<u64>,
}

/// A merge patch in a batch.
#[derive(ToSchema)]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub struct BatchPatch {
    /// The object's id.
    #[schema(min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$")]
    id: String,
    /// The JSON merge patch (RFC 7396) itself, not in base64.
    patch: serde_json::Value,
    /// Change only this version.
    #[schema(nullable, pattern = "^([0-9a-f]{16}-[0-9a-f]{16})?$")]
    version: Option<String>,
    /// The new expiry time, in Unix seconds; 0 = never, absent = unchanged.
    ttl: Option<u64>,
}

/// A touch in a batch.
#[derive(ToSchema)]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub struct BatchTouch {
    /// The object's id.
    #[schema(min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$")]
    id: String,
    /// The new expiry time, in Unix seconds; 0 = never.
    ttl: u64,
    /// Change only this version.
    #[schema(nullable, pattern = "^([0-9a-f]{16}-[0-9a-f]{16})?$")]
    version: Option<String>,
}
