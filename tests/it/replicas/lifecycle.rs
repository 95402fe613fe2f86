//! Replication while members join, leave, crash, lose their disks and miss writes, and while the
//! replication factor changes. No acknowledged write is lost and no deleted object is resurrected.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::support::{
    cli,
    cluster::{CONVERGE_TIMEOUT, Cluster, Role, wait_for_log},
    eventually, grpc, instant_now,
    load::{AckCounter, ledger_replicas, listed},
    objects::{Client, Edge, Mode, Precondition, RequestError, WriteOutcome, resource_path},
    report, unix_now,
};
use bytes::Bytes;
use futures::future::join_all;
use nomad_core::{
    model::{node_id::NodeId, object::ObjectId},
    register::replicas,
};
use nomad_proto::peerservice::RepairObjectRequest as RepairObjects;
use serde_json::json;

/// Starts a group that repairs and cleans up within seconds.
async fn start_group(members: usize, cluster: Cluster) -> Cluster {
    let mut cluster = cluster
        .env("NODE_MAXPEERS", 7)
        .env("SCHEDULE_DBCLEANUP", "1s")
        .env("SCHEDULE_LEDGERCLEANUP", "1s")
        .env("SCHEDULE_REPAIR", "3s")
        .env("LIMITS_REQUESTTIMEOUT", "5s");
    cluster.add_group(Role::SuperPeer, members).await;
    cluster
}

fn clients(cluster: &Cluster) -> BTreeMap<usize, Client> {
    cluster.members().iter().map(|(number, member)| (*number, Client::of(member))).collect()
}

/// Values by object id.
type Objects = BTreeMap<String, Bytes>;

/// Puts `count` objects, spread over all running nodes.
async fn fill(cluster: &Cluster, prefix: &str, count: usize, mode: Mode) -> Objects {
    let mut clients: Vec<_> = clients(cluster).into_values().collect();
    let share = clients.len();
    let writers = clients.iter_mut().enumerate().map(async |(first, client)| {
        let mut put = Objects::new();
        for number in (first..count).step_by(share) {
            let id = format!("{prefix}/{number:03}");
            let value = Bytes::from(format!("{id} as it was put"));
            let done =
                client.write(Edge::Grpc, mode, &id, value.clone(), &Precondition::Absent).await;
            assert_eq!(done.unwrap().outcome, WriteOutcome::Created, "{id}");
            put.insert(id, value);
        }
        put
    });
    join_all(writers).await.into_iter().flatten().collect()
}

/// Waits until every running node returns every object in every mode.
async fn wait_until_readable(cluster: &Cluster, objects: &Objects) {
    for (number, mut client) in clients(cluster) {
        for mode in Mode::ALL {
            let mut left: Vec<_> = objects.iter().collect();
            let what = format!("{} objects at node {number} in mode {mode:?}", objects.len());
            cluster
                .eventually(&what, CONVERGE_TIMEOUT * 2, async || {
                    while let Some((id, value)) = left.last() {
                        let held = client.read(Edge::Grpc, mode, id).await.ok()??;
                        if held.value != *value {
                            return None;
                        }
                        left.pop();
                    }
                    Some(())
                })
                .await;
        }
    }
}

/// Waits until no running node returns any of `ids` in any mode, and asserts that none lists them.
async fn wait_until_gone(cluster: &Cluster, prefix: &str, ids: &[String]) {
    for (number, mut client) in clients(cluster) {
        for mode in Mode::ALL {
            cluster
                .eventually(
                    &format!("nothing at node {number} in {mode:?}"),
                    CONVERGE_TIMEOUT,
                    async || {
                        for id in ids {
                            if client.read(Edge::Grpc, mode, id).await.ok()?.is_some() {
                                return None;
                            }
                        }
                        Some(())
                    },
                )
                .await;
        }
        let listed = listed(client.http(), prefix, 100).await;
        assert!(ids.iter().all(|id| !listed.contains(id)), "listed at node {number}: {listed:?}");
    }
}

