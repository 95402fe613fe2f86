//! Intents: a transaction's lock on an object, with the value that the object gets if it commits.

mod faults;
mod operation;
mod step;

use serde::{Deserialize, Serialize};

pub(crate) use self::operation::{evaluate_operations, replay};
pub use self::{
    faults::TransactionFaults,
    operation::{
        Committed, OPERATIONS_MAX, Operation, OperationOutput, OperationRefusal, RefusalCause,
        TRANSACTION_BYTES_MAX, TransactionError,
    },
    step::{LockRequest, LockRole, StepOutcome, TransactionStep},
};
use crate::{
    model::{
        GroupName,
        object::{Object, ObjectId, Version},
        time::UnixMs,
    },
    register::Value,
};

/// Names a transaction by its lock on its primary (transaction rule 2).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionId {
    pub primary: ObjectId,
    pub lock: Version,
    /// The primary's home, which does not change while it is locked.
    pub group: GroupName,
}

/// Decides conflicts: the lower one wins (transaction rule 10).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Priority {
    /// When the request arrived.
    pub started_at: UnixMs,
    pub tiebreak: u32,
}

/// The lock number of each secondary of a committed transaction.
pub type SecondaryLocks = Vec<(ObjectId, Version)>;

/// A lock on an object, stored in its register (transaction rule 1).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    pub transaction: TransactionId,
    /// The lock number, which is also the version of `next`. No node issues a version twice.
    pub lock: Version,
    pub priority: Priority,
    /// The new value; `None` if the object is only read or checked.
    pub next: Option<Value>,
    /// Set at the primary by the commit.
    pub committed: Option<SecondaryLocks>,
}

/// What a safe read finds in a locked register.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockedObject {
    /// The value from before the transaction.
    pub value: Value,
    pub intent: Intent,
}

/// A transaction's lock on an object, as operators see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IntentSummary {
    /// The object that decides the transaction.
    pub primary: ObjectId,
    /// The transaction's lock number there.
    pub lock: Version,
    /// When the transaction began.
    pub started_at: UnixMs,
    /// Whether the transaction changes this object.
    pub is_write: bool,
}

impl Intent {
    /// Returns whether the object may move meanwhile: the transaction neither creates, deletes nor
    /// positions it.
    pub fn allows_moves(&self, value: &Value) -> bool {
        match (&self.next, value) {
            (None, _) => true,
            (Some(Value::Live(next)), Value::Live(_)) => {
                next.position.as_ref().is_none_or(|position| position.version != self.lock)
            }
            (Some(_), _) => false,
        }
    }

    /// Returns whether a lock with this priority takes the object over (transaction rule 10). An
    /// object past its expiry must be unlocked first, so that it can expire.
    pub fn yields_to(
        &self,
        priority: Priority,
        (id, value): (&ObjectId, &Value),
        now: UnixMs,
    ) -> bool {
        self.transaction.primary == *id
            && self.committed.is_none()
            && priority < self.priority
            && value.object().is_none_or(|object| !object.is_expired(now))
    }

    /// Returns the register's value once the transaction is applied, with the moves made meanwhile.
    pub fn applied_to(&self, value: &Value) -> Value {
        match (&self.next, value) {
            (None, _) => value.clone(),
            (Some(Value::Live(next)), Value::Live(now)) if self.allows_moves(value) => {
                Value::Live(Object { position: now.position.clone(), ..next.clone() })
            }
            (Some(next), _) => next.clone(),
        }
    }

    /// Returns the size of the new value.
    pub fn len_bytes(&self) -> usize {
        self.next.as_ref().map_or(0, Value::len_bytes)
    }

    /// Checks the limits and the checksum of an intent received from another node.
    pub fn is_valid(&self) -> bool {
        let is_intact = match &self.next {
            None | Some(Value::Tombstone(_)) => true,
            Some(Value::Live(object)) => object.is_intact(),
            Some(_) => false,
        };
        is_intact
            && self.len_bytes() as u64 <= TRANSACTION_BYTES_MAX
            && self.committed.as_ref().is_none_or(|locks| locks.len() < OPERATIONS_MAX)
    }

    pub fn summary(&self) -> IntentSummary {
        let TransactionId { primary, lock, .. } = self.transaction.clone();
        let (started_at, is_write) = (self.priority.started_at, self.next.is_some());
        IntentSummary { primary, lock, started_at, is_write }
    }
}
