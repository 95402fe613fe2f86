//! `nomad balance`: shows and steers how objects are spread over the groups.

use std::fmt::Write as _;

use clap::{Args, ValueEnum};
use http::Method;
use serde_json::json;

use super::world::rounded;
use crate::{
    args::ShowArgs,
    client::{ApiClient, CliRequest},
    error::CliError,
    output::format::{bytes, columns, one_line},
};
use nomad_client::operator::{Balance, BalancedGroup, GroupLoad, GroupPlan, HotObject};

pub(crate) const BALANCE_HELP: &str = "\
Examples:
  nomad balance                         show the plan, its progress, and why nothing moves
  nomad balance all                     spread all objects, also those without a position
  nomad balance pause                   keep the plan, and transfer nothing for it
  nomad balance --output json | jq '[.groups[].load.ratio] | max'

A group's load is a multiple of its fair part; from 1.25, a new plan is made. Its share is the fraction of
all ids that it takes: the other objects in its cell go to the next groups. A change applies to the whole
network, and outlasts restarts.";

pub(super) const LOAD_HEADINGS: [&str; 5] = ["objects", "bytes", "ops/s", "load", "share"];
const PATH: &str = "/nomad/v1/balance";

/// `nomad balance`.
#[derive(Debug, Args)]
pub(crate) struct BalanceArgs {
    /// What to change
    #[arg(value_enum)]
    change: Option<Change>,
    #[command(flatten)]
    pub show: ShowArgs,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Change {
    /// Keep the plan, and transfer nothing for it
    Pause,
    /// End a pause
    Resume,
    /// Drop the plan: objects return to the cells of the groups' own sites
    Off,
    /// Spread the objects that have a position
    Positions,
    /// Spread all objects
    All,
}

pub(crate) async fn run(client: &ApiClient, args: &BalanceArgs) -> Result<Vec<u8>, CliError> {
    let body = args.change.map(|change| match change {
        Change::Pause => json!({ "paused": true }),
        Change::Resume => json!({ "paused": false }),
        Change::Off => json!({ "mode": "off" }),
        Change::Positions => json!({ "mode": "positions" }),
        Change::All => json!({ "mode": "all" }),
    });
    let request = match body {
        None => CliRequest::get(PATH, "show the balance"),
        Some(body) => {
            CliRequest::new(Method::PUT, PATH, "change the balancing").json(body.to_string())
        }
    };
    client.show(request, args.show.output, page).await
}

/// Returns the cells under [`LOAD_HEADINGS`].
pub(super) fn load_cells(load: Option<&GroupLoad>, plan: Option<&GroupPlan>) -> [String; 5] {
    let share = |plan: &GroupPlan| match plan.pinned {
        true => "pinned".to_owned(),
        false => format!("{:.2}", plan.share),
    };
    let cells = [
        load.map(|load| load.objects.to_string()),
        load.map(|load| bytes(load.bytes)),
        load.map(|load| load.operations.to_string()),
        load.and_then(|load| load.ratio).map(|ratio| format!("{ratio:.2}")),
        plan.map(share),
    ];
    cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
}

/// Returns a group's name, followed by its label if it has one.
pub(crate) fn title(name: &str, label: Option<&str>) -> String {
    one_line(&label.map_or_else(|| name.to_owned(), |label| format!("{name} ({label})")))
}

fn page(Balance { mode, state, reason, groups, hot, .. }: &Balance) -> String {
    let headings = ["group", "site"].into_iter().chain(LOAD_HEADINGS).chain(["to transfer"]);
    let mut rows = vec![headings.map(str::to_owned).collect::<Vec<_>>()];
    for BalancedGroup { name, label, plan, load } in groups {
        let site = plan.as_ref().map_or_else(|| "-".to_owned(), |plan| rounded(&plan.site));
        let misplaced = load.as_ref().map_or_else(|| "-".to_owned(), |it| it.misplaced.to_string());
        let cells = [title(name, label.as_deref()), site].into_iter();
        rows.push(
            cells.chain(load_cells(load.as_ref(), plan.as_ref())).chain([misplaced]).collect(),
        );
    }
    let heading = one_line(&format!("mode {mode}, {state}: {reason}"));
    let mut text = format!("{heading}\n\n{}", columns(&rows, 2).concat());
    for HotObject { id, group, operations } in hot {
        let (id, group) = (one_line(id), one_line(group));
        let _ = writeln!(
            text,
            "\n{id} in {group} gets {operations} operations a second; one object cannot be spread"
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_shows_reason_loads_and_hot_objects() {
        let plan = |share, pinned| json!({ "site": { "x": 1.5, "y": 2.0 }, "share": share, "pinned": pinned });
        let load =
            json!({ "objects": 900, "bytes": 90, "operations": 7, "misplaced": 40, "ratio": 1.5 });
        let document = json!({ "mode": "all", "state": "uneven", "reason": "why", "groups": [
            { "name": "a", "label": "eu", "plan": plan(0.25, false), "load": load },
            { "name": "b", "plan": plan(1.0, true) },
        ], "hot": [{ "id": "boss\n", "group": "a", "operations": 800 }] });
        let text = page(&serde_json::from_value(document).unwrap());
        let lines = text.lines().filter(|line| !line.is_empty());
        let lines: Vec<_> =
            lines.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(
            lines[..2],
            ["mode all, uneven: why", "group site objects bytes ops/s load share to transfer"]
        );
        assert_eq!(lines[2], format!("a (eu) (1.5, 2) 900 {} 7 1.50 0.25 40", bytes(90)));
        assert_eq!(lines[3], "b (1.5, 2) - - - - pinned -");
        assert!(lines.len() == 5 && lines[4].contains("gets 800 operations a second"), "{text}");
    }
}
