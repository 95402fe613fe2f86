//! The protobuf form of an operation: alone, or in a batch, a pipeline or a transaction.

use super::object;
use crate::{
    batch::{self, Item},
    edit::{self, EditRequest},
    error::ApiError,
    filter, moves, transaction,
};
use nomad_core::{
    model::{
        change::Condition,
        edit::ValueEdit,
        moves::Report,
        near::{Anchor, Near},
    },
    transaction::TransactionError,
    world::Position,
    write::{ExpiryChange, Op, Requirements, Write},
};
use nomad_proto::{
    groupstorage::{
        self as proto, BatchPut, ConditionalOperation, DeleteObjectRequest, HeartbeatRequest,
        IncrementRequest, PatchRequest, TouchRequest, TransactionOperation, TransactionRead,
        WriteIfRequest, batch_operation::Operation as InBatch,
        transaction_operation::Operation as InTransaction,
        write_if_request::Operation as InWriteIf,
    },
    spatial::SetPositionRequest,
};

pub(super) fn decode_operation(operation: InBatch) -> Result<Item, ApiError> {
    match operation {
        InBatch::Get(get) => Ok((object::id("id", &get.id)?, Op::Get(Condition::Any))),
        InBatch::Put(request) => decode_put(request),
        InBatch::Delete(request) => decode_delete(&request),
        InBatch::Increment(request) => decode_increment(request)?.into_item(),
        InBatch::Patch(request) => decode_patch(request)?.into_item(),
        InBatch::Touch(request) => decode_touch(&request)?.into_item(),
        InBatch::Heartbeat(request) => decode_heartbeat(request),
        InBatch::WriteIf(request) => decode_write_if(request),
        InBatch::Move(request) => {
            Ok((object::id("id", &request.id)?, decode_move(request)?.into()))
        }
    }
}

/// Decodes a move, apart from its id. It removes the position if it has none.
pub(super) fn decode_move(request: SetPositionRequest) -> Result<Write, ApiError> {
    let SetPositionRequest { id: _, position, detail, upsert, recorded_at, patch, ttl } = request;
    let (spot, recorded_at) = (object::spot(position, &detail)?, moves::recorded_at(recorded_at));
    if spot.is_none() && (upsert || recorded_at.is_some()) {
        let field = if recorded_at.is_some() { "recordedAt" } else { "upsert" };
        return Err(ApiError::invalid("position", format!("{field} needs a position; set one")));
    }
    let report = spot.map(|spot| Report { spot, recorded_at });
    let patch = (!patch.is_empty()).then_some(patch);
    Ok(Write::move_to(report, patch, ExpiryChange::from_secs(decode_ttl(ttl)?), upsert))
}

pub(super) fn decode_heartbeat(request: HeartbeatRequest) -> Result<Item, ApiError> {
    let HeartbeatRequest { id, recorded_at, patch, upsert, ttl } = request;
    let patch = (!patch.is_empty()).then(|| patch.into());
    let expiry = ExpiryChange::from_secs(decode_ttl(ttl)?);
    let write = Write::heartbeat(moves::recorded_at(recorded_at), patch, expiry, upsert);
    Ok((object::id("id", &id)?, write.into()))
}

pub(super) fn decode_write_if(
    WriteIfRequest { condition, operation, near }: WriteIfRequest,
) -> Result<Item, ApiError> {
    let item = match operation {
        Some(InWriteIf::Delete(request)) => decode_delete(&request)?,
        Some(InWriteIf::Increment(request)) => decode_increment(request)?.into_item()?,
        Some(InWriteIf::Patch(request)) => decode_patch(request)?.into_item()?,
        Some(InWriteIf::Touch(request)) => decode_touch(&request)?.into_item()?,
        None => {
            let detail = "writeIf has no operation; set delete, increment, patch or touch";
            return Err(ApiError::invalid("operation", detail));
        }
    };
    Ok(batch::requiring(item, decode_requirements(&condition, near)?))
}

