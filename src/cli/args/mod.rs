//! The flags and value parsers that several commands have.

pub(super) mod area_file;
pub(super) mod filter;
pub(super) mod point;

use std::{path::PathBuf, time::Duration};

use clap::{
    Args, ValueEnum,
    builder::{PossibleValue, PossibleValuesParser, TypedValueParser},
};

use super::bench::RestBase;
use crate::client::credentials::CredentialArgs;
use nomad_core::group::StorageMode;

/// Target node, timeout and credentials of a client command.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Node")]
pub(super) struct ConnectionArgs {
    /// REST base URL of the node, such as http://127.0.0.1:8080 [env: NOMAD_URL]
    #[arg(long)]
    pub url: Option<RestBase>,
    /// Data directory of a node on this machine [default: the lowest running nomad-data/node-N]
    #[arg(long, value_name = "DIR", conflicts_with = "url")]
    pub data_dir: Option<PathBuf>,
    /// Maximum time to wait for a response
    #[arg(long, default_value = "10s", value_parser = duration, value_name = "DURATION")]
    pub timeout: Duration,
    #[command(flatten)]
    pub credentials: CredentialArgs,
}

/// Flags of commands that show one document.
#[derive(Debug, Args)]
pub(super) struct ShowArgs {
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Text for people or JSON for programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(super) enum Output {
    #[default]
    Text,
    Json,
}

pub(super) fn write_modes() -> [PossibleValue; 2] {
    [
        PossibleValue::new("fast").help("Once durable on this node"),
        PossibleValue::new("safe").help("Once durable on a quorum of the replicas"),
    ]
}

/// Parser for write modes, with help for each value.
pub(super) fn storage_mode() -> impl TypedValueParser<Value = StorageMode> {
    PossibleValuesParser::new(write_modes()).try_map(|text| text.parse::<StorageMode>())
}

pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let span = humantime::parse_duration(text)
        .map_err(|error| format!("{error}; write a number with a unit, such as 10s or 1h"))?;
    if span.is_zero() { Err("it must be above 0".to_owned()) } else { Ok(span) }
}

pub(super) fn ttl(text: &str) -> Result<Duration, String> {
    let span = duration(text)?;
    match span.subsec_nanos() {
        0 => Ok(span),
        _ => Err("objects expire at full seconds; write whole ones, such as 2s".to_owned()),
    }
}

pub(super) fn version(text: &str) -> Result<String, String> {
    // The version may have been copied from an ETag, quotes included.
    let bare = text.trim_matches('"');
    let is_valid =
        !bare.is_empty() && bare.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"');
    match is_valid {
        true => Ok(bare.to_owned()),
        false => {
            Err("it must be a version from the output of nomad put or from an ETag".to_owned())
        }
    }
}

#[cfg(test)]
mod tests;
