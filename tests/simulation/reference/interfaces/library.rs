//! The adapter of the embedded library.

use std::sync::Arc;

use super::Interface;
use crate::reference::request::{
    Action, COUNTER, Condition, Content, Expiry, Mode, Move, Object, Operation, Received, Reply,
    Request, Response, ValueFilter,
};
use nomad_core::{
    filter::Filter,
    model::{
        change::{self, WriteRefusal},
        edit::Increment,
        object::{self, ObjectId, Version},
        position::Spot,
        time,
    },
};
use nomad_node::{MoveReceipt, Node, OperationReceipt, Transaction, WriteReceipt};
use nomad_service::{ErrorKind, ReadOptions, ServiceError, WriteOptions};

pub async fn send(node: Arc<Node>, request: &Request) -> Response {
    let first = &request.operations[0];
    match request.interface {
        Interface::LibraryTransaction => transaction(&node, &request.operations).await,
        Interface::LibraryMoves => moves(&node, request).await,
        Interface::LibraryLiveBatch => live_batch(&node, &request.operations).await,
        _ => {
            let received = match first.filter {
                Some(filter) => write_if(&node, first, parse(filter), request.mode).await,
                None => single(&node, first, request.mode).await,
            };
            Response::Replies(vec![received.unwrap_or_else(|error| failed(&first.action, &error))])
        }
    }
}

async fn single(
    node: &Node,
    Operation { id, action, .. }: &Operation,
    mode: Mode,
) -> Result<Received, ServiceError> {
    let id = &id.0;
    let options = write_options(action, in_mode(mode));
    let receipt = match action {
        Action::Get => {
            let options =
                if mode == Mode::Safe { ReadOptions::safe() } else { ReadOptions::fast() };
            return Ok(found(node.get(id, options).await?));
        }
        Action::Increment(by) => {
            let (number, receipt) = node.increment(id, increment(*by), options).await?;
            return Ok(received(incremented(number, receipt.created), receipt.version));
        }
        Action::Move(report) if report.is_heartbeat => {
            return Ok(moved(node.heartbeat(id, heartbeat(report), options).await?));
        }
        Action::Move(report) if mode == Mode::Live => {
            node.move_live(id, Spot::of(report.to.unwrap())).await?;
            return Ok(received(Reply::of(204), None));
        }
        Action::Move(report) if report.recorded_ms.is_some() || report.patch.is_some() => {
            return Ok(moved(node.apply_move(id, library_move(report), options).await?));
        }
        Action::Move(report) => move_to(node, id, report, options).await?,
        Action::Put { content, condition: Condition::Present, .. } => {
            node.update(id, content.bytes(), options).await?
        }
        Action::Put { content, .. } => node.put(id, content.bytes(), options).await?,
        Action::Delete { .. } => node.delete(id, options).await?,
        Action::Patch(patch) => node.patch(id, patch.to_string(), options).await?,
        Action::Touch(expiry) => node.touch(id, expires_at(*expiry), options).await?,
    };
    Ok(received(Reply::written(receipt.created), receipt.version))
}

async fn write_if(
    node: &Node,
    Operation { id, action, .. }: &Operation,
    filter: Filter,
    mode: Mode,
) -> Result<Received, ServiceError> {
    let id = &id.0;
    let options = write_options(action, in_mode(mode));
    let receipt = match action {
        Action::Increment(by) => {
            let (number, receipt) = node.increment_if(id, filter, increment(*by), options).await?;
            return Ok(received(incremented(number, receipt.created), receipt.version));
        }
        Action::Delete { .. } => node.delete_if(id, filter, options).await?,
        Action::Patch(patch) => node.patch_if(id, filter, patch.to_string(), options).await?,
        Action::Touch(expiry) => node.touch_if(id, filter, expires_at(*expiry), options).await?,
        _ => unreachable!("only a transaction has another operation with a filter"),
    };
    Ok(received(Reply::written(receipt.created), receipt.version))
}

pub fn parse(filter: ValueFilter) -> Filter {
    Filter::parse(&filter.text()).unwrap()
}

async fn move_to(
    node: &Node,
    id: &str,
    report: &Move,
    options: WriteOptions,
) -> Result<WriteReceipt, ServiceError> {
    match report.to.map(Spot::of) {
        Some(spot) if report.is_upsert => node.move_or_create(id, spot, options).await,
        spot => node.move_to(id, spot, options).await,
    }
}

fn library_move(report: &Move) -> nomad_node::Move {
    let mut moved = nomad_node::Move::to(Spot::of(report.to.unwrap()));
    if let Some(recorded_ms) = report.recorded_ms {
        moved = moved.recorded_at(time::UnixMs(recorded_ms));
    }
    if let Some(patch) = &report.patch {
        moved = moved.patch(patch.to_string());
    }
    if report.is_upsert { moved.upsert() } else { moved }
}

fn heartbeat(report: &Move) -> nomad_node::Heartbeat {
    let mut heartbeat = nomad_node::Heartbeat::default();
    if let Some(recorded_ms) = report.recorded_ms {
        heartbeat = heartbeat.recorded_at(time::UnixMs(recorded_ms));
    }
    if let Some(patch) = &report.patch {
        heartbeat = heartbeat.patch(patch.to_string());
    }
    if report.is_upsert { heartbeat.upsert() } else { heartbeat }
}

fn moved(receipt: MoveReceipt) -> Received {
    received(Reply { is_ignored: receipt.is_late, ..Reply::written(receipt.created) }, None)
}

