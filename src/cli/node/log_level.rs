//! `nomad log-level`: shows or sets a node's log level.

use clap::Args;
use http::Method;
use serde_json::json;

use crate::{
    args::ConnectionArgs,
    client::{ApiClient, CliRequest},
    error::CliError,
    output::format::one_line,
};
use nomad_client::operator::LogLevel;

pub(crate) const LOG_LEVEL_HELP: &str = "\
Examples:
  nomad log-level
  nomad log-level info,nomad=debug
  kill -HUP PID                         reload the level from the configuration

The level applies until it is changed again or the node stops.";

/// `nomad log-level`.
#[derive(Debug, Args)]
pub(crate) struct LogLevelArgs {
    /// New log level: off, error, warn, info, debug or trace, optionally followed by
    /// comma-separated target=level pairs
    pub level: Option<String>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

const PATH: &str = "/nomad/v1/log-level";

/// Sets the level if one is given, and returns the effective level.
pub(crate) async fn run(client: &ApiClient, args: &LogLevelArgs) -> Result<Vec<u8>, CliError> {
    let request = match &args.level {
        None => CliRequest::get(PATH, "get the log level"),
        Some(level) => CliRequest::new(Method::PUT, PATH, "set the log level")
            .json(json!({ "level": level }).to_string()),
    };
    let LogLevel { level } = client.send(request).await?.json()?;
    Ok(format!("{}\n", one_line(&level)).into_bytes())
}
