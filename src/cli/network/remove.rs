//! `nomad remove`: removes a dead member from its group.

use std::time::Duration;

use clap::{Args, builder::NonEmptyStringValueParser};
use http::Method;

use super::leave::{POLL_INTERVAL, UNKNOWN_WAIT, change_progress};
use crate::{
    args::{ConnectionArgs, duration},
    bench::clock::now,
    client::{ApiClient, CliRequest, encode},
    error::CliError,
    node::status::status_request,
    output::{format::one_line, progress::Waiting},
    snapshot::send_with_retry,
};
use nomad_client::operator::{GroupSummary, Groups, MemberAddress, Status};

pub(crate) const REMOVE_HELP: &str = "\
Examples:
  nomad remove node-7
  nomad remove 12D3KooWEyoppNCUx8Yx66oV9fJnriXwCcXpDDUA2kj6vnc6iDEp

Run it against any node of the network. The group copies the member's replicas to its other members at
once, instead of after group.removeAfter, and has a free slot for a new node. A member that still answers
is not removed: run nomad leave against it. If the node is started again, it joins as a new member.
The command waits until the group no longer lists the node. If that takes too long, the exit code is 1.";

/// `nomad remove`.
#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// Id or name of the node, as shown by nomad groups
    #[arg(value_name = "NODE", value_parser = NonEmptyStringValueParser::new())]
    node: String,
    /// Maximum time to wait for the removal
    #[arg(long, default_value = "10m", value_parser = duration, value_name = "DURATION")]
    within: Duration,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

pub(crate) async fn run(client: &ApiClient, args: &RemoveArgs) -> Result<Vec<u8>, CliError> {
    let groups = groups(client).await?;
    let (group, member) = find(&groups, &args.node)?;
    let name = one_line(&args.node);
    let path = format!("/nomad/v1/members/{}", encode(&member.node));
    let request = CliRequest::new(Method::DELETE, path, format!("remove {name}"));
    // Only a member can remove another one. The node lists its own group first.
    let is_own = groups.first().is_some_and(|own| own.name == group.name);
    let leader = group.nodes.iter().find(|it| Some(&it.node) == group.super_peer.as_ref());
    let other = leader.into_iter().chain(&group.nodes).find(|it| it.node != member.node);
    let other = match other.filter(|_| !is_own) {
        Some(other) => Some(client.member(&other.node, &other.rest).await?),
        None => None,
    };
    let (client, group, within) =
        (other.as_ref().unwrap_or(client), one_line(&group.name), args.within);
    match client.send(request.clone()).await {
        // The group copies the member's replicas first, which can take longer than any request.
        Err(error) if error.is_outcome_unknown() => {
            let removed =
                tokio::time::timeout(within, until_removed(client, request, &member.node, &name))
                    .await;
            removed.map_err(|_| CliError::StillMember {
                name: name.clone(),
                group: group.clone(),
                within,
            })??;
        }
        response => drop(response?),
    }
    Ok(format!("{name} is removed from {group}\n").into_bytes())
}

async fn groups(client: &ApiClient) -> Result<Vec<GroupSummary>, CliError> {
    let request = CliRequest::get("/nomad/v1/groups", "list the groups");
    let Groups { groups, .. } = client.send(request).await?.json()?;
    Ok(groups)
}

/// Polls a member of the group, and prints the progress.
async fn until_removed(
    client: &ApiClient,
    request: CliRequest,
    node: &str,
    name: &str,
) -> Result<(), CliError> {
    let (mut progress, mut requested_at) = (Waiting::new(), now());
    loop {
        let status: Status = send_with_retry(client, status_request).await?.json()?;
        if status.group.is_some() && status.members.iter().all(|member| member.node_id != node) {
            return Ok(());
        }
        if status.change.is_none() && now() - requested_at >= UNKNOWN_WAIT {
            match client.send(request.clone()).await {
                // The next status tells what has happened.
                Err(error)
                    if error.is_outcome_unknown()
                        || error.is_transient()
                        || error.is_not_found() => {}
                response => return response.map(drop),
            }
            requested_at = now();
        }
        progress.show(format!("removing {name}: {}", change_progress(&status)));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the only member with this id or name, and its group.
fn find<'a>(
    groups: &'a [GroupSummary],
    name: &str,
) -> Result<(&'a GroupSummary, &'a MemberAddress), CliError> {
    let members = groups.iter().flat_map(|group| group.nodes.iter().map(move |it| (group, it)));
    let is_named = |it: &MemberAddress| it.node == name || it.name.as_deref() == Some(name);
    match members.filter(|(_, member)| is_named(member)).collect::<Vec<_>>()[..] {
        [found] => Ok(found),
        [] => Err(CliError::NoSuchNode { name: one_line(name) }),
        _ => Err(CliError::AmbiguousNode { name: one_line(name) }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn name_must_belong_to_one_node() {
        let groups: Vec<GroupSummary> = serde_json::from_value(json!([
            { "name": "a", "nodes": [{ "node": "n1", "name": "x" }, { "node": "n2", "name": "y" }] },
            { "name": "b", "nodes": [{ "node": "n3", "name": "x" }] },
        ]))
        .unwrap();
        let found = |name| find(&groups, name).map(|(group, it)| (&*group.name, &*it.node));
        assert_eq!([found("y").unwrap(), found("n3").unwrap()], [("a", "n2"), ("b", "n3")]);
        assert!(matches!(found("x"), Err(CliError::AmbiguousNode { .. })));
        assert!(matches!(found("z"), Err(CliError::NoSuchNode { .. })));
    }
}