/// Waits until the ledger of node `at` shows every object on exactly the `count` nodes of `among`
/// that rendezvous hashing selects.
async fn wait_for_replicas(
    cluster: &Cluster,
    at: usize,
    objects: &Objects,
    count: usize,
    among: &BTreeSet<String>,
) -> BTreeMap<String, BTreeSet<String>> {
    let http = cluster.node(at).http();
    let nodes: BTreeSet<NodeId> = among.iter().map(|id| id.parse().unwrap()).collect();
    let replica_ids = |id: &String| -> BTreeSet<String> {
        let replica_set = replicas(&ObjectId::parse(id).unwrap(), &nodes, count as u32);
        replica_set.into_iter().map(|node| node.to_string()).collect()
    };
    let placement: BTreeMap<_, _> =
        objects.keys().map(|id| (id.clone(), replica_ids(id))).collect();
    let what = format!("{count} replicas of every object in the ledger of node {at}");
    cluster
        .eventually(&what, CONVERGE_TIMEOUT * 2, async || {
            (ledger_replicas(&http, objects.keys()).await == placement).then_some(())
        })
        .await;
    placement
}

/// Sends safe updates to ten objects through every running node until stopped. Returns the values
/// whose last update was acknowledged.
async fn spawn_updater(cluster: &Cluster, tally: AckCounter) -> tokio::task::JoinHandle<Objects> {
    let mut clients: Vec<_> = clients(cluster).into_values().collect();
    let count = clients.len();
    tokio::spawn(async move {
        let mut last = Objects::new();
        for number in 0.. {
            if tally.is_stopped() {
                break;
            }
            let (id, value) =
                (format!("meanwhile/{}", number % 10), Bytes::from(format!("{number}")));
            let client = &mut clients[number % count];
            let written = client
                .write(Edge::Resource, Mode::Safe, &id, value.clone(), &Precondition::Always)
                .await;
            match written {
                Ok(_) => {
                    last.insert(id, value);
                    tally.ack();
                }
                // The object's value is uncertain until its next successful update.
                Err(RequestError::NotApplied(_) | RequestError::Unknown(_)) => {
                    last.remove(&id);
                }
            }
        }
        last
    })
}

/// From three replicas to five, two and three: the ledger follows, every object stays readable in
/// every mode, and writes continue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_replication_factor_change_preserves_objects() {
    if crate::support::skip_long() {
        return;
    }
    let cluster = start_group(5, Cluster::new()).await;
    let objects = fill(&cluster, "factor", 60, Mode::Safe).await;
    let members = cluster.ids(0..5);
    wait_for_replicas(&cluster, 0, &objects, 3, &members).await;
    let tally = AckCounter::new();
    let meanwhile = spawn_updater(&cluster, tally.clone()).await;
    for (target, factor) in [(2, 5), (4, 2), (0, 3)] {
        let (before, start) = (cluster.view(0).await.unwrap().epoch, instant_now());
        let body = json!({ "replicationFactor": factor });
        let http = cluster.node(target).http();
        let reply = http.post("/nomad/config/groups/replication-factor", &body).await.ok();
        assert_eq!(reply["replicationFactor"], factor, "{reply}");
        for at in [0, 3] {
            wait_for_replicas(&cluster, at, &objects, factor, &members).await;
        }
        let after = cluster.wait_for_group(0..5, CONVERGE_TIMEOUT).await;
        assert!(
            after.epoch > before,
            "changing the factor is an epoch change: {}",
            after.summary()
        );
        report(&format!("{factor} replicas of every object after {:?}", start.elapsed()));
        tally.wait_for_more(20).await;
        wait_until_readable(&cluster, &objects).await;
    }
    tally.stop();
    wait_until_readable(&cluster, &meanwhile.await.unwrap()).await;
    for factor in [0, 65] {
        let body = json!({ "replicationFactor": factor });
        let http = cluster.node(1).http();
        let reply = http.post("/nomad/config/groups/replication-factor", &body).await;
        reply.problem(400, "INVALID_ARGUMENT");
    }
    report(&cluster.assert_one_history());
}

