//! `nomad status`: renders the status document as text.

use std::fmt::Write as _;

use clap::Args;

use crate::{
    args::{Output, ShowArgs},
    client::{ApiClient, CliRequest},
    error::CliError,
    network::{
        groups,
        world::{WorldJson, point},
    },
    objects::{lost, pretty},
    output::format::{bytes, columns, duration, one_line, pluralize},
    security,
};
use nomad_client::operator::{Away, ConflictList, MemberStatus, SilentAddress, Status, WorldSides};

pub(crate) const STATUS_HELP: &str = "\
Examples:
  nomad status
  nomad status --url http://127.0.0.1:8080 --output json
  nomad status --check || echo 'not ready'";

/// `nomad status`.
#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// Only check readiness: exit code 0 if the node is ready, 4 if not
    #[arg(long, conflicts_with = "output")]
    pub check: bool,
    #[command(flatten)]
    pub show: ShowArgs,
}

pub(crate) fn status_request() -> CliRequest {
    CliRequest::get("/nomad/v1/status", "get the node's status")
}

/// Shows the status; with `--check`, only checks readiness.
pub(crate) async fn run(client: &ApiClient, args: &StatusArgs) -> Result<Vec<u8>, CliError> {
    if args.check {
        // A probe needs no token, and may be plain.
        let request = CliRequest::get("/readyz", "confirm that the node is ready");
        client.without_token()?.send(request).await?;
        return Ok(b"ready\n".to_vec());
    }
    let response = client.send(status_request()).await?;
    match args.show.output {
        Output::Json => Ok(pretty(&response.json()?)),
        Output::Text => {
            // The lost-and-found is group-wide. A node without a group has none.
            let lost = client.send(lost::first_page()).await.ok();
            let lost = lost.and_then(|response| response.json::<ConflictList>().ok());
            Ok(page(&response.json()?, &lost.unwrap_or_default()).into_bytes())
        }
    }
}

