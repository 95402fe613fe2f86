//! Rollback and clone detection: data directories that are cloned, restored from an older copy or
//! truncated. Such a node is detected at its first contact, and no acknowledged write is lost or
//! decided twice.

use std::{fs, path::Path};

use futures::future::join_all;

use crate::support::{
    assert_mentions,
    cluster::{CONVERGE_TIMEOUT, Cluster, Role, free_port, wait_for_log},
    copies::{builder_on_other_host, copy, node_data_dir, remove_boot_markers},
    eventually,
    node::Node,
    objects::{Client, Edge, Member, Mode, Precondition, WriteOutcome},
    report, within,
};

async fn start_group(members: usize) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.add_group(Role::SuperPeer, members).await;
    cluster
}

/// Creates objects at these nodes, in mode safe, and returns their ids.
async fn create(cluster: &Cluster, at: &[usize], prefix: &str, count: usize) -> Vec<String> {
    let mut clients: Vec<_> = at.iter().map(|n| Client::of(&cluster.member(*n))).collect();
    let share = clients.len();
    let mut ids = Vec::new();
    for number in 0..count {
        let (client, id) = (&mut clients[number % share], format!("{prefix}/{number:02}"));
        let done =
            client.write(Edge::Resource, Mode::Safe, &id, "x".into(), &Precondition::Absent).await;
        assert_eq!(done.unwrap().outcome, WriteOutcome::Created, "{id}");
        ids.push(id);
    }
    ids
}

/// Asserts that none of these can be created again, at any running node.
async fn assert_preserved(cluster: &Cluster, ids: &[String]) {
    for (number, member) in cluster.members() {
        let mut client = Client::of(&member);
        for id in ids {
            // A quorum may not be available at first.
            let what = format!("{id} at node {number}");
            let again = cluster.eventually(&what, CONVERGE_TIMEOUT, async || {
                let (value, when) = ("y".into(), Precondition::Absent);
                client.write(Edge::Resource, Mode::Safe, id, value, &when).await.ok()
            });
            assert_eq!(again.await.outcome, WriteOutcome::Exists, "{what}");
        }
    }
}

/// Returns the ids of the objects to race for.
fn race_ids(round: &str) -> Vec<String> {
    (0..20).map(|number| format!("raced/{round}/{number}")).collect()
}

/// Races the members to create each object, and returns the number of winners per object.
async fn winners(members: &[Member], ids: &[String]) -> Vec<usize> {
    let racing = ids.iter().map(async |id| {
        let puts = members.iter().map(async |member| {
            let mut client = Client::of(member);
            let put =
                client.write(Edge::Resource, Mode::Safe, id, "y".into(), &Precondition::Absent);
            put.await.is_ok_and(|done| done.outcome == WriteOutcome::Created)
        });
        join_all(puts).await.into_iter().filter(|won| *won).count()
    });
    join_all(racing).await
}

/// Races a starting node against the running members until `is_over`. Each object may have at most
/// `winners_max` winners.
async fn race_until(
    is_over: impl AsyncFn() -> bool,
    (cluster, node): (&Cluster, &Node),
    winners_max: usize,
    ids: impl Fn(usize) -> Vec<String>,
) {
    let members: Vec<_> = cluster.members().into_values().chain([Member::of("", node)]).collect();
    let racing = async {
        for round in 0.. {
            let is_last = is_over().await;
            let won = winners(&members, &ids(round)).await;
            assert!(won.iter().all(|won| *won <= winners_max), "winners of round {round}: {won:?}");
            if is_last {
                break;
            }
        }
    };
    within("the end of the race", CONVERGE_TIMEOUT * 2, racing).await;
}

/// Like [`race_until`], until the node is fenced.
async fn race(
    cluster: &Cluster,
    node: &Node,
    winners_max: usize,
    ids: impl Fn(usize) -> Vec<String>,
) {
    race_until(async || node.is_fenced(), (cluster, node), winners_max, ids).await;
}

/// Whether a node reports that it waits for node `id`.
async fn waits_for(node: &Node, id: &str) -> bool {
    node.http().get("/readyz").await.text().contains(id)
}

/// Cuts off the second half of a store's journal.
fn truncate_journal(data_dir: &Path) {
    let journals = fs::read_dir(data_dir.join("store")).unwrap();
    let journals = journals.map(|entry| entry.unwrap().path());
    let journal = journals.filter(|path| path.extension().is_some_and(|kind| kind == "jnl")).max();
    let bytes = fs::read(journal.as_ref().unwrap()).unwrap();
    // The engine preallocates the file with zeros.
    let written = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    fs::write(journal.unwrap(), &bytes[..written / 2]).unwrap();
}

