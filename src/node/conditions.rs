//! The client API for writes that have a filter as their condition.

use bytes::Bytes;

use crate::{Node, WriteReceipt};
use nomad_core::{
    filter::Filter,
    model::{
        change::{Condition, Written},
        edit::{Increment, ValueEdit},
        time::Expiry,
    },
    write::{ExpiryChange, Write},
};
use nomad_service::{ServiceError, WriteOptions};

/// These writes apply only if the object exists and its value matches `filter`. Otherwise they fail with
/// [`ErrorKind::Unmet`](nomad_service::ErrorKind::Unmet). Unlike a version, a filter is not invalidated by changes of other
/// members. They are always safe.
impl Node {
    /// Like [`patch`](Self::patch), with a filter.
    pub async fn patch_if(
        &self,
        id: &str,
        filter: Filter,
        patch: impl Into<Bytes>,
        options: WriteOptions,
    ) -> Result<WriteReceipt, ServiceError> {
        Ok(self.edit("patch", id, ValueEdit::Patch(patch.into()), Some(filter), &options).await?.1)
    }

    /// Like [`increment`](Self::increment), with a filter.
    pub async fn increment_if(
        &self,
        id: &str,
        filter: Filter,
        increment: Increment,
        options: WriteOptions,
    ) -> Result<(i64, WriteReceipt), ServiceError> {
        match self
            .edit("increment", id, ValueEdit::Increment(increment), Some(filter), &options)
            .await?
        {
            (Written::Incremented { number, .. }, receipt) => Ok((number, receipt)),
            _ => unreachable!("an increment that succeeds has a number"),
        }
    }

    /// Like [`touch`](Self::touch), with a filter.
    pub async fn touch_if(
        &self,
        id: &str,
        filter: Filter,
        expires_at: Option<Expiry>,
        options: WriteOptions,
    ) -> Result<WriteReceipt, ServiceError> {
        let condition = options.condition.unwrap_or(Condition::Any);
        let touch = Write::edit(ValueEdit::Keep, ExpiryChange::to(expires_at), condition);
        Ok(self.write("touch", id, touch.requiring(filter.into()), &options).await?.1)
    }

    /// Like [`delete`](Self::delete), with a filter.
    pub async fn delete_if(
        &self,
        id: &str,
        filter: Filter,
        options: WriteOptions,
    ) -> Result<WriteReceipt, ServiceError> {
        let delete = Write::delete(options.condition.unwrap_or(Condition::Any));
        Ok(self.write("delete", id, delete.requiring(filter.into()), &options).await?.1)
    }
}
