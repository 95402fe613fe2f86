//! Shared bench code: servers as child processes, baselines, statistics and tables.
//!
//! All load goes to 127.0.0.1. Child processes die with the bench: on normal exit, error, panic and
//! Ctrl-C.

pub mod allocations;
pub mod args;
pub mod baseline;
pub mod counters;
pub mod process;
pub mod processor;
pub mod resident;
pub mod server;
pub mod stats;

use std::{future::Future, process::ExitCode};

use anyhow::{Context as _, Result, bail};
use nomad::cli::bench::BenchReport;
use tokio::{
    runtime::Runtime,
    signal::unix::{SignalKind, signal},
};

/// The node's allocator, so that the baselines and the client have the same allocation cost.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Runs `bench` on a runtime configured like the node's and maps its result to an exit code.
pub fn run(bench: impl Future<Output = Result<()>>) -> ExitCode {
    run_on(runtime(), bench)
}

/// Like [`run`], on the given runtime.
pub fn run_on(runtime: Result<Runtime>, bench: impl Future<Output = Result<()>>) -> ExitCode {
    let ended = runtime.and_then(|runtime| {
        runtime.block_on(async {
            tokio::select! {
                ended = bench => ended,
                stopped = stop_signal() => stopped.and_then(|()| bail!("stopped by a signal")),
            }
        })
    });
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// A multi-thread runtime with the default number of workers, as the node has.
pub fn runtime() -> Result<Runtime> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    runtime.context("cannot start a tokio runtime")
}

/// Prints the first error of each kind. A result with errors never passes.
pub fn show_errors(what: &str, reports: &[BenchReport]) {
    for (code, example) in reports.iter().flat_map(|report| &report.error_examples) {
        eprintln!("{what}: {code}: {example}");
    }
}

async fn stop_signal() -> Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Ok(())
}
