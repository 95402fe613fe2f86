//! `nomad adopt`: declares a group permanently lost, after showing the inventory and asking for
//! confirmation.

use std::fmt::Write as _;

use http::Method;
use serde::Deserialize;

use super::{
    args::AdoptArgs,
    client::{ApiClient, CliRequest, encode},
    error::CliError,
    format::{bytes, one_line, print_status, time},
    selection::is_confirmed,
};

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct LossJson {
    group: String,
    lost_since: Option<u64>,
    objects: LostObjectsJson,
    counted_by: u64,
    nodes: u64,
    untold: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct LostObjectsJson {
    copies: u64,
    bytes: u64,
    without_value: u64,
    unpublished: u64,
    deleted: u64,
    at_least: bool,
}

/// Declares the group lost; with `--dry-run`, only prints the inventory.
pub(super) async fn run(client: &ApiClient, args: &AdoptArgs) -> Result<Vec<u8>, CliError> {
    let counted: LossJson = client.send(adopt_request(args, true)).await?.json()?;
    if args.dry_run {
        return Ok(counted.inventory_text().into_bytes());
    }
    if !args.yes && counted.lost_since.is_none() {
        print_status(counted.inventory_text().trim_end());
        let confirmation = format!(
            "declare {} lost for good? Other groups take these objects over; this cannot be undone",
            one_line(&counted.group)
        );
        if !is_confirmed(&confirmation)? {
            return Err(CliError::NotAdopted);
        }
    }
    let done: LossJson = client.send(adopt_request(args, false)).await?.json()?;
    Ok(done.result_text().into_bytes())
}

fn adopt_request(args: &AdoptArgs, dry_run: bool) -> CliRequest {
    let path = format!("/nomad/v1/groups/{}/adopt", encode(&args.group));
    let what = format!("declare {:?} lost", one_line(&args.group));
    let flag = dry_run.then(|| "true".to_owned());
    CliRequest::new(Method::POST, path, what).query([("dryRun", flag)])
}

impl LossJson {
    /// Describes which of the group's objects survive and which are missing.
    fn inventory_text(&self) -> String {
        let LostObjectsJson { copies, bytes: size, without_value, unpublished, deleted, at_least } =
            self.objects;
        let mut text = String::new();
        if let Some(since) = self.lost_since {
            let _ =
                writeln!(text, "{} is lost since {}", one_line(&self.group), time(&since.into()));
        }
        let more = if at_least { "at least " } else { "" };
        let _ = writeln!(
            text,
            "of the objects of {}, other nodes have the newest published copies of {more}{copies} ({})",
            one_line(&self.group),
            bytes(size)
        );
        for (count, what) in [
            (
                without_value,
                "are known, but only the lost group has their values: they can be overwritten",
            ),
            (unpublished, "may exist but were never published: they count as deleted"),
            (deleted, "are deleted, and stay so"),
        ] {
            if count > 0 {
                let _ = writeln!(text, "{more}{count} {what}");
            }
        }
        text.push_str("changes from the group's last seconds are missing from these copies\n");
        if self.counted_by < self.nodes {
            let silent = self.nodes - self.counted_by;
            let _ = writeln!(
                text,
                "{silent} of {} nodes did not respond and are missing from this count",
                self.nodes
            );
        }
        text
    }

    fn result_text(&self) -> String {
        let mut text = format!(
            "{} is lost: any node can change its objects from now on\n",
            one_line(&self.group)
        );
        if self.untold > 0 {
            let _ = writeln!(
                text,
                "{} nodes are unreachable; they will be notified when they are back",
                self.untold
            );
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inventory_lists_surviving_and_missing_objects() {
        let document = serde_json::json!({
            "group": "group-a", "lostSince": null, "countedBy": 4, "nodes": 6, "untold": 2,
            "objects": { "copies": 7, "bytes": 2048, "withoutValue": 1, "unpublished": 0,
                         "deleted": 3, "atLeast": false },
        });
        let loss: LossJson = serde_json::from_value(document).unwrap();
        let inventory = loss.inventory_text();
        for text in ["copies of 7 (2", "1 are known", "3 are deleted", "2 of 6 nodes"] {
            assert!(inventory.contains(text), "{text}: {inventory}");
        }
        assert!(!inventory.contains("never published"));
        assert!(loss.result_text().contains("2 nodes are unreachable"));
    }
}
