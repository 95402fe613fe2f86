//! The actor runtime, built on ractor: workers, supervisors, their stats, and the trace recorder.
//!
//! An actor implements [`Worker`]. The runtime hosts it as a ractor actor and applies to every message what must hold for all of
//! them: the deadline, the span, the trace record and the counters. Handlers are synchronous, so the compiler ensures that none
//! awaits another actor. An actor around a state machine of `core` also uses a [`driver`].

mod address;
pub mod commit_span;
mod context;
pub mod driver;
mod host;
mod message;
mod pacer;
mod restart;
pub mod stats;
mod status_cell;
mod step;
pub mod supervisor;
mod task;
#[doc(hidden)]
pub mod testing;
mod trace_buffer;
pub mod trace_recorder;
mod yield_backoff;

pub use address::{Address, AskError};
pub use context::{ActorContext, ActorSystem};
pub use host::{HandlerResult, Worker, worker, worker_at};
pub use message::{ActorMessage, Reply, RequestContext};
pub use nomad_core::model::trace::Traceable;
pub use pacer::Pacer;
pub use status_cell::StatusCell;
pub use step::StepGuard;
pub use task::{TaskScope, spawn_part};
pub use trace_recorder::{Outcome, TraceRecorder};
