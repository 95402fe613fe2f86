//! `nomad config`, and the configuration of the commands that run nodes.

use std::{
    io::{Write as _, stderr},
    path::PathBuf,
};

use clap::{Args, Subcommand};

use crate::{error::CliError, output, security};
use nomad_config::{Loaded, ProcessEnv, Sources};

pub(crate) const CONFIG_HELP: &str = "\
Example:
  nomad config check -c configs/config.yaml";

pub(super) const CONFIG_CHECK_HELP: &str = "\
Examples:
  nomad config check
  nomad config check -c configs/config.yaml
  NODE_WORLD_WIDTH=100.0 nomad config check

Values that differ from the defaults are annotated with their source. Warnings and errors go to standard
error.";

/// The configuration file flag.
#[derive(Debug, Clone, Args)]
pub(crate) struct ConfigFile {
    /// Configuration file [default: configs/config.yaml, if it exists]
    #[arg(short = 'c', long = "config", value_name = "FILE")]
    pub file: Option<PathBuf>,
}

/// `nomad config ..`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Print the effective configuration, or all of its errors
    #[command(after_help = CONFIG_CHECK_HELP)]
    Check(ConfigFile),
}

pub(crate) fn run(ConfigCommand::Check(file): ConfigCommand) -> Result<(), CliError> {
    let loaded = load_config(file, Vec::new())?;
    for warning in loaded.warnings.iter().chain(&security::file_warnings(&loaded.config)) {
        let _ = writeln!(stderr(), "nomad: warning: {warning}");
    }
    output::write(loaded.to_yaml().as_bytes())
}

pub(crate) fn load_config(
    file: ConfigFile,
    flags: Vec<(String, String, &'static str)>,
) -> Result<Loaded, CliError> {
    Ok(nomad_config::load(Sources { file: file.file, flags, ..Sources::new(&ProcessEnv) })?)
}
