//! The operations `increment`, `patch` and `touch` of a batch or a transaction. They refuse unknown
//! members, since a misspelt bound or condition must not be ignored. `more` names the members that
//! the caller parses itself.

use std::{collections::BTreeMap, ops::Deref};

use bytes::Bytes;
use serde_json::value::RawValue;

use super::{fields::members, json::Members};
use crate::{
    batch::{self, BatchItem},
    edit::{self, EditRequest},
    error::ApiError,
};
use nomad_core::model::{
    edit::ValueEdit,
    object::{ObjectId, Version},
};

pub fn increment(members: &Members<'_>, more: &[&'static str]) -> Result<BatchItem, ApiError> {
    members.refuse_unknown(&[BatchIncrement::NAMES, more].concat())?;
    let BatchIncrement { id, by, pointer, min, max, must_exist, version, ttl } =
        BatchIncrement::read(members)?;
    let (value, must_exist) = (edit::increment(by, pointer, min, max), must_exist == Some(true));
    batch::edit(EditRequest { id, value, ttl, version, must_exist })
}

pub fn patch(text: &RawValue, more: &[&'static str]) -> Result<BatchItem, ApiError> {
    let members = PatchMembers { members: Members::read(text.get().as_bytes())?, text };
    members.refuse_unknown(&[BatchPatch::NAMES, more].concat())?;
    let BatchPatch { id, patch, version, ttl } = BatchPatch::read(&members)?;
    batch::edit(EditRequest { id, value: ValueEdit::Patch(patch), ttl, version, must_exist: false })
}

pub fn touch(members: &Members<'_>, more: &[&'static str]) -> Result<BatchItem, ApiError> {
    members.refuse_unknown(&[BatchTouch::NAMES, more].concat())?;
    let BatchTouch { id, ttl, version } = BatchTouch::read(members)?;
    batch::edit(EditRequest { id, value: ValueEdit::Keep, ttl, version, must_exist: false })
}

impl Members<'_> {
    /// Unlike in an object, 0 differs from absent.
    fn expiry(&self, name: &'static str) -> Result<Option<u64>, ApiError> {
        self.integer(name)?.map(|_| self.unsigned(name)).transpose()
    }
}

/// An operation with its text, so that the patch retains its exact numbers.
pub struct PatchMembers<'a> {
    members: Members<'a>,
    text: &'a RawValue,
}

impl<'a> Deref for PatchMembers<'a> {
    type Target = Members<'a>;

    fn deref(&self) -> &Members<'a> {
        &self.members
    }
}

impl PatchMembers<'_> {
    fn patch(&self, name: &'static str) -> Result<Bytes, ApiError> {
        let texts: BTreeMap<String, &RawValue> =
            serde_json::from_str(self.text.get()).unwrap_or_default();
        let patch = texts.get(name).ok_or_else(|| {
            ApiError::invalid(name, "patch is missing; give a JSON merge patch, such as {\"hp\":9}")
        })?;
        Ok(Bytes::copy_from_slice(patch.get().as_bytes()))
    }
}

members! {
    /// An increment in a batch. Its integers may also be given as strings of digits.
    pub struct BatchIncrement {
        /// The object's id.
        #[schema(value_type = String, min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$")]
        "id" => id: ObjectId = id,
        /// The amount to add, which may be negative; default 1.
        "by" => by: Option<i64> = signed,
        /// A JSON Pointer (RFC 6901) to the member to change; absent = the whole value.
        "pointer" => pointer: Option<String> = string,
        /// Refuse a result below this.
        "min" => min: Option<i64> = signed,
        /// Refuse a result above this.
        "max" => max: Option<i64> = signed,
        /// Do not create the object; default false.
        "mustExist" => must_exist: Option<bool> = flag,
        /// Change only this version.
        #[schema(value_type = Option<String>, nullable, pattern = "^([0-9a-f]{16}-[0-9a-f]{16})?$")]
        "version" => version: Option<Version> = version,
        /// The new expiry time, in Unix seconds; 0 = never, absent = unchanged.
        "ttl" => ttl: Option<u64> = expiry,
    }
}

members! {
    /// A merge patch in a batch.
    pub struct BatchPatch from PatchMembers<'_> {
        /// The object's id.
        #[schema(value_type = String, min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$")]
        "id" => id: ObjectId = id,
        /// The JSON merge patch (RFC 7396) itself, not in base64.
        #[schema(value_type = serde_json::Value)]
        "patch" => patch: Bytes = patch,
        /// Change only this version.
        #[schema(value_type = Option<String>, nullable, pattern = "^([0-9a-f]{16}-[0-9a-f]{16})?$")]
        "version" => version: Option<Version> = version,
        /// The new expiry time, in Unix seconds; 0 = never, absent = unchanged.
        "ttl" => ttl: Option<u64> = expiry,
    }
}

members! {
    /// A touch in a batch.
    pub struct BatchTouch {
        /// The object's id.
        #[schema(value_type = String, min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$")]
        "id" => id: ObjectId = id,
        /// The new expiry time, in Unix seconds; 0 = never.
        #[schema(value_type = u64)]
        "ttl" => ttl: Option<u64> = expiry,
        /// Change only this version.
        #[schema(value_type = Option<String>, nullable, pattern = "^([0-9a-f]{16}-[0-9a-f]{16})?$")]
        "version" => version: Option<Version> = version,
    }
}
