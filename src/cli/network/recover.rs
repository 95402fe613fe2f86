//! `nomad recover` and `nomad confirm-restart`: end a group's wait for members that do not return.

use std::{fmt::Write as _, time::Duration};

use clap::{Args, builder::NonEmptyStringValueParser};
use http::Method;

use super::leave::{POLL_INTERVAL, change_progress};
use crate::{
    args::{ConnectionArgs, duration},
    bench::clock::now,
    client::{ApiClient, CliRequest},
    error::CliError,
    node::status::{named, status_request},
    objects::selection::is_confirmed,
    output::{
        format::{one_line, pluralize, print_status},
        progress::Waiting,
    },
    snapshot::send_with_retry,
};
use nomad_client::operator::{MemberStatus, Status};

pub(crate) const RECOVER_HELP: &str = "\
Examples:
  nomad recover --dry-run        name the members that are down, and what may be lost
  nomad recover                  confirm, then continue without them
  nomad recover node-2 node-3    continue without exactly these

For a group that has lost so many members for good that it has no majority of its
voters or of some objects' replicas. Run it against any surviving member, while all survivors run. First make sure that
the lost machines are off: members that are merely cut off go on accepting writes. This cannot be undone.
If lost members do return, they join as new ones and bring their copies: see nomad lost list.";

pub(crate) const CONFIRM_RESTART_HELP: &str = "\
Examples:
  nomad confirm-restart
  nomad confirm-restart --url http://10.0.0.1:8080

After a reboot, or in a new container, a node waits until other members have confirmed that its data directory is no
old copy. Run this against the waiting node if one of them stays down. Nothing is lost, unless the directory was in
fact restored or cloned: then start the node with --rejoin-as-new and an empty directory instead.";

/// Three times the default of `bootstrap.electionTimeout`.
const ELECTION_WAIT: Duration = Duration::from_secs(30);

