//! Flags shared by the benches, including the hidden ones with which a bench re-executes itself as
//! a server.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum};
use regex::Regex;
use serde::Serialize;
use tempfile::TempDir;

use super::baseline::Baseline;

/// Output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Output {
    /// A human-readable table.
    #[default]
    Text,
    /// One JSON document.
    Json,
}

/// Flags that every bench takes.
#[derive(Debug, Clone, Args)]
pub struct CommonArgs {
    /// Output format.
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    /// Directory for the servers' data; it must be on a real disk, or fsync costs nothing.
    #[arg(long, default_value = env!("CARGO_TARGET_TMPDIR"))]
    pub scratch: PathBuf,
    /// Measure a baseline instead of the node, to show the machine's noise: every ratio should be
    /// near 1.
    #[arg(long)]
    pub calibrate: bool,
    /// Set by `cargo bench`. Without it (`cargo test --benches`) nothing is measured.
    #[arg(long, hide = true)]
    pub bench: bool,
    /// Run as this server instead of measuring.
    #[arg(long, hide = true, value_enum)]
    pub serve: Option<Baseline>,
    /// Data directory for `--serve`.
    #[arg(long, hide = true)]
    pub dir: Option<PathBuf>,
}

impl CommonArgs {
    /// Whether to measure; prints a hint if not.
    pub fn should_run(&self) -> bool {
        if !self.bench {
            println!("nothing measured: run it with cargo bench");
        }
        self.bench
    }
}

/// Selects rows by name.
#[derive(Debug, Clone, Args)]
pub struct RowFilter {
    /// Only the rows whose name matches this regular expression, such as `get` or `^safe-.*-(1|64)$`.
    /// benches/methods.md has the names.
    #[arg(long, value_name = "REGEX", default_value = "")]
    only: Regex,
}

impl RowFilter {
    pub fn matches(&self, name: &str) -> bool {
        self.only.is_match(name)
    }

    /// Returns the message for a filter that selects nothing.
    pub fn no_match(&self) -> String {
        format!("no row's name matches {:?}; benches/methods.md has the names", self.only.as_str())
    }
}

/// Flags of the benches that compare with third-party systems.
#[derive(Debug, Clone, Args)]
pub struct RowArgs {
    /// Output format.
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    /// Directory for the servers' data; it must be on a real disk, or fsync costs nothing.
    #[arg(long, default_value = env!("CARGO_TARGET_TMPDIR"))]
    pub scratch: PathBuf,
    /// The directory in which `benches/peers/install.sh` installed the other systems.
    #[arg(long, default_value = concat!(env!("CARGO_TARGET_TMPDIR"), "/../peers"))]
    pub peers: PathBuf,
    #[command(flatten)]
    pub only: RowFilter,
    /// One short round with few objects: a smoke test, not a result.
    #[arg(long)]
    pub quick: bool,
    /// How often each system of a row is measured. The report shows the value used.
    #[arg(long)]
    rounds: Option<u32>,
    /// Length of one measurement. The report shows the value used.
    #[arg(long, value_parser = humantime::parse_duration)]
    duration: Option<Duration>,
    /// Number of objects, for rows that depend on it.
    #[arg(long)]
    objects: Option<u64>,
    /// Set by `cargo bench`. Without it (`cargo test --benches`) nothing is measured.
    #[arg(long, hide = true)]
    bench: bool,
}

impl RowArgs {
    /// Whether to measure; prints a hint if not.
    pub fn should_run(&self) -> bool {
        if !self.bench {
            println!("nothing measured: run it with cargo bench");
        }
        self.bench
    }

    /// Returns the number of rounds; `usual` is the default without `--quick`.
    pub fn rounds(&self, usual: u32) -> u32 {
        self.rounds.unwrap_or(if self.quick { 1 } else { usual }).max(1)
    }

    /// Returns the length of one measurement; `usual` is the default without `--quick`.
    pub fn duration(&self, usual: Duration) -> Duration {
        self.duration.unwrap_or(if self.quick { Duration::from_millis(300) } else { usual })
    }

    /// Returns the number of objects, given the defaults without and with `--quick`.
    pub fn objects(&self, usual: u64, quick: u64) -> u64 {
        self.objects.unwrap_or(if self.quick { quick } else { usual })
    }

    /// Creates a temporary directory for the servers' data.
    pub fn make_dir(&self) -> Result<TempDir> {
        let dir = tempfile::Builder::new().prefix("nomad-bench-").tempdir_in(&self.scratch);
        dir.with_context(|| format!("cannot make a directory in {}", self.scratch.display()))
    }

    /// Prints a report in the requested format.
    ///
    /// # Errors
    /// Fails if any row did not run.
    pub fn print<R: Serialize>(
        &self,
        report: &R,
        text: fn(&R) -> String,
        failures: &[String],
    ) -> Result<()> {
        match self.output {
            Output::Json => println!("{}", serde_json::to_string_pretty(report)?),
            Output::Text => print!("{}", text(report)),
        }
        ensure!(failures.is_empty(), "{} rows did not run", failures.len());
        Ok(())
    }
}

/// Prints and records the failure of a row.
pub fn record_failure(failures: &mut Vec<String>, what: &str, error: &anyhow::Error) {
    eprintln!("error: {what}: {error:#}");
    failures.push(format!("{what}: {error:#}"));
}
