//! `nomad leave`: asks a node to leave its group, and waits until it has.

use std::time::Duration;

use clap::Args;
use http::Method;

use crate::{
    args::{ConnectionArgs, duration},
    bench::{RestBase, clock::now},
    client::{ApiClient, CliRequest, CliResponse},
    error::CliError,
    node::{stateful_set, status},
    output::{format::one_line, progress::Waiting},
};
use nomad_client::operator::Status;

pub(crate) const LEAVE_HELP: &str = "\
Examples:
  nomad leave
  nomad leave --url http://127.0.0.1:8080 --within 5m

The node keeps running without a group, and joins none until it is restarted or added with addPeer.
Stopping a node is not leaving: it comes back as the same member.
If the node has not left in time, the exit code is 1, and nomad status shows the progress.";

/// `nomad leave`.
#[derive(Debug, Args)]
pub(crate) struct LeaveArgs {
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

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a request with an unknown outcome may take effect before it is repeated.
pub(super) const UNKNOWN_WAIT: Duration = Duration::from_secs(5);

/// Prints progress on standard error and returns the result text.
pub(crate) async fn run(client: &ApiClient, args: &LeaveArgs) -> Result<Vec<u8>, CliError> {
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
    let (mut is_requested, mut progress) = (false, Waiting::new());
    let mut requested_at = None;
    loop {
        if !is_requested && requested_at.is_none_or(|at| now() - at >= UNKNOWN_WAIT) {
            match client.send(leave_request()).await {
                // The status tells whether it has begun.
                Err(error) if error.is_outcome_unknown() => {
                    (requested_at, *refusal) = (Some(now()), None)
                }
                response => {
                    *refusal = split_transient(response)?.err().as_deref().map(one_line);
                    is_requested = refusal.is_none();
                }
            }
        }
        let mut reason = None;
        if let Ok(response) = split_transient(client.send(status::status_request()).await)? {
            let status: Status = response.json()?;
            if status.group.as_deref() != Some(group) {
                return Ok(());
            }
            if status.members.iter().any(|it| it.node_id == status.node_id && it.state == "leaving")
            {
                (is_requested, *refusal) = (true, None);
            }
            let change = status.change.is_some().then(|| change_progress(&status));
            reason =
                [status.reason, change].into_iter().flatten().reduce(|a, b| format!("{a}; {b}"));
        }
        let reason = refusal.clone().or(reason).unwrap_or_else(|| "under way".to_owned());
        progress.show(format!("{group}: {reason}"));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Describes a change of the group's members.
pub(super) fn change_progress(status: &Status) -> String {
    match &status.change {
        None => "the group has not begun to change yet".to_owned(),
        Some(change) if change.waits_for.is_empty() => "the members copy the replicas".to_owned(),
        Some(change) => {
            format!("the members copy the replicas, and wait for {}", change.waits_for.join(", "))
        }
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
