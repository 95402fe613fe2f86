//! `nomad actors`: the supervision tree as a table, with restart causes below each actor.

use std::collections::BTreeSet;

use crate::{
    args::ShowArgs,
    client::{ApiClient, CliRequest},
    error::CliError,
    output::format::{columns, micros, one_line, time},
};
use nomad_client::operator::{ActorReading, ActorTree, Percentiles};

pub(crate) const ACTORS_HELP: &str = "\
Examples:
  nomad actors
  nomad actors --output json";

/// Number of most recent restart causes shown per actor.
const CAUSES_SHOWN: usize = 3;

const HEADINGS: [&str; 9] = [
    "actor",
    "state",
    "restarts",
    "mailbox",
    "handled",
    "failed",
    "dropped",
    "wait p50/p99",
    "run p50/p99",
];

pub(crate) async fn run(client: &ApiClient, args: &ShowArgs) -> Result<Vec<u8>, CliError> {
    let request = CliRequest::get("/nomad/debug/actors", "list the node's actors");
    client.show(request, args.output, table).await
}

/// A table row and the note lines printed below it.
struct Row {
    cells: [String; 9],
    notes: Vec<String>,
}

fn table(tree: &ActorTree) -> String {
    let mut rows = vec![Row { cells: HEADINGS.map(str::to_owned), notes: Vec::new() }];
    let names: BTreeSet<&str> = tree.actors.iter().map(|actor| &*actor.name).collect();
    let is_root = |actor: &&ActorReading| {
        actor.parent.as_deref().is_none_or(|parent| parent == actor.name || !names.contains(parent))
    };
    let mut shown = BTreeSet::new();
    for actor in tree.actors.iter().filter(is_root) {
        add_subtree(tree, actor, 0, &mut shown, &mut rows);
    }
    // Actors in a parent cycle have no root but must still be shown.
    for actor in &tree.actors {
        add_subtree(tree, actor, 0, &mut shown, &mut rows);
    }
    render_rows(&rows)
}

fn add_subtree<'a>(
    tree: &'a ActorTree,
    actor: &'a ActorReading,
    depth: usize,
    shown: &mut BTreeSet<&'a str>,
    rows: &mut Vec<Row>,
) {
    if !shown.insert(&actor.name) {
        return;
    }
    rows.push(row(actor, depth));
    for child in &tree.actors {
        if child.parent.as_deref() == Some(&actor.name) {
            add_subtree(tree, child, depth + 1, shown, rows);
        }
    }
}

fn row(actor: &ActorReading, depth: usize) -> Row {
    let times = |times: &Percentiles| format!("{} / {}", micros(times.p50), micros(times.p99));
    let indent = "  ".repeat(depth);
    let cells = [
        format!("{indent}{}", one_line(&actor.name)),
        one_line(&actor.state),
        actor.restarts.to_string(),
        actor.mailbox.to_string(),
        actor.handled.to_string(),
        actor.failed.to_string(),
        actor.dropped.to_string(),
        times(&actor.wait_micros),
        times(&actor.run_micros),
    ];
    let skipped = actor.causes.len().saturating_sub(CAUSES_SHOWN);
    let notes = actor.causes.iter().skip(skipped).map(|cause| {
        format!("{indent}  restarted {}: {}", time(&cause.at.into()), one_line(&cause.text))
    });
    Row { cells, notes: notes.collect() }
}

/// Renders each row followed by its notes.
fn render_rows(rows: &[Row]) -> String {
    let cells: Vec<_> = rows.iter().map(|row| &row.cells).collect();
    let mut text = String::new();
    for (line, row) in columns(&cells, 2).iter().zip(rows) {
        text.push_str(line);
        for note in &row.notes {
            text.push_str(&format!("{note}\n"));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(document: serde_json::Value) -> ActorTree {
        serde_json::from_value(document).unwrap()
    }

    #[test]
    fn table_nests_children_and_restart_causes() {
        let causes: Vec<_> = (1..=4)
            .map(|n| serde_json::json!({"at": n * 1000, "text": format!("killed\nfor the {n}. time")}))
            .collect();
        let tree = tree(serde_json::json!({"actors": [
            {"name": "edge", "parent": "node", "state": "running"},
            {"name": "local_store", "parent": "storage", "state": "restarting", "mailbox": 12, "handled": 3456,
             "failed": 4, "dropped": 1, "restarts": 4, "causes": causes,
             "waitMicros": {"p50": 5, "p99": 12_000}, "runMicros": {"p50": 3, "p99": 350}},
            {"name": "node", "parent": null, "state": "running"},
            {"name": "storage", "parent": "node", "state": "running"}
        ]}));
        let expected = "\
actor            state       restarts  mailbox  handled  failed  dropped    wait p50/p99    run p50/p99
node             running            0        0        0       0        0     0 µs / 0 µs    0 µs / 0 µs
  edge           running            0        0        0       0        0     0 µs / 0 µs    0 µs / 0 µs
  storage        running            0        0        0       0        0     0 µs / 0 µs    0 µs / 0 µs
    local_store  restarting         4       12     3456       4        1  5 µs / 12.0 ms  3 µs / 350 µs
      restarted 1970-01-01T00:00:02.000Z: killed for the 2. time
      restarted 1970-01-01T00:00:03.000Z: killed for the 3. time
      restarted 1970-01-01T00:00:04.000Z: killed for the 4. time
";
        assert_eq!(table(&tree), expected);
    }

    #[test]
    fn orphans_and_cycles_are_shown_once() {
        let tree = tree(serde_json::json!({"actors": [
            {"name": "orphan", "parent": "gone"},
            {"name": "self", "parent": "self"},
            {"name": "a", "parent": "b"},
            {"name": "b", "parent": "a"}
        ]}));
        let text = table(&tree);
        let names: Vec<_> =
            text.lines().skip(1).filter_map(|line| line.split_whitespace().next()).collect();
        assert_eq!(names, ["orphan", "self", "a", "b"]);
    }
}
