//! `nomad history purge`, with positions that wait for their flush and with published copies.

use super::fixture::{
    ERASED, KEPT, RETENTION, SECOND, SHORT_RETENTION, TRACK_LEN, recording_network, set_retention,
};
use crate::support::{cli::nomad, cluster::Cluster};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn purge_removes_an_erased_track_from_the_home_and_the_holder() {
    let network = recording_network(Cluster::new(), 2).await;
    let cluster = &network.cluster;
    let home = network.node(0);
    let erased = ERASED.drive(&home.http()).await;
    let kept = KEPT.drive(&home.http()).await;
    erased.wait_until_on_every_disk(cluster).await;
    kept.wait_until_on_every_disk(cluster).await;

    ERASED.erase_history(home).await;
    nomad(["history", "purge"]).on(home).ok().await;

    kept.assert_on_every_disk(cluster);
    assert_eq!(KEPT.track_len(home).await, TRACK_LEN);
    erased.assert_on_no_disk(cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_positions_that_are_purged_do_not_return_with_a_longer_retention() {
    let network = recording_network(Cluster::new(), 2).await;
    let cluster = &network.cluster;
    let hidden =
        ERASED.drive_briefly(&network.http(0)).await + SECOND.drive_briefly(&network.http(1)).await;
    hidden.wait_until_on_every_disk(cluster).await;

    set_retention(cluster, SHORT_RETENTION).await;
    nomad(["history", "purge"]).on(network.node(0)).ok().await;
    set_retention(cluster, RETENTION).await;

    for van in [ERASED, SECOND] {
        let len = van.track_len(network.node(0)).await;
        assert_eq!(len, 1, "only the last position of {} was within the retention", van.id);
    }
    hidden.assert_on_no_disk(cluster);
}
