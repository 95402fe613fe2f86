//! `cargo bench --bench report`: what a fleet's reports cost, next to PostGIS with a synchronous
//! standby, or next to an older binary. benches/methods.md explains the rows.

#[allow(dead_code, reason = "each bench uses its own part")]
mod peers;
#[allow(dead_code, reason = "each bench uses its own part")]
mod positions;
mod reports;
#[allow(dead_code, reason = "each bench uses its own part")]
mod support;

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use reports::{capacity, groups, headline, results::Results, store};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use support::args::{RowArgs, record_failure};

/// Prints the rate and the cost of a fleet's reports.
#[derive(Debug, Clone, Parser)]
#[command(name = "report", args_override_self = true)]
struct Flags {
    #[command(flatten)]
    common: RowArgs,
    /// Compare with this older nomad binary instead, and fail if a row is surely worse by a tenth.
    #[arg(long, value_name = "PATH", value_parser = existing_file)]
    before: Option<PathBuf>,
    /// A variable for the nodes of the row `groups-tuned`. It can be repeated.
    #[arg(long, value_name = "KEY=VALUE", default_value = "OVERLAY_DEFERREPORTS=true")]
    node_env: Vec<groups::Setting>,
    /// The vehicles of the rows `groups`, `groups-tuned` and `capacity`; by default 10,000.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1_000..=1_000_000))]
    vehicles: Option<u32>,
}

impl Flags {
    fn large_fleet(&self) -> u32 {
        self.vehicles.unwrap_or(if self.common.quick { 1_000 } else { 10_000 })
    }
}

fn existing_file(path: &str) -> std::io::Result<PathBuf> {
    std::fs::canonicalize(path)
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    if !flags.common.should_run() {
        return ExitCode::SUCCESS;
    }
    // All clients share one thread, which leaves the most to the servers.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    support::run_on(runtime.context("cannot start a tokio runtime"), bench(flags))
}

async fn bench(flags: Flags) -> Result<()> {
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let mut results = Results::new();
    let ended = headline::measure(&flags, &mut results).await;
    record(&mut results, "the reports", ended);
    let ended = store::measure(&flags, &mut results).await;
    record(&mut results, "the store", ended);
    if flags.before.is_none() {
        let ended = groups::measure(&flags, &mut results).await;
        record(&mut results, "three groups", ended);
        let ended = capacity::measure(&flags, &mut results).await;
        record(&mut results, "the capacity", ended);
    }
    ensure!(!results.is_empty(), flags.common.only.no_match());
    flags.common.print(&results, Results::text, &results.failures)?;
    let worse = &results.regressions;
    ensure!(worse.is_empty(), "surely worse than before by a tenth: {}", worse.join(", "));
    Ok(())
}

fn record(results: &mut Results, what: &str, ended: Result<()>) {
    if let Err(error) = ended {
        record_failure(&mut results.failures, what, &error);
    }
}
