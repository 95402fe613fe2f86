//! Transactions: the rules that REST and gRPC share. Operations and results have the form of a
//! [batch](crate::batch), but one that is invalid or refused fails the whole request.

use http::StatusCode;

use super::{
    backend::Call,
    batch::{self, Item, OperationResult},
    error::{ApiError, FailedOperation},
};
use crate::area::ClaimedShape;
use nomad_core::{
    group::StorageMode,
    model::{change::Condition, object::Version},
    transaction::{OPERATIONS_MAX, OperationOutput, TransactionError},
    write::Op,
};
use nomad_service::{DurabilityGuarantee, Output, ServiceError};

/// The results of a committed transaction, in the order of its operations.
#[derive(Debug)]
pub struct TransactionResults {
    pub results: Vec<OperationResult>,
    /// Whether an earlier request with the same idempotency key has committed it.
    pub is_replayed: bool,
}

/// Returns the condition of a get or a check.
pub fn version_condition(version: Option<Version>) -> Condition {
    version.map_or(Condition::Any, Condition::Version)
}

/// Adds `mustExist` and `mustNotExist` to the condition that an operation has.
///
/// # Errors
/// The conditions contradict each other.
pub fn with_existence(
    (id, mut operation): Item,
    must_exist: bool,
    must_not_exist: bool,
) -> Result<Item, ApiError> {
    if !must_exist && !must_not_exist {
        return Ok((id, operation));
    }
    let condition = operation.condition_mut().ok_or_else(|| refusal(TransactionError::Move))?;
    *condition = match (*condition, must_exist, must_not_exist) {
        (given @ Condition::Version(_), true, false) => given,
        (Condition::Any | Condition::Present, true, false) => Condition::Present,
        (Condition::Any | Condition::Absent, false, true) => Condition::Absent,
        _ => {
            let field = if must_not_exist { "mustNotExist" } else { "mustExist" };
            let detail = "version and mustExist need the object, but create and mustNotExist need \
                          it to be absent; give one condition";
            return Err(ApiError::invalid(field, detail));
        }
    };
    Ok((id, operation))
}

/// Executes a transaction. `items` is not consumed if there are too many.
///
/// # Errors
/// Nothing was changed, unless the error says that the outcome is unknown.
pub async fn run(
    call: &mut Call,
    items: impl ExactSizeIterator<Item = Result<Item, ApiError>>,
    mode: Option<StorageMode>,
) -> Result<TransactionResults, ApiError> {
    if mode == Some(StorageMode::Fast) {
        let detail = "the mode is fast, but a transaction is always safe; give safe, or no mode";
        return Err(ApiError::invalid("nomad-mode", detail));
    }
    let count = items.len();
    if !(1..=OPERATIONS_MAX).contains(&count) {
        return Err(refusal(TransactionError::Count { count }));
    }
    call.count_items(count)?;
    let (mut operations, mut are_checks, mut are_conditional) =
        (Vec::with_capacity(count), Vec::with_capacity(count), Vec::with_capacity(count));
    for (index, item) in items.enumerate() {
        let (id, mut operation) = item.map_err(|error| invalid_operation(index, error))?;
        are_checks.push(matches!(operation, Op::Check(_) | Op::CheckIf(..)));
        are_conditional.push(operation.condition_mut().is_some_and(|it| *it != Condition::Any));
        operations.push((id, operation));
    }
    let shapes = operations.iter().map(|(_, op)| ClaimedShape::of(op)).collect();
    let committed = call.transaction(operations).await.map_err(|error| {
        let error = ApiError::from(error);
        let failed = error.operation.as_ref().and_then(|it| are_conditional.get(it.index));
        batch::map_precondition_error(error, failed == Some(&true))
    })?;
    let durability = call.durability();
    let outputs = committed.outputs.into_iter().zip(are_checks);
    let mut results: Vec<_> =
        outputs.map(|(output, is_check)| result(output, is_check, durability)).collect();
    batch::add_warnings(call, &mut results, shapes).await;
    Ok(TransactionResults { results, is_replayed: committed.is_replayed })
}

pub fn refusal(error: TransactionError) -> ApiError {
    ServiceError::Transaction(error).into()
}

fn invalid_operation(index: usize, error: ApiError) -> ApiError {
    let detail =
        format!("operation {index} is not valid, and nothing was changed: {}", error.detail);
    let operation = Some(Box::new(FailedOperation { index, id: None, current: None }));
    ApiError { detail, operation, ..error }
}

fn result(
    output: OperationOutput,
    is_check: bool,
    durability: DurabilityGuarantee,
) -> OperationResult {
    let bare =
        |status, version| OperationResult { version, ..crate::batch::bare(status, durability) };
    let output = match output {
        OperationOutput::Checked(version) if is_check => {
            return bare(StatusCode::NO_CONTENT, version);
        }
        // A replayed get has only its version.
        OperationOutput::Checked(version @ Some(_)) => return bare(StatusCode::OK, version),
        OperationOutput::Checked(None) => Output::Read(None),
        OperationOutput::Read(object) => Output::Read(object.map(Box::new)),
        OperationOutput::Written(written) => Output::Written(written),
    };
    batch::succeeded(output, durability)
}
