//! `nomad groups`: the groups of the network, with their states, slots and members.

use super::{
    args::ShowArgs,
    client::{ApiClient, CliRequest},
    error::CliError,
    format::{columns, one_line, time},
};
use nomad_client::operator::{GroupSummary, Groups, MemberAddress};

pub(super) const GROUPS_HELP: &str = "\
Examples:
  nomad groups
  nomad groups --output json | jq '.groups[] | select(.unreachableSince) | .name'

A group stays listed, whether it answers or not, until it has ended. While one does not answer, safe
creates of the ids in its directory slots fail: bring it back, or see nomad adopt.";

pub(super) async fn run(client: &ApiClient, args: &ShowArgs) -> Result<Vec<u8>, CliError> {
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
    format!("{}\n\n{}", one_line(&heading), table(groups))
}

/// Lays out the groups, with one row for each member whose addresses are known.
pub(super) fn table(groups: &[GroupSummary]) -> String {
    let has_nodes = groups.iter().any(|group| !group.nodes.is_empty());
    let mut headings = vec!["group", "state", "slots", "members", "answers"];
    headings.extend(["REST", "gRPC", "node"].into_iter().filter(|_| has_nodes));
    let mut rows = vec![headings.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>()];
    for group in groups {
        let responds = match (group.reachable, group.unreachable_since) {
            (true, _) => "yes".to_owned(),
            (false, Some(since)) => format!("not since {}", time(&since.into())),
            (false, None) => "-".to_owned(),
        };
        let (slots, count) = (group.slots.to_string(), group.member_count.to_string());
        let mut head = [one_line(&group.name), one_line(&group.state), slots, count, responds];
        if group.nodes.is_empty() {
            rows.push(head.to_vec());
        }
        for MemberAddress { node, rest, grpc } in &group.nodes {
            let member = [rest, grpc, node].map(|text| one_line(text));
            rows.push(std::mem::take(&mut head).into_iter().chain(member).collect());
        }
    }
    columns(&rows, headings.len()).concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_shows_states_members_and_unreachable_groups() {
        let node = |name: &str| serde_json::json!({ "node": name, "rest": "h:1", "grpc": "h:2" });
        let document = serde_json::json!({ "network": "00ab", "version": 7, "root": "a", "groups": [
            { "name": "a", "state": "active", "slots": 8192, "memberCount": 2, "reachable": true,
              "nodes": [node("n1"), node("n2")] },
            { "name": "b", "state": "active", "slots": 8192, "memberCount": 3, "reachable": false,
              "unreachableSince": 7000, "nodes": [node("n3")] },
            { "name": "c", "state": "lost", "reachable": false },
        ] });
        let expected = "\
network 00ab, table version 7, root a

group  state   slots  members  answers                             REST  gRPC  node
a      active  8192   2        yes                                 h:1   h:2   n1
                                                                   h:1   h:2   n2
b      active  8192   3        not since 1970-01-01T00:00:07.000Z  h:1   h:2   n3
c      lost    0      0        -
";
        assert_eq!(page(&serde_json::from_value(document).unwrap()), expected);
    }
}
