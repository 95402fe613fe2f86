//! Transactions over several objects, built on their registers.
//!
//! `register::intent` is what a round does to one register. The [`TransactionCoordinator`] runs the steps of this
//! node's transactions (`run`), waits for and resolves the intents of others (`wait`), and cleans up
//! after both (`cleanup`).
//!
#![doc = include_str!("transactions.md")]

mod cleanup;
mod coordinator;
mod event;
mod job;
mod local_queue;
mod run;
mod wait;

pub use self::{
    coordinator::TransactionCoordinator,
    event::{
        StepError, TransactionEffect, TransactionEnv, TransactionEvent, TransactionFailure,
        TransactionOptions, TransactionStats, WaitOutcome,
    },
};
pub use crate::register::state::intent::*;
