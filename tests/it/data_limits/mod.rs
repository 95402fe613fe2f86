//! Each documented limit on data at its edge, in a network of two groups and through a restart:
//! the limit is accepted, and one more is refused and changes nothing.

mod objects;
mod operations;
mod shapes;

use serde_json::{Value, json};

use crate::{
    network::fixture::Network,
    network::homes::RETRY_TIMEOUT,
    support::{
        assert_mentions,
        cluster::{CONVERGE_TIMEOUT, Cluster},
        eventually,
        http::{Call, Http, HttpResponse, segment},
        objects::resource_path,
        saturate_processor,
    },
};

const ID_BYTES_MAX: usize = 1_024;
/// A position in each group's cell.
const CELLS: [(f64, f64); 2] = [(0.5, 5.0), (2.5, 5.0)];

/// Pads `name` to `bytes`.
fn padded(name: &str, bytes: usize) -> String {
    format!("{name}{}", "x".repeat(bytes - name.len()))
}

/// Sends a request until it is executed or refused. It has one idempotency key for all attempts.
async fn send<'a>(request: impl Fn() -> Call<'a>) -> HttpResponse {
    send_with_key(rand::random::<u128>() | 1, request).await
}

async fn send_with_key<'a>(key: u128, request: impl Fn() -> Call<'a>) -> HttpResponse {
    eventually("a response other than 429, 503 or 504", RETRY_TIMEOUT, async || {
        let response = request().header("nomad-request-id", format!("{key:032x}")).send().await;
        let is_transient = [429, 503, 504].contains(&response.status);
        if is_transient {
            eprintln!("to be retried: {}", response.text());
        }
        (!is_transient).then_some(response)
    })
    .await
}

async fn safe_get(http: &Http, path: &str) -> HttpResponse {
    send(|| http.call("GET", path).header("nomad-mode", "safe")).await
}

/// Asserts a refusal whose text names the limit.
#[track_caller]
fn assert_refused(response: &HttpResponse, status: u16, limit: usize) {
    let code = if status == 413 { "TOO_LARGE" } else { "INVALID_ARGUMENT" };
    assert_mentions(&response.problem(status, code).replace(',', ""), &limit.to_string());
}

/// The network's objects with their versions, and the positions of those that have one.
async fn inventory(http: &Http) -> Vec<Value> {
    let mut items = Vec::new();
    for path in ["/nomad/v1/objects?scope=network", "/nomad/v1/within?bbox=0,0,10,10"] {
        let mut cursor = Some(String::new());
        while let Some(suffix) = cursor {
            let page = safe_get(http, &format!("{path}&limit=1000{suffix}")).await.ok();
            items.extend_from_slice(page["items"].as_array().unwrap());
            cursor = page["next"].as_str().map(|next| format!("&cursor={}", segment(next)));
        }
    }
    items
}

async fn transfer(network: &Network, id: &str, group: usize) {
    let (http, path) = (network.http(0), format!("{}/home", resource_path(id)));
    let body = json!({ "group": network.name(group) });
    send(|| http.call("POST", &path).json(&body)).await.expect(204);
}

async fn wait_for_empty_outboxes(cluster: &Cluster) {
    for node in cluster.running().into_iter().map(|number| cluster.node(number)) {
        let is_empty = async || (node.status().await["outbox"]["entries"] == 0).then_some(());
        cluster.eventually("an empty outbox", RETRY_TIMEOUT, is_empty).await;
    }
}

async fn assert_excess_changes_nothing(network: &Network, object: &objects::Largest) {
    wait_for_empty_outboxes(&network.cluster).await;
    let http = network.http(0);
    let before = inventory(&http).await;
    objects::assert_excess_is_refused(&http, object).await;
    operations::assert_excess_is_refused(&http).await;
    shapes::assert_excess_is_refused(&http).await;
    wait_for_empty_outboxes(&network.cluster).await;
    assert!(inventory(&http).await == before, "a refused request has changed an object");
}

/// Restarts all nodes, with a fast write of each object in the outbox of a node of group 0.
async fn restart_with_pending_writes(network: &mut Network, largest: &mut [objects::Largest]) {
    for number in network.groups[1].nodes.clone() {
        network.cluster.stop(number).await;
    }
    for object in &mut *largest {
        object.write_fast(&network.http(0)).await;
    }
    let entries = network.node(0).status().await["outbox"]["entries"].as_u64().unwrap();
    assert!(entries >= largest.len() as u64, "the outbox has only {entries} entries");
    network.cluster.stop_all().await;

    network.restart(&[0, 1]).await;
    for group in &network.groups {
        network.cluster.wait_for_group(group.nodes.clone(), CONVERGE_TIMEOUT).await;
    }
    network.wait_until_settled(0..2).await;
    wait_for_empty_outboxes(&network.cluster).await;
}

#[tokio::test]
async fn long_limits_hold_at_their_edge_through_transfers_and_a_restart() {
    if crate::support::skip_long() {
        return;
    }
    let _processor = saturate_processor().await;
    // With two replicas a quorum is both, so no majority hides one that fails. Objects stay in the
    // group that the test gives them.
    let cluster = Cluster::new().env("SPATIAL_SETTLEAFTER", "1d");
    let mut network = Network::start_in(cluster, &[2, 2], 2).await;

    let mut largest = objects::create(&network).await;
    let transaction = operations::commit_largest_transaction(&network).await;
    operations::run_largest_batch(&network).await;
    // While the batch overloads a group, an object for its cell may be created in the other.
    wait_for_empty_outboxes(&network.cluster).await;
    shapes::create(&network).await;
    shapes::assert_largest_are_served(&network).await;
    assert_excess_changes_nothing(&network, &largest[0]).await;

    for object in &mut largest {
        object.transfer(&network, 1).await;
    }
    transfer(&network, &shapes::geofence_id(), 1).await;
    restart_with_pending_writes(&mut network, &mut largest).await;

    for object in &mut largest {
        object.assert_served(&network, 1).await;
        object.transfer(&network, 0).await;
    }
    operations::assert_transaction_persists(&network, &transaction).await;
    operations::assert_batch_persists(&network).await;
    shapes::assert_largest_are_served(&network).await;
    assert_excess_changes_nothing(&network, &largest[0]).await;
}