/// `nomad recover`.
#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// Ids or names of the lost members [default: all that the node cannot reach]
    #[arg(value_name = "NODE", value_parser = NonEmptyStringValueParser::new())]
    nodes: Vec<String>,
    /// Only say what may be lost
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Maximum time to wait until the survivors have rewritten the objects
    #[arg(long, default_value = "1h", value_parser = duration, value_name = "DURATION")]
    within: Duration,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad confirm-restart`.
#[derive(Debug, Args)]
pub(crate) struct ConfirmRestartArgs {
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

pub(crate) async fn confirm_restart(
    client: &ApiClient,
    _: &ConfirmRestartArgs,
) -> Result<Vec<u8>, CliError> {
    let request = CliRequest::new(Method::POST, "/nomad/v1/confirm-restart", "confirm the restart");
    client.send(request).await?;
    Ok(b"the node no longer waits for the members that it cannot reach\n".to_vec())
}

pub(crate) async fn run(client: &ApiClient, args: &RecoverArgs) -> Result<Vec<u8>, CliError> {
    let status: Status = client.send(status_request()).await?.json()?;
    let refuse = |reason: &str| Err(CliError::NotRecovered { reason: reason.to_owned() });
    let Some(group) = status.group.as_deref().map(one_line) else {
        return refuse("this node has no group; run the command against a surviving member");
    };
    let lost = lost_members(&status, &args.nodes)?;
    if lost.is_empty() {
        return refuse(
            "this node reaches all members; name the lost ones if they run as new members",
        );
    }
    if status.can_split {
        return refuse("it continues by itself after group.quorumLossGrace, unless that is never");
    }
    let losses = describe_losses(&status, &lost);
    if args.dry_run {
        return Ok(losses.into_bytes());
    }
    print_status(losses.trim_end());
    if !args.yes && !is_confirmed("are those machines off for good? This cannot be undone")? {
        return refuse("not confirmed; --yes skips the confirmation");
    }
    let ids = Vec::from_iter(lost.iter().map(|member| member.node_id.as_str()));
    let request = || {
        CliRequest::new(Method::POST, "/nomad/v1/recover", format!("recover {group}"))
            .query([("lost", Some(ids.join(",")))])
    };
    // The survivors refuse until an election must have failed.
    let deadline = now() + ELECTION_WAIT;
    while let Err(error) = client.send(request()).await {
        if !error.is_transient() || now() >= deadline {
            return Err(error);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let members = until_recovered(client, &ids, args.within).await?;
    let members = pluralize(members as u64, "member");
    Ok(format!("{group} continues with {members}; start new nodes to replace the lost ones\n")
        .into_bytes())
}

fn lost_members<'a>(
    status: &'a Status,
    names: &[String],
) -> Result<Vec<&'a MemberStatus>, CliError> {
    let is_named =
        |it: &MemberStatus, name: &String| it.node_id == *name || it.name.as_ref() == Some(name);
    for name in names {
        match status.members.iter().filter(|it| is_named(it, name)).count() {
            0 => return Err(CliError::NoSuchNode { name: one_line(name) }),
            1 => {}
            _ => return Err(CliError::AmbiguousNode { name: one_line(name) }),
        }
    }
    // The state `leaving` hides whether a member is reachable.
    let is_linked =
        |it: &MemberStatus| it.last_seen.is_some_and(|at| status.at.saturating_sub(at) < 1_000);
    let is_lost = |it: &&MemberStatus| match names {
        [] => it.node_id != status.node_id && !is_linked(it),
        names => names.iter().any(|name| is_named(it, name)),
    };
    Ok(status.members.iter().filter(is_lost).collect())
}

/// Names the lost members, and says what may be lost with them.
fn describe_losses(status: &Status, lost: &[&MemberStatus]) -> String {
    let (members, count) = (status.members.len(), lost.len());
    let mut text = format!("the group gives up {count} of its {members} members:\n");
    for member in lost {
        let _ = writeln!(text, "  {}", one_line(&named(member.name.as_deref(), &member.node_id)));
    }
    text.push_str("this may lose:\n  fast writes that those members had not replicated\n");
    let replicas = (status.settings.replication_factor as usize).min(members);
    // A safe write is on a majority of the replicas. During a change, the members include joiners without copies.
    if count > replicas / 2 || status.change.is_some() {
        text.push_str(
            "  acknowledged safe writes that only they had: an object gets the newest surviving value, so a deleted one may \
             return, and a transaction may be applied in part\n",
        );
    } else {
        text.push_str("no acknowledged safe write is lost, since a survivor has each\n");
    }
    if count >= replicas {
        text.push_str("  every object that had all its replicas on them; nomad restore brings those back from a snapshot\n");
    }
    text.push_str(
        "those machines must be off: a member that is only cut off may go on accepting writes\n",
    );
    text
}

/// Waits for the end of the forced change, and returns the number of members.
async fn until_recovered(
    client: &ApiClient,
    lost: &[&str],
    within: Duration,
) -> Result<usize, CliError> {
    let (deadline, mut progress) = (now() + within, Waiting::new());
    loop {
        let status: Status = send_with_retry(client, status_request).await?.json()?;
        let lists_lost =
            status.members.iter().any(|member| lost.contains(&member.node_id.as_str()));
        if status.majority && !lists_lost && status.change.is_none() {
            return Ok(status.members.len());
        }
        let reason = change_progress(&status);
        if now() >= deadline {
            return Err(CliError::NotFinished { what: "the recovery", within, reason });
        }
        progress.show(reason);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn status() -> Status {
        let status = json!({
            "nodeId": "n1", "at": 90_000, "settings": { "replicationFactor": 3 },
            "members": [
                { "nodeId": "n1" },
                { "nodeId": "n2", "state": "leaving", "lastSeen": 90_000 },
                { "nodeId": "n3", "state": "leaving", "lastSeen": 50_000, "name": "c" },
                { "nodeId": "n4", "state": "suspect" },
                { "nodeId": "n5", "state": "alive", "lastSeen": 90_000, "name": "c" },
            ],
        });
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn lost_members_are_the_named_or_else_the_unreachable_ones() {
        let status = status();
        let ids = |names: &[&str]| {
            let names = Vec::from_iter(names.iter().map(ToString::to_string));
            lost_members(&status, &names)
                .map(|lost| Vec::from_iter(lost.iter().map(|it| &*it.node_id)))
        };
        assert_eq!(ids(&[]).unwrap(), ["n3", "n4"]);
        assert_eq!(ids(&["n2", "n2"]).unwrap(), ["n2"]);
        assert!(matches!(ids(&["c"]), Err(CliError::AmbiguousNode { .. })));
        assert!(matches!(ids(&["n9"]), Err(CliError::NoSuchNode { .. })));
    }

    #[test]
    fn losses_grow_with_the_number_of_lost_members() {
        let status = status();
        let mentions = |count: usize| {
            let text = describe_losses(&status, &Vec::from_iter(&status.members[..count]));
            ["fast writes", "safe writes that only", "all its replicas"]
                .map(|loss| text.contains(loss))
        };
        assert_eq!(mentions(1), [true, false, false]);
        assert_eq!(mentions(2), [true, true, false]);
        assert_eq!(mentions(3), [true, true, true]);
        let mut pair = status.clone();
        pair.members.truncate(2);
        let text = describe_losses(&pair, &[&pair.members[1]]);
        assert!(text.contains("no acknowledged safe write is lost"), "{text}");
    }
}
