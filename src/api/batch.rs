//! Batch execution, shared by REST and gRPC.
//!
//! A structurally malformed operation fails the whole batch; any other failure affects only its own
//! operation. Each result has the status that the resource API returns for the same call.

use http::StatusCode;

use super::{
    backend::Call,
    error::{ApiError, ErrorCode},
};
use crate::area::ClaimedShape;
use nomad_core::{
    group::StorageMode,
    home::GroupName,
    model::{
        change::{Condition, Content, Written},
        object::{Object, ObjectId, Version},
    },
    write::{Op, Requirements, Write},
};
use nomad_service::{BATCH_MAX, DurabilityGuarantee, DurabilityScope, Outcome, Output};

/// An operation with its object: alone, or in a batch or a transaction.
pub type Item = (ObjectId, Op);

/// An operation with the warnings about its request.
pub type WarnedItem = (Item, Vec<String>);

/// Separates parsed operations from their warnings. One that is invalid has none.
pub fn split_warnings<T>(
    parsed: impl Iterator<Item = Result<(T, Vec<String>), ApiError>>,
) -> (Vec<Result<T, ApiError>>, Vec<Vec<String>>) {
    let split = |parsed| match parsed {
        Ok((item, warnings)) => (Ok(item), warnings),
        Err(error) => (Err(error), Vec::new()),
    };
    parsed.map(split).unzip()
}

#[derive(Debug)]
pub struct OperationResult {
    pub status: StatusCode,
    /// The version written or read; `None` if the object is absent or the operation failed.
    pub version: Option<Version>,
    pub object: Option<Object>,
    /// The result of an increment.
    pub number: Option<i64>,
    pub error: Option<ApiError>,
    pub durability: DurabilityGuarantee,
    /// Set for an operation of a pipeline that has succeeded, if there are several groups.
    pub home: Option<GroupName>,
    /// See [`ClaimedShape::warning`].
    pub warning: Option<String>,
    /// Whether a move has changed nothing, because the object has a newer position.
    pub is_ignored: bool,
}

/// Builds a conditional put: `version` replaces only that version, `is_new` only creates. The two
/// are mutually exclusive.
pub fn put(
    id: ObjectId,
    content: Content,
    version: Option<Version>,
    is_new: bool,
) -> Result<Item, ApiError> {
    let condition = match (version, is_new) {
        (None, false) => Condition::Any,
        (None, true) => Condition::Absent,
        (Some(version), false) => Condition::Version(version),
        (Some(version), true) => {
            let detail = format!(
                "create is true and version is {version}, which cannot both hold; give one of them"
            );
            return Err(ApiError::invalid("create", detail));
        }
    };
    Ok((id, Write::put(content, condition).into()))
}

/// Builds a delete, conditional on `version` if given.
pub fn delete(id: ObjectId, version: Option<Version>) -> Item {
    let condition = version.map_or(Condition::Any, Condition::Version);
    (id, Write::delete(condition).into())
}

/// Gives an operation conditions on its object's value and position.
pub fn requiring((id, op): Item, required: Requirements) -> Item {
    (id, op.requiring(required))
}

/// Checks that a batch has 1 to [`BATCH_MAX`] operations.
pub fn check_count(count: usize) -> Result<(), ApiError> {
    if (1..=BATCH_MAX).contains(&count) {
        return Ok(());
    }
    let detail = format!("the batch has {count} operations; give 1 to {BATCH_MAX}");
    Err(ApiError::invalid("operations", detail))
}

/// Executes the operations that parsed and returns one result per item, in order.
///
/// # Errors
/// Nothing is executed if the count is out of range or the idempotency key belongs to another
/// request.
pub async fn run(
    call: &mut Call,
    items: Vec<Result<Item, ApiError>>,
    mode: Option<StorageMode>,
) -> Result<Vec<OperationResult>, ApiError> {
    check_count(items.len())?;
    call.count_items(items.len())?;
    let mut operations = Vec::with_capacity(items.len());
    let mut parsed = Vec::with_capacity(items.len());
    let shapes: Vec<_> =
        items.iter().map(|item| ClaimedShape::of(&item.as_ref().ok()?.1)).collect();
    for one in items {
        parsed.push(one.map(|operation| {
            let is_conditional = is_conditional(&operation.1);
            operations.push(operation);
            is_conditional
        }));
    }
    let mut done = call.execute_all(operations, mode.map(Into::into)).await?.into_iter();
    let default_durability = call.backend().service.durability(DurabilityScope::Local);
    let result = |item: Result<bool, ApiError>| match item {
        Err(error) => Some(failed(error, default_durability)),
        Ok(is_conditional) => Some(to_result(done.next()?, is_conditional)),
    };
    let mut results: Vec<_> = parsed.into_iter().filter_map(result).collect();
    add_warnings(call, &mut results, shapes).await;
    call.record_denial(results.iter().filter_map(|result| result.error.as_ref()));
    Ok(results)
}

