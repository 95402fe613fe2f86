//! Tests of what probes and alerts see of a store that refuses writes.

use super::Client;
use nomad_ports::object_store::StoreHealth;

/// Such a node still serves reads. Disks often fill together, and a load balancer would then drop
/// every node at once.
#[tokio::test]
async fn read_only_node_stays_ready_and_raises_alert_metric() {
    let client = Client::start().await;
    assert_eq!(client.send("PUT /nomad/v1/objects/a", &[], "x").await.status, 201);
    let reason = || "the directory is gone".to_owned();
    for health in
        [StoreHealth::ReadOnly { reason: reason() }, StoreHealth::ForDeletions { reason: reason() }]
    {
        client.node.store.set_health(health);
        assert_eq!(client.get("/readyz").await.status, 200);
        assert_eq!(client.get("/nomad/v1/objects/a").await.body, "x");
        let status = client.get("/nomad/v1/status").await.json();
        assert_eq!(status["store"]["state"], "read-only", "{status}");
        assert!(status["reason"].as_str().unwrap().contains(&reason()), "{status}");
        let metrics = client.get("/metrics").await.body;
        let metrics = String::from_utf8_lossy(&metrics);
        let value = metrics.lines().find_map(|line| line.strip_prefix("nomad_store_read_only "));
        assert_eq!(value.map(str::parse::<f64>), Some(Ok(1.0)), "{metrics}");
    }
    client.node.stop().await;
}