fn page(status: &Status, lost: &ConflictList) -> String {
    let mut page = String::new();
    let mut row = |name: &str, text: String| {
        let _ = writeln!(page, "{name:<10} {}", one_line(&text));
    };
    let yes_no = |is: bool| if is { "yes" } else { "no" };
    row("node", named(status.name.as_deref(), &status.node_id));
    // The state usually includes the role, as in `provisional-super-peer`.
    let role = match status.state.contains(&status.role) {
        true => status.state.clone(),
        false => format!("{}, {}", status.role, status.state),
    };
    row("role", role);
    let reason = status.reason.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
    row("ready", format!("{}{reason}", yes_no(status.ready)));
    row(
        "running",
        format!(
            "as process {}, for {}, version {}, {} of memory, {} in flight, {} of {} connections",
            status.pid,
            duration(status.uptime_seconds),
            status.version,
            bytes(status.resident_bytes),
            pluralize(status.requests_in_hand, "request"),
            status.connections,
            status.connections_max
        ),
    );
    let groups = pluralize(status.known_groups, "other group");
    let mut network = format!("{}, {groups} known", status.network);
    if let Some(overlay) = status.overlay.first() {
        network.push_str(&format!(", overlay {overlay}"));
    }
    row("network", network);
    for SilentAddress { address, since, reason } in &status.silent_bootstrap {
        let age = duration(status.at.saturating_sub(*since) / 1000);
        row("bootstrap", format!("no node answers at {address}, for {age}: {reason}"));
    }
    if status.world != WorldSides::default() {
        row("world", WorldJson::from(&status.world).to_string());
    }
    let away = status.away.as_ref().map(|Away { cell, full }| {
        let then = if *full { "which is full: the node stays" } else { "where the node is to go" };
        format!(", in the cell of {cell}, {then}")
    });
    row("position", format!("{}{}", point(&status.position), away.unwrap_or_default()));
    let super_peer = match &status.super_peer {
        Some(id) if *id == status.node_id => "led by this node".to_owned(),
        Some(id) => format!("led by {id}"),
        None => "led by nobody".to_owned(),
    };
    let count = status.members.len();
    let group = match (&status.group, &status.awaited_group) {
        (None, None) => "none".to_owned(),
        (None, Some(group)) => format!("none, waiting to join {group}"),
        (Some(group), _) => format!(
            "{}, epoch {}, term {}, {super_peer}, {count} of {} members",
            crate::network::balance::title(group, status.group_label.as_deref()),
            status.epoch,
            status.term,
            status.capacity
        ),
    };
    row("group", group);
    if status.group.is_some() {
        row("majority", majority(status));
    }
    if status.can_split {
        row(
            "partition",
            "the group can split after group.quorumLossGrace; remove that setting to prevent it"
                .to_owned(),
        );
    }
    if let Some(survives) = status.survives_zone_loss {
        let zones: Vec<_> =
            status.members.iter().map(|it| it.zone.as_deref().unwrap_or("-")).collect();
        let verdict = if survives { "survives" } else { "does not survive" };
        row("zones", format!("{}; the group {verdict} the loss of any one", zones.join(", ")));
    }
    if let Some(change) = &status.change {
        let list = |label: &str, nodes: &[String]| match nodes {
            [] => String::new(),
            nodes => format!(", {label} {}", nodes.join(", ")),
        };
        let (joining, leaving) = (&change.joining, &change.leaving);
        let nodes = [
            list("joining", joining),
            list("leaving", leaving),
            list("lost", &change.lost),
            list("waits for", &change.waits_for),
        ];
        row("change", format!("under way{}", nodes.concat()));
    }
    let settings = &status.settings;
    row(
        "settings",
        format!(
            "writes {}, reads {}, {} replicas, migration {}",
            settings.storage_mode,
            settings.retrieval_mode,
            settings.replication_factor,
            if settings.migration { "on" } else { "off" }
        ),
    );
    let store = &status.store;
    let free = store.free_bytes.map(|free| format!(", {} free", bytes(free))).unwrap_or_default();
    let damaged = match store.damaged {
        0 => String::new(),
        count => format!(", {count} damaged objects to repair"),
    };
    row(
        "store",
        format!(
            "{}, {} on disk, {} of it live{free}, {}, {} writes, {} fsyncs, {} waiting, {} recoveries{damaged}",
            store.state,
            bytes(store.disk_bytes),
            bytes(store.live_bytes),
            fsync(&store.durability),
            store.writes,
            store.fsyncs,
            store.waiting,
            store.recoveries
        ),
    );
    if let Some(segments) = status.ledger.segments.filter(|count| *count > 0) {
        let others = pluralize(status.ledger.objects.saturating_sub(segments), "other object");
        row("history", format!("the group has {} and {others}", pluralize(segments, "segment")));
    }
    let outbox = &status.outbox;
    let wait = format!(
        "{} not replicated yet, {}{}",
        pluralize(outbox.entries, "fast write"),
        bytes(outbox.bytes),
        since(status.at, outbox.oldest)
    );
    row("outbox", wait);
    let repair = &status.repair;
    let under_for = |at: u64| format!(" for {}", duration(status.at.saturating_sub(at) / 1000));
    let under_for = status.ledger.under_replicated_since.map(under_for).unwrap_or_default();
    // A member that is down still has its copies, and may return with them.
    let away_count = status.members.iter().filter(|member| member.state != "alive").count();
    let away = match away_count {
        0 => String::new(),
        away => format!(" (copies on members that are not there are counted: {away})"),
    };
    let under = match status.under_replicated_objects {
        Some(count) => {
            format!("{} under-replicated{under_for}{away}", pluralize(count, "object"))
        }
        None => "the super-peer counts those that are under-replicated".to_owned(),
    };
    let repairs = format!("{under}, {} to repair{}", repair.left, since(status.at, repair.oldest));
    row("replicas", repairs);
    if let Some(at) = repair.last_compared {
        row(
            "compared",
            format!("with another member {} ago", duration(status.at.saturating_sub(at) / 1000)),
        );
    }
    if away_count > 0 {
        row("waiting", "the purge of deleted objects, an import and a rebuild need all members; bring the absent ones back, or run `nomad remove`".to_owned());
    }
    if let Some(count) = lost::count(lost) {
        row("lost", format!("{count} values lost a conflict: nomad lost list"));
    }
    if !status.security.mode.is_empty() {
        row("security", security::summary(&status.security));
    }
    for warning in security::warning(&status.security).iter().chain(&status.warnings) {
        row("warning", warning.clone());
    }
    if !status.members.is_empty() {
        page.push('\n');
        page.push_str(&members(status));
    }
    if status.groups.len() > 1 {
        page.push('\n');
        page.push_str(&groups::table(&status.groups));
    }
    page
}

/// A node's id, preceded by its name if it has one.
pub(crate) fn named(name: Option<&str>, id: &str) -> String {
    name.map(|name| format!("{name} ")).unwrap_or_default() + id
}

