//! What an operator sees of objects for which no holder has space.

use futures::future::join_all;
use serde_json::Value;

use crate::{
    network::homes::{object_path, put_with_retry},
    support::{
        assert_mentions,
        cli::nomad,
        cluster::{CONVERGE_TIMEOUT, Cluster, Role},
        eventually,
    },
};

const ALERTS: &str = include_str!("../../../deploy/grafana/alerts.yaml");
const GAUGE: &str = "nomad_objects_without_copy";

#[test]
fn alert_fires_for_objects_without_a_copy() {
    let alerts: Value = serde_yaml_ng::from_str(ALERTS).unwrap();
    let mut rules = alerts["groups"][0]["rules"].as_array().unwrap().iter();
    assert!(rules.any(|rule| rule["expr"] == format!("{GAUGE} > 0")), "no alert on {GAUGE}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_and_gauge_show_objects_without_a_copy_until_they_are_deleted() {
    let mut cluster = Cluster::new()
        .env("NODE_MAXPEERS", 1)
        .env("OVERLAY_MAXBYTES", "1MiB")
        .env("OVERLAY_BANDWIDTH", "100MiB");
    cluster.add(Role::Peer).await;
    cluster.add(Role::Peer).await;
    cluster.wait_for_groups(CONVERGE_TIMEOUT).await;
    let home = cluster.node(0).http();
    let status = async || nomad(["status"]).on(cluster.node(0)).ok().await.text();
    let await_count = async |count| {
        eventually(&format!("{GAUGE} is {count}"), CONVERGE_TIMEOUT, async || {
            (home.metric(GAUGE).await == count).then_some(())
        })
        .await;
    };

    // Each exceeds the quota by itself.
    let ids = ["a", "b", "c"];
    let value = vec![7; 1_100_000];
    let create = |id| put_with_retry(&home, id, &value, "safe", ("if-none-match", "*"));
    for created in join_all(ids.map(create)).await {
        created.expect(201);
    }
    await_count(3).await;
    assert_mentions(&status().await, "3 objects without a copy");

    for id in ids {
        home.call("DELETE", &object_path(id)).header("nomad-mode", "safe").send().await.expect(204);
    }
    await_count(0).await;
    let text = status().await;
    assert!(!text.contains("without a copy"), "{text}");
}
