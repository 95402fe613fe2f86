//! `nomad repair`: triggers anti-entropy on a node and reports progress.

use std::time::Duration;

use clap::Args;
use http::Method;

use crate::{
    args::{ConnectionArgs, duration},
    client::{ApiClient, CliRequest},
    error::CliError,
    node::status,
    output::format::print_status,
};
use nomad_client::operator::{RepairBegun, RepairStatusShown, Status};

pub(crate) const REPAIR_HELP: &str = "\
Examples:
  nomad repair
  nomad repair --url http://127.0.0.1:8080 --within 1h

Each node also does this automatically every schedule.repair. Progress goes to standard error.";

/// `nomad repair`.
#[derive(Debug, Args)]
pub(crate) struct RepairArgs {
    /// Maximum time to wait for the repair to finish
    #[arg(long, default_value = "10m", value_parser = duration, value_name = "DURATION")]
    pub within: Duration,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Prints progress on standard error and returns the result text.
pub(crate) async fn run(client: &ApiClient, args: &RepairArgs) -> Result<Vec<u8>, CliError> {
    let before = fetch_repair_status(client).await?;
    let request = CliRequest::new(Method::POST, "/nomad/v1/repair", "repair");
    let RepairBegun { members } = client.send(request).await?.json()?;
    let after = tokio::time::timeout(args.within, until_done(client)).await;
    let after = after.map_err(|_| CliError::StillRepairing { within: args.within })??;
    let (differing, repaired) = (
        after.differing - before.differing.min(after.differing),
        after.repaired - before.repaired.min(after.repaired),
    );
    let text = format!(
        "compared with {members} members: {differing} objects differed, {repaired} were repaired\n"
    );
    Ok(text.into_bytes())
}

async fn fetch_repair_status(client: &ApiClient) -> Result<RepairStatusShown, CliError> {
    Ok(client.send(status::status_request()).await?.json::<Status>()?.repair)
}

async fn until_done(client: &ApiClient) -> Result<RepairStatusShown, CliError> {
    let mut last_progress = String::new();
    loop {
        let now = fetch_repair_status(client).await?;
        if now.ordered == 0 && now.left == 0 {
            return Ok(now);
        }
        let RepairStatusShown { ordered, left, .. } = now;
        let progress = format!("{ordered} members left to compare with, {left} objects to repair");
        if progress != last_progress {
            print_status(&progress);
            last_progress = progress;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
