//! No group is founded next to a live one: a node that starts during an election finds the group,
//! as does a super-peer that lost its disk. Separately founded groups merge.

use std::{slice::from_ref, time::Duration};

use crate::support::{
    cluster::{CONVERGE_TIMEOUT, Cluster, Role, free_port, wait_for_log},
    instant_now, report,
};

/// Goal: a node that starts during an election waits for that group and never joins another.
/// Method: the super-peer is killed, then its successor is paused; each time a node starts that
/// knows one unavailable and one live member.
#[tokio::test]
async fn long_new_node_joins_group_during_election() {
    if crate::support::skip_long() {
        return;
    }
    let mut cluster = Cluster::new();
    let before = cluster.add_group(Role::Peer, 3).await;
    let group = before.group.clone();
    let killed = cluster.number(&before.id);
    cluster.kill_9(killed);
    let start = instant_now();
    let newcomer = cluster.add(Role::Peer).await;
    report(&format!("in a group {:?} after the kill", start.elapsed()));
    assert_eq!(cluster.group_history(newcomer), from_ref(&group), "beside a killed super-peer");
    cluster.start([killed]).await;
    let next = cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await;
    let stopped = cluster.number(&next.id);
    cluster.pause(stopped);
    let start = instant_now();
    let newcomer = cluster.add(Role::Peer).await;
    report(&format!("in a group {:?} after the stop", start.elapsed()));
    assert_eq!(cluster.group_history(newcomer), from_ref(&group), "beside a stopped super-peer");
    cluster.resume(stopped);
    assert_eq!(cluster.wait_for_group(0..5, CONVERGE_TIMEOUT).await.group, group);
    report(&cluster.assert_one_history());
}

/// Goal: a dedicated super-peer that lost its disk, and so has a new id, finds its former group,
/// both at once and after its failure was detected. Reusing a dead member's address does not get it
/// rejected as an unknown peer.
#[tokio::test]
async fn long_wiped_super_peer_rejoins_its_group() {
    if crate::support::skip_long() {
        return;
    }
    let mut cluster = Cluster::new().env("GROUP_REMOVEAFTER", "8s");
    let ports = [free_port(), free_port(), free_port()];
    let [first, second] = [ports[0], ports[1]].map(|port| format!("127.0.0.1:{port}"));
    let lead = cluster.builder(Role::SuperPeer).arg("--bootstrap").arg(&second);
    let lead = lead.env("NODE_PORTS_OVERLAY", ports[0]).env("NODE_PORTS_PEER", ports[2]);
    let other = cluster.builder(Role::Peer).arg("--bootstrap").arg(&first);
    let third = other.clone().arg("--bootstrap").arg(&second);
    cluster.add_all([lead, other.env("NODE_PORTS_OVERLAY", ports[1]), third]).await;
    let before = cluster.wait_for_leader(0..3, 0, CONVERGE_TIMEOUT).await;
    for delay in [Duration::ZERO, Duration::from_secs(1)] {
        cluster.kill_9(0);
        cluster.wipe(0);
        tokio::time::sleep(delay).await;
        let start = instant_now();
        cluster.start([0]).await;
        report(&format!("in a group {:?} after its start", start.elapsed()));
        assert_eq!(cluster.group_history(0), from_ref(&before.group));
        cluster.wait_for_leader(0..3, 0, CONVERGE_TIMEOUT).await;
    }
    for number in 0..3 {
        let text = cluster.node(number).output().text();
        assert!(
            !text.contains("is not one of ours"),
            "node {number} rejects a node of its own network"
        );
    }
    report(&cluster.assert_one_history());
}

/// Goal: separately founded provisional groups log the fact and merge as soon as they discover each
/// other, whatever the poll interval.
/// Method: two nodes have no bootstrap address; a third knows both.
#[tokio::test]
async fn separately_founded_groups_merge_on_discovery() {
    let mut cluster = Cluster::new().env("BOOTSTRAP_PROVISIONALPOLLINTERVAL", "10m");
    let apart = [cluster.builder_without_bootstrap(), cluster.builder_without_bootstrap()];
    cluster.add_all(apart).await;
    let overlay = |number: usize| cluster.node(number).overlay();
    let both = cluster.builder_without_bootstrap();
    let both = both.arg("--bootstrap").arg(&overlay(0)).arg("--bootstrap").arg(&overlay(1));
    let start = instant_now();
    cluster.add_all([both]).await;
    let view = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    report(&format!("one group {:?} after they could discover each other", start.elapsed()));
    let gone = (0..2)
        .find(|number| cluster.group_history(*number).len() > 1)
        .expect("one node switched groups");
    wait_for_log(cluster.node(gone), "of the two groups", |line| {
        line["other"] == view.group
            && line["msg"].as_str().is_some_and(|m| m.contains("merging into it"))
    })
    .await;
    report(&cluster.assert_one_history());
}