/// A growing group rebalances: each object is fully replicated, and new members get replicas.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn growing_group_rebalances_replicas() {
    let mut cluster = start_group(2, Cluster::new()).await;
    let mut objects = Objects::new();
    for members in 3..=5 {
        objects.extend(fill(&cluster, &format!("grow-{members}"), 20, Mode::Safe).await);
        cluster.add(Role::Peer).await;
        cluster.wait_for_group(0..members, CONVERGE_TIMEOUT * 2).await;
        let ids = cluster.ids(0..members);
        let held = wait_for_replicas(&cluster, members - 1, &objects, members.min(3), &ids).await;
        let new = cluster.id(members - 1);
        assert!(held.values().any(|by| by.contains(new)), "the new member holds nothing");
        wait_until_readable(&cluster, &objects).await;
    }
    report(&cluster.assert_one_history());
}

/// `nomad leave` transfers the replicas first: once it returns, the node is no longer needed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaving_member_transfers_replicas_first() {
    let mut cluster = start_group(5, Cluster::new()).await;
    let objects = fill(&cluster, "leave", 60, Mode::Safe).await;
    let mut left = cluster.ids(0..5);
    wait_for_replicas(&cluster, 0, &objects, 3, &left).await;
    for leaver in [4, 3] {
        cli::nomad(["leave"]).on(cluster.node(leaver)).ok().await;
        cluster.kill_9(leaver);
        left.remove(cluster.id(leaver));
        cluster.wait_for_group(0..leaver, CONVERGE_TIMEOUT).await;
        wait_for_replicas(&cluster, 1, &objects, 3, &left).await;
        wait_until_readable(&cluster, &objects).await;
    }
    report(&cluster.assert_one_history());
}

/// A node that lost its disk joins as a new member, and full replication is restored.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_wiped_member_rejoins_and_receives_replicas() {
    if crate::support::skip_long() {
        return;
    }
    let mut cluster = start_group(5, Cluster::new().env("GROUP_REMOVEAFTER", "3s")).await;
    let mut objects = fill(&cluster, "disk", 60, Mode::Safe).await;
    wait_for_replicas(&cluster, 0, &objects, 3, &cluster.ids(0..5)).await;
    for lost in [2, 0] {
        let (old, start) = (cluster.id(lost).to_owned(), instant_now());
        cluster.kill_9(lost);
        cluster.wipe(lost);
        objects.extend(fill(&cluster, &format!("disk-{lost}"), 10, Mode::Fast).await);
        cluster.start([lost]).await;
        assert_ne!(cluster.id(lost), old, "a wiped node has a new id");
        cluster.wait_for_group(0..5, CONVERGE_TIMEOUT * 2).await;
        let held = wait_for_replicas(&cluster, lost, &objects, 3, &cluster.ids(0..5)).await;
        assert!(held.values().any(|by| by.contains(cluster.id(lost))), "the new one holds nothing");
        report(&format!("replication is restored after a disk loss in {:?}", start.elapsed()));
        wait_until_readable(&cluster, &objects).await;
    }
    report(&cluster.assert_one_history());
}

/// Flips a bit in the last byte of every object on a stopped node's disk.
fn corrupt_objects(cluster: &Cluster, number: usize) {
    let store = cluster.dir().join(format!("node-{number}/store"));
    let db = fjall::Database::builder(store).open().unwrap();
    let records = db.keyspace("nomad", fjall::KeyspaceCreateOptions::default).unwrap();
    // A small object is at the end of its register's record.
    let inline =
        records.range([5]..[6]).map(|it| it.into_inner().unwrap()).filter(|it| it.1[0] == 4);
    for (key, record) in records.range([2]..[3]).map(|it| it.into_inner().unwrap()).chain(inline) {
        let mut record = record.to_vec();
        *record.last_mut().unwrap() ^= 1;
        records.insert(key, record).unwrap();
    }
    db.persist(fjall::PersistMode::SyncAll).unwrap();
}