/// Describes how many voters are up and how many failures the group tolerates.
fn majority(status: &Status) -> String {
    let voters = status.members.iter().filter(|member| member.voter);
    let (up, all) = voters.fold((0, 0), |(up, all), member| {
        // A node always reports itself as alive.
        (up + u64::from(member.state == "alive"), all + 1)
    });
    match status.majority {
        true => {
            let more = match (status.tolerates, status.members.len()) {
                (0, 1..=2) => ": with three members it could lose one",
                _ => "",
            };
            let lose = status.tolerates;
            format!("{up} of {all} voters are up, the group can lose {lose} now{more}")
        }
        // A member that hangs retains its connection for a while.
        false if 2 * up > all => format!(
            "lost: {up} of {all} voters are connected, but fewer than {} respond",
            all / 2 + 1
        ),
        false => format!("lost: {up} of {all} voters are up, {} are needed", all / 2 + 1),
    }
}

/// Describes the node's fsync policy.
fn fsync(durability: &str) -> String {
    match durability.split_once("fsync=") {
        Some((_, when)) => format!("fsync {when}"),
        None => "fsync before each response".to_owned(),
    }
}

/// Describes the age of the oldest pending item, if any.
fn since(now: u64, oldest: Option<u64>) -> String {
    let age = |at: u64| format!(", the oldest for {}", duration(now.saturating_sub(at) / 1000));
    oldest.map(age).unwrap_or_default()
}

