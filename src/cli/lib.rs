//! The command line: arguments, runtime and exit code. The node itself is in `node`; client
//! commands talk to it over REST like any other client.
//!
//! Invariants: a closed standard output never causes a panic; each error has its exit code in
//! `error.rs`; a command prints only its result on standard output.

mod args;
pub mod bench;
mod client;
mod commands;
mod dev;
mod error;
mod files;
mod help;
mod history;
mod manual;
mod nearby;
mod network;
mod node;
mod objects;
mod output;
mod security;
mod snapshot;
mod trigger;
mod watch;

use std::{
    io::{Write as _, stderr},
    process::ExitCode,
};

use clap::FromArgMatches as _;
use tokio::runtime::{Builder, Runtime};

pub use self::client::{
    connector::Connector,
    credentials::{CredentialError, Credentials},
};
use self::{commands::Cli, error::CliError};
pub use nomad_client::transport::ClientStream;
use nomad_config::redact;

const MISPLACED_SECRET: &str = "an argument that looks like a key or a token is not valid there, \
                                and is not shown; see --help";

/// Runs the command in the process arguments and returns its exit code.
pub fn run() -> ExitCode {
    let parsed = help::command()
        .try_get_matches()
        .and_then(|mut matches| Cli::from_arg_matches_mut(&mut matches));
    let cli = match parsed {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version also arrive here, with exit code 0. A closed output is ignored.
            let _ = match error.use_stderr() && quotes_secret(&error) {
                true => writeln!(stderr(), "nomad: {MISPLACED_SECRET}"),
                false => error.print(),
            };
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    match cli.command.run() {
        Ok(code) => code,
        Err(error) if error.is_broken_pipe() => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(stderr(), "nomad: {error}");
            error.exit_code()
        }
    }
}

/// Whether a usage error repeats an argument that looks like a key or a token.
fn quotes_secret(error: &clap::Error) -> bool {
    let mut quoted = error.context().map(|(_, value)| value.to_string());
    quoted.any(|text| redact(&text) != text)
}

fn cwd() -> Result<std::path::PathBuf, CliError> {
    std::env::current_dir().map_err(CliError::setup("find the working directory"))
}

fn runtime(mut builder: Builder) -> Result<Runtime, CliError> {
    builder.enable_all().build().map_err(CliError::setup("start the runtime"))
}