/// Executes a batch of one operation.
pub async fn run_one(
    call: &mut Call,
    (id, op): Item,
    mode: Option<StorageMode>,
) -> OperationResult {
    let (is_conditional, shape) = (is_conditional(&op), ClaimedShape::of(&op));
    let mut result = match op.as_write().map_or(Ok(()), |_| call.enter_batch()) {
        Ok(()) => to_result(call.execute(&id, op, mode.map(Into::into)).await, is_conditional),
        Err(error) => failed(error.into(), call.durability()),
    };
    result.warning = ClaimedShape::warning(shape.filter(|_| result.error.is_none()), call).await;
    call.record_denial(&result.error);
    result.home = result.error.is_none().then(|| call.likely_home(&id)).flatten();
    result
}

/// Gives each write of a shape that has succeeded its warning.
pub async fn add_warnings(
    call: &Call,
    results: &mut [OperationResult],
    shapes: Vec<Option<ClaimedShape>>,
) {
    for (result, shape) in
        results.iter_mut().zip(shapes).filter(|(result, _)| result.error.is_none())
    {
        result.warning = ClaimedShape::warning(shape, call).await;
    }
}

fn to_result(Outcome { output, durability, .. }: Outcome, is_conditional: bool) -> OperationResult {
    match output {
        Ok(done) => succeeded(done, durability),
        Err(error) => failed(map_precondition_error(error.into(), is_conditional), durability),
    }
}

fn is_conditional(op: &Op) -> bool {
    op.as_write().is_some_and(|write| write.condition() != Condition::Any)
}

/// Reports a conditional operation that finds the object missing or present as a failed
/// precondition.
pub fn map_precondition_error(error: ApiError, is_conditional: bool) -> ApiError {
    match error.code {
        ErrorCode::NotFound | ErrorCode::AlreadyExists if is_conditional => {
            ApiError { code: ErrorCode::FailedPrecondition, ..error }
        }
        _ => error,
    }
}

pub fn succeeded(output: Output, durability: DurabilityGuarantee) -> OperationResult {
    let written = match output {
        Output::Read(Some(object)) => {
            let (version, object) = (Some(object.version), Some(*object));
            return OperationResult { version, object, ..bare(StatusCode::OK, durability) };
        }
        Output::Read(None) => {
            let error = ApiError::new(ErrorCode::NotFound, "there is no object with this id");
            return failed(error, durability);
        }
        Output::Written(written) => written,
    };
    let number =
        if let Written::Incremented { number, .. } = written { Some(number) } else { None };
    // A heartbeat has the version of the position, which its object may lack.
    let version = written.version().filter(|version| *version != Version::default());
    let is_ignored = written.is_late();
    OperationResult { version, number, is_ignored, ..bare(status_of(written), durability) }
}

pub fn status_of(written: Written) -> StatusCode {
    match written {
        _ if written.is_created() => StatusCode::CREATED,
        Written::Incremented { .. } => StatusCode::OK,
        _ => StatusCode::NO_CONTENT,
    }
}

pub fn failed(error: ApiError, durability: DurabilityGuarantee) -> OperationResult {
    let status = error.code.http();
    OperationResult { error: Some(error), ..bare(status, durability) }
}

/// Returns a result that has only a status.
pub fn bare(status: StatusCode, durability: DurabilityGuarantee) -> OperationResult {
    OperationResult {
        status,
        version: None,
        object: None,
        number: None,
        error: None,
        durability,
        home: None,
        warning: None,
        is_ignored: false,
    }
}
