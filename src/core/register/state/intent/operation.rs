//! The operations of a transaction, their evaluation on one object, and their idempotency records.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{
    filter::Filter,
    model::{
        change::{Change, Condition, WriteDecision, WriteRefusal, Written},
        hlc,
        near::NearCheck,
        object::{Object, ObjectId, Version},
        time::{UnixMs, UnixSecs},
        trace::IdempotencyKey,
    },
    register::{IdempotencyRecord, Lineage, RecordedEffect, Tombstone, Value},
};

/// Maximum number of operations in a transaction.
pub const OPERATIONS_MAX: usize = 64;
/// Maximum size of the values that a transaction sends, of each that it stores, and of those that
/// it reads.
pub const TRANSACTION_BYTES_MAX: u64 = 1 << 20;

/// One operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Reads the object, if the condition holds.
    Get(Condition),
    /// Only checks the condition.
    Check(Condition),
    /// Writes, deletes or edits the object.
    Change(Change),
    /// Like `Get`, if the value also matches.
    GetIf(Condition, Filter),
    /// Like `Check`, with a filter.
    CheckIf(Condition, Filter),
    /// Like `Get`, if the object is also near an anchor, and its value matches.
    GetNear(Condition, Box<NearCheck>, Option<Filter>),
    /// Like `Check`, with the same conditions.
    CheckNear(Condition, Box<NearCheck>, Option<Filter>),
}

/// The output of one operation of a committed transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationOutput {
    /// The object that a get has read; `None` if it does not exist.
    Read(Option<Object>),
    /// The version that a check, or a get of a replayed transaction, has found; `None` if the object
    /// does not exist.
    Checked(Option<Version>),
    /// The result of a change.
    Written(Written),
}

/// The result of a committed transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Committed {
    /// One output per operation, in order.
    pub outputs: Vec<OperationOutput>,
    /// Whether an earlier request with the same idempotency key has committed it.
    pub is_replayed: bool,
}

/// The reason why a transaction as a whole failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// It has no operations, or too many.
    #[error("the transaction has {count} operations; give 1 to {OPERATIONS_MAX}")]
    Count {
        /// The number of operations.
        count: usize,
    },
    /// It has a move that does more than set a position, a patch and an expiry.
    #[error(
        "a move in a transaction needs a position, and takes no recordedAt and no condition; put a check before it, or use a batch"
    )]
    Move,
    /// Its values are too large.
    #[error(
        "the transaction would read or write {len_bytes} bytes of values, but may have \
         {TRANSACTION_BYTES_MAX}; use a check instead of a get, or split it"
    )]
    TooLarge {
        /// The size that exceeds the limit.
        len_bytes: u64,
    },
    /// It did not get its objects in time. Nothing changed.
    #[error(
        "the transaction did not get all its objects in time, because others were using them or \
         their replicas were slow. Nothing has changed; try again in a moment"
    )]
    Contended,
    /// The node has too many in flight. Nothing changed.
    #[error("this node has too many transactions in flight; try again in a moment")]
    Busy,
    /// It may have taken effect as a whole, or may still do so.
    #[error(
        "the outcome is unknown: the transaction's commit was not confirmed in time. Either all of \
         it takes effect or none; retry with the same request id to find out"
    )]
    Unknown,
}

/// The refusal of one of an object's operations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationRefusal {
    /// The operation's index among those on the object.
    pub index: usize,
    /// The version of the stored object.
    pub current: Option<Version>,
    pub cause: RefusalCause,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RefusalCause {
    Write(WriteRefusal),
    TooLarge { len_bytes: u64 },
}

impl Operation {
    /// Returns the change, if the operation is one.
    pub fn change(&self) -> Option<&Change> {
        if let Self::Change(change) = self { Some(change) } else { None }
    }

    /// Returns whether the outcome depends on the current value or version.
    pub(crate) fn reads_value(&self) -> bool {
        self.change().is_none_or(Change::reads_value)
    }
}

impl OperationOutput {
    /// Returns the size of the value that was read.
    pub(crate) fn value_bytes(&self) -> u64 {
        match self {
            Self::Read(Some(object)) => object.value.len() as u64,
            _ => 0,
        }
    }

    /// Returns the record for the operation with this index.
    pub(crate) fn record(&self, key: IdempotencyKey, index: usize) -> IdempotencyRecord {
        let (version, created, number) = match *self {
            Self::Read(ref object) => (object.as_ref().map(|it| it.version), false, None),
            Self::Checked(version) => (version, false, None),
            Self::Written(Written::Incremented { version, created, number }) => {
                (Some(version), created, Some(number))
            }
            Self::Written(written) => (written.version(), written.is_created(), None),
        };
        let is_change = matches!(self, Self::Written(_));
        let effect = RecordedEffect::Transaction { is_change, created, number };
        IdempotencyRecord { key: key.part(index).digest, version, effect }
    }

