//! `schedule.purge`: each node removes erased positions from its own files, without a command.

use std::time::Duration;

use super::fixture::{
    ERASED, KEPT, RETENTION, SECOND, SHORT_RETENTION, TRACK_LEN, recording_network, set_retention,
};
use crate::support::{
    cluster::{Cluster, Role},
    instant_now, skip_long,
};

/// Several times as long as the rewrite of a small store.
const PERIOD: Duration = Duration::from_secs(6);

fn purging_cluster() -> Cluster {
    Cluster::new().env("SCHEDULE_PURGE", humantime::format_duration(PERIOD))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_erased_positions_leave_all_disks_unasked_and_hidden_ones_stay() {
    if skip_long() {
        return;
    }
    let network = recording_network(purging_cluster(), 2).await;
    let cluster = &network.cluster;
    let home = network.node(0);
    let erased = ERASED.drive(&home.http()).await;
    let hidden = KEPT.drive(&home.http()).await;
    erased.wait_until_on_every_disk(cluster).await;
    hidden.wait_until_on_every_disk(cluster).await;
    set_retention(cluster, SHORT_RETENTION).await;
    assert_eq!(KEPT.track_len(home).await, 1);

    ERASED.erase_history(home).await;
    erased.wait_until_on_no_disk(cluster).await;

    hidden.assert_on_every_disk(cluster);
    set_retention(cluster, RETENTION).await;
    assert_eq!(KEPT.track_len(home).await, TRACK_LEN);
    assert_eq!(ERASED.track_len(home).await, 0);
}

/// The second track is written after the first rewrite, so only another rewrite removes it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_second_erasure_leaves_the_disk_no_sooner_than_one_period_after_the_first() {
    if skip_long() {
        return;
    }
    let mut cluster = purging_cluster();
    cluster.add(Role::SuperPeer).await;
    set_retention(&cluster, RETENTION).await;
    let node = cluster.node(0);

    let start = instant_now();
    for van in [ERASED, SECOND] {
        let track = van.drive(&node.http()).await;
        track.wait_until_on_every_disk(&cluster).await;
        van.erase_history(node).await;
        track.wait_until_on_no_disk(&cluster).await;
    }
    let elapsed = instant_now() - start;
    assert!(elapsed >= PERIOD, "the store was rewritten twice in {elapsed:?}");
}