/// Asserts that a node is fenced and reports it in readiness, status, metrics and request errors.
async fn assert_fenced(node: &Node) {
    let http = node.http();
    let reason = http.get("/readyz").await.problem(503, "UNAVAILABLE");
    assert_mentions(&reason, "superseded");
    assert_mentions(&reason, "--rejoin-as-new");
    let status = node.status().await;
    assert_eq!((&status["state"], &status["ready"]), (&"superseded".into(), &false.into()));
    assert_eq!(status["reason"], reason);
    let metrics = http.get("/metrics").await.page(200).text();
    assert!(metrics.contains("\nnomad_superseded 1"), "{metrics}");
    let put = http.call("PUT", "/nomad/v1/objects/refused").body("x").send().await;
    assert_eq!(put.problem(503, "UNAVAILABLE"), reason);
}

/// Goal: when a directory is cloned, only one node continues. With `--rejoin-as-new` the clone
/// becomes a new member and sets its old data aside.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cloned_member_is_fenced() {
    let mut cluster = start_group(3).await;
    let before = create(&cluster, &[0, 1, 2], "before", 6).await;
    cluster.kill_9(2);
    let dir = cluster.dir().join("copy");
    copy(&node_data_dir(&cluster, 2), &dir);
    cluster.start([2]).await;
    cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;

    // On the same host the boot marker's lock detects the clone; on another host the members do.
    let beside = cluster.builder(Role::Peer).data_dir(&dir).start_fenced().await;
    assert_fenced(&beside).await;
    drop(beside);
    let remote = builder_on_other_host(&cluster, &dir);
    let copied = remote.listening().await;
    race(&cluster, &copied, 1, |round| race_ids(&round.to_string())).await;
    assert_fenced(&copied).await;
    let id = cluster.id(2).to_owned();
    let matches_line = |line: &serde_json::Value| {
        let text = line["msg"].as_str().unwrap_or_default();
        line["level"] == "ERROR" && text.contains(&id) && text.contains("--rejoin-as-new")
    };
    let by = [0, 1]
        .map(|number| Box::pin(wait_for_log(cluster.node(number), "of the clone", matches_line)));
    futures::future::select_all(by).await;
    let members: Vec<_> =
        cluster.members().into_values().chain([Member::of("copy", &copied)]).collect();
    assert_eq!(winners(&members, &race_ids("after")).await, [1; 20], "winners of creates");
    cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    assert_preserved(&cluster, &before).await;
    drop(copied);

    let new = remote.arg("--rejoin-as-new").started().await;
    assert_ne!(new.id().await, id);
    assert!(dir.join("set-aside-1/store").is_dir(), "the old store is set aside");
    new.assert_serves().await;
}

/// Goal: when a single super-peer is cloned, only one instance leads its group. No node has a link
/// to both, but one that is in no group relays their adverts. The instance that ran first continues.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cloned_single_super_peer_is_fenced() {
    let mut cluster =
        Cluster::new().env("NODE_MAXPEERS", 1).env("NODE_STORAGE_REPLICATIONFACTOR", 1);
    let lone = cluster.add(Role::SuperPeer).await;
    let view = cluster.wait_for_group([lone], CONVERGE_TIMEOUT).await;
    let before = create(&cluster, &[lone], "before", 6).await;
    cluster.kill_9(lone);
    let dir = cluster.dir().join("copy");
    copy(&node_data_dir(&cluster, lone), &dir);
    cluster.start([lone]).await;

    // The only group is full, so the relay searches until the test ends.
    let port = free_port();
    let relay = cluster.builder(Role::Peer).env("BOOTSTRAP_DISCOVERYWINDOW", "2m");
    let _relay = relay.env("NODE_PORTS_OVERLAY", port).listening().await;
    let remote = builder_on_other_host(&cluster, &dir).arg("--type").arg("super-peer");
    let copied = remote.arg("--bootstrap").arg(&format!("127.0.0.1:{port}")).start_fenced().await;
    assert_fenced(&copied).await;
    let matches_line = |line: &serde_json::Value| {
        let text = line["msg"].as_str().unwrap_or_default();
        line["level"] == "ERROR" && text.contains(&view.id) && text.contains("--rejoin-as-new")
    };
    wait_for_log(cluster.node(lone), "of the clone", matches_line).await;
    let now = cluster.wait_for_group([lone], CONVERGE_TIMEOUT).await;
    assert_eq!((&now.group, now.leads()), (&view.group, true), "{}", now.summary());
    let mut client = Client::of(&cluster.member(lone));
    for id in &before {
        let again =
            client.write(Edge::Resource, Mode::Safe, id, "y".into(), &Precondition::Absent).await;
        assert_eq!(again.unwrap().outcome, WriteOutcome::Exists, "{id}");
    }
}

