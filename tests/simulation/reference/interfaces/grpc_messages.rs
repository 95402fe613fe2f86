//! Operations and results as protobuf messages.

use serde_json::Value;

use crate::reference::request::{
    Action, COUNTER, Condition, Content, Expiry, Id, Move, Object, Operation, Received, Reply,
};
use nomad_core::world::Position;
use nomad_proto::{
    groupstorage::{
        self as storage, batch_operation::Operation as InBatch, pipeline_operation::Spatial,
        transaction_operation::Operation as InTransaction,
        write_if_request::Operation as InWriteIf,
    },
    models, spatial,
};

fn position(at: Position) -> models::Position {
    models::Position { x: at.x, y: at.y, z: None }
}

fn version(condition: &Condition) -> String {
    if let Condition::Version(version) = condition { version.clone() } else { String::new() }
}

/// `action` is a put.
pub fn object(id: &Id, action: &Action) -> models::GameObjectGrpc {
    let Action::Put { content, position: at, condition } = action else { unreachable!() };
    models::GameObjectGrpc {
        id: id.0.clone(),
        value: content.bytes().into(),
        ttl: content.expiry.ttl() as i64,
        position: at.map(position),
        version: version(condition),
        ..Default::default()
    }
}

pub fn get(id: &Id) -> storage::GetObjectRequest {
    storage::GetObjectRequest { id: id.0.clone() }
}

pub fn delete(id: &Id, condition: &Condition) -> storage::DeleteObjectRequest {
    storage::DeleteObjectRequest { id: id.0.clone(), version: version(condition) }
}

pub fn patch(id: &Id, patch: &Value) -> storage::PatchRequest {
    storage::PatchRequest { id: id.0.clone(), patch: patch.to_string(), ..Default::default() }
}

pub fn touch(id: &Id, expiry: Expiry) -> storage::TouchRequest {
    storage::TouchRequest { id: id.0.clone(), ttl: Some(expiry.ttl() as i64), ..Default::default() }
}

pub fn increment(id: &Id, by: i64) -> storage::IncrementRequest {
    storage::IncrementRequest {
        id: id.0.clone(),
        by: Some(by),
        pointer: format!("/{COUNTER}"),
        min: Some(0),
        ..Default::default()
    }
}

pub fn set_position(id: &Id, report: &Move) -> spatial::SetPositionRequest {
    spatial::SetPositionRequest {
        id: id.0.clone(),
        position: report.to.map(position),
        upsert: report.is_upsert,
        recorded_at: report.recorded_ms.unwrap_or(0),
        patch: report.patch.as_ref().map(Value::to_string).unwrap_or_default().into(),
        ttl: report.expiry.map(|expiry| expiry.ttl() as i64),
        ..Default::default()
    }
}

pub fn heartbeat(id: &Id, report: &Move) -> storage::HeartbeatRequest {
    let spatial::SetPositionRequest { id, recorded_at, upsert, ttl, .. } = set_position(id, report);
    let patch = report.patch.as_ref().map(Value::to_string).unwrap_or_default();
    storage::HeartbeatRequest { id, recorded_at, patch, upsert, ttl }
}

/// All operations are moves with the same `upsert`.
pub fn position_batch(operations: &[Operation]) -> spatial::PositionBatch {
    let encode = |Operation { id, action, .. }: &Operation| spatial::Move {
        id: id.0.clone(),
        position: action.as_move().unwrap().to.map(position),
        recorded_at: action.recorded_ms().unwrap_or(0),
        ..Default::default()
    };
    spatial::PositionBatch {
        seq: 1,
        moves: operations.iter().map(encode).collect(),
        upsert: operations[0].action.as_move().unwrap().is_upsert,
        ..Default::default()
    }
}