/// All operations are moves with the same expiry.
async fn moves(node: &Node, Request { operations, mode, .. }: &Request) -> Response {
    let encode = |Operation { id, action, .. }: &Operation| {
        (ObjectId::parse(&id.0).unwrap(), library_move(action.as_move().unwrap()))
    };
    let decode = |(result, operation): (Result<_, _>, &Operation)| {
        result.map_or_else(|error| failed(&operation.action, &error), moved)
    };
    let options = write_options(&operations[0].action, in_mode(*mode));
    match node.apply_moves(operations.iter().map(encode).collect(), options).await {
        Ok(results) => Response::Replies(results.into_iter().zip(operations).map(decode).collect()),
        Err(error) => refused(operations, &error),
    }
}

async fn live_batch(node: &Node, operations: &[Operation]) -> Response {
    let encode = |Operation { id, action, .. }: &Operation| {
        (ObjectId::parse(&id.0).unwrap(), Spot::of(action.as_move().unwrap().to.unwrap()))
    };
    let action = &operations[0].action;
    let decode = |result: Result<Version, ServiceError>| match result {
        Ok(_) => received(Reply::of(204), None),
        Err(error) => failed(action, &error),
    };
    match node.move_live_batch(operations.iter().map(encode).collect()).await {
        Ok(results) => Response::Replies(results.into_iter().map(decode).collect()),
        Err(error) => refused(operations, &error),
    }
}

async fn transaction(node: &Node, operations: &[Operation]) -> Response {
    let add = |transaction: Transaction, Operation { id, action, .. }: &Operation| match action {
        Action::Get => transaction.get(&id.0),
        Action::Put { content, .. } => {
            let options = write_options(action, WriteOptions::default());
            transaction.put_with(&id.0, content.bytes(), options)
        }
        Action::Delete { condition: wanted } => transaction.delete(&id.0).when(condition(wanted)),
        Action::Patch(patch) => transaction.patch(&id.0, patch.to_string()),
        Action::Increment(by) => transaction.increment(&id.0, increment(*by)),
        Action::Touch(expiry) => transaction.touch(&id.0, expires_at(*expiry)),
        Action::Move(_) => unreachable!("a transaction has no moves"),
    };
    let add_with_filter = |transaction, operation: &Operation| match operation.filter {
        Some(filter) => add(transaction, operation).when_matching(parse(filter)),
        None => add(transaction, operation),
    };
    let decode = |(result, operation): (OperationReceipt, &Operation)| match result.number {
        _ if operation.action == Action::Get => found(result.object),
        Some(number) => received(incremented(number, result.created), result.version),
        None => received(Reply::written(result.created), result.version),
    };
    match node.transaction(operations.iter().fold(Transaction::new(), add_with_filter)).await {
        Ok(receipt) => {
            Response::Replies(receipt.results.into_iter().zip(operations).map(decode).collect())
        }
        Err(error) => refused(operations, &error),
    }
}

fn in_mode(mode: Mode) -> WriteOptions {
    if mode == Mode::Safe { WriteOptions::safe() } else { WriteOptions::fast() }
}

fn write_options(action: &Action, base: WriteOptions) -> WriteOptions {
    match action {
        Action::Put { content, position, condition: wanted } => WriteOptions {
            expires_at: expires_at(content.expiry),
            spot: position.map(Spot::of),
            ..base.when(condition(wanted))
        },
        Action::Delete { condition: wanted } => base.when(condition(wanted)),
        Action::Move(report) => {
            WriteOptions { expires_at: report.expiry.and_then(expires_at), ..base }
        }
        _ => base,
    }
}

fn condition(condition: &Condition) -> change::Condition {
    match condition {
        Condition::Any => change::Condition::Any,
        Condition::Absent => change::Condition::Absent,
        Condition::Present => change::Condition::Present,
        Condition::Version(version) => change::Condition::Version(version.parse().unwrap()),
    }
}

fn expires_at(expiry: Expiry) -> Option<time::Expiry> {
    (expiry != Expiry::Never).then(|| time::UnixSecs(expiry.ttl()).into())
}

fn increment(by: i64) -> Increment {
    let mut increment = Increment::by(by);
    increment.pointer = Some(format!("/{COUNTER}"));
    increment.min = Some(0);
    increment
}

fn incremented(number: i64, is_created: bool) -> Reply {
    Reply { number: Some(number), ..Reply::of(if is_created { 201 } else { 200 }) }
}

fn received(reply: Reply, version: Option<Version>) -> Received {
    Received::new(reply, &version.map(|version| version.to_string()).unwrap_or_default())
}

fn found(object: Option<object::Object>) -> Received {
    let decode = |object: &object::Object| Object {
        content: Content::decode(&object.value, object.expires_at.map_or(0, |at| at.secs)),
        position: object.spot().map(|spot| spot.at),
    };
    received(Reply::found(object.as_ref().map(decode)), object.map(|object| object.version))
}

fn failed(action: &Action, error: &ServiceError) -> Received {
    let cause = if let ServiceError::Operation { cause, .. } = error { cause } else { error };
    let is_unmatched = matches!(cause, ServiceError::Refused(WriteRefusal::Unmatched { .. }));
    let status = match error.kind() {
        ErrorKind::Unmet if is_unmatched => 412,
        ErrorKind::Missing if *action.condition() == Condition::Any => 404,
        ErrorKind::Unmet if action.is_always_safe() => 409,
        ErrorKind::Missing | ErrorKind::Exists | ErrorKind::Unmet => 412,
        ErrorKind::Invalid => 400,
        ErrorKind::Unavailable => 503,
        ErrorKind::OutcomeUnknown => 504,
        _ => 500,
    };
    Received::failed(status, error.to_string())
}

fn refused(operations: &[Operation], error: &ServiceError) -> Response {
    let index = if let ServiceError::Operation { index, .. } = error { Some(*index) } else { None };
    let Received { reply, error, .. } = failed(&operations[index.unwrap_or(0)].action, error);
    Response::Refused { status: reply.status, index, error }
}