/// Goal: a rolled-back member has lost writes that it acknowledged, and must not decide them again
/// together with a member that missed them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_rolled_back_member_is_fenced() {
    if crate::support::skip_long() {
        return;
    }
    let mut cluster = start_group(3).await;
    let mut ids = create(&cluster, &[0, 1, 2], "first", 6).await;
    cluster.stop(2).await;
    let old = cluster.dir().join("old");
    copy(&node_data_dir(&cluster, 2), &old);
    cluster.start([2]).await;
    cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    cluster.kill_9(1);
    ids.extend(create(&cluster, &[0, 2], "second", 30).await);
    cluster.kill_9(2);
    copy(&old, &node_data_dir(&cluster, 2));
    cluster.kill_9(0);

    cluster.start([1]).await;
    let restored =
        cluster.builder(Role::Peer).data_dir(&node_data_dir(&cluster, 2)).listening().await;
    let is_waiting = async || waits_for(&restored, cluster.id(0)).await;
    race_until(is_waiting, (&cluster, &restored), 0, |_| ids.clone()).await;
    cluster.start([0]).await;
    race(&cluster, &restored, 0, |_| ids.clone()).await;
    assert_fenced(&restored).await;
    assert_preserved(&cluster, &ids).await;
}

/// Goal: a member rolled back on a host without its boot marker decides nothing, neither by itself
/// nor with a member that missed the later writes. It waits for the member that saw its later boot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_rolled_back_member_waits_for_all_acknowledgements() {
    if crate::support::skip_long() {
        return;
    }
    let mut cluster = start_group(3).await;
    let mut ids = create(&cluster, &[0, 1, 2], "first", 6).await;
    cluster.kill_9(1);
    cluster.stop(2).await;
    let old = cluster.dir().join("old");
    copy(&node_data_dir(&cluster, 2), &old);
    cluster.start([2]).await;
    let ready = async || cluster.view(2).await.filter(|view| view.ready);
    cluster.eventually("the member is ready again", CONVERGE_TIMEOUT, ready).await;
    ids.extend(create(&cluster, &[0, 2], "second", 30).await);
    cluster.kill_9(2);
    cluster.kill_9(0);

    let restored = builder_on_other_host(&cluster, &old).listening().await;
    let waits_for = async |cluster: &Cluster, missing: &[usize]| {
        let what = format!("it waits for {missing:?}");
        let seen = eventually(&what, CONVERGE_TIMEOUT, async || {
            let reason = restored.http().get("/readyz").await.text();
            let is_named = |number| reason.contains(cluster.id(number));
            (0..2).all(|number| is_named(number) == missing.contains(&number)).then_some(())
        });
        seen.await;
        let members = cluster.members().into_values().chain([Member::of("", &restored)]);
        let won = winners(&members.collect::<Vec<_>>(), &ids).await;
        assert!(won.iter().all(|won| *won == 0), "{what}, but objects were created again: {won:?}");
    };
    waits_for(&cluster, &[0, 1]).await;
    cluster.start([1]).await;
    waits_for(&cluster, &[0]).await;
    cluster.start([0]).await;
    race(&cluster, &restored, 0, |_| ids.clone()).await;
    assert_fenced(&restored).await;
    assert_preserved(&cluster, &ids).await;
}

/// Goal: a member that was removed while down cannot vote with an older copy of its directory
/// either, and resurrects no deleted object.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolled_back_removed_member_resurrects_nothing() {
    let mut cluster = Cluster::new().env("GROUP_REMOVEAFTER", "3s");
    cluster.add_group(Role::SuperPeer, 4).await;
    let deleted = create(&cluster, &[0, 1, 2, 3], "deleted", 8).await;
    cluster.stop(3).await;
    let old = cluster.dir().join("old");
    copy(&node_data_dir(&cluster, 3), &old);
    cluster.start([3]).await;
    cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await;
    let ids = create(&cluster, &[0, 3], "kept", 20).await;
    cluster.kill_9(3);
    cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    let mut client = Client::of(&cluster.member(0));
    for id in &deleted {
        let done =
            client.delete(Edge::Resource, Mode::Safe, id, &Precondition::Always).await.unwrap();
        assert_eq!(done.outcome, WriteOutcome::Removed, "{id}");
    }

    copy(&old, &node_data_dir(&cluster, 3));
    let restored =
        cluster.builder(Role::Peer).data_dir(&node_data_dir(&cluster, 3)).listening().await;
    let is_decided =
        async || restored.is_fenced() || restored.http().get("/readyz").await.status == 200;
    race_until(is_decided, (&cluster, &restored), 0, |_| ids.clone()).await;
    report(&format!("fenced: {}", restored.is_fenced()));
    assert_preserved(&cluster, &ids).await;
    for (_, member) in cluster.members() {
        let mut client = Client::of(&member);
        for id in &deleted {
            let read = client.read(Edge::Resource, Mode::Safe, id).await;
            assert_eq!(read.unwrap(), None, "{id}, which was deleted");
        }
    }
}

