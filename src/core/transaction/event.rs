//! Events, effects, options and counters of the transaction coordinator.

use super::{
    Committed, LockedObject, Operation, Priority, RefusalCause, TransactionError, TransactionFaults,
};
use crate::{
    home::{
        GroupName,
        group_message::{HomeError, ObjectOp},
    },
    model::{
        object::{Object, ObjectId, Version},
        time::MonotonicUs,
        trace::{IdempotencyKey, TraceContext, Traceable},
    },
    register::{OpId, RegisterOutcome, error::ReplicationError},
    state_machine::Ticket,
};

#[derive(Debug, Clone, PartialEq, strum::IntoStaticStr)]
pub enum TransactionEvent {
    /// Starts a transaction whose operations are valid. Ends with [`TransactionEffect::Complete`].
    Begin {
        op: OpId,
        operations: Vec<(ObjectId, Operation)>,
        key: Option<IdempotencyKey>,
        deadline: MonotonicUs,
        trace: TraceContext,
    },
    /// A single operation has met an intent. Ends with [`TransactionEffect::Resume`].
    Wait {
        op: OpId,
        id: ObjectId,
        /// What a read has found; `None` for a write.
        read: Option<Box<LockedObject>>,
        /// The same for each attempt of the operation, as is `since`.
        priority: Priority,
        since: MonotonicUs,
        deadline: MonotonicUs,
        trace: TraceContext,
    },
    /// The intents in this node's replicas, with their lock numbers. Those that the previous sweep
    /// has reported too are resolved (transaction rule 13).
    Sweep {
        intents: Vec<(ObjectId, Version)>,
    },
    /// Completion of [`TransactionEffect::Execute`].
    Executed {
        ticket: Ticket,
        result: Result<RegisterOutcome, StepError>,
    },
    /// Completion of [`TransactionEffect::SaveRolledBack`].
    Saved {
        ticket: Ticket,
        is_durable: bool,
    },
    Tick,
}

impl Traceable for TransactionEvent {
    fn kind(&self) -> &'static str {
        self.into()
    }
}

/// The failure of a round at an object's home.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StepError {
    Replication(ReplicationError),
    Home(HomeError),
}

impl StepError {
    /// The round may have taken effect. After any other error it has not, and never will.
    pub const UNKNOWN: Self = Self::Replication(ReplicationError::Unknown);
}

/// Each effect with a ticket gets exactly one completion, if only on timeout.
#[derive(Debug, Clone, PartialEq)]
pub enum TransactionEffect {
    /// Run an operation at the object's home. One that is not repeatable must be delivered at most
    /// once.
    Execute {
        ticket: Ticket,
        id: ObjectId,
        operation: ObjectOp,
        deadline: MonotonicUs,
        trace: TraceContext,
    },
    /// Put an intent's value into the lost-and-found, since its primary's group is lost.
    SaveRolledBack { ticket: Ticket, id: ObjectId, locked: Box<LockedObject> },
    /// Write an object's chosen value back to all its replicas in this group.
    Repair { id: ObjectId },
    /// Respond to a transaction's caller.
    Complete { op: OpId, result: Result<Committed, TransactionFailure> },
    /// Respond to a single operation's caller.
    Resume { op: OpId, outcome: WaitOutcome },
}

/// The reason why a transaction has not committed, or is not known to have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionFailure {
    Whole(TransactionError),
    /// The operation with this index is refused. Nothing changed.
    Refused {
        index: usize,
        id: ObjectId,
        current: Option<Version>,
        cause: RefusalCause,
    },
    /// The object of the operation with this index is unavailable. Nothing changed.
    Unavailable {
        index: usize,
        id: ObjectId,
        error: StepError,
    },
}

/// The end of a single operation's wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WaitOutcome {
    /// The intent is gone: run the operation again.
    Retry,
    /// The result of the read.
    Read(Option<Object>),
    /// Nothing changed.
    Failed(StepError),
}

/// State outside the coordinator that a step may read.
pub trait TransactionEnv {
    /// Returns whether a group was declared lost.
    fn is_lost(&self, group: &GroupName) -> bool;
}

/// Counters since the node started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TransactionStats {
    /// Transactions that this node is coordinating.
    pub in_flight: u64,
    /// Transactions that have committed.
    pub commits: u64,
    /// Transactions of which an operation was refused.
    pub refusals: u64,
    /// Attempts that were rolled back and started again.
    pub aborts: u64,
    /// Transactions that failed otherwise, or whose outcome is unknown.
    pub failures: u64,
    /// Times that an operation met an intent.
    pub waits: u64,
    /// Transactions that this node has aborted or finished in place of their coordinators.
    pub recoveries: u64,
}

/// Limits and timing. Times are in microseconds.
#[derive(Debug, Clone)]
pub struct TransactionOptions {
    /// Maximum number of transactions and waits in flight; more are refused as busy.
    pub in_flight_max: usize,
    /// How long an operation waits before it aborts a younger transaction.
    pub patience_us: u64,
    /// The additional wait of a transaction that holds no lock, and so delays nobody. Also how long a
    /// committed transaction is left to its coordinator.
    pub grace_us: u64,
    /// How long an intent may stay before anybody aborts its transaction.
    pub intent_timeout_us: u64,
    /// Upper bound of the first delay between two attempts. It doubles with each.
    pub backoff_us: u64,
    pub backoff_max_us: u64,
    /// Timeout of work that no caller waits for.
    pub background_timeout_us: u64,
    /// Planted bugs.
    #[cfg(test)]
    pub faults: TransactionFaults,
}

impl Default for TransactionOptions {
    fn default() -> Self {
        Self {
            in_flight_max: 16_384,
            patience_us: 20_000,
            grace_us: 200_000,
            intent_timeout_us: 1_000_000,
            backoff_us: 2_000,
            backoff_max_us: 50_000,
            background_timeout_us: 5_000_000,
            #[cfg(test)]
            faults: TransactionFaults::default(),
        }
    }
}

impl TransactionOptions {
    /// Returns the fault flags, which are all off outside tests.
    pub(super) fn faults(&self) -> TransactionFaults {
        #[cfg(test)]
        return self.faults;
        #[cfg(not(test))]
        return TransactionFaults::default();
    }
}
