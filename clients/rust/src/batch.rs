//! Batches and transactions.

use std::{collections::HashSet, time::Duration};

use http::Method;
use serde::{Deserialize, Serialize};

use crate::{
    Call, Client, Error, ErrorDetail, Mode, Object, Position,
    attempts::Resend,
    clock::unix_secs,
    moves::MoveOperation,
    near::Near,
    object::FinitePosition,
    op::{AnyOperation, Condition, Increment, Operation, Patch, Put, Verb, ttl_secs},
    transport::{Failure, Request, Response},
    wire,
};

/// The result of one operation of a batch or a transaction.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct OperationResult {
    /// The object's version, unless it is absent.
    pub version: Option<String>,
    /// The result of an increment.
    pub number: Option<i64>,
    /// The object of a get, unless it is absent. If a transaction was resent after it had
    /// committed, its gets have only the `version`.
    pub object: Option<Object>,
    /// For a move, whether it was late: the object has a newer position, and nothing has changed.
    pub ignored: Option<bool>,
}

/// A result as a node sends it. The released [`wire::OperationResult`] cannot gain a field.
#[derive(Debug, Deserialize)]
pub(crate) struct WireResult {
    #[serde(flatten)]
    pub result: wire::OperationResult,
    #[serde(default)]
    pub ignored: bool,
    pub position: Option<FinitePosition>,
}

#[derive(Deserialize)]
struct WireResults {
    results: Vec<WireResult>,
}

/// An operation of a batch. Those that a transaction has too have the same JSON.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum BatchOperation {
    DeleteIf(Filtered<wire::TransactionDelete>),
    #[serde(untagged)]
    Common(Encoded),
}

/// An operation of a transaction. The released [`wire::TransactionOperation`] cannot gain `if`.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Encoded {
    Get(Filtered<wire::TransactionRead>),
    Check(Filtered<wire::TransactionRead>),
    Put(Filtered<wire::TransactionPut>),
    Delete(Filtered<wire::TransactionDelete>),
    Increment(Filtered<wire::TransactionIncrement>),
    Patch(Filtered<wire::TransactionPatch>),
    Touch(Filtered<wire::TransactionTouch>),
    Move(MoveOperation),
}

/// The members of an operation, with those that the released types lack.
#[derive(Serialize)]
pub(crate) struct Filtered<T> {
    #[serde(flatten)]
    members: T,
    #[serde(flatten)]
    extras: Extras,
}

#[derive(Serialize)]
struct Extras {
    #[serde(rename = "if", skip_serializing_if = "Option::is_none")]
    filter: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    near: Option<Near>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    clamp: bool,
}

#[derive(Serialize)]
struct Operations<T> {
    operations: Vec<T>,
}

impl From<wire::OperationResult> for OperationResult {
    fn from(result: wire::OperationResult) -> Self {
        let wire::OperationResult { version, number, object, .. } = result;
        Self { version, number, object: object.map(Into::into), ignored: None }
    }
}