/// Goal: a super-peer that is rolled back and restarted within a second does not keep leading with
/// its old log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolled_back_super_peer_does_not_lead() {
    let mut cluster = start_group(3).await;
    let mut ids = create(&cluster, &[0, 1, 2], "first", 6).await;
    cluster.stop_all().await;
    let old = cluster.dir().join("old");
    fs::create_dir(&old).unwrap();
    (0..3).for_each(|n| copy(&node_data_dir(&cluster, n), &old.join(n.to_string())));
    cluster.start(0..3).await;
    let leader = cluster.number(&cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await.id);
    ids.extend(create(&cluster, &[0, 1, 2], "second", 12).await);

    cluster.kill_9(leader);
    copy(&old.join(leader.to_string()), &node_data_dir(&cluster, leader));
    let back = cluster.builder(Role::SuperPeer).data_dir(&node_data_dir(&cluster, leader));
    let back = back.listening().await;
    race(&cluster, &back, 0, |_| ids.clone()).await;
    assert_fenced(&back).await;
    assert_preserved(&cluster, &ids).await;
    let others = cluster.running();
    let led = cluster.eventually("another super-peer", CONVERGE_TIMEOUT, async || {
        let views: Vec<_> = cluster.views(others.iter().copied()).await;
        views.into_iter().flatten().find(|view| view.leads() && view.id != cluster.id(leader))
    });
    led.await;
}

/// Goal: a truncated journal is detected although it replays without error, even while no member
/// with the missing writes is up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_member_with_truncated_journal_is_fenced() {
    if crate::support::skip_long() {
        return;
    }
    let mut cluster = start_group(3).await;
    let mut ids = create(&cluster, &[0, 1, 2], "first", 6).await;
    cluster.kill_9(1);
    ids.extend(create(&cluster, &[0, 2], "second", 40).await);
    cluster.kill_9(2);
    truncate_journal(&node_data_dir(&cluster, 2));
    cluster.kill_9(0);

    cluster.start([1]).await;
    let cut = cluster.builder(Role::Peer).data_dir(&node_data_dir(&cluster, 2)).listening().await;
    let is_waiting = async || waits_for(&cut, cluster.id(0)).await;
    race_until(is_waiting, (&cluster, &cut), 0, |_| ids.clone()).await;
    cluster.start([0]).await;
    race(&cluster, &cut, 0, |_| ids.clone()).await;
    assert_fenced(&cut).await;
    assert_preserved(&cluster, &ids).await;
}

/// Goal: a whole group restored from one backup starts unaided, in the state of the backup.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_group_restored_from_one_backup_starts() {
    if crate::support::skip_long() {
        return;
    }
    let mut cluster = start_group(3).await;
    let preserved = create(&cluster, &[0, 1, 2], "kept", 6).await;
    cluster.stop_all().await;
    let backup = cluster.dir().join("backup");
    fs::create_dir(&backup).unwrap();
    (0..3).for_each(|n| copy(&node_data_dir(&cluster, n), &backup.join(n.to_string())));
    cluster.start(0..3).await;
    cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    let lost = create(&cluster, &[0, 1, 2], "lost", 6).await;
    cluster.stop_all().await;
    for is_rebooted in [false, true] {
        (0..3).for_each(|n| copy(&backup.join(n.to_string()), &node_data_dir(&cluster, n)));
        if is_rebooted {
            remove_boot_markers(&cluster);
        }
        cluster.start(0..3).await;
        cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
        assert_preserved(&cluster, &preserved).await;
        let mut client = Client::of(&cluster.member(0));
        let read = client.read(Edge::Resource, Mode::Safe, &lost[0]).await;
        assert_eq!(read.unwrap(), None, "an object created after the backup");
        cluster.stop_all().await;
    }
}
