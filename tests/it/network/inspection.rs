//! The actors and traces of all nodes, through one node of another group.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::{
    network::fixture::Network,
    support::{
        assert_mentions,
        cli::nomad,
        cluster::{CONVERGE_TIMEOUT, Cluster, short},
        eventually,
    },
};

fn steps(found: &Value) -> impl Iterator<Item = &Value> {
    found["steps"].as_array().unwrap().iter()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_kills_actors_and_follows_batched_requests_in_another_group() {
    let cluster = Cluster::new().env("DEBUG_ALLOWKILL", true);
    let mut network = Network::start_in(cluster, &[2, 2], 2).await;
    let ids = network.create(1, "item", 20).await;
    let (http, group) = (network.http(0), network.name(1).to_owned());
    let remote = [2, 3].map(|number| network.cluster.id(number).to_owned());

    // The outbox delivers these writes together, so they share a batch between the groups.
    let puts = Vec::from_iter(ids.iter().map(|id| json!({ "put": { "id": id, "value": "eA==" } })));
    let batch = http.call("POST", "/nomad/v1/batch").header("nomad-mode", "fast");
    let response = batch.json(&json!({ "operations": puts })).send().await.expect(200);
    let (request, entry) = (response.request_id(), network.cluster.id(0).to_owned());
    let path = format!("/nomad/debug/requests/{request}");
    eventually("each write is committed in the other group", CONVERGE_TIMEOUT, async || {
        let found = http.get(&path).await.ok();
        let commits =
            steps(&found).filter(|it| it["kind"] == "Commit" && it["nodeId"] == remote[0]);
        let objects = BTreeSet::from_iter(commits.filter_map(|it| it["object"].as_str()));
        ids.iter().all(|id| objects.contains(id.as_str())).then_some(())
    })
    .await;
    let traced = nomad(["trace", "--request", request]).on(network.node(0)).ok().await;
    assert_mentions(&traced.text(), short(&remote[1]));
    let query = format!("/nomad/debug/requests?object={}&kind=Put", ids[7]);
    let listed = network.http(1).get(&query).await.ok();
    let listed = Vec::from_iter(steps(&listed).map(|it| json!([it["request"], it["nodeId"]])));
    assert_eq!(listed, [json!([request, entry])]);

    for node in &remote {
        let at_node = format!("?node={node}&group={group}");
        let kill = format!("/nomad/debug/actors/expiry/kill{at_node}");
        http.call("POST", &kill).send().await.expect(202);
        eventually("the actor has restarted once", CONVERGE_TIMEOUT, async || {
            let tree = http.get(&format!("/nomad/debug/actors{at_node}")).await.ok();
            let expiry = tree["actors"].as_array()?.iter().find(|it| it["name"] == "expiry")?;
            (expiry["restarts"] == 1 && expiry["state"] == "running").then_some(())
        })
        .await;
    }

    network.kill(1);
    assert_eq!(http.get(&path).await.ok()["missing"], json!([group]));
    http.get(&format!("/nomad/debug/actors?node={}&group={group}", remote[0])).await.expect(503);
}
