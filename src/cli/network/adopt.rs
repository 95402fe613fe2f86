//! `nomad adopt`: declares groups permanently lost, after showing their inventories and asking for
//! confirmation.

use std::{fmt::Write as _, time::Duration};

use clap::{Args, builder::NonEmptyStringValueParser};
use http::Method;

use super::adoption_report;
use crate::{
    args::{ConnectionArgs, duration},
    bench::clock::now,
    client::{ApiClient, CliRequest, encode},
    error::CliError,
    objects::selection::is_confirmed,
    output::format::{bytes, one_line, print_status, time},
};
use nomad_client::operator::{LostGroup, LostObjects};

pub(crate) const ADOPT_HELP: &str = "\
Examples:
  nomad adopt group-5kAXWHr5 --dry-run       count its surviving objects
  nomad adopt group-5kAXWHr5                 confirm, then declare it lost
  nomad adopt group-5kAXWHr5 group-Jq2vR8xT  declare both lost at once
  nomad adopt group-5kAXWHr5 --report        print again what was adopted and what was lost

Use this when a group's machines will not come back. Run it against any node of another group. The newest
published copy of each object becomes its value, and any node can write it again. This cannot be undone.
The command waits for the adoption and prints a report, which is retained for a week.
If members of the lost group do return, they join another group and their objects are compared with the
current ones: see nomad lost list. If the network's root group is lost, name every group that is gone in
one command.";

/// `nomad adopt`.
#[derive(Debug, Args)]
pub(crate) struct AdoptArgs {
    /// Names of the lost groups, as shown by nomad groups
    #[arg(value_name = "GROUP", required = true, value_parser = NonEmptyStringValueParser::new())]
    pub groups: Vec<String>,
    /// Only count the groups' surviving objects
    #[arg(long, conflicts_with = "yes")]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
    /// Only print the report on groups that were declared lost before
    #[arg(long, conflicts_with_all = ["yes", "dry_run"])]
    pub report: bool,
    /// Maximum time to wait for the end of the adoption before the report is printed
    #[arg(long, default_value = "2m", value_parser = duration, value_name = "DURATION")]
    pub within: Duration,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Declares the groups lost; with `--dry-run`, only prints their inventories.
pub(crate) async fn run(client: &ApiClient, args: &AdoptArgs) -> Result<Vec<u8>, CliError> {
    let Some((first, others)) = args.groups.split_first() else { return Ok(Vec::new()) };
    if args.report {
        let mut text = String::new();
        for group in &args.groups {
            text.push_str(&adoption_report::fetch(client, group).await?);
        }
        return Ok(text.into_bytes());
    }
    let (mut inventories, mut is_new) = (String::new(), false);
    for group in &args.groups {
        let request = adopt_request(group, group).query([("dryRun", Some("true".to_owned()))]);
        let counted: LostGroup = client.send(request).await?.json()?;
        inventories.push_str(&inventory_text(&counted));
        is_new |= counted.lost_since.is_none();
    }
    if args.dry_run {
        return Ok(inventories.into_bytes());
    }
    let names = one_line(&args.groups.join(", "));
    if !args.yes && is_new {
        print_status(inventories.trim_end());
        let confirmation = format!(
            "declare {names} lost for good? Other groups take these objects over; this cannot be undone"
        );
        if !is_confirmed(&confirmation)? {
            return Err(CliError::NotAdopted);
        }
    }
    let with = (!others.is_empty()).then(|| others.join(","));
    client.send(adopt_request(first, &names).query([("with", with)])).await?;
    let mut text = String::new();
    for group in &args.groups {
        let name = one_line(group);
        let _ = writeln!(text, "{name} is lost: any node can change its objects from now on");
    }
    let deadline = now() + args.within;
    for group in &args.groups {
        // The declaration has succeeded, so the command does too.
        match adoption_report::await_end(client, group, deadline).await {
            Ok(report) => text.push_str(&report),
            Err(error) => print_status(&format!(
                "there is no report yet: {error}\nfetch it later with: nomad adopt {} --report",
                one_line(group)
            )),
        }
    }
    Ok(text.into_bytes())
}

/// `names` are the groups that an error message mentions.
fn adopt_request(group: &str, names: &str) -> CliRequest {
    let path = format!("/nomad/v1/groups/{}/adopt", encode(group));
    CliRequest::new(Method::POST, path, format!("declare {:?} lost", one_line(names)))
}

/// Describes which of the group's objects survive and which are missing.
fn inventory_text(lost: &LostGroup) -> String {
    let LostObjects { copies, bytes: size, without_value, unpublished, deleted, at_least } =
        lost.objects;
    let mut text = String::new();
    if let Some(since) = lost.lost_since {
        let _ = writeln!(text, "{} is lost since {}", one_line(&lost.group), time(&since.into()));
    }
    let more = if at_least { "at least " } else { "" };
    let _ = writeln!(
        text,
        "of the objects of {}, other nodes have the newest published copies of {more}{copies} ({})",
        one_line(&lost.group),
        bytes(size)
    );
    for (count, what) in [
        (
            without_value,
            "are known, but only the lost group has their values: they can be overwritten",
        ),
        (
            unpublished,
            "may exist but were never published, or over a day ago: they count as deleted",
        ),
        (deleted, "are deleted, and stay so"),
    ] {
        if count > 0 {
            let _ = writeln!(text, "{more}{count} {what}");
        }
    }
    text.push_str("writes of its last seconds and moves of its last 30 s (with overlay.deferReports, their patches too) are missing from these copies; a few may be of objects that have left the group\n");
    if lost.counted_by < lost.nodes {
        let silent = lost.nodes - lost.counted_by;
        let _ = writeln!(
            text,
            "{silent} of {} nodes did not respond and are missing from this count",
            lost.nodes
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inventory_lists_surviving_and_missing_objects() {
        let document = serde_json::json!({
            "group": "group-a", "lostSince": null, "countedBy": 4, "nodes": 6,
            "objects": { "copies": 7, "bytes": 2048, "withoutValue": 1, "unpublished": 0,
                         "deleted": 3, "atLeast": false },
        });
        let loss: LostGroup = serde_json::from_value(document).unwrap();
        let inventory = inventory_text(&loss);
        for text in ["copies of 7 (2", "1 are known", "3 are deleted", "2 of 6 nodes"] {
            assert!(inventory.contains(text), "{text}: {inventory}");
        }
        assert!(!inventory.contains("never published"));
    }
}
