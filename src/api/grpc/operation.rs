//! The protobuf form of an operation: alone, or in a batch, a pipeline or a transaction.

use super::object;
use crate::{
    batch::{self, BatchItem, WriteItem},
    edit::{self, EditRequest},
    error::ApiError,
    transaction::{self, TransactionItem},
};
use nomad_core::{
    model::{change::Condition, edit::ValueEdit},
    transaction::Operation,
};
use nomad_proto::groupstorage::{
    BatchPut, DeleteObjectRequest, IncrementRequest, PatchRequest, TouchRequest,
    TransactionOperation, TransactionRead, batch_operation::Operation as InBatch,
    transaction_operation::Operation as InTransaction,
};
use nomad_service::BatchOperation;

pub(super) fn decode_operation(operation: InBatch) -> Result<BatchItem, ApiError> {
    let write = match operation {
        InBatch::Get(get) => return Ok((object::id("id", &get.id)?, BatchOperation::Get)),
        InBatch::Put(request) => decode_put(request),
        InBatch::Delete(request) => decode_delete(&request),
        InBatch::Increment(request) => decode_increment(request)?.into_change(),
        InBatch::Patch(request) => decode_patch(request)?.into_change(),
        InBatch::Touch(request) => decode_touch(&request)?.into_change(),
    };
    write.map(batch::write)
}

pub(super) fn decode_in_transaction(
    operation: TransactionOperation,
) -> Result<TransactionItem, ApiError> {
    use transaction::write;
    let TransactionOperation { operation, must_exist, must_not_exist } = operation;
    let item = match operation {
        Some(InTransaction::Get(get)) => decode_read(&get, Operation::Get)?,
        Some(InTransaction::Check(check)) => decode_read(&check, Operation::Check)?,
        Some(InTransaction::Put(request)) => write(decode_put(request)?),
        Some(InTransaction::Delete(request)) => write(decode_delete(&request)?),
        Some(InTransaction::Increment(request)) => write(decode_increment(request)?.into_change()?),
        Some(InTransaction::Patch(request)) => write(decode_patch(request)?.into_change()?),
        Some(InTransaction::Touch(request)) => write(decode_touch(&request)?.into_change()?),
        None => {
            let detail = "it is empty; set get, check, put, delete, increment, patch or touch";
            return Err(ApiError::invalid("operations", detail));
        }
    };
    transaction::with_existence(item, must_exist, must_not_exist)
}

fn decode_put(BatchPut { object, create }: BatchPut) -> Result<WriteItem, ApiError> {
    let object::GrpcObject { id, content, version } = object::decode(object)?;
    let version = object::version(&version).map_err(object::qualify_field)?;
    batch::put(id, content, version, create)
}

fn decode_delete(request: &DeleteObjectRequest) -> Result<WriteItem, ApiError> {
    let version = object::version(&request.version)?;
    Ok(batch::delete(object::id("id", &request.id)?, version))
}

fn decode_read(
    read: &TransactionRead,
    operation: fn(Condition) -> Operation,
) -> Result<TransactionItem, ApiError> {
    let condition = transaction::version_condition(object::version(&read.version)?);
    Ok((object::id("id", &read.id)?, operation(condition)))
}

pub(super) fn decode_increment(request: IncrementRequest) -> Result<EditRequest, ApiError> {
    let IncrementRequest { id, by, pointer, min, max, must_exist, version, ttl } = request;
    let value = edit::increment(by, Some(pointer).filter(|text| !text.is_empty()), min, max);
    Ok(EditRequest { must_exist, ..decode_edit(&id, value, &version, ttl)? })
}

pub(super) fn decode_patch(request: PatchRequest) -> Result<EditRequest, ApiError> {
    decode_edit(&request.id, ValueEdit::Patch(request.patch.into()), &request.version, request.ttl)
}

pub(super) fn decode_touch(request: &TouchRequest) -> Result<EditRequest, ApiError> {
    decode_edit(&request.id, ValueEdit::Keep, &request.version, request.ttl)
}

fn decode_edit(
    id: &str,
    value: ValueEdit,
    version: &str,
    ttl: Option<i64>,
) -> Result<EditRequest, ApiError> {
    let ttl = ttl.map(|secs| object::seconds("ttl", secs)).transpose()?;
    let ttl = ttl.map(|at| at.map_or(0, |at| at.0));
    let (id, version) = (object::id("id", id)?, object::version(version)?);
    Ok(EditRequest { id, value, ttl, version, must_exist: false })
}
