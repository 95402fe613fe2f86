//! Increments, merge patches and touches: the rules that REST, gRPC and batches share.

use super::{batch::Item, error::ApiError};
use nomad_core::{
    group::StorageMode,
    model::{
        change::Condition,
        edit::{Increment, ValueEdit},
        object::{ObjectId, Version},
    },
    write::{ExpiryChange, Requirements, Write},
};

/// An edit whose condition and expiry are fields of a message.
#[derive(Debug)]
pub struct EditRequest {
    pub id: ObjectId,
    pub value: ValueEdit,
    /// The new expiry in Unix seconds; 0 removes it, `None` retains it.
    pub ttl: Option<u64>,
    pub version: Option<Version>,
    /// Whether an increment may not create the object.
    pub must_exist: bool,
    pub required: Requirements,
}

impl EditRequest {
    /// # Errors
    /// The edit is a touch without an expiry.
    pub fn into_item(self) -> Result<Item, ApiError> {
        let Self { id, value, ttl, version, must_exist, required } = self;
        if value == ValueEdit::Keep && ttl.is_none() {
            let detail = "a touch needs ttl: the new expiry in Unix seconds, or 0 for none";
            return Err(ApiError::invalid("ttl", detail));
        }
        let condition = match version {
            Some(version) => Condition::Version(version),
            None if must_exist => Condition::Present,
            None => Condition::Any,
        };
        Ok((
            id,
            Write::edit(value, ExpiryChange::from_secs(ttl), condition).requiring(required).into(),
        ))
    }
}

/// Builds an increment; `by` defaults to 1.
pub fn increment(
    by: Option<i64>,
    pointer: Option<String>,
    min: Option<i64>,
    max: Option<i64>,
    clamp: bool,
) -> ValueEdit {
    let mut increment = Increment::by(by.unwrap_or(1));
    (increment.pointer, increment.min, increment.max) = (pointer, min, max);
    increment.clamp = clamp;
    ValueEdit::Increment(increment)
}

/// Refuses the mode `fast` for a single edit.
pub fn check_mode(mode: Option<StorageMode>) -> Result<(), ApiError> {
    if mode != Some(StorageMode::Fast) {
        return Ok(());
    }
    let detail = "the mode is fast, but an increment, a patch or a touch is always safe; \
                  give safe, or no mode";
    Err(ApiError::invalid("nomad-mode", detail))
}
