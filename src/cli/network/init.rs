//! `nomad init`: lets a node start a new network, and waits until it has a group.

use std::time::Duration;

use clap::Args;
use http::Method;

use super::{leave::POLL_INTERVAL, world::WorldJson};
use crate::{
    args::{ConnectionArgs, duration},
    bench::{RestBase, clock::now},
    client::{ApiClient, CliRequest},
    error::CliError,
    node::status::status_request,
    output::{format::one_line, progress::Waiting},
};
use nomad_client::operator::Status;

pub(crate) const INIT_HELP: &str = "\
Examples:
  nomad init
  nomad init --url http://10.0.0.1:8080 --within 5m

A node that reaches no group waits if it may only be cut off from its network: if a bootstrap address has not
answered, if its data directory has belonged to a network, or with bootstrap.requireInit. nomad status says which.
If there is no network yet, run this once, against one node. The other nodes then join.
The command changes nothing if the node has a group or finds one. Do not run it at every start.";

/// Long enough for nodes that start together.
const FALLBACK_AFTER: Duration = Duration::from_secs(60);

/// `nomad init`.
#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// Maximum time to wait until the node responds and has a group
    #[arg(long, default_value = "2m", value_parser = duration, value_name = "DURATION")]
    within: Duration,
    /// Ask this node instead, if the other has not responded at all for a minute
    #[arg(long, value_name = "URL")]
    fallback: Option<RestBase>,
    /// Do nothing, because the network is known to exist. For a job that may run again
    #[arg(long, env = "NOMAD_FOUNDED")]
    founded: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

pub(crate) async fn run(client: &ApiClient, args: &InitArgs) -> Result<Vec<u8>, CliError> {
    if args.founded {
        return Ok(b"the network has been founded before, so nothing was done\n".to_vec());
    }
    let ConnectionArgs { credentials, timeout, .. } = &args.connection;
    let connect = |base: &RestBase| ApiClient::new(base.clone(), credentials.load()?, *timeout);
    let fallback = args.fallback.as_ref().map(connect).transpose()?;
    let (start, mut progress) = (now(), Waiting::new());
    let deadline = start + args.within;
    // Only one node may get the permission.
    let (mut client, mut has_responded) = (client, false);
    loop {
        if let Some(fallback) =
            fallback.as_ref().filter(|_| !has_responded && now() >= start + FALLBACK_AFTER)
        {
            client = fallback;
        }
        let attempted = attempt(client).await;
        has_responded |= !attempted.as_ref().is_err_and(CliError::is_unreachable);
        let reason = match attempted {
            Ok(Status { group: Some(group), world, .. }) => {
                let (group, world) = (one_line(&group), WorldJson::from(&world));
                return Ok(format!("the node is in {group}; the world is {world}\n").into_bytes());
            }
            Ok(Status { reason, .. }) => one_line(&reason.unwrap_or_default()),
            Err(error) if now() < deadline && (error.is_unreachable() || error.is_transient()) => {
                error.to_string()
            }
            Err(error) => return Err(error),
        };
        if now() >= deadline {
            return Err(CliError::NotFinished {
                what: "the search for a group",
                within: args.within,
                reason,
            });
        }
        progress.show(reason);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Repeats the permission, which a restart of the node cancels.
async fn attempt(client: &ApiClient) -> Result<Status, CliError> {
    client.send(CliRequest::new(Method::POST, "/nomad/v1/init", "start a network")).await?;
    client.send(status_request()).await?.json()
}
