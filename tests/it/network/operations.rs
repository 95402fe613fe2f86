//! Operations on a whole network, and groups that join or leave one.

use std::cell::Cell;

use futures::future::join_all;
use serde_json::Value;

use crate::{
    network::fixture::{
        Network, assert_intact, entry, item_ids, list_network, safe_query, sorted, table,
        wait_for_value, wait_for_warning, warnings,
    },
    network::homes::{get, put, put_with_retry},
    support::{
        cli::{CliOutput, nomad},
        cluster::CONVERGE_TIMEOUT,
        eventually,
    },
};

/// The sorted ids of a snapshot, with any duplicates.
fn snapshot_ids(snapshot: &CliOutput) -> Vec<String> {
    let text = snapshot.text();
    let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    sorted(lines.filter_map(|line| Some(line["object"]["id"].as_str()?.to_owned())).collect())
}

/// Goal: listings, `snapshot` and `delete --prefix` cover every group, unless they are narrowed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listing_snapshot_and_delete_cover_all_groups() {
    let network = Network::start(&[1, 1, 1], 1).await;
    let (items, others) = (network.fill("item", 10).await, network.fill("other", 5).await);
    let all = sorted([items.concat(), others.concat()].concat());
    let of_group = |group: usize| sorted([items[group].clone(), others[group].clone()].concat());
    let (node, http) = (network.node(1), network.http(1));

    assert_eq!(list_network(&http).await, all);
    assert_eq!(item_ids(&http.get("/nomad/v1/objects?scope=group").await.ok()), of_group(1));
    let listed = nomad(["list", "--all", "--output", "json"]).on(node).ok().await;
    assert_eq!(item_ids(&listed.json()), all);

    let snapshot = nomad(["snapshot"]).on(node).ok().await;
    assert_eq!(snapshot_ids(&snapshot), all);
    let narrowed = nomad(["snapshot", "--group", network.name(2)]).on(node).ok().await;
    assert_eq!(snapshot_ids(&narrowed), of_group(2));

    let delete = ["delete", "--prefix", "item:", "--yes"];
    nomad(delete.into_iter().chain(["--group", network.name(0)])).on(node).ok().await;
    let left = all.iter().filter(|id| !items[0].contains(id)).cloned();
    assert_eq!(list_network(&http).await, left.collect::<Vec<_>>());
    nomad(delete).on(node).ok().await;
    assert_eq!(list_network(&http).await, sorted(others.concat()));
    for id in items.concat() {
        get(&http, &id, "safe").await.expect(404);
    }

    nomad(["restore"]).on(node).stdin(snapshot.stdout).ok().await;
    assert_intact(&network.http(0), &all).await;
}

/// Goal: a node that founds a group of one beside a full group does not lower the number of
/// replicas. With `node.maxPeers` at 3, the fourth node is what the sixth is by default.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undersized_group_forwards_new_objects() {
    let mut network = Network::start(&[3, 1], 3).await;
    let (full, small) = (0, 1);
    let http = network.http(small);
    let mut ids = Vec::new();
    // A position at the small group's site does not make that group the home either.
    let at_site = [("nomad-position", network.groups[small].site.as_str())];
    for headers in [&[][..], &at_site] {
        for _ in 0..10 {
            let id = format!("forwarded:{}", ids.len());
            let created = put(&http, &id, &id, "safe", headers).await.expect(201);
            assert_eq!(created.header("nomad-home"), network.name(full));
            assert_eq!(created.durability("quorum").header("nomad-replicas"), "3");
            ids.push(id);
        }
    }
    put(&http, "fast", "fast", "fast", &[]).await.expect(201);
    eventually("the fast create reaches the full group", CONVERGE_TIMEOUT, async || {
        let page = network.http(full).get("/nomad/v1/objects?scope=group&prefix=fast").await.ok();
        (item_ids(&page) == ["fast"]).then_some(())
    })
    .await;
    let listed = table(&http).await;
    let listed = entry(&listed, network.name(small));
    assert!(listed["slots"] == 0 && listed["memberCount"] == 1, "{listed}");
    wait_for_warning(network.node(small), &["replica"]).await;

    // So its loss costs no object and blocks no create.
    network.kill(small);
    assert_intact(&network.http(full), &ids).await;
    network.create(full, "later", 20).await;
}

/// Goal: a write that another group may have applied is not reported as refused when the node that
/// forwarded it leaves its group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_forwarded_write_has_unknown_outcome_when_node_leaves() {
    if crate::support::skip_long() {
        return;
    }
    const WRITES: usize = 8;
    let network = Network::start(&[2, 1], 1).await;
    let ids = network.create(1, "remote", WRITES).await;
    let (leaver, home) = (network.cluster.node(1), network.groups[1].nodes.start);
    let http = leaver.http();
    // The leaver learns the home and opens a link to it.
    assert_intact(&http, &ids).await;

    // The paused home has the writes in its socket, and can apply them when it resumes.
    network.cluster.pause(home);
    let writes = join_all(ids.iter().map(|id| put(&http, id, "new", "safe", &[])));
    let leave = async {
        eventually("the writes are in flight", CONVERGE_TIMEOUT, async || {
            (http.metric("nomad_homes_in_hand").await >= WRITES as u64).then_some(())
        })
        .await;
        nomad(["leave"]).on(leaver).ok().await;
    };
    let (responses, ()) = tokio::join!(writes, leave);
    network.cluster.resume(home);

    assert!(responses.iter().any(|response| response.status == 504), "{responses:?}");
    for (id, response) in ids.iter().zip(responses) {
        if response.status != 504 {
            response.expect(503);
            wait_for_value(&network.http(1), id, id.as_bytes()).await;
        }
    }
}