/// Returns `None` for an operation without a filter.
pub fn write_if(operation: &Operation) -> Option<storage::WriteIfRequest> {
    let condition = operation.filter?.text();
    let operation = match without_filter(operation) {
        InBatch::Delete(delete) => InWriteIf::Delete(delete),
        InBatch::Patch(patch) => InWriteIf::Patch(patch),
        InBatch::Increment(increment) => InWriteIf::Increment(increment),
        InBatch::Touch(touch) => InWriteIf::Touch(touch),
        _ => unreachable!("only a transaction has another operation with a filter"),
    };
    Some(storage::WriteIfRequest { condition, operation: Some(operation), near: None })
}

pub fn batch_operation(operation: &Operation) -> storage::BatchOperation {
    let encoded = write_if(operation).map_or_else(|| without_filter(operation), InBatch::WriteIf);
    storage::BatchOperation { operation: Some(encoded) }
}

fn without_filter(Operation { id, action, .. }: &Operation) -> InBatch {
    match action {
        Action::Get => InBatch::Get(get(id)),
        Action::Put { condition, .. } => InBatch::Put(storage::BatchPut {
            object: Some(object(id, action)),
            create: *condition == Condition::Absent,
        }),
        Action::Delete { condition } => InBatch::Delete(delete(id, condition)),
        Action::Patch(members) => InBatch::Patch(patch(id, members)),
        Action::Increment(by) => InBatch::Increment(increment(id, *by)),
        Action::Touch(expiry) => InBatch::Touch(touch(id, *expiry)),
        Action::Move(report) if report.is_heartbeat => InBatch::Heartbeat(heartbeat(id, report)),
        Action::Move(report) => InBatch::Move(set_position(id, report)),
    }
}

pub fn transaction_operation(operation: &Operation) -> storage::TransactionOperation {
    let encoded = match without_filter(operation) {
        InBatch::Get(get) => {
            InTransaction::Get(storage::TransactionRead { id: get.id, version: String::new() })
        }
        InBatch::Put(put) => InTransaction::Put(put),
        InBatch::Delete(delete) => InTransaction::Delete(delete),
        InBatch::Patch(patch) => InTransaction::Patch(patch),
        InBatch::Increment(increment) => InTransaction::Increment(increment),
        InBatch::Touch(touch) => InTransaction::Touch(touch),
        InBatch::WriteIf(_) => unreachable!("the filter is left out"),
        InBatch::Move(_) | InBatch::Heartbeat(_) => unreachable!("a transaction has no moves"),
    };
    let inner = storage::TransactionOperation {
        operation: Some(encoded),
        must_exist: *operation.action.condition() == Condition::Present,
        must_not_exist: false,
    };
    let Some(filter) = operation.filter else { return inner };
    let conditional = storage::ConditionalOperation {
        condition: filter.text(),
        operation: Some(inner.into()),
        near: None,
    };
    storage::TransactionOperation {
        operation: Some(InTransaction::Conditional(conditional.into())),
        ..Default::default()
    }
}

pub fn pipeline_operation(
    tag: u64,
    operation: &Operation,
    first_key: Option<u128>,
) -> storage::PipelineOperation {
    let report = operation.action.as_move().filter(|report| !report.is_heartbeat);
    let key = first_key.map(|first| format!("{:032x}", first + u128::from(tag)));
    storage::PipelineOperation {
        tag,
        operation: report.is_none().then(|| batch_operation(operation)),
        spatial: report.map(|report| Spatial::Move(set_position(&operation.id, report))),
        request_id: key.unwrap_or_default(),
        ..Default::default()
    }
}

pub fn read_object(object: &models::GameObjectGrpc) -> Object {
    Object {
        content: Content::decode(&object.value, object.ttl as u64),
        position: object.position.as_ref().map(|at| Position { x: at.x, y: at.y }),
    }
}

pub fn read_result(result: storage::BatchResult) -> Received {
    let reply = Reply {
        status: result.status as u16,
        is_ignored: result.ignored,
        number: result.number,
        object: result.object.as_ref().map(read_object),
    };
    Received { error: result.detail, ..Received::new(reply, &result.version) }
}
