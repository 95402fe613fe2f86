//! What the commands and the metrics say while members die, are removed and leave.

use std::time::Duration;

use crate::support::{
    assert_mentions,
    cli::nomad,
    cluster::{CONVERGE_TIMEOUT, Cluster, Role},
    eventually,
};

const COUNTERS: [&str; 3] = ["nomad_link_messages", "nomad_link_bytes", "nomad_link_frames"];

async fn import(cluster: &Cluster, count: usize) {
    let rows = String::from_iter((0..count).map(|number| format!("{number},{}\n", "v".repeat(88))));
    nomad(["import"]).on(cluster.node(0)).stdin(format!("id,text\n{rows}")).ok().await;
}

#[tokio::test]
async fn dead_member_is_shown_and_its_removal_outlasts_the_request() {
    // By default, a count near the end of the import would delay the next count by up to 45 s.
    let mut cluster = Cluster::new().env("SCHEDULE_LEDGERCLEANUP", "1s");
    for (role, zone) in
        [(Role::SuperPeer, "a"), (Role::Peer, "b"), (Role::Peer, "c"), (Role::Peer, "d")]
    {
        cluster
            .add_all([cluster.builder(role).env("NODE_ZONE", zone).env("NODE_NAME", zone)])
            .await;
        cluster.wait_for_group(0..cluster.len(), CONVERGE_TIMEOUT).await;
    }
    import(&cluster, 3_000).await;
    let http = cluster.node(0).http();
    let status = nomad(["status"]).on(cluster.node(0)).ok().await.text();
    assert_mentions(&status, "the group survives the loss of any one");
    assert_mentions(&status, " free, ");
    let has_sizes = async || {
        let load = http.get("/nomad/v1/groups").await.ok()["groups"][0]["load"].clone();
        (load["objects"] == 3_000 && load["freeBytes"].as_u64() > Some(0))
            .then(|| load["bytes"].clone())
    };
    assert_eq!(
        eventually("the load", CONVERGE_TIMEOUT, has_sizes).await,
        3_000 * 99,
        "the size of the values"
    );

    cluster.kill_9(3);
    let shows_dead = async || {
        let groups = nomad(["groups"]).on(cluster.node(0)).ok().await.text();
        groups
            .lines()
            .any(|line| line.contains(cluster.id(3)) && line.ends_with(" dead"))
            .then_some(())
    };
    eventually("the dead member", CONVERGE_TIMEOUT, shows_dead).await;
    let status = nomad(["status"]).on(cluster.node(0)).ok().await.text();
    assert_mentions(&status, "can lose 0 now");
    assert_mentions(&status, "does not survive the loss of any one");

    let mut before = Vec::new();
    for name in COUNTERS {
        before.push(http.metric(name).await);
    }
    // The copies for the removal wait for this member.
    cluster.pause(2);
    let resume = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        cluster.resume(2);
    };
    let (removed, ()) =
        tokio::join!(nomad(["remove", "d", "--timeout", "1s"]).on(cluster.node(0)).ok(), resume);
    assert_mentions(&removed.stderr, "removing d: ");
    assert_mentions(&removed.text(), "d is removed from");
    assert_eq!(cluster.node(0).status().await["members"].as_array().unwrap().len(), 3);
    for (name, before) in COUNTERS.into_iter().zip(before) {
        assert!(http.metric(name).await >= before, "{name}");
    }
}

#[tokio::test]
async fn long_members_that_hang_do_not_count_as_up_once_the_majority_is_lost() {
    if crate::support::skip_long() {
        return;
    }
    let mut cluster = Cluster::new();
    cluster.add_group(Role::SuperPeer, 3).await;
    (1..3).for_each(|number| cluster.pause(number));
    let is_lost = async || (cluster.node(0).status().await["majority"] == false).then_some(());
    eventually("the loss of the majority", CONVERGE_TIMEOUT, is_lost).await;
    let status = nomad(["status"]).on(cluster.node(0)).ok().await.text();
    assert_mentions(&status, "majority   lost: ");
    assert!(
        !status.contains("3 of 3 voters are up") && !status.contains("3 of its 3 voters are alive"),
        "{status}"
    );
}

#[tokio::test]
async fn leave_that_outlasts_its_request_reports_its_progress() {
    let mut cluster = Cluster::new();
    cluster.add_group(Role::SuperPeer, 4).await;
    import(&cluster, 500).await;
    cluster.pause(2);
    let resume = async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        cluster.resume(2);
    };
    let (left, ()) =
        tokio::join!(nomad(["leave", "--timeout", "1s"]).on(cluster.node(3)).ok(), resume);
    assert_mentions(&left.text(), "the node has left");
    assert!(
        !left.stderr.is_empty()
            && !left.stderr.contains("another admin")
            && !left.stderr.contains("unknown"),
        "{}",
        left.stderr
    );
}

#[tokio::test]
async fn bytes_stay_when_an_empty_group_joins_and_the_import_blames_no_pinning() {
    let mut cluster =
        Cluster::new().env("NODE_STORAGE_REPLICATIONFACTOR", 1).env("SPATIAL_SETTLEAFTER", "1s");
    cluster.add_all([cluster.builder(Role::Peer).env("NODE_GROUP_NAME", "first")]).await;
    import(&cluster, 3_000).await;
    cluster.add_all([cluster.builder(Role::Peer).env("NODE_GROUP_NAME", "second")]).await;
    let http = cluster.node(0).http();
    let has_joined = async || {
        assert_ne!(http.get("/nomad/v1/balance").await.ok()["state"], "too-few-groups");
        let groups = http.get("/nomad/v1/groups").await.ok()["groups"].clone();
        let own = &groups[0];
        assert!(
            own["imported"].as_u64() <= Some(3_000)
                && (own["state"] == "importing" || own["imported"].is_null()),
            "{own}"
        );
        let is_counted = groups[1]["state"] == "active"
            && own["state"] == "active"
            && own["load"]["objects"] == 3_000;
        is_counted.then(|| own["load"]["bytes"].clone())
    };
    assert_eq!(eventually("two active groups", CONVERGE_TIMEOUT, has_joined).await, 3_000 * 99);
}
