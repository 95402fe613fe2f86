//! `nomad leave`: asks a node to leave its group, and waits until it has.

use std::time::Duration;

use clap::Args;
use http::Method;

use super::{
    args::{ConnectionArgs, duration},
    bench::RestBase,
    client::{ApiClient, CliRequest, CliResponse},
    error::CliError,
    format::{one_line, print_status},
    stateful_set, status,
};
use nomad_client::operator::Status;

pub(super) const LEAVE_HELP: &str = "\
Examples:
  nomad leave
  nomad leave --url http://127.0.0.1:8080 --within 5m

The node keeps running without a group, and joins none until it is restarted or added with addPeer.
Stopping a node is not leaving: it comes back as the same member.
If the node has not left in time, the exit code is 1, and nomad status shows the progress.";

/// `nomad leave`.
#[derive(Debug, Args)]
pub(super) struct LeaveArgs {
    /// Maximum time to wait for the node to leave
    #[arg(long, default_value = "60s", value_parser = duration, value_name = "DURATION")]
    pub within: Duration,
    /// Leave only if this Kubernetes pod is being removed because its StatefulSet was scaled down
    #[arg(long, requires = "stateful_set")]
    pub if_scaled_down: bool,
    /// URL of that StatefulSet, as served by kubectl proxy
    #[arg(long, value_name = "URL", env = "NOMAD_STATEFULSET")]
    pub stateful_set: Option<RestBase>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Prints progress on standard error and returns the result text.
pub(super) async fn run(client: &ApiClient, args: &LeaveArgs) -> Result<Vec<u8>, CliError> {
    if args.if_scaled_down && !stateful_set::drops_this_pod(args).await? {
        return Ok(b"the pod is to come back: its node stays in its group\n".to_vec());
    }
    let Status { group, .. } = client.send(status::status_request()).await?.json()?;
    let Some(group) = group else {
        // Send the request anyway, so that the node can explain why it has no group.
        client.send(leave_request()).await?;
        return Ok(b"the node has no group\n".to_vec());
    };
    let mut refusal = None;
    let left = tokio::time::timeout(args.within, until_left(client, &group, &mut refusal)).await;
    let (name, within) = (one_line(&group), args.within);
    match (left, refusal) {
        (Ok(left), _) => left?,
        (Err(_), Some(reason)) => return Err(CliError::NotLeft { group: name, within, reason }),
        (Err(_), None) => return Err(CliError::StillLeaving { group: name, within }),
    }
    Ok(format!("the node has left {}\n", one_line(&group)).into_bytes())
}

fn leave_request() -> CliRequest {
    CliRequest::new(Method::POST, "/nomad/v1/leave", "leave the group")
}

/// Requests the leave and polls until it is done. Retries transient errors: other members may be
/// leaving, or an election may be running. `refusal` is the last of them while the leave has not begun.
async fn until_left(
    client: &ApiClient,
    group: &str,
    refusal: &mut Option<String>,
) -> Result<(), CliError> {
    let (mut is_requested, mut last_progress) = (false, String::new());
    loop {
        let mut reason = None;
        if !is_requested {
            reason = split_transient(client.send(leave_request()).await)?.err();
            is_requested = reason.is_none();
            *refusal = reason.as_deref().map(one_line);
        }
        if let Ok(response) = split_transient(client.send(status::status_request()).await)? {
            let now: Status = response.json()?;
            if now.group.as_deref() != Some(group) {
                return Ok(());
            }
            reason = reason.or(now.reason.as_deref().map(one_line));
        }
        let reason = reason.unwrap_or_else(|| "under way".to_owned());
        let progress = format!("{}: {reason}", one_line(group));
        if progress != last_progress {
            print_status(&progress);
            last_progress = progress;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Turns a transient error or timeout into an inner `Err`; other errors stay outer.
fn split_transient(
    response: Result<CliResponse, CliError>,
) -> Result<Result<CliResponse, String>, CliError> {
    match response {
        Err(error) if error.is_transient() || matches!(error, CliError::Timeout { .. }) => {
            // Omit the request id, which differs on each attempt.
            Ok(Err(match error {
                CliError::Refused { refused, .. } => refused.detail,
                error => error.to_string(),
            }))
        }
        response => response.map(Ok),
    }
}