impl Client {
    /// Executes up to 1,000 operations, each of which succeeds or fails alone. Yields their results
    /// in order. A get or a delete of an absent object is no error.
    pub fn batch(
        &self,
        operations: impl IntoIterator<Item = AnyOperation>,
    ) -> Call<'static, Vec<Result<OperationResult, Error>>> {
        let operations: Vec<_> = operations.into_iter().map(|it| it.0).collect();
        Call::new(self, |target| async move {
            operations.iter().try_for_each(check_for_batch)?;
            let mode = target.mode(operations.iter().any(Operation::is_conditional));
            let mut ids = HashSet::new();
            let repeats_id = operations.iter().filter(is_write).any(|it| !ids.insert(&it.id));
            let resend = match mode {
                _ if ids.is_empty() => Resend::Read,
                Mode::Safe if !repeats_id => Resend::WithinWindow,
                _ => Resend::Never,
            };
            let request = mode.add_to(request("/nomad/v1/batch", &operations, encode_for_batch)?);
            let decode = |response: Response, is_uncertain| {
                let WireResults { results } = response.json()?;
                let results = one_each(results, &operations)?.into_iter().zip(&operations);
                let key = response.header("nomad-request-id");
                Ok(results.map(|(result, it)| settle(result, it, is_uncertain, key)).collect())
            };
            let id = first_id(&operations);
            let (results, key): (Vec<Result<OperationResult, Error>>, _) =
                target.client.send(request, id, resend, target.deadline(), decode).await?;
            // An operation that has failed may still be executed later.
            target.client.remember(id, key.filter(|_| results.iter().all(Result::is_ok)));
            Ok(results)
        })
    }

    /// Executes up to 64 operations, all or none, and yields their results in order. If one fails,
    /// its index is in [`ErrorDetail::operation`]. A transaction is always safe.
    pub fn transaction(
        &self,
        operations: impl IntoIterator<Item = AnyOperation>,
    ) -> Call<'static, Vec<OperationResult>> {
        let operations: Vec<_> = operations.into_iter().map(|it| it.0).collect();
        Call::new(self, |target| async move {
            let writes = operations.iter().any(|it| is_write(&it));
            let resend = if writes { Resend::WithinWindow } else { Resend::Read };
            let request = request("/nomad/v1/transaction", &operations, encode)?;
            let decode = |response: Response| {
                let wire::CommittedTransaction { results, .. } = response.json()?;
                Ok(one_each(results, &operations)?.into_iter().map(Into::into).collect())
            };
            target
                .client
                .execute(request, first_id(&operations), resend, target.deadline(), decode)
                .await
        })
    }
}

fn first_id(operations: &[Operation<Verb>]) -> &str {
    operations.first().map_or("", |first| &first.id)
}

fn is_write(operation: &&Operation<Verb>) -> bool {
    !matches!(operation.verb, Verb::Get | Verb::Check)
}

/// A batch has fewer conditions than a transaction, and would ignore some of the others.
pub(crate) fn check_for_batch(operation: &Operation<Verb>) -> Result<(), Error> {
    let is_supported = match (&operation.verb, &operation.condition) {
        (Verb::Move(_), _) => true,
        (Verb::Check, _) | (Verb::Get, Some(_)) => false,
        (Verb::Get | Verb::Put(_), _) if operation.filter.is_some() || operation.near.is_some() => {
            false
        }
        (_, None | Some(Condition::Version(_))) => true,
        (verb, Some(Condition::Absent)) => matches!(verb, Verb::Put(_)),
        (verb, Some(Condition::Exists)) => matches!(verb, Verb::Increment(_)),
    };
    is_supported.then_some(()).ok_or_else(|| {
        let id = &operation.id;
        Error::invalid(format!("a batch cannot test this condition on {id:?}; use a transaction"))
    })
}

fn one_each<T>(results: Vec<T>, operations: &[Operation<Verb>]) -> Result<Vec<T>, Failure> {
    match results.len() == operations.len() {
        true => Ok(results),
        false => Err(Failure::unexpected("it does not have one result for each operation")),
    }
}

fn settle(
    WireResult { result, ignored, position }: WireResult,
    operation: &Operation<Verb>,
    is_uncertain: bool,
    request_id: Option<&str>,
) -> Result<OperationResult, Error> {
    if result.status < 300 && matches!(operation.verb, Verb::Move(_)) {
        // The node sends the version of the position, which `if_version` does not take.
        return Ok(OperationResult { ignored: Some(ignored), ..OperationResult::default() });
    }
    let is_absence = result.status == 404 && matches!(operation.verb, Verb::Get | Verb::Delete);
    if result.status < 300 || is_absence {
        return Ok(result.into());
    }
    let detail = Box::new(ErrorDetail {
        message: result.detail.unwrap_or_default(),
        code: result.code,
        status: result.status.try_into().ok(),
        request_id: request_id.map(str::to_owned),
        operation: None,
        position,
    });
    match is_write(&operation) && (is_uncertain || matches!(result.status, 500 | 504)) {
        true => Err(Error::OutcomeUnknown(detail)),
        false => Err(Error::not_done(detail)),
    }
}