/// The members as a table, the super-peer first and this node with a star.
fn members(status: &Status) -> String {
    const HEADINGS: [&str; 9] =
        ["member", "state", "votes", "position", "seen", "REST", "peer", "storage", "node"];
    let mut rows = vec![HEADINGS.map(str::to_owned).to_vec()];
    let is_leader = |member: &&MemberStatus| member.role == "super-peer";
    let (leading, others): (Vec<_>, Vec<_>) = status.members.iter().partition(is_leader);
    for member in leading.into_iter().chain(others) {
        let is_this = member.node_id == status.node_id;
        let seen = match member.last_seen {
            _ if is_this => "this node".to_owned(),
            None => "never".to_owned(),
            Some(at) => format!("{} ago", duration(status.at.saturating_sub(at) / 1000)),
        };
        let cells = [
            format!("{}{}", member.role, if is_this { " *" } else { "" }),
            member.state.clone(),
            if member.voter { "yes" } else { "no" }.to_owned(),
            point(&member.position),
            seen,
            member.rest.clone(),
            member.peer.clone(),
            member.storage.clone(),
            named(member.name.as_deref(), &member.node_id),
        ];
        rows.push(cells.iter().map(|cell| one_line(cell)).collect());
    }
    columns(&rows, HEADINGS.len()).concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_shows_node_group_and_store() {
        let document = serde_json::json!({
            "nodeId": "12D3KooWabc", "name": "edge-1", "role": "peer", "state": "peer",
            "group": "g-abc", "epoch": 3, "term": 2, "superPeer": "12D3KooWdef", "ready": false,
            "reason": "writes are refused: disk\nfull",
            "members": [
                {"nodeId": "12D3KooWabc", "role": "peer", "state": "alive", "voter": true, "rest": "127.0.0.1:8080",
                 "peer": "127.0.0.1:5001", "storage": "127.0.0.1:5002", "position": {"x": 5.0, "y": 2.5}},
                {"nodeId": "12D3KooWdef", "name": "edge-2", "role": "super-peer", "state": "alive", "voter": true, "rest": "10.0.0.2:80",
                 "peer": "10.0.0.2:81", "storage": "10.0.0.2:82", "position": {"x": 1.0, "y": 1.0}, "lastSeen": 7000},
                {"nodeId": "12D3KooWghi", "role": "peer", "state": "dead", "voter": false, "rest": "c\u{1b}[2J",
                 "peer": "", "storage": "", "position": {"x": 0.0, "y": 0.0}, "lastSeen": null}],
            "change": {"joining": ["12D3KooWghi"], "leaving": [], "lost": ["12D3KooWjkl"], "replicationFactor": 3,
                "waitsFor": ["12D3KooWabc", "12D3KooWdef"]},
            "at": 9500, "position": {"x": 5.0, "y": 2.5}, "away": {"cell": "group-b", "full": true},
            "overlay": ["/ip4/10.0.0.1/tcp/4001/p2p/12D3KooWabc"], "knownGroups": 2,
            "silentBootstrap": [{"address": "10.0.0.9:4001", "since": 2500, "reason": "Connection refused"}],
            "capacity": 5, "majority": true, "canSplit": true, "tolerates": 1,
            "settings": {"storageMode": "fast", "retrievalMode": "safe", "migration": false, "replicationFactor": 3},
            "store": {"state": "read-only", "durability": "local", "writes": 7, "fsyncs": 3, "waiting": 0,
                "diskBytes": 2_097_152, "liveBytes": 1_048_576, "recoveries": 0, "damaged": 2},
            "outbox": {"entries": 3, "bytes": 2048, "oldest": 4500, "merging": 1},
            "underReplicatedObjects": 2, "ledger": {"objects": 31, "segments": 30, "underReplicatedSince": 2500}, "repair": {"left": 1, "oldest": 8500, "failed": 0, "lastCompared": 2500},
            "network": "nomad", "version": "0.1.0", "pid": 77, "uptimeSeconds": 3725, "residentBytes": 1_048_576,
            "requestsInHand": 1, "connections": 3, "connectionsMax": 69, "someLaterField": true
        });
        let expected = "\
node       edge-1 12D3KooWabc
role       peer
ready      no: writes are refused: disk full
running    as process 77, for 1h 2m 5s, version 0.1.0, 1.0 MiB of memory, 1 request in flight, 3 of 69 connections
network    nomad, 2 other groups known, overlay /ip4/10.0.0.1/tcp/4001/p2p/12D3KooWabc
bootstrap  no node answers at 10.0.0.9:4001, for 7s: Connection refused
position   (5, 2.5), in the cell of group-b, which is full: the node stays
group      g-abc, epoch 3, term 2, led by 12D3KooWdef, 3 of 5 members
majority   2 of 2 voters are up, the group can lose 1 now
partition  the group can split after group.quorumLossGrace; remove that setting to prevent it
change     under way, joining 12D3KooWghi, lost 12D3KooWjkl, waits for 12D3KooWabc, 12D3KooWdef
settings   writes fast, reads safe, 3 replicas, migration off
store      read-only, 2.0 MiB on disk, 1.0 MiB of it live, fsync before each response, 7 writes, 3 fsyncs, 0 waiting, 0 recoveries, 2 damaged objects to repair
history    the group has 30 segments and 1 other object
outbox     3 fast writes not replicated yet, 2.0 KiB, the oldest for 5s
replicas   2 objects under-replicated for 7s (copies on members that are not there are counted: 1), 1 to repair, the oldest for 1s
compared   with another member 7s ago
waiting    the purge of deleted objects, an import and a rebuild need all members; bring the absent ones back, or run `nomad remove`
lost       2 values lost a conflict: nomad lost list

member      state  votes  position  seen       REST            peer            storage         node
super-peer  alive  yes    (1, 1)    2s ago     10.0.0.2:80     10.0.0.2:81     10.0.0.2:82     edge-2 12D3KooWdef
peer *      alive  yes    (5, 2.5)  this node  127.0.0.1:8080  127.0.0.1:5001  127.0.0.1:5002  12D3KooWabc
peer        dead   no     (0, 0)    never      c [2J                                           12D3KooWghi
";
        let found = serde_json::json!({ "items": [{ "id": "a" }, { "id": "b" }], "next": null });
        let found = serde_json::from_value(found).unwrap();
        assert_eq!(page(&serde_json::from_value(document).unwrap(), &found), expected);
    }

    #[test]
    fn page_shows_missing_group() {
        let document = serde_json::json!({
            "nodeId": "n", "role": "peer", "state": "discovering", "group": null, "superPeer": null,
            "ready": false, "reason": "looking for a group", "members": [], "awaitedGroup": "group-x"
        });
        let page = page(&serde_json::from_value(document).unwrap(), &ConflictList::default());
        for line in [
            "role       peer, discovering",
            "ready      no: looking for a group",
            "group      none, waiting to join group-x",
            "outbox     0 fast writes not replicated yet, 0 B",
            "replicas   the super-peer counts those that are under-replicated, 0 to repair",
        ] {
            assert!(page.lines().any(|shown| shown == line), "{line}: {page}");
        }
    }

    #[test]
    fn page_shows_warnings_and_other_groups() {
        let document = serde_json::json!({ "warnings": ["too few members"], "groups": [
            { "name": "a", "state": "active", "slots": 16_384, "memberCount": 1, "reachable": true },
            { "name": "b", "state": "lost" },
        ] });
        let page = page(&serde_json::from_value(document).unwrap(), &ConflictList::default());
        let end = "\
warning    too few members

group  state   slots  members  answers
a      active  16384  1        yes
b      lost    0      0        -
";
        assert!(page.ends_with(end), "{page}");
    }

    #[test]
    fn page_tolerates_missing_fields() {
        let node = serde_json::from_str(r#"{"nodeId":"n"}"#).unwrap();
        let page = page(&node, &ConflictList::default());
        assert!(page.starts_with("node       n\n"), "{page}");
    }
}