fn decode_requirements(
    condition: &str,
    near: Option<proto::Near>,
) -> Result<Requirements, ApiError> {
    let Some(proto::Near { anchor, distance }) = near else {
        return Ok(filter::value_condition("condition", condition)?.into());
    };
    let anchor = match anchor {
        Some(proto::near::Anchor::Id(id)) => Anchor::Object(object::id("near.id", &id)?),
        Some(proto::near::Anchor::Point(at)) => Anchor::Point(Position { x: at.x, y: at.y }),
        None => return Err(ApiError::invalid("near", "near has no anchor; set id or point")),
    };
    Ok(Requirements {
        filter: filter::parse("condition", condition)?,
        ..Near { anchor, distance }.into()
    })
}

fn decode_conditional(
    ConditionalOperation { condition, operation, near }: ConditionalOperation,
) -> Result<Item, ApiError> {
    let operation = operation.map(|it| *it).unwrap_or_default();
    if matches!(operation.operation, Some(InTransaction::Conditional(_))) {
        let detail = "a conditional operation has another one; join the conditions with AND";
        return Err(ApiError::invalid("conditional", detail));
    }
    if matches!(operation.operation, Some(InTransaction::Move(_))) {
        return Err(transaction::refusal(TransactionError::Move));
    }
    let required = decode_requirements(&condition, near)?;
    Ok(batch::requiring(decode_in_transaction(operation)?, required))
}

fn decode_ttl(ttl: Option<i64>) -> Result<Option<u64>, ApiError> {
    let ttl = ttl.map(|secs| object::seconds("ttl", secs)).transpose()?;
    Ok(ttl.map(|at| at.map_or(0, |at| at.0)))
}

pub(super) fn decode_in_transaction(operation: TransactionOperation) -> Result<Item, ApiError> {
    let TransactionOperation { operation, must_exist, must_not_exist } = operation;
    let item = match operation {
        Some(InTransaction::Get(get)) => decode_read(&get, Op::Get)?,
        Some(InTransaction::Check(check)) => decode_read(&check, Op::Check)?,
        Some(InTransaction::Conditional(conditional)) => decode_conditional(*conditional)?,
        Some(InTransaction::Put(request)) => decode_put(request)?,
        Some(InTransaction::Delete(request)) => decode_delete(&request)?,
        Some(InTransaction::Increment(request)) => decode_increment(request)?.into_item()?,
        Some(InTransaction::Patch(request)) => decode_patch(request)?.into_item()?,
        Some(InTransaction::Touch(request)) => decode_touch(&request)?.into_item()?,
        Some(InTransaction::Move(request)) => decode_operation(InBatch::Move(request))?,
        None => {
            let detail =
                "it is empty; set get, check, put, delete, increment, patch, touch or move";
            return Err(ApiError::invalid("operations", detail));
        }
    };
    transaction::with_existence(item, must_exist, must_not_exist)
}

fn decode_put(BatchPut { object, create }: BatchPut) -> Result<Item, ApiError> {
    let object::GrpcObject { id, content, version } = object::decode(object)?;
    let version = object::version(&version).map_err(object::qualify_field)?;
    batch::put(id, content, version, create)
}

fn decode_delete(request: &DeleteObjectRequest) -> Result<Item, ApiError> {
    let version = object::version(&request.version)?;
    Ok(batch::delete(object::id("id", &request.id)?, version))
}

fn decode_read(read: &TransactionRead, operation: fn(Condition) -> Op) -> Result<Item, ApiError> {
    let condition = transaction::version_condition(object::version(&read.version)?);
    Ok((object::id("id", &read.id)?, operation(condition)))
}

pub(super) fn decode_increment(request: IncrementRequest) -> Result<EditRequest, ApiError> {
    let IncrementRequest { id, by, pointer, min, max, must_exist, version, ttl, clamp } = request;
    let value = edit::increment(by, Some(pointer).filter(|text| !text.is_empty()), min, max, clamp);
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
    let ttl = decode_ttl(ttl)?;
    let (id, version) = (object::id("id", id)?, object::version(version)?);
    Ok(EditRequest {
        id,
        value,
        ttl,
        version,
        must_exist: false,
        required: Requirements::default(),
    })
}
