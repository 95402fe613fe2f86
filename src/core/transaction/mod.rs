//! Transactions over several objects, built on their registers.
//!
//! `step` is what a round does to one register. The [`TransactionCoordinator`] runs the steps of this
//! node's transactions (`run`), waits for and resolves the intents of others (`wait`), and cleans up
//! after both (`cleanup`).
//!
#![doc = include_str!("transactions.md")]

mod cleanup;
mod coordinator;
mod event;
mod intent;
mod job;
mod local_queue;
mod operation;
mod run;
mod step;
mod wait;

pub(crate) use self::operation::{evaluate_operations, replay};
pub use self::{
    coordinator::TransactionCoordinator,
    event::{
        StepError, TransactionEffect, TransactionEnv, TransactionEvent, TransactionFailure,
        TransactionFaults, TransactionOptions, TransactionStats, WaitOutcome,
    },
    intent::{Intent, IntentSummary, LockedObject, Priority, SecondaryLocks, TransactionId},
    operation::{
        Committed, OPERATIONS_MAX, Operation, OperationOutput, OperationRefusal, RefusalCause,
        TRANSACTION_BYTES_MAX, TransactionError,
    },
    step::{LockRequest, LockRole, StepOutcome, TransactionStep},
};
