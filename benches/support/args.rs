//! Flags that every bench takes, and the hidden ones by which it starts itself as a server.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum};
use serde::Serialize;
use tempfile::TempDir;

use super::baseline::Baseline;

/// How a bench prints its result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Output {
    /// A table for people.
    #[default]
    Text,
    /// One JSON document.
    Json,
}

/// Flags that every bench takes.
#[derive(Debug, Clone, Args)]
pub struct CommonArgs {
    /// How to print the result.
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    /// Directory for the servers' data; it must be on a real disk, or fsync costs nothing.
    #[arg(long, default_value = env!("CARGO_TARGET_TMPDIR"))]
    pub scratch: PathBuf,
    /// Puts a yardstick in the node's place. Shows how much of a result is noise of the machine: every ratio should be
    /// near 1.
    #[arg(long)]
    pub calibrate: bool,
    /// Set by `cargo bench`. Without it (`cargo test --benches`) nothing is measured.
    #[arg(long, hide = true)]
    pub bench: bool,
    /// Become this server instead of measuring.
    #[arg(long, hide = true, value_enum)]
    pub serve: Option<Baseline>,
    /// The served data's directory.
    #[arg(long, hide = true)]
    pub dir: Option<PathBuf>,
}

impl CommonArgs {
    /// Whether to measure; says so when not.
    pub fn should_run(&self) -> bool {
        if !self.bench {
            println!("nothing measured: run it with cargo bench");
        }
        self.bench
    }
}

/// Flags of the benches that measure rows next to servers of others.
#[derive(Debug, Clone, Args)]
pub struct RowArgs {
    /// How to print the result.
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    /// Directory for the servers' data; it must be on a real disk, or fsync costs nothing.
    #[arg(long, default_value = env!("CARGO_TARGET_TMPDIR"))]
    pub scratch: PathBuf,
    /// Where `benches/peers/install.sh` has put the other servers.
    #[arg(long, default_value = concat!(env!("CARGO_TARGET_TMPDIR"), "/../peers"))]
    pub peers: PathBuf,
    /// Only the rows whose name contains this. benches/README.md has the names.
    #[arg(long, value_name = "NAME", default_value = "")]
    pub only: String,
    /// One short round with few objects: a look, not a result.
    #[arg(long)]
    pub quick: bool,
    /// How often each system of a row is measured. The result says how often it was.
    #[arg(long)]
    rounds: Option<u32>,
    /// Length of one measurement. The result says this too.
    #[arg(long, value_parser = humantime::parse_duration)]
    duration: Option<Duration>,
    /// How many objects there are, where their number matters.
    #[arg(long)]
    objects: Option<u64>,
    /// Set by `cargo bench`. Without it (`cargo test --benches`) nothing is measured.
    #[arg(long, hide = true)]
    bench: bool,
}

impl RowArgs {
    /// Whether to measure; says so when not.
    pub fn should_run(&self) -> bool {
        if !self.bench {
            println!("nothing measured: run it with cargo bench");
        }
        self.bench
    }

    /// Returns how often each system of a row is measured, if that is usually done so often.
    pub fn rounds(&self, usual: u32) -> u32 {
        self.rounds.unwrap_or(if self.quick { 1 } else { usual }).max(1)
    }

    /// Returns the length of one measurement, if this is the usual one.
    pub fn duration(&self, usual: Duration) -> Duration {
        self.duration.unwrap_or(if self.quick { Duration::from_millis(300) } else { usual })
    }

    /// Returns how many objects there are, if that is the usual number, and this the one for a quick look.
    pub fn objects(&self, usual: u64, quick: u64) -> u64 {
        self.objects.unwrap_or(if self.quick { quick } else { usual })
    }

    /// Makes a directory for the servers' data. It goes when it is dropped.
    pub fn make_dir(&self) -> Result<TempDir> {
        let dir = tempfile::Builder::new().prefix("nomad-bench-").tempdir_in(&self.scratch);
        dir.with_context(|| format!("cannot make a directory in {}", self.scratch.display()))
    }

    /// Prints a result as it is wanted.
    ///
    /// # Errors
    /// When some rows did not run.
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

/// Takes note of what did not run, and goes on.
pub fn record_failure(failures: &mut Vec<String>, what: &str, error: &anyhow::Error) {
    eprintln!("error: {what}: {error:#}");
    failures.push(format!("{what}: {error:#}"));
}