/// Corrupt copies on one member's disk are never served, and are rewritten.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_copy_is_never_served_and_is_repaired() {
    let mut cluster = start_group(3, Cluster::new()).await;
    let objects = fill(&cluster, "bytes", 30, Mode::Safe).await;
    cluster.stop(1).await;
    corrupt_objects(&cluster, 1);
    cluster.start([1]).await;
    cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    let mut client = clients(&cluster).remove(&1).unwrap();
    for (id, value) in &objects {
        for mode in Mode::ALL {
            let held = client.read(Edge::Grpc, mode, id).await.unwrap().unwrap();
            assert_eq!(held.value, *value, "{id} in {mode:?}");
        }
    }
    let http = cluster.node(1).http();
    cluster
        .eventually("all copies are repaired", CONVERGE_TIMEOUT, async || {
            let metrics = http.get("/metrics").await.page(200).text();
            let metric = |name: &str| {
                let reported = metrics.lines().find_map(|line| line.strip_prefix(name));
                reported.and_then(|reported| reported.trim().parse::<f64>().ok())
            };
            let found = metric("nomad_store_damaged_total ") == Some(30.0);
            (found && metric("nomad_store_damaged_left ") == Some(0.0)).then_some(())
        })
        .await;
    wait_for_log(cluster.node(1), "of the corruption", |line| {
        line["msg"].as_str().is_some_and(|reported| reported.contains("is corrupt"))
    })
    .await;
}

/// A member that missed many writes catches up: its fast reads match the others', and it resurrects
/// no deleted object.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_returning_member_catches_up_without_resurrection() {
    if crate::support::skip_long() {
        return;
    }
    let mut cluster = start_group(4, Cluster::new()).await;
    let mut objects = fill(&cluster, "away", 40, Mode::Safe).await;
    let gone = fill(&cluster, "gone", 40, Mode::Safe).await;
    let gone: Vec<_> = gone.into_keys().collect();
    for (round, away) in [3, 1].into_iter().enumerate() {
        if round == 0 {
            cluster.kill_9(away);
        } else {
            cluster.stop(away).await;
        }
        let mut others: Vec<_> = clients(&cluster).into_values().collect();
        for (number, (id, value)) in objects.iter_mut().enumerate() {
            *value = Bytes::from(format!("changed in round {round}"));
            let (client, mode) = (&mut others[number % 3], Mode::WRITE_MODES[number % 2]);
            let done =
                client.write(Edge::Grpc, mode, id, value.clone(), &Precondition::Present).await;
            assert_eq!(done.unwrap().outcome, WriteOutcome::Replaced, "{id}");
        }
        if round == 0 {
            for (number, id) in gone.iter().enumerate() {
                let (client, mode) = (&mut others[number % 3], Mode::WRITE_MODES[number % 2]);
                let done = client.delete(Edge::Grpc, mode, id, &Precondition::Always).await;
                assert_eq!(done.unwrap().outcome, WriteOutcome::Removed, "{id}");
            }
        }
        // Let the others collect tombstones, as far as they may without the absent member.
        let over = unix_now() + 5;
        eventually("a repair and a clean-up", CONVERGE_TIMEOUT, async || {
            (unix_now() > over).then_some(())
        })
        .await;
        cluster.start([away]).await;
        cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await;
        wait_until_readable(&cluster, &objects).await;
        wait_until_gone(&cluster, "gone", &gone).await;
    }
    // Nothing is resurrected after further repairs and cleanups either.
    let over = unix_now() + 8;
    eventually("some repairs", CONVERGE_TIMEOUT, async || (unix_now() > over).then_some(())).await;
    wait_until_gone(&cluster, "gone", &gone).await;
    report(&cluster.assert_one_history());
}

/// A full restart, clean or by kill and in either order, preserves every object.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_restart_preserves_every_object() {
    let mut cluster = start_group(4, Cluster::new()).await;
    let mut objects = fill(&cluster, "safe", 30, Mode::Safe).await;
    for round in 0..2 {
        // Some of these writes are still in outboxes when the nodes stop.
        objects.extend(fill(&cluster, &format!("fast-{round}"), 30, Mode::Fast).await);
        if round == 0 {
            cluster.stop_all().await;
        } else {
            (0..4).for_each(|number| cluster.kill_9(number));
        }
        let order = if round == 0 { [0, 1, 2, 3] } else { [3, 2, 1, 0] };
        cluster.start_staggered(&order, Duration::from_millis(500)).await;
        cluster.wait_for_group(0..4, CONVERGE_TIMEOUT * 2).await;
        wait_until_readable(&cluster, &objects).await;
    }
    report(&cluster.assert_one_history());
}

