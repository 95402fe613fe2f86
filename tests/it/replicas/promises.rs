//! One test for each guarantee of the architecture. Linearizability of safe operations is tested in
//! `tests/faults`, under concurrent faults.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::support::{
    cluster::{CONVERGE_TIMEOUT, Cluster, Role, View},
    eventually,
    grpc::{assert_status, group, object, with_mode},
    json::base64,
    load::{ledger_replicas, listed},
    node::Node,
    objects::{
        Client, Edge, Mode, Precondition, ReadValue, RequestError, WriteOutcome, resource_path,
    },
    report, unix_now,
};
use bytes::Bytes;
use futures::future::join_all;
use nomad_proto::{
    groupstorage::{PutObjectRequest, UpdateObjectRequest},
    models::GameObjectGrpc,
};
use serde_json::json;
use tonic::Code;

async fn start_group(members: usize, cluster: Cluster) -> Cluster {
    let mut cluster = cluster
        .env("NODE_MAXPEERS", 8)
        .env("SCHEDULE_DBCLEANUP", "1s")
        .env("SCHEDULE_LEDGERCLEANUP", "1s")
        .env("SCHEDULE_REPAIR", "3s");
    cluster.add_group(Role::SuperPeer, members).await;
    cluster
}

fn clients(cluster: &Cluster) -> Vec<Client> {
    cluster.members().values().map(Client::of).collect()
}

