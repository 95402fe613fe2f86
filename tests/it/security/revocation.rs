//! Revocations reach every node of a secure network of two groups, and stay.

use futures::future::join_all;
use serde_json::json;
use tonic::Code;

use crate::{
    network::fixture::{Network, wait_for_value, wait_for_warning},
    security::admission::{REVOCATION_LIMIT, revoke_node},
    support::{
        assert_mentions,
        cluster::{CONVERGE_TIMEOUT, Cluster},
        eventually,
        node::Node,
        secure::{Credentials, SecureNetwork},
        watch::{on_prefix, open_as},
        within,
    },
};

/// Asserts that the first definite response to these credentials is a refusal.
async fn assert_revoked(node: &Node, credentials: &Credentials) {
    let http = node.http_as(credentials);
    let response = eventually("a definite response", CONVERGE_TIMEOUT, async || {
        Some(http.get("/nomad/v1/whoami").await).filter(|response| response.status != 503)
    });
    assert_mentions(&response.await.expect(401).text(), "revoked");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_revocation_reaches_both_groups_and_survives_restarts() {
    if crate::support::skip_long() {
        return;
    }
    let secure = SecureNetwork::new();
    let mut network =
        Network::start_in(Cluster::new().secure(&secure, "enforced"), &[3, 2], 3).await;
    for id in network.create(0, "item", 1).await {
        wait_for_value(&network.http(1), &id, id.as_bytes()).await;
    }
    let cluster = &mut network.cluster;
    let [player, bystander] = ["1", "2"].map(|name| secure.credentials(name, &["read:item:*"]));
    cluster.stop(2).await;
    let watches = cluster.running().into_iter().map(async |number| {
        let address = &cluster.node(number).storage;
        let mut watch = open_as(address, &player, &on_prefix("item:"), None).await.unwrap();
        within("the first events", CONVERGE_TIMEOUT, watch.message()).await.unwrap().unwrap();
        watch
    });
    let watches = join_all(watches).await;

    cluster.node(4).http().post("/nomad/v1/revocations", &json!({ "subject": "1" })).await.ok();
    let ends = watches.into_iter().map(async |mut watch| {
        loop {
            match watch.message().await {
                Ok(response) => assert!(response.is_some(), "the watch ended without a status"),
                Err(status) => return status,
            }
        }
    });
    for status in within("the end of all watches", REVOCATION_LIMIT, join_all(ends)).await {
        assert_eq!(status.code(), Code::Unauthenticated, "{status}");
        assert_mentions(status.message(), "revoked");
    }

    cluster.start([2]).await;
    assert_revoked(cluster.node(2), &player).await;
    cluster.stop_all().await;
    cluster.start(0..5).await;
    join_all((0..5).map(|number| assert_revoked(cluster.node(number), &player))).await;
    cluster.wait_for_groups(CONVERGE_TIMEOUT).await;
    let builder = cluster.builder_without_bootstrap().arg("--bootstrap");
    let builder = builder.arg(&cluster.node(3).overlay()).env("NODE_POSITION_X", 2);
    cluster.add_all([builder.env("NODE_POSITION_Y", 5)]).await;
    assert_revoked(cluster.node(5), &player).await;
    cluster.node(5).http_as(&bystander).get("/nomad/v1/whoami").await.ok();

    // A member is revoked through the other group: its links and overlay connections end.
    cluster.wait_for_group(3..6, CONVERGE_TIMEOUT).await;
    revoke_node(cluster.node(0), cluster.id(5)).await;
    wait_for_warning(cluster.node(3), &["a node was refused", cluster.id(5), "is revoked"]).await;
    let http = cluster.node(5).http();
    eventually("the revoked node is alone", CONVERGE_TIMEOUT, async || {
        let links = http.metric("nomad_links ").await;
        (links + http.metric("nomad_overlay_peers").await == 0).then_some(())
    })
    .await;
}