/// Two of three members do not return in time. The survivor dissolves the group, founds a new one
/// and salvages its objects. When the two restart, they join it with their objects.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_survivor_of_dissolved_group_salvages_objects() {
    if crate::support::skip_long() {
        return;
    }
    let cluster = Cluster::new().env("GROUP_QUORUMLOSSGRACE", "4s").env("GROUP_REMOVEAFTER", "60s");
    let mut cluster = start_group(3, cluster).await;
    let mut objects = fill(&cluster, "survivor", 30, Mode::Safe).await;
    wait_for_replicas(&cluster, 2, &objects, 3, &cluster.ids(0..3)).await;
    let old = cluster.view(2).await.unwrap().group;
    cluster.kill_9(0);
    cluster.kill_9(1);
    cluster
        .eventually("the survivor founds a new group", CONVERGE_TIMEOUT * 2, async || {
            let view = cluster.view(2).await?;
            (view.ready && view.group != old && !view.group.is_empty()).then_some(())
        })
        .await;
    wait_until_readable(&cluster, &objects).await;
    objects.extend(fill(&cluster, "alone", 10, Mode::Safe).await);
    cluster.start([0, 1]).await;
    cluster.wait_for_group(0..3, CONVERGE_TIMEOUT * 3).await;
    wait_until_readable(&cluster, &objects).await;
}

/// Both sides of a split group change objects. After the merge the newer versions win, and
/// concurrent changes are recorded as conflicts with the losing value. A change on one side only is
/// not a conflict.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_group_merge_records_concurrent_writes_as_conflicts() {
    if crate::support::skip_long() {
        return;
    }
    let cluster = Cluster::new().env("GROUP_QUORUMLOSSGRACE", "5s").env("GROUP_REMOVEAFTER", "60s");
    let mut cluster = cluster.env("LIMITS_REQUESTTIMEOUT", "5s");
    cluster.add_group(Role::SuperPeer, 3).await;
    let put = async |cluster: &Cluster, number: usize, ids: &[&str], value: &str| {
        for id in ids {
            let http = cluster.node(number).http();
            let path = format!("/nomad/v1/objects/{id}");
            // Members that have just started may not have found each other yet.
            let what = format!("{id} is put at node {number}");
            let call = || http.call("PUT", &path).header("nomad-mode", "safe");
            let call = || call().header("nomad-position", "1,2");
            let put = async || call().body(value.to_owned()).send().await.status < 300;
            cluster.eventually(&what, CONVERGE_TIMEOUT, async || put().await.then_some(())).await;
        }
    };
    let all = ["older", "newer", "gone", "here", "there", "same"];
    put(&cluster, 0, &all, "first").await;
    let whole = all.map(|id| (id.to_owned(), Bytes::from("first"))).into();
    wait_for_replicas(&cluster, 0, &whole, 3, &cluster.ids(0..3)).await;
    let old = cluster.view(0).await.unwrap().group;

    cluster.kill_9(2);
    put(&cluster, 0, &["older", "gone", "here"], "of the two").await;
    cluster.kill_9(0);
    cluster.kill_9(1);
    cluster.start([2]).await;
    let survivor_group = cluster
        .eventually("the third node founds a new group", CONVERGE_TIMEOUT * 2, async || {
            let view = cluster.view(2).await?;
            (view.ready && view.group != old && !view.group.is_empty()).then_some(view.group)
        })
        .await;
    // Wait for the salvage to finish. Before that, writes would start a separate lineage of each
    // object in the new group. A single node's reads do not tell: they include its outbox.
    let drained = async || cluster.node(2).http().metric("nomad_outbox_drained_total").await;
    let is_salvaged = async || (drained().await as usize >= all.len()).then_some(());
    cluster.eventually("the salvage ends", CONVERGE_TIMEOUT, is_salvaged).await;
    wait_until_readable(&cluster, &whole).await;
    put(&cluster, 2, &["older", "newer", "there"], "of the third").await;
    cluster.node(2).http().delete("/nomad/v1/objects/gone").await.expect(204);
    cluster.kill_9(2);
    cluster.start([0, 1]).await;
    put(&cluster, 1, &["newer"], "of the two").await;
    cluster.start([2]).await;
    let whole = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT * 3).await;

    let mut last = Vec::new();
    let page = cluster
        .eventually("all conflicts at every member", CONVERGE_TIMEOUT, async || {
            let pages =
                join_all((0..3).map(async |number| {
                    cluster.node(number).http().get("/nomad/v1/lost").await.ok()
                }));
            let pages = pages.await;
            let reported = pages.iter().map(|page| page["items"].as_array().unwrap());
            let reported: Vec<Vec<_>> = reported
                .map(|items| items.iter().map(|item| item["id"].to_string()).collect())
                .collect();
            if last != reported {
                eprintln!("conflicts at the members: {reported:?}");
                last.clone_from(&reported);
            }
            let is_whole = reported.iter().all(|ids| ids.len() == 3);
            is_whole.then(|| pages[0].clone())
        })
        .await;
    let items: BTreeMap<_, _> = page["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|item| (item["id"].as_str().unwrap(), item))
        .collect();
    let http = cluster.node(0).http();
    // A conflict is listed before its winner is written, and each object is merged separately.
    let wait_for_value = async |id: &str, value: &str| {
        let has_value = async || {
            let read = http.get(&format!("/nomad/v1/objects/{id}")).await;
            let status = if value.is_empty() { 404 } else { 200 };
            (read.status == status && (status == 404 || read.text() == value)).then_some(())
        };
        cluster.eventually(&format!("{id} is {value:?}"), CONVERGE_TIMEOUT, has_value).await;
    };
    for (id, stayed, lost) in [
        ("older", "of the third", Some("of the two")),
        ("newer", "of the two", Some("of the third")),
        ("gone", "", Some("of the two")),
    ] {
        let item = items[id];
        let groups = [&old, &survivor_group];
        let of = |side: &str| item[side]["group"].as_str().unwrap().to_owned();
        assert!(of("lost") != of("stayed") && groups.contains(&&of("lost")), "{item} in {whole:?}");
        assert!(item["lost"]["version"].as_str() < item["stayed"]["version"].as_str(), "{item}");
        let path = format!("/nomad/v1/lost/{}", item["key"].as_str().unwrap());
        assert_eq!(Some(http.get(&path).await.expect(200).text().as_str()), lost, "{id}");
        wait_for_value(id, stayed).await;
        http.delete(&path).await.expect(204);
        http.get(&path).await.expect(404);
    }
    for (id, value) in [("here", "of the two"), ("there", "of the third"), ("same", "first")] {
        wait_for_value(id, value).await;
    }
    // The group's internal objects are not listed.
    let listed: Vec<_> = listed(&http, "", 100).await.into_iter().collect();
    assert_eq!(listed, ["here", "newer", "older", "same", "there"]);
    let counted = join_all((0..3).map(|number| cluster.view(number))).await;
    let counted = counted.into_iter().flatten().map(|view| view.document["conflicts"].as_u64());
    assert!(counted.flatten().sum::<u64>() >= 3);
}