fn request<T: Serialize>(
    path: &str,
    operations: &[Operation<Verb>],
    encode: fn(Operation<Verb>) -> Result<T, Error>,
) -> Result<Request, Error> {
    let operations = operations.iter().cloned().map(encode).collect::<Result<_, _>>()?;
    Ok(Request::new(Method::POST, path).json(&Operations { operations }))
}

/// Returns the Unix time at which a ttl ends, rounded up to a whole second.
fn expiry(ttl: Option<Duration>) -> Result<Option<u64>, Error> {
    Ok(ttl.map(ttl_secs).transpose()?.map(|seconds| seconds.saturating_add(unix_secs() + 1)))
}

pub(crate) fn encode_for_batch(operation: Operation<Verb>) -> Result<BatchOperation, Error> {
    Ok(match encode(operation)? {
        Encoded::Delete(delete)
            if delete.extras.filter.is_some() || delete.extras.near.is_some() =>
        {
            BatchOperation::DeleteIf(delete)
        }
        encoded => BatchOperation::Common(encoded),
    })
}

fn encode(operation: Operation<Verb>) -> Result<Encoded, Error> {
    let is_conditional = operation.is_conditional();
    let Operation { id, verb, condition, filter, near, ttl, .. } = operation;
    condition.iter().try_for_each(Condition::check)?;
    near.iter().try_for_each(Near::check)?;
    let extras = Extras {
        filter,
        near,
        clamp: matches!(verb, Verb::Increment(Increment { clamp: true, .. })),
    };
    let (version, must_exist, must_not_exist) = match condition {
        None => (None, None, None),
        Some(Condition::Version(version)) => (Some(version), None, None),
        Some(Condition::Exists) => (None, Some(true), None),
        Some(Condition::Absent) => (None, None, Some(true)),
    };
    let ttl = ttl.filter(|ttl| !(ttl.is_zero() && matches!(verb, Verb::Touch)));
    let ttl = expiry(ttl)?;
    Ok(match verb {
        Verb::Get => {
            let members = wire::TransactionRead { id, version, must_exist, must_not_exist };
            Encoded::Get(Filtered { members, extras })
        }
        Verb::Check => {
            let members = wire::TransactionRead { id, version, must_exist, must_not_exist };
            Encoded::Check(Filtered { members, extras })
        }
        Verb::Delete => {
            let members = wire::TransactionDelete { id, version, must_exist, must_not_exist };
            Encoded::Delete(Filtered { members, extras })
        }
        Verb::Put(Put { value, position }) => {
            let position = position.map(Position::checked).transpose()?;
            let members = wire::TransactionPut {
                id,
                value: Some(wire::Base64(value.bytes)),
                content_type: Some(value.content_type),
                position: position.map(|Position { x, y, z }| wire::NewPoint { x, y, z }),
                ttl,
                version,
                must_exist,
                create: must_not_exist.is_some(),
                ..Default::default()
            };
            Encoded::Put(Filtered { members, extras })
        }
        Verb::Increment(Increment {
            bounded: wire::NewIncrement { by, pointer, min, max },
            ..
        }) => {
            let members = wire::TransactionIncrement {
                id,
                by,
                pointer,
                min,
                max,
                ttl,
                version,
                must_exist,
                must_not_exist,
            };
            Encoded::Increment(Filtered { members, extras })
        }
        Verb::Patch(Patch(patch)) => {
            let members =
                wire::TransactionPatch { id, patch, ttl, version, must_exist, must_not_exist };
            Encoded::Patch(Filtered { members, extras })
        }
        Verb::Touch => {
            let ttl = ttl.unwrap_or(0);
            let members = wire::TransactionTouch { id, ttl, version, must_exist, must_not_exist };
            Encoded::Touch(Filtered { members, extras })
        }
        Verb::Move(_) if is_conditional => {
            return Err(Error::invalid(format!(
                "the move of {id:?} cannot have a condition; use a put with a position, or a check in a transaction"
            )));
        }
        Verb::Move(verb) => Encoded::Move(MoveOperation::new(id, verb, ttl)?),
    })
}
