//! `nomad debug`.

use clap::{Subcommand, builder::NonEmptyStringValueParser};
use http::Method;

use crate::{
    args::ConnectionArgs,
    client::{ApiClient, CliRequest, encode},
    commands::run_and_print,
    error::CliError,
};

pub(crate) const DEBUG_HELP: &str = "\
Example:
  nomad debug kill replica_writer-0";

pub(super) const DEBUG_KILL_HELP: &str = "\
Example:
  nomad debug kill replica_writer-0 && nomad actors

The node must allow it: debug.allowKill: true, or DEBUG_ALLOWKILL=true.";

/// `nomad debug ..`.
#[derive(Debug, Subcommand)]
pub(crate) enum DebugCommand {
    /// Kill an actor to simulate a crash; its supervisor restarts it
    #[command(after_help = DEBUG_KILL_HELP)]
    Kill {
        /// The actor's name, as shown by nomad actors
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        actor: String,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
}

pub(crate) fn run(DebugCommand::Kill { actor, connection }: DebugCommand) -> Result<(), CliError> {
    run_and_print(&connection, async |client| kill(&client, &actor).await)
}

/// `nomad debug kill`.
async fn kill(client: &ApiClient, actor: &str) -> Result<Vec<u8>, CliError> {
    let path = format!("/nomad/debug/actors/{}/kill", encode(actor));
    client.send(CliRequest::new(Method::POST, path, format!("kill {actor:?}"))).await?;
    Ok(format!("killed {actor}; nomad actors shows its state\n").into_bytes())
}