/// Without a majority of an object's replica set, safe operations fail quickly with a reason, while
/// fast ones continue. Everything recovers when the members return.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_quorum_loss_fails_safe_but_not_fast_operations() {
    if crate::support::skip_long() {
        return;
    }
    let mut cluster = start_group(5, Cluster::new()).await;
    let objects = fill(&cluster, "majority", 20, Mode::Safe).await;
    let held = wait_for_replicas(&cluster, 0, &objects, 3, &cluster.ids(0..5)).await;
    let down = [3, 4];
    let dead = cluster.ids(down);
    for number in down {
        cluster.kill_9(number);
    }
    let alive = |id: &String| held[id].difference(&dead).count();
    let (mut slowest, mut refused) = (Duration::ZERO, 0);
    for (number, mut client) in clients(&cluster) {
        for (id, value) in &objects {
            let start = instant_now();
            let read = client.read(Edge::ALL[number % 3], Mode::Safe, id).await;
            slowest = slowest.max(start.elapsed());
            match (read, alive(id)) {
                (Ok(Some(read)), 2..) => assert_eq!(read.value, *value),
                (Err(RequestError::NotApplied(why)), 0..2) => {
                    refused += 1;
                    assert!(why.len() > 20, "a reason: {why}");
                }
                (other, alive) => panic!("{id} with {alive} replicas alive: {other:?}"),
            }
            let held = client.read(Edge::Grpc, Mode::Fast, id).await.unwrap();
            assert_eq!(held.unwrap().value, *value, "{id} in fast mode");
        }
    }
    assert!(refused > 0, "no object lost its majority: {held:?}");
    report(&format!("two of five down: the slowest safe read took {slowest:?}"));
    assert!(slowest < Duration::from_secs(5), "{slowest:?}");
    // Safe writes without a quorum are refused and change nothing.
    let mut after = objects.clone();
    let mut client = Client::of(&cluster.member(1));
    for (id, value) in &mut after {
        let (new, start) = (Bytes::from(format!("{id} later")), instant_now());
        let written =
            client.write(Edge::Grpc, Mode::Safe, id, new.clone(), &Precondition::Present).await;
        let took = start.elapsed();
        match (written, alive(id)) {
            (Ok(done), 2..) => assert_eq!(done.outcome, WriteOutcome::Replaced, "{id}"),
            (Err(RequestError::NotApplied(_)), 0..2) => {
                assert!(took < Duration::from_secs(5), "{id} was refused after {took:?}");
                continue;
            }
            (other, alive) => panic!("{id} with {alive} replicas alive: {other:?}"),
        }
        *value = new;
    }
    let fast = fill(&cluster, "meanwhile", 30, Mode::Fast).await;
    cluster.start(down).await;
    cluster.wait_for_group(0..5, CONVERGE_TIMEOUT).await;
    wait_until_readable(&cluster, &after).await;
    wait_until_readable(&cluster, &fast).await;
    wait_for_replicas(&cluster, 0, &fast, 3, &cluster.ids(0..5)).await;
    report(&cluster.assert_one_history());
}

