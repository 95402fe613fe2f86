//! A batch as both edges take and answer it: what is no operation at all refuses the whole, what an operation asks for is its own
//! affair. The statuses are those that the resource API gives for the same call.

use http::StatusCode;

use super::{
    backend::Call,
    error::{ApiError, ErrorCode},
};
use nomad_core::{
    group::StorageMode,
    model::{
        change::{Change, Condition, Content, Written},
        object::{Object, ObjectId, Version},
    },
};
use nomad_service::{BATCH_MAX, BatchOperation, BatchOutput, DurabilityGuarantee, DurabilityScope};

/// An operation on an object.
pub type BatchItem = (ObjectId, BatchOperation);

/// How one operation has ended.
#[derive(Debug)]
pub struct OperationResult {
    /// The status.
    pub status: StatusCode,
    /// The version of the object as it is now, or was read; `None` = there is none, or nothing was done.
    pub version: Option<Version>,
    /// The object that was read.
    pub object: Option<Object>,
    /// Why it was not done.
    pub error: Option<ApiError>,
    /// How durable what this tells is.
    pub durability: DurabilityGuarantee,
}

/// Puts an object together with the condition under which it is to be kept. `version`: replace this version; `is_new`: only if
/// there is none.
///
/// # Errors
/// When it asks for both.
pub fn put(
    id: ObjectId,
    content: Content,
    version: Option<Version>,
    is_new: bool,
) -> Result<BatchItem, ApiError> {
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
    Ok((id, BatchOperation::Change(Change::Write { content, condition })))
}

/// Removes an object, or only a version of it.
pub fn delete(id: ObjectId, version: Option<Version>) -> BatchItem {
    let condition = version.map_or(Condition::Any, Condition::Version);
    (id, BatchOperation::Change(Change::Delete { condition }))
}

/// Looks whether a batch may have so many operations.
///
/// # Errors
/// When it has none, or too many.
pub fn check_count(count: usize) -> Result<(), ApiError> {
    if (1..=BATCH_MAX).contains(&count) {
        return Ok(());
    }
    let detail = format!("the batch has {count} operations; give 1 to {BATCH_MAX}");
    Err(ApiError::invalid("operations", detail))
}

/// Does the operations that can be read, and answers all of them in their order.
///
/// # Errors
/// When nothing was begun: there are too many or none, or the request has the name of another one.
pub async fn run(
    call: &mut Call,
    items: Vec<Result<BatchItem, ApiError>>,
    mode: Option<StorageMode>,
) -> Result<Vec<OperationResult>, ApiError> {
    check_count(items.len())?;
    run_all(call, items, mode).await
}

/// The same with as many as there are.
///
/// # Errors
/// When nothing was begun, because the request has the name of another one.
pub async fn run_all(
    call: &mut Call,
    items: Vec<Result<BatchItem, ApiError>>,
    mode: Option<StorageMode>,
) -> Result<Vec<OperationResult>, ApiError> {
    let mut operations = Vec::with_capacity(items.len());
    let mut parsed = Vec::with_capacity(items.len());
    for one in items {
        parsed.push(one.map(|operation| {
            let is_conditional = is_conditional(&operation.1);
            operations.push(operation);
            is_conditional
        }));
    }
    let mut done = call.batch(operations, mode).await?.into_iter();
    let default_durability = call.backend().service.durability(DurabilityScope::Local);
    let result = |item: Result<bool, ApiError>| match item {
        Err(error) => Some(failed(error, default_durability)),
        Ok(is_conditional) => {
            let (result, durability) = done.next()?;
            Some(match result {
                Ok(done) => succeeded(done, durability),
                Err(error) => {
                    failed(map_precondition_error(error.into(), is_conditional), durability)
                }
            })
        }
    };
    Ok(parsed.into_iter().filter_map(result).collect())
}

fn is_conditional(operation: &BatchOperation) -> bool {
    matches!(operation, BatchOperation::Change(change) if !change.is_unconditional() && !change.is_move())
}

/// A condition that does not hold is that, whatever is there instead.
fn map_precondition_error(error: ApiError, is_conditional: bool) -> ApiError {
    match error.code {
        ErrorCode::NotFound | ErrorCode::AlreadyExists if is_conditional => {
            ApiError { code: ErrorCode::FailedPrecondition, ..error }
        }
        _ => error,
    }
}

fn succeeded(done: BatchOutput, durability: DurabilityGuarantee) -> OperationResult {
    let (status, version, object) = match done {
        BatchOutput::Read(Some(object)) => (StatusCode::OK, Some(object.version), Some(object)),
        BatchOutput::Read(None) => {
            let error = ApiError::new(ErrorCode::NotFound, "there is no object with this id");
            return failed(error, durability);
        }
        BatchOutput::Written(Written::Stored { version, created: true }) => {
            (StatusCode::CREATED, Some(version), None)
        }
        BatchOutput::Written(Written::Stored { version, created: false }) => {
            (StatusCode::NO_CONTENT, Some(version), None)
        }
        BatchOutput::Written(Written::Removed) => (StatusCode::NO_CONTENT, None, None),
    };
    OperationResult { status, version, object, error: None, durability }
}

fn failed(error: ApiError, durability: DurabilityGuarantee) -> OperationResult {
    let status = error.code.http();
    OperationResult { status, version: None, object: None, error: Some(error), durability }
}