/// Waits until every running node returns the expected value of every object, in every mode.
async fn wait_until_all_return(cluster: &Cluster, expected: &BTreeMap<String, Option<Bytes>>) {
    for (number, member) in cluster.members() {
        let mut client = Client::of(&member);
        for mode in Mode::ALL {
            let mut left: Vec<_> = expected.iter().collect();
            let what = format!("{} objects at node {number} in mode {mode:?}", left.len());
            cluster
                .eventually(&what, CONVERGE_TIMEOUT * 2, async || {
                    while let Some((id, value)) = left.last() {
                        let held = client.read(Edge::Grpc, mode, id).await.ok()?;
                        if held.map(|held| held.value) != **value {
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

/// Waits for `count` seconds of wall-clock time, on which expiry and cleanup depend.
async fn wait_seconds(count: i64) {
    let over = unix_now() + count;
    eventually("the wall clock", CONVERGE_TIMEOUT, async || (unix_now() > over).then_some(()))
        .await;
}

/// An acknowledged safe write is durable on a majority of the replica set, survives the loss of any
/// minority of it, and is never undone by a later epoch.
///
/// Method: with five replicas on five members, two members lose their disks right after the last
/// acknowledgement. Both are replaced, which takes at least one new epoch. Then all are killed at
/// once. This is done twice, with different members.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_promise_safe_write_survives_minority_loss_and_reconfiguration() {
    if crate::support::skip_long() {
        return;
    }
    let cluster =
        Cluster::new().env("GROUP_REMOVEAFTER", "3s").env("NODE_STORAGE_REPLICATIONFACTOR", 5);
    let mut cluster = start_group(5, cluster).await;
    let mut expected = BTreeMap::new();
    for lost in [[1, 4], [2, 3]] {
        let before = cluster.wait_for_group(0..5, CONVERGE_TIMEOUT * 2).await;
        let mut clients = clients(&cluster);
        for number in 0..50 {
            let (id, client) = (format!("kept/{}-{number}", lost[0]), &mut clients[number % 5]);
            let value = Bytes::from(format!("{number} of {lost:?}"));
            let done = client
                .write(Edge::Grpc, Mode::Safe, &id, value.clone(), &Precondition::Absent)
                .await;
            let done = done.unwrap();
            assert_eq!((done.outcome, done.durability.as_str()), (WriteOutcome::Created, "quorum"));
            expected.insert(id, Some(value));
        }
        for number in lost {
            cluster.kill_9(number);
        }
        for number in lost {
            cluster.wipe(number);
        }
        wait_until_all_return(&cluster, &expected).await;
        cluster.start(lost).await;
        let after = cluster.wait_for_group(0..5, CONVERGE_TIMEOUT * 3).await;
        assert!(after.epoch > before.epoch, "{} then {}", before.summary(), after.summary());
        wait_until_all_return(&cluster, &expected).await;
        (0..5).for_each(|number| cluster.kill_9(number));
        cluster.start(0..5).await;
        cluster.wait_for_group(0..5, CONVERGE_TIMEOUT * 2).await;
        wait_until_all_return(&cluster, &expected).await;
    }
    report(&cluster.assert_one_history());
}

/// An acknowledged fast write is durable on one node and reaches R replicas without further action
/// while that node lives. The newest version wins.
///
/// Method: one node accepts the writes while the others are down, and is killed right afterwards.
/// Then all members write the same objects concurrently; the greatest version that a client
/// received must win.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_promise_fast_write_replicates_and_newest_version_wins() {
    if crate::support::skip_long() {
        return;
    }
    let mut cluster = start_group(5, Cluster::new()).await;
    (1..5).for_each(|number| cluster.kill_9(number));
    let mut client = Client::of(&cluster.member(0));
    let mut expected = BTreeMap::new();
    for number in 0..40 {
        let (id, value) = (format!("alone/{number}"), Bytes::from(format!("{number}")));
        let done =
            client.write(Edge::Resource, Mode::Fast, &id, value.clone(), &Precondition::Always);
        let done = done.await.unwrap();
        assert_eq!((done.outcome, done.durability.as_str()), (WriteOutcome::Created, "local"));
        expected.insert(id, Some(value));
    }
    cluster.kill_9(0);
    cluster.start([0]).await;
    cluster.start(1..5).await;
    cluster.wait_for_group(0..5, CONVERGE_TIMEOUT * 2).await;
    wait_until_all_return(&cluster, &expected).await;
    let (http, members) = (cluster.node(3).http(), cluster.ids(0..5));
    cluster
        .eventually("three replicas of each", CONVERGE_TIMEOUT, async || {
            let held = ledger_replicas(&http, expected.keys()).await;
            let right = held.values().all(|by| by.len() == 3 && by.is_subset(&members));
            right.then_some(())
        })
        .await;
    // Now all members write concurrently.
    let mut clients = clients(&cluster);
    let writers = clients.iter_mut().enumerate().map(async |(number, client)| {
        let mut acked: BTreeMap<String, (String, Bytes)> = BTreeMap::new();
        for round in 0..10 {
            for object in 0..8 {
                let (id, value) =
                    (format!("all/{object}"), Bytes::from(format!("{round} of {number}")));
                let write = client.write(
                    Edge::Resource,
                    Mode::Fast,
                    &id,
                    value.clone(),
                    &Precondition::Always,
                );
                let version = write.await.unwrap().version.expect("an ETag");
                let own = client.read(Edge::Grpc, Mode::Fast, &id).await.unwrap().unwrap();
                assert!(own.version >= version, "{id}: {own:?} after its own {version}");
                acked.insert(id, (version, value));
            }
        }
        acked
    });
    let mut newest: BTreeMap<String, (String, Bytes)> = BTreeMap::new();
    for (id, acked) in join_all(writers).await.into_iter().flatten() {
        let known = newest.entry(id).or_insert_with(|| acked.clone());
        if acked.0 > known.0 {
            *known = acked;
        }
    }
    for (id, (version, value)) in newest {
        let wanted = ReadValue { version, value };
        for client in &mut clients {
            for mode in Mode::ALL {
                let what = format!("the newest version of {id} in mode {mode:?}");
                cluster
                    .eventually(&what, CONVERGE_TIMEOUT, async || {
                        let held = client.read(Edge::Grpc, mode, &id).await.ok()?;
                        (held.as_ref() == Some(&wanted)).then_some(())
                    })
                    .await;
            }
        }
    }
    report(&cluster.assert_one_history());
}

/// Deleted and expired objects are never resurrected.
///
/// Method: one member after the other is down while objects are deleted or replaced by versions
/// that expire. It returns with old versions that do not expire. Cleanup and repair run more than
/// once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_promise_deleted_and_expired_objects_never_resurrect() {
    if crate::support::skip_long() {
        return;
    }
    let mut cluster = start_group(4, Cluster::new()).await;
    let mut everything = BTreeMap::new();
    for away in [3, 2] {
        let mut writers = clients(&cluster);
        let ids: Vec<_> = (0..45).map(|number| format!("end/{away}-{number}")).collect();
        for (number, id) in ids.iter().enumerate() {
            let client = &mut writers[number % 4];
            let put = client
                .write(Edge::Grpc, Mode::Safe, id, "for ever".into(), &Precondition::Absent)
                .await;
            assert_eq!(put.unwrap().outcome, WriteOutcome::Created);
        }
        let all: BTreeMap<_, _> =
            ids.iter().map(|id| (id.clone(), Some(Bytes::from("for ever")))).collect();
        wait_until_all_return(&cluster, &all).await;
        cluster.kill_9(away);
        let mut writers = clients(&cluster);
        for (number, id) in ids.iter().enumerate() {
            let (client, mode) = (&mut writers[number % 3], Mode::WRITE_MODES[number % 2]);
            if number % 3 == 0 {
                let gone =
                    client.delete(Edge::Resource, mode, id, &Precondition::Always).await.unwrap();
                assert_eq!(gone.outcome, WriteOutcome::Removed, "{id}");
            } else {
                let call = client.http().call("PUT", &resource_path(id)).header("nomad-ttl", "2");
                let call = call.header("nomad-mode", mode.name()).body("not for long");
                call.send().await.expect(204);
            }
        }
        everything.extend(ids.iter().map(|id| (id.clone(), None)));
        // Wait for expiry, and for as much cleanup as is allowed without the absent member.
        wait_seconds(6).await;
        wait_until_all_return(&cluster, &everything).await;
        cluster.start([away]).await;
        cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await;
        let mut back = Client::of(&cluster.member(away));
        for id in &ids {
            let held = back.read(Edge::Grpc, Mode::Safe, id).await.unwrap();
            assert_eq!(held, None, "{id}, read safely where an old copy is");
        }
        wait_until_all_return(&cluster, &everything).await;
        // Check again after tombstone collection.
        wait_seconds(8).await;
        wait_until_all_return(&cluster, &everything).await;
        for (number, client) in clients(&cluster).iter().enumerate() {
            let listed = listed(client.http(), "end/", 100).await;
            assert!(listed.is_empty(), "listed at node {number}: {listed:?}");
        }
    }
    // A member that joins later receives none of them, and their ids can be reused.
    cluster.add(Role::Peer).await;
    cluster.wait_for_group(0..5, CONVERGE_TIMEOUT * 2).await;
    wait_until_all_return(&cluster, &everything).await;
    let mut late = Client::of(&cluster.member(4));
    for id in everything.keys().take(10) {
        let put =
            late.write(Edge::Legacy, Mode::Safe, id, "again".into(), &Precondition::Absent).await;
        assert_eq!(put.unwrap().outcome, WriteOutcome::Created, "{id}");
    }
    report(&cluster.assert_one_history());
}

/// All members of a group agree on its membership, and no node belongs to two groups.
///
/// Method: seven nodes in groups of at most four lose their super-peers while clients write. Every
/// view of every node is recorded, and after convergence each node is in exactly one group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promise_each_member_is_in_exactly_one_group() {
    let mut cluster = Cluster::new().env("NODE_MAXPEERS", 4);
    cluster.add(Role::SuperPeer).await;
    cluster.add_many(Role::Peer, 6).await;
    let mut groups = cluster.wait_for_groups(CONVERGE_TIMEOUT * 3).await;
    for round in 0..3 {
        let owners = group_of_each_node(&groups);
        assert_eq!(owners.len(), 7, "round {round}: a node without a group: {owners:?}");
        for group in &groups {
            let number = cluster.number(&group.id);
            let mut client = Client::of(&cluster.member(number));
            let id = format!("truth/{round}-{}", group.group);
            // Right after a membership change, too few peers may be known to look up the object's
            // home.
            let put = cluster.eventually("an object is created", CONVERGE_TIMEOUT, async || {
                client
                    .write(Edge::Grpc, Mode::Safe, &id, "x".into(), &Precondition::Absent)
                    .await
                    .ok()
            });
            assert!(matches!(put.await.outcome, WriteOutcome::Created | WriteOutcome::Exists));
        }
        // The largest group loses its super-peer.
        let largest = groups.iter().max_by_key(|view| view.members.len()).unwrap();
        let lead = cluster.number(&largest.id);
        cluster.kill_9(lead);
        let rest: Vec<_> = largest.ids().iter().map(|id| cluster.number(id)).collect();
        cluster
            .eventually("another super-peer", CONVERGE_TIMEOUT, async || {
                let views = cluster.views(rest.iter().copied().filter(|n| *n != lead)).await;
                views.into_iter().flatten().find(View::leads)
            })
            .await;
        cluster.start([lead]).await;
        groups = cluster.wait_for_groups(CONVERGE_TIMEOUT * 3).await;
    }
    group_of_each_node(&groups);
    report(&cluster.assert_one_history());
}

/// Each node's group. Fails when two groups own a node.
#[track_caller]
fn group_of_each_node(groups: &[View]) -> BTreeMap<String, String> {
    let mut owners = BTreeMap::new();
    for view in groups {
        for id in view.ids() {
            let other = owners.insert(id.clone(), view.group.clone());
            assert_eq!(other, None, "{id} is in the group {} too", view.group);
        }
    }
    owners
}

/// Invalid input is refused with an error code and changes nothing.
///
/// Method: invalid requests for an existing object, in every mode at every member. Afterwards every
/// member has the same object, no other, and the same table.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promise_bad_input_is_refused_and_changes_nothing() {
    let cluster = start_group(3, Cluster::new()).await;
    let before = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    let mut client = Client::of(&cluster.member(0));
    let put =
        client.write(Edge::Grpc, Mode::Safe, "there", "as it was".into(), &Precondition::Absent);
    put.await.unwrap();
    let held = client.read(Edge::Grpc, Mode::Safe, "there").await.unwrap().unwrap();
    let expired = unix_now() - 10;
    for number in 0..3 {
        let node = cluster.node(number);
        let http = node.http();
        for mode in Mode::WRITE_MODES.map(Mode::name) {
            let put = |name: &str, value: &str| {
                let call = http.call("PUT", "/nomad/v1/objects/there").header("nomad-mode", mode);
                call.header(name, value).body("changed").send()
            };
            for (name, value) in [
                ("nomad-ttl", "-1"),
                ("nomad-ttl", "soon"),
                ("nomad-expires", &expired.to_string()),
                ("if-match", "no tag"),
                ("if-match", "\"no version\""),
            ] {
                let response = put(name, value).await;
                let right =
                    response.status == 400 || (response.status == 412 && value.contains('"'));
                assert!(right, "{name}: {value} at node {number}: {response:?}");
            }
            let long = resource_path(&"x".repeat(1_025));
            for path in [long.as_str(), "/nomad/v1/objects/a%00b", "/nomad/v1/objects/%FF"] {
                let call = http.call("PUT", path).header("nomad-mode", mode).body("x");
                call.send().await.problem(400, "INVALID_ARGUMENT");
            }
            let big = http.call("PUT", "/nomad/v1/objects/there").header("nomad-mode", mode);
            let big = big.body(vec![b'x'; (4 << 20) + 1]).send().await;
            big.problem(413, "TOO_LARGE");
            assert_grpc_refusals(node, mode, expired).await;
            let older = format!("/nomad/group-storage/{mode}-put");
            for body in [
                json!({ "value": base64("x") }),
                json!({ "id": "", "value": base64("x") }),
                json!({ "id": "new", "value": "not base64!" }),
                json!({ "id": "new", "value": base64("x"), "ttl": expired }),
                json!({ "id": "new", "value": base64("x"), "ttl": "tomorrow" }),
            ] {
                http.post(&older, &body).await.problem(400, "INVALID_ARGUMENT");
            }
        }
        let call = http.call("PUT", "/nomad/v1/objects/there").header("nomad-mode", "slow");
        call.body("x").send().await.problem(400, "INVALID_ARGUMENT");
        let call = http.call("PUT", "/nomad/v1/objects/there").header("nomad-mode", "parallel");
        call.body("x").send().await.problem(400, "INVALID_ARGUMENT");
    }
    for number in 0..3 {
        let mut client = Client::of(&cluster.member(number));
        for mode in Mode::ALL {
            let now = client.read(Edge::Resource, mode, "there").await.unwrap();
            assert_eq!(now.as_ref(), Some(&held), "node {number} in mode {mode:?}");
        }
        let all = listed(client.http(), "", 100).await;
        assert_eq!(all, BTreeSet::from(["there".to_owned()]), "node {number}");
    }
    let after = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    assert_eq!((after.epoch, after.ids()), (before.epoch, before.ids()));
}

async fn assert_grpc_refusals(node: &Node, mode: &str, expired: i64) {
    let mut client = group(node).await;
    let put = |object| with_mode(mode, PutObjectRequest { object });
    let bad: [(Option<GameObjectGrpc>, &str); 4] = [
        (None, "object"),
        (Some(object("", "x")), "id"),
        (Some(object("a\u{7}b", "x")), "control"),
        (Some(GameObjectGrpc { ttl: expired, ..object("new", "x") }), "past"),
    ];
    for (object, named) in bad {
        assert_status(client.put(put(object)).await, Code::InvalidArgument, named);
    }
    let version = "no version".to_owned();
    let object = Some(GameObjectGrpc { version, ..object("there", "x") });
    let update = with_mode(mode, UpdateObjectRequest { object });
    assert_status(client.update(update).await, Code::InvalidArgument, "version");
}

/// The memory growth that a flood may cause: requests in flight and allocator buffers.
const GROWTH_BYTES_MAX: u64 = 96 << 20;

/// Under overload, requests are refused early, memory is bounded, and accepted requests complete.
///
/// Method: one member of three admits sixteen requests at a time and is sent four hundred. Another
/// member is paused for part of the test. Every refusal is prompt and retryable, and every
/// acknowledged write persists.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_promise_overload_is_shed_and_accepted_writes_complete() {
    if crate::support::skip_long() {
        return;
    }
    let cluster = Cluster::new()
        .env("LIMITS_REQUESTS", 16)
        .env("LIMITS_REQUESTBYTES", "8MiB")
        .env("LIMITS_REQUESTTIMEOUT", "5s");
    let cluster = start_group(3, cluster).await;
    let before: Vec<_> = (0..3).map(|number| cluster.node(number).resident_bytes()).collect();
    let value = Bytes::from(vec![b'x'; 20_000]);
    let mut expected = BTreeMap::new();
    let (mut refusals, mut unknown) = (0, BTreeSet::new());
    for (round, mode) in [Mode::Safe, Mode::Fast, Mode::Safe].into_iter().enumerate() {
        let mut clients: Vec<_> = (0..40).map(|_| Client::of(&cluster.member(0))).collect();
        // In the last round one replica does not respond, and the backlog must stay bounded.
        if round == 2 {
            cluster.pause(1);
        }
        let floods = clients.iter_mut().enumerate().map(async |(client_number, client)| {
            let mut ends = Vec::new();
            for number in 0..10 {
                let id = format!("flood/{round}-{client_number}-{number}");
                let edge = Edge::ALL[number % 3];
                let start = crate::support::instant_now();
                let written =
                    client.write(edge, mode, &id, value.clone(), &Precondition::Absent).await;
                ends.push((id, written, start.elapsed()));
            }
            ends
        });
        let ends = join_all(floods).await;
        if round == 2 {
            cluster.resume(1);
        }
        for (id, written, took) in ends.into_iter().flatten() {
            match written {
                Ok(done) => {
                    assert_eq!(done.outcome, WriteOutcome::Created, "{id}");
                    expected.insert(id, Some(value.clone()));
                }
                Err(RequestError::NotApplied(why)) => {
                    refusals += 1;
                    assert!(
                        took < Duration::from_secs(6),
                        "{id} was refused after {took:?}: {why}"
                    );
                    expected.insert(id, None);
                }
                Err(RequestError::Unknown(_)) => {
                    unknown.insert(id);
                }
            }
        }
    }
    let done = expected.values().flatten().count();
    report(&format!("a flood: {done} done, {refusals} refused, {} unknown", unknown.len()));
    assert!(done > 0 && refusals > 0, "{done} done, {refusals} refused: no flood");
    cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    wait_until_all_return(&cluster, &expected).await;
    for (number, before) in before.into_iter().enumerate() {
        let now = cluster.node(number).resident_bytes();
        report(&format!("node {number} held {} MiB, then {} MiB", before >> 20, now >> 20));
        assert!(now < before + GROWTH_BYTES_MAX, "node {number}: {before} bytes, then {now}");
    }
}
