//! The client API for edits, which an object's home computes in one round.

use bytes::Bytes;

use crate::{Node, Transaction, WriteReceipt};
use nomad_core::{
    filter::Filter,
    model::{
        change::{Condition, Written},
        edit::{Increment, ValueEdit},
        time::Expiry,
    },
    write::{ExpiryChange, Requirements, Write},
};
use nomad_service::{ServiceError, WriteOptions};

/// Edits are always safe. Of their options, only the conditions, the expiry and the timeout apply.
/// Without an expiry there, the object retains its own.
impl Node {
    /// Adds to an integer, and returns the result. A missing object or member counts as 0.
    ///
    /// # Errors
    /// [`ErrorKind::Unmet`](nomad_service::ErrorKind::Unmet) if the value is no integer, or the result
    /// would be out of range.
    pub async fn increment(
        &self,
        id: &str,
        increment: Increment,
        options: WriteOptions,
    ) -> Result<(i64, WriteReceipt), ServiceError> {
        match self.edit("increment", id, ValueEdit::Increment(increment), None, &options).await? {
            (Written::Incremented { number, .. }, receipt) => Ok((number, receipt)),
            _ => unreachable!("an increment that succeeds has a number"),
        }
    }

    /// Applies a JSON merge patch (RFC 7396) to an existing object.
    ///
    /// # Errors
    /// [`ErrorKind::Unmet`](nomad_service::ErrorKind::Unmet) if the value is not JSON.
    pub async fn patch(
        &self,
        id: &str,
        patch: impl Into<Bytes>,
        options: WriteOptions,
    ) -> Result<WriteReceipt, ServiceError> {
        Ok(self.edit("patch", id, ValueEdit::Patch(patch.into()), None, &options).await?.1)
    }

    /// Gives an existing object a new expiry; `None` means never.
    pub async fn touch(
        &self,
        id: &str,
        expires_at: Option<Expiry>,
        options: WriteOptions,
    ) -> Result<WriteReceipt, ServiceError> {
        let condition = options.condition.unwrap_or(Condition::Any);
        let touch = Write::edit(ValueEdit::Keep, ExpiryChange::to(expires_at), condition);
        Ok(self.write("touch", id, touch, &options).await?.1)
    }

    pub(super) async fn edit(
        &self,
        kind: &'static str,
        id: &str,
        value: ValueEdit,
        filter: Option<Filter>,
        options: &WriteOptions,
    ) -> Result<(Written, WriteReceipt), ServiceError> {
        let condition = options.condition.unwrap_or(Condition::Any);
        let expiry = options.expires_at.map_or(ExpiryChange::Keep, ExpiryChange::Set);
        self.write(
            kind,
            id,
            Write::edit(value, expiry, condition).requiring(Requirements { filter, near: None }),
            options,
        )
        .await
    }
}

impl Transaction {
    /// Adds to an integer. A missing object or member counts as 0.
    pub fn increment(self, id: &str, increment: Increment) -> Self {
        self.edit(id, ValueEdit::Increment(increment), ExpiryChange::Keep)
    }

    /// Applies a JSON merge patch (RFC 7396) to an existing object.
    pub fn patch(self, id: &str, patch: impl Into<Bytes>) -> Self {
        self.edit(id, ValueEdit::Patch(patch.into()), ExpiryChange::Keep)
    }

    /// Gives an existing object a new expiry; `None` means never.
    pub fn touch(self, id: &str, expires_at: Option<Expiry>) -> Self {
        self.edit(id, ValueEdit::Keep, ExpiryChange::to(expires_at))
    }

    fn edit(self, id: &str, value: ValueEdit, expiry: ExpiryChange) -> Self {
        self.push(id, Write::edit(value, expiry, Condition::Any).into())
    }
}