/// Asserts that `text` reports no timeout and no unresponsive group.
#[track_caller]
fn assert_no_timeout(text: &str) {
    let phrases = ["timed out", "timeout", "time-out", "in time", "not respond", "not answer"];
    assert!(!phrases.iter().any(|phrase| text.contains(phrase)), "{text}");
}

/// Goal: whole groups leave, first the root, while clients go on creating and reading. Nothing
/// waits for them afterwards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_orderly_leave_of_whole_groups_blocks_nothing() {
    if crate::support::skip_long() {
        return;
    }
    let mut network = Network::start(&[2, 2, 2], 2).await;
    let mut ids = network.fill("old", 10).await.concat();
    let [root, second, last] = network.root_first().await;
    let http = network.http(last);
    for (leaving, staying) in [(root, &[second, last][..]), (second, &[last])] {
        let has_left = Cell::new(false);
        let leave = async {
            for number in network.groups[leaving].nodes.clone() {
                let output = nomad(["leave"]).on(network.cluster.node(number)).ok().await;
                assert_no_timeout(&output.combined_output());
            }
            has_left.set(true);
        };
        let load = async {
            while !has_left.get() {
                let id = format!("during:{}", ids.len());
                put_with_retry(&http, &id, &id, "safe", ("if-none-match", "*")).await.expect(201);
                let old = &ids[ids.len() % 30];
                wait_for_value(&http, old, old.as_bytes()).await;
                ids.push(id);
            }
        };
        tokio::join!(leave, load);
        for number in network.cluster.running() {
            warnings(network.cluster.node(number)).iter().for_each(|line| assert_no_timeout(line));
        }

        // An operator may switch the machines off as soon as the commands have returned.
        network.kill(leaving);
        ids.extend(network.create(last, &format!("after-{leaving}"), 30).await);
        let page = safe_query(&http, "within?bbox=0,0,10,10&prefix=old:").await.ok();
        assert!(page["complete"] == true && item_ids(&page).len() == 30, "{page}");
        let settled = network.wait_until_settled(staying.iter().copied()).await;
        assert!(staying.iter().any(|group| settled["root"] == network.name(*group)), "{settled}");
        assert_eq!(http.metric("nomad_groups_unreachable").await, 0);
    }
    assert_intact(&http, &ids).await;
}

/// Goal: of two networks that meet, the one with fewer objects joins the other. Every object
/// survives, and an id that both have ends as one object and one entry in the lost-and-found.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_networks_started_apart_become_one() {
    if crate::support::skip_long() {
        return;
    }
    let mut network = Network::start(&[1, 1], 1).await;
    network.add_group(1, []).await;
    network.add_group(1, [2]).await;
    let smaller = network.wait_until_settled([0, 1]).await["network"].clone();
    let larger = network.wait_until_settled([2, 3]).await["network"].clone();
    assert_ne!(smaller, larger);
    let mut ids = Vec::new();
    for (group, count) in [5, 5, 20, 20].into_iter().enumerate() {
        ids.extend(network.create(group, "apart", count).await);
    }
    for (group, value) in [(1, "smaller"), (3, "larger")] {
        put(&network.http(group), "both", value, "safe", &[]).await.expect(201);
    }

    // A network is weighed by the ledgers' last counts, which follow the writes by seconds.
    for (group, count) in [5, 6, 20, 21].into_iter().enumerate() {
        let is_counted = async || {
            (network.http(group).metric("nomad_ledger_objects").await == count).then_some(())
        };
        eventually("the group has counted its objects", CONVERGE_TIMEOUT, is_counted).await;
    }

    // A fifth group knows a node of each.
    network.add_group(1, [0, 2]).await;
    assert_eq!(network.wait_until_settled(0..5).await["network"], larger);
    let clients: Vec<_> = (0..5).map(|group| network.http(group)).collect();
    for http in &clients {
        assert_intact(http, &ids).await;
    }
    let lost = eventually("the fork is resolved", CONVERGE_TIMEOUT, async || {
        let lists = join_all(clients.iter().map(|http| http.get("/nomad/v1/lost"))).await;
        let lost: Vec<_> = lists.into_iter().flat_map(|list| item_ids(&list.ok())).collect();
        let reads = join_all(clients.iter().map(|http| get(http, "both", "safe"))).await;
        let is_one = reads.iter().all(|read| read.status == 200 && read.body == reads[0].body);
        (is_one && !lost.is_empty()).then_some(lost)
    })
    .await;
    assert_eq!(lost, ["both"]);
    ids.push("both".to_owned());
    assert_eq!(list_network(&clients[0]).await, sorted(ids));
}