    fn from_record(record: IdempotencyRecord) -> Option<Self> {
        let RecordedEffect::Transaction { is_change, created, number } = record.effect else {
            return None;
        };
        Some(match (record.version, number) {
            (version, _) if !is_change => Self::Checked(version),
            (None, _) => Self::Written(Written::Removed),
            (Some(version), None) => Self::Written(Written::Stored { version, created }),
            (Some(version), Some(number)) => {
                Self::Written(Written::Incremented { version, created, number })
            }
        })
    }
}

/// Returns the recorded outputs of the transaction with this key, or a refusal if another request
/// has used the key's id or the records may have been evicted.
pub(crate) fn replay(
    key: IdempotencyKey,
    lineage: &Lineage,
    now: UnixMs,
    skew: hlc::Skew,
) -> Option<Result<Vec<OperationOutput>, WriteRefusal>> {
    // The first record is evicted first, so with it all the others are there.
    let Some(first) = lineage.find(key.part(0)) else {
        let kind = RecordedEffect::Transaction { is_change: true, created: false, number: None };
        return lineage
            .may_have_evicted(key.part(0), kind, now, skew)
            .then_some(Err(WriteRefusal::LateResend));
    };
    if first.key != key.part(0).digest {
        let first = first.version.map(hlc::to_wall).unwrap_or_default();
        return Some(Err(WriteRefusal::IdempotencyKeyReused { first }));
    }
    let records = (0..OPERATIONS_MAX).map_while(|index| lineage.find(key.part(index)));
    Some(Ok(records.map_while(OperationOutput::from_record).collect()))
}

/// Applies an object's operations in order. Returns their outputs, and the new value if there is
/// one. All changes get the same `version`.
pub(crate) fn evaluate_operations(
    id: &ObjectId,
    operations: &[Operation],
    found: &Value,
    (now, version): (UnixSecs, Version),
) -> Result<(Vec<OperationOutput>, Option<Value>), OperationRefusal> {
    let (mut outputs, mut next) = (Vec::with_capacity(operations.len()), None);
    let mut read_bytes = 0;
    for (index, operation) in operations.iter().enumerate() {
        let current = found.object().map(|object| object.version);
        let refusal = |cause| OperationRefusal { index, current, cause };
        let (output, written) =
            evaluate(id, operation, next.as_ref().unwrap_or(found), (now, version))
                .map_err(|cause| refusal(RefusalCause::Write(cause)))?;
        read_bytes += output.value_bytes();
        let len_bytes = read_bytes.max(written.as_ref().map_or(0, Value::len_bytes) as u64);
        if len_bytes > TRANSACTION_BYTES_MAX {
            return Err(refusal(RefusalCause::TooLarge { len_bytes }));
        }
        outputs.push(output);
        next = written.or(next);
    }
    Ok((outputs, next))
}

fn evaluate(
    id: &ObjectId,
    operation: &Operation,
    value: &Value,
    (now, version): (UnixSecs, Version),
) -> Result<(OperationOutput, Option<Value>), WriteRefusal> {
    let current = value.object();
    match operation {
        Operation::GetIf(_, filter) | Operation::CheckIf(_, filter) => filter.check(current)?,
        Operation::GetNear(_, near, filter) | Operation::CheckNear(_, near, filter) => {
            near.check(current, None)?;
            filter.iter().try_for_each(|filter| filter.check(current))?;
        }
        Operation::Get(_) | Operation::Check(_) | Operation::Change(_) => {}
    }
    let change = match operation {
        Operation::Get(condition)
        | Operation::GetIf(condition, _)
        | Operation::GetNear(condition, ..) => {
            return condition
                .check(current)
                .map(|()| (OperationOutput::Read(current.cloned()), None));
        }
        Operation::Check(condition)
        | Operation::CheckIf(condition, _)
        | Operation::CheckNear(condition, ..) => {
            let output = OperationOutput::Checked(current.map(|object| object.version));
            return condition.check(current).map(|()| (output, None));
        }
        Operation::Change(change) => change,
    };
    let removed = OperationOutput::Written(Written::Removed);
    // Unlike a single delete, one without a condition needs no object.
    match change {
        Change::Delete { condition } => condition.check(current)?,
        _ => change.check_fully(current)?,
    }
    if change.is_delete() {
        let exists = current.is_some() || !value.is_readable();
        return Ok((removed, exists.then_some(Value::Tombstone(Tombstone { version }))));
    }
    let (resolved, number) = match change {
        Change::Moves(moves) => (moves.as_put(current)?, None),
        _ => change.resolve(current)?,
    };
    let WriteDecision::Store { object, created } = resolved.apply(id, current, now, version) else {
        return Ok((removed, None));
    };
    let object = if created && *value != Value::Absent { object.begun_anew() } else { object };
    let created = created && value.is_readable();
    let written = match number {
        Some(number) => Written::Incremented { version, created, number },
        None => Written::Stored { version, created },
    };
    Ok((OperationOutput::Written(written), Some(Value::Live(object))))
}
