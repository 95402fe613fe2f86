//! `nomad bench`: a load generator over REST or gRPC, as a library and as a command.
//!
//! A [`BenchPlan`] describes the load; [`run`] sends it and returns a [`BenchReport`]. Without a
//! rate the load is a closed loop: each worker sends its next request when the previous one
//! completes, and latency is plain service time. With a rate it is an open loop: latency counts
//! from each request's intended start, which avoids coordinated omission.
//!
//! Invariants: nothing is retried, so every error is counted; memory is bounded whatever the server
//! does (fixed-size histograms, a limited number of error codes); a server that goes away does not
//! end the run.

mod args;
mod clean;
mod client;
pub(crate) mod clock;
mod command;
pub(crate) mod entry;
mod error;
mod grpc;
mod mix;
mod pacer;
mod plan;
mod plan_error;
mod recorder;
mod report;
mod rest;
mod rest_api;
mod runner;
mod target;
mod timeout;
mod worker;
mod workload;

use std::future::{Future, pending};

pub use args::{BenchArgs, BenchProtocol, OutputFormat};
pub use command::execute;
pub use error::BenchError;
pub use mix::{Mix, OpKind};
pub use plan::{BenchPlan, Mode};
pub use plan_error::PlanError;
pub use report::{BenchReport, LatencyKind, LatencyReport, OpReport, OpenLoopReport, PlanSummary};
pub use runner::{BenchPhase, Progress};
pub use target::{BenchApi, BenchTarget, RestBase, Scheme, StorageAddress};

/// Runs `plan` to its end and returns what it measured. `progress` is called about once a second.
///
/// # Errors
///
/// [`BenchError::InvalidPlan`] before anything is sent; [`BenchError::Connect`] if the target does
/// not accept the first connections; [`BenchError::Preload`] if the key space cannot be filled.
/// Errors of single requests are only counted in the report.
pub async fn run(
    plan: BenchPlan,
    progress: impl FnMut(Progress),
) -> Result<BenchReport, BenchError> {
    run_until(plan, pending(), progress).await
}

/// Like [`run`], but ends early with a partial report when `stop` completes.
pub async fn run_until(
    plan: BenchPlan,
    stop: impl Future<Output = ()>,
    progress: impl FnMut(Progress),
) -> Result<BenchReport, BenchError> {
    plan.validate()?;
    match plan.target.clone() {
        BenchTarget::Rest { base, api } => {
            let clients = rest::connect_all(&plan, &base, api).await?;
            runner::drive(plan, clients, stop, progress).await
        }
        BenchTarget::Grpc { storage } => {
            let clients = grpc::connect_all(&plan, &storage).await?;
            runner::drive(plan, clients, stop, progress).await
        }
    }
}

/// Only fills the key space of `plan`: writes every key once, overwriting existing objects. Fails
/// like [`run`].
pub async fn fill(plan: BenchPlan, progress: impl FnMut(Progress)) -> Result<(), BenchError> {
    plan.validate()?;
    match plan.target.clone() {
        BenchTarget::Rest { base, api } => {
            let clients = rest::connect_all(&plan, &base, api).await?;
            runner::fill(plan, clients, progress).await
        }
        BenchTarget::Grpc { storage } => {
            let clients = grpc::connect_all(&plan, &storage).await?;
            runner::fill(plan, clients, progress).await
        }
    }
}