/// Fast writes that could not reach other replicas are replicated when members are back, without any action by a client, also
/// when their node was killed in between.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outbox_survives_crash_and_drains() {
    let mut cluster = start_group(3, Cluster::new()).await;
    let base = fill(&cluster, "before", 10, Mode::Safe).await;
    cluster.kill_9(1);
    cluster.kill_9(2);
    let mut objects = fill(&cluster, "outbox", 50, Mode::Fast).await;
    let mut client = Client::of(&cluster.member(0));
    for (id, value) in objects.iter_mut().take(20) {
        *value = Bytes::from(format!("{id} again"));
        let done =
            client.write(Edge::Legacy, Mode::Fast, id, value.clone(), &Precondition::Present).await;
        assert_eq!(done.unwrap().outcome, WriteOutcome::Replaced);
    }
    let deleted: Vec<_> = base.keys().take(5).cloned().collect();
    for id in &deleted {
        let done =
            client.delete(Edge::Resource, Mode::Fast, id, &Precondition::Always).await.unwrap();
        assert_eq!(done.outcome, WriteOutcome::Removed, "{id}");
    }
    cluster.kill_9(0);
    cluster.start([0, 1, 2]).await;
    cluster.wait_for_group(0..3, CONVERGE_TIMEOUT * 2).await;
    wait_until_readable(&cluster, &objects).await;
    wait_until_gone(&cluster, "before", &deleted).await;
    wait_for_replicas(&cluster, 2, &objects, 3, &cluster.ids(0..3)).await;
    report(&cluster.assert_one_history());
}

/// An on-demand repair runs at once, long before the periodic one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_demand_repair_runs_immediately() {
    let mut cluster = Cluster::new();
    cluster.add_group(Role::SuperPeer, 3).await;
    // One member misses the writes, and only a repair will deliver them.
    cluster.kill_9(2);
    let objects = fill(&cluster, "missed", 30, Mode::Safe).await;
    cluster.start([2]).await;
    cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    let request = RepairObjects { object_ids: objects.keys().cloned().collect() };
    let response = grpc::peer(cluster.node(1)).await.repair_objects(request).await.unwrap();
    assert!(response.into_inner().response);
    let there = cluster.ids(0..3);
    wait_for_replicas(&cluster, 1, &objects, 3, &there).await;
    // Leave only the repaired member to read from.
    cluster.kill_9(0);
    cluster.kill_9(1);
    let http = cluster.node(2).http();
    for (id, value) in &objects {
        let call = http.call("GET", &resource_path(id)).header("nomad-mode", "fast");
        assert_eq!(call.send().await.expect(200).body, *value, "{id}");
    }
}
