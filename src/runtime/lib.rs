//! The actor runtime, built on ractor: workers, supervisors, their stats, and the trace recorder.
//!
//! An actor implements [`Worker`]. The runtime hosts it as a ractor actor and applies to every message what must hold for all of
//! them: the deadline, the span, the trace record and the counters. Handlers are synchronous, so the compiler ensures that none
//! awaits another actor. An actor around a state machine of `core` also uses a [`driver`].

pub mod commit_span;
pub mod driver;
mod mailbox;
mod restart;
pub mod stats;
mod status_cell;
pub mod supervisor;
#[doc(hidden)]
pub mod testing;
pub mod trace_recorder;
pub mod worker;

pub use nomad_core::model::trace::Traceable;
pub use status_cell::StatusCell;
pub use trace_recorder::{Outcome, TraceRecorder};
pub use worker::{
    ActorContext, ActorMessage, ActorSystem, Address, AskError, HandlerResult, Reply,
    RequestContext, Worker, worker,
};
