//! `nomad groups`: the groups of the network, with their states, slots, loads and members.

use super::balance::{LOAD_HEADINGS, load_cells, title};
use crate::{
    args::ShowArgs,
    client::{ApiClient, CliRequest},
    error::CliError,
    output::format::{bytes, columns, one_line, pluralize, time},
};
use nomad_client::operator::{GroupSummary, Groups, MemberAddress};

pub(crate) const GROUPS_HELP: &str = "\
Examples:
  nomad groups
  nomad groups --output json | jq '.groups[] | select(.unreachableSince) | .name'

Objects, bytes and operations are estimates. Free is the room for more bytes; nomad balance --help explains load and share.
A group stays listed, whether it answers or not, until it has ended. While one does not answer, safe
creates of the ids in its directory slots fail: bring it back, or see nomad adopt.";

pub(crate) async fn run(client: &ApiClient, args: &ShowArgs) -> Result<Vec<u8>, CliError> {
    client.show(CliRequest::get("/nomad/v1/groups", "list the groups"), args.output, page).await
}

fn page(Groups { network, version, root, groups, .. }: &Groups) -> String {
    let heading = match (network, root) {
        (Some(network), Some(root)) => {
            format!("network {network}, table version {version}, root {root}")
        }
        (None, Some(_)) => "a standalone group".to_owned(),
        (_, None) => "this node has no network table yet".to_owned(),
    };
    format!("{}\n\n{}{}", one_line(&heading), table(groups), members(groups))
}

/// Lays out the groups, with their loads if any is known.
pub(crate) fn table(groups: &[GroupSummary]) -> String {
    let has_loads = groups.iter().any(|group| group.load.is_some());
    let mut headings = vec!["group", "state", "slots", "members", "answers"];
    headings.extend(LOAD_HEADINGS.into_iter().filter(|_| has_loads));
    let free = |group: &GroupSummary| group.load.as_ref()?.free_bytes;
    headings.extend(groups.iter().find_map(free).map(|_| "free"));
    let mut rows = vec![headings.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>()];
    for group in groups {
        let responds = match (group.reachable, group.unreachable_since) {
            (true, _) => "yes".to_owned(),
            (false, Some(since)) => format!("not since {}", time(&since.into())),
            (false, None) => "-".to_owned(),
        };
        let (slots, count) = (group.slots.to_string(), group.member_count.to_string());
        let name = title(&group.name, group.label.as_deref());
        let progress =
            group.imported.map(|count| format!(", {} so far", pluralize(count, "object")));
        let state = one_line(&group.state) + &progress.unwrap_or_default();
        let cells = [name, state, slots, count, responds].into_iter();
        let load = load_cells(group.load.as_ref(), group.plan.as_ref());
        rows.push(
            cells
                .chain(load)
                .chain([free(group).map_or("-".to_owned(), bytes)])
                .take(headings.len())
                .collect(),
        );
    }
    columns(&rows, headings.len()).concat()
}

/// Lays out the members whose addresses are known, and warns of zones that a group cannot lose.
fn members(groups: &[GroupSummary]) -> String {
    const HEADINGS: [&str; 7] = ["group", "name", "zone", "REST", "gRPC", "node", "state"];
    let (mut rows, mut warnings) = (vec![HEADINGS.map(str::to_owned)], String::new());
    for group in groups {
        for MemberAddress { node, name, zone, rest, grpc, state } in &group.nodes {
            let [name, zone, state] =
                [name, zone, state].map(|text| text.as_deref().unwrap_or("-"));
            rows.push([&group.name, name, zone, rest, grpc, node, state].map(one_line));
        }
        if let Some(zones) = group.critical_zones.as_ref().filter(|zones| !zones.is_empty()) {
            let (name, zones) = (one_line(&group.name), one_line(&zones.join(" or ")));
            warnings += &format!("\n{name} would not survive the loss of the zone {zones}\n");
        }
    }
    if rows.len() == 1 {
        String::new()
    } else {
        format!("\n{}{warnings}", columns(&rows, HEADINGS.len()).concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_shows_the_progress_of_an_import_and_the_free_space() {
        let document = serde_json::json!([{ "name": "a", "state": "importing", "imported": 4000,
            "load": { "objects": 9000, "freeBytes": 2048 } }]);
        let text = table(&serde_json::from_value::<Vec<_>>(document).unwrap());
        assert!(
            text.contains("importing, 4000 objects so far") && text.ends_with(" 2.0 KiB\n"),
            "{text}"
        );
    }

    #[test]
    fn page_shows_states_members_and_unreachable_groups() {
        let node = |name: &str| serde_json::json!({ "node": name, "rest": "h:1", "grpc": "h:2" });
        let document = serde_json::json!({ "network": "00ab", "version": 7, "root": "a", "groups": [
            { "name": "a", "state": "active", "slots": 8192, "memberCount": 2, "reachable": true,
              "label": "eu", "criticalZones": ["z1"], "plan": { "share": 0.5 },
              "load": { "objects": 70, "bytes": 0, "operations": 9, "ratio": 1.2 },
              "nodes": [node("n1"), { "node": "n2", "name": "two", "zone": "z1", "rest": "h:3", "grpc": "h:4", "state": "dead" }] },
            { "name": "b", "state": "active", "slots": 8192, "memberCount": 3, "reachable": false,
              "unreachableSince": 7000, "nodes": [node("n3")] },
            { "name": "c", "state": "lost", "reachable": false },
        ] });
        let expected = "\
network 00ab, table version 7, root a

group   state   slots  members  answers                             objects  bytes  ops/s  load  share
a (eu)  active  8192   2        yes                                 70       0 B    9      1.20  0.50
b       active  8192   3        not since 1970-01-01T00:00:07.000Z  -        -      -      -     -
c       lost    0      0        -                                   -        -      -      -     -

group  name  zone  REST  gRPC  node  state
a      -     -     h:1   h:2   n1    -
a      two   z1    h:3   h:4   n2    dead
b      -     -     h:1   h:2   n3    -

a would not survive the loss of the zone z1
";
        assert_eq!(page(&serde_json::from_value(document).unwrap()), expected);
    }
}
