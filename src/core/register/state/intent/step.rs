//! The steps of a transaction. Each is one round on one object, at its home.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use super::{
    OPERATIONS_MAX, Operation, OperationOutput, OperationRefusal, Priority, SecondaryLocks,
    TransactionId, evaluate_operations,
};
use crate::{
    model::{
        change::Change,
        object::{ObjectId, Version},
        time::UnixSecs,
        trace::IdempotencyKey,
    },
    register::{IdempotencyRecord, Value},
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
pub enum TransactionStep {
    /// Evaluates operations and stores an intent (transaction rules 1 to 3).
    Lock(LockRequest),
    /// At the primary: marks the intent as committed, if it is still there (transaction rule 4).
    Commit {
        lock: Version,
        secondaries: SecondaryLocks,
        /// The outputs, if the transaction has an idempotency key.
        records: Vec<IdempotencyRecord>,
    },
    /// At the primary: removes the intent, unless it is committed (transaction rule 7).
    Abort { lock: Version },
    /// Replaces an intent of a committed transaction with its value (transaction rules 5 and 6).
    Apply { transaction: TransactionId, lock: Version },
    /// At a secondary: removes an intent of a transaction that its primary no longer has
    /// (transaction rule 7).
    Release { transaction: TransactionId },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRequest {
    pub role: LockRole,
    pub priority: Priority,
    /// The transaction's operations on this object.
    pub operations: Vec<Operation>,
    /// The object's last delete, if the directory has recorded one (transaction rule 12).
    pub last_delete: Option<Version>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockRole {
    /// The transaction's only object, which needs no intent: the round commits and applies it.
    Only(Option<IdempotencyKey>),
    Primary(Option<IdempotencyKey>),
    Secondary(TransactionId),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepOutcome {
    /// The object is locked. The outputs hold if the transaction commits.
    Acquired { transaction: TransactionId, lock: Version, outputs: Vec<OperationOutput> },
    /// A transaction on this object alone has taken effect.
    Executed(Vec<OperationOutput>),
    /// The transaction has committed before, with these outputs for all its operations.
    Replayed(Vec<OperationOutput>),
    /// An operation is refused; nothing changed.
    Refused(OperationRefusal),
    /// The transaction is committed.
    Committed(SecondaryLocks),
    /// This step has removed the intent.
    Removed,
    /// The object does not have the intent.
    Missing,
}

impl LockRequest {
    pub(crate) fn changes(&self) -> impl Iterator<Item = &Change> {
        self.operations.iter().filter_map(Operation::change)
    }

    /// Returns the idempotency key, if this object has its records.
    pub(crate) fn key(&self) -> Option<IdempotencyKey> {
        match self.role {
            LockRole::Only(key) | LockRole::Primary(key) => key,
            LockRole::Secondary(_) => None,
        }
    }
}

impl TransactionStep {
    /// Returns the changes of a lock.
    pub(crate) fn changes(&self) -> impl Iterator<Item = &Change> {
        let request = match self {
            Self::Lock(request) => Some(request),
            _ => None,
        };
        request.into_iter().flat_map(LockRequest::changes)
    }

    /// Returns whether the step may be sent again after its response was lost. A commit is not: its
    /// coordinator must know whether it is the first (transaction rule 9).
    pub fn is_repeatable(&self) -> bool {
        !matches!(self, Self::Lock(_) | Self::Commit { .. })
    }

    /// Returns whether the step can change what readers of the register see.
    pub(crate) fn may_write(&self) -> bool {
        match self {
            Self::Lock(request) => {
                matches!(request.role, LockRole::Only(_)) && request.changes().next().is_some()
            }
            Self::Apply { .. } => true,
            Self::Commit { .. } | Self::Abort { .. } | Self::Release { .. } => false,
        }
    }

    /// Returns the outcome if the object has no register anywhere; `None` if the step creates one.
    pub(crate) fn outcome_if_absent(&self, id: &ObjectId) -> Option<StepOutcome> {
        let Self::Lock(request) = self else { return Some(StepOutcome::Missing) };
        let any_time = (UnixSecs(0), Version::default());
        match evaluate_operations(id, &request.operations, &Value::Absent, any_time) {
            Err(refusal) => Some(StepOutcome::Refused(refusal)),
            Ok((outputs, None)) if request.role == LockRole::Only(None) => {
                Some(StepOutcome::Executed(outputs))
            }
            Ok(_) => None,
        }
    }

    /// Checks the limits of a step received from another node.
    pub(crate) fn is_valid(&self) -> bool {
        match self {
            Self::Lock(request) => {
                request.operations.len() <= OPERATIONS_MAX
                    && request.changes().all(Change::fits_transaction)
            }
            Self::Commit { secondaries, records, .. } => {
                secondaries.len() < OPERATIONS_MAX && records.len() <= OPERATIONS_MAX
            }
            Self::Abort { .. } | Self::Apply { .. } | Self::Release { .. } => true,
        }
    }
}
