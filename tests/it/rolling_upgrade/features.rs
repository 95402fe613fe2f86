//! Searches, conditions, maps, the list of nodes and balancing, which must work in each mix of the two releases.

use std::collections::BTreeSet;

use regex::bytes::Regex;
use serde_json::{Value, json};

use super::{GROUPS, fleet::FENCE, model::CELL_X, requests::result_of};
use crate::{
    network::fixture::{Network, table},
    network::homes::RETRY_TIMEOUT,
    support::{cluster::Cluster, http::Http, objects::resource_path},
};

const BALANCE: &str = "/nomad/v1/balance";
const CROWD: usize = 24;
/// With values of this size, the crowd outweighs all objects of the load.
const PADDING_BYTES: usize = 32 << 10;

/// Searches with the ids that they find.
const SEARCHES: [(&str, &[&str]); 5] = [
    ("within?bbox=0,0,10,10&where=rank%3C2", &["crowd:0", "crowd:1"]),
    ("nearby?x=0&y=0&limit=1&where=rank%3E6", &["crowd:7"]),
    ("objects?scope=network&prefix=crowd:&orderBy=-rank&limit=2", &["crowd:23", "crowd:22"]),
    ("intersects?x=0.5&y=2", &[FENCE]),
    (
        "within?bbox=0,0,10,10&prefix=crowd:2&maxAge=1h&where=CASEI(name)%3DCASEI('N2')",
        &["crowd:2"],
    ),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BalancingCheck {
    /// A new plan is made.
    Plan,
    /// The crowd also follows it. That takes two scans of the objects, five seconds apart.
    Transfers,
}

/// Fills the first group's cell, so that the groups are even only with balancing.
/// The crowd is near the site, since `spatial.margin` lets a distant object stay in either group.
pub async fn create_crowd(http: &Http) {
    for rank in 0..CROWD {
        let name = format!("n{rank}");
        let value = json!({ "rank": rank, "name": name, "padding": "x".repeat(PADDING_BYTES) });
        let position = format!("{},{}", CELL_X[0], 4.5 + rank as f64 / CROWD as f64);
        let path = resource_path(&format!("crowd:{rank}"));
        let put = || http.call("PUT", &path).header("nomad-position", &position).json(&value);
        assert!(result_of(put).await.status < 300);
    }
}

pub async fn assert_searches_work(network: &Network) {
    let cluster = &network.cluster;
    for number in cluster.running() {
        let http = cluster.node(number).http();
        for (search, ids) in SEARCHES {
            let finds = async || {
                let page =
                    result_of(|| http.call("GET", &format!("/nomad/v1/{search}"))).await.ok();
                let found = page["items"].as_array().unwrap().iter().map(|item| &item["id"]);
                (page["complete"] != false && found.eq(ids)).then_some(())
            };
            let what = format!("{search} finds {ids:?} at node {number}");
            cluster.eventually(&what, RETRY_TIMEOUT, finds).await;
        }
    }
}

/// Asserts that a heartbeat patches a value, and that only a condition on the new value holds.
pub async fn assert_conditions_work(http: &Http) {
    let path = resource_path("job:1");
    let put = || http.call("PUT", &path).json(&json!({ "state": "free" }));
    assert!(result_of(put).await.status < 300);
    let heartbeat = json!({ "patch": { "state": "busy" } });
    result_of(|| http.call("POST", &format!("{path}/heartbeat")).json(&heartbeat))
        .await
        .expect(204);
    for (state, status) in [("free", 412), ("busy", 204)] {
        let conditional = format!("{path}?if=state%3D'{state}'");
        let patch = || http.call("PATCH", &conditional).json(&json!({ "checked": true }));
        result_of(patch).await.expect(status);
    }
}

/// Asserts that each node serves a tile with the whole crowd, and the fence as an OGC feature.
pub async fn assert_maps_work(cluster: &Cluster) {
    let pattern = Regex::new("crowd:[0-9]+").unwrap();
    for number in cluster.running() {
        let http = cluster.node(number).http();
        let has_crowd = async || {
            let path = "/nomad/v1/tiles/0/0/0.mvt?prefix=crowd:";
            let tile = result_of(|| http.call("GET", path)).await.expect(200);
            let ids: BTreeSet<_> = pattern.find_iter(&tile.body).map(|id| id.as_bytes()).collect();
            (ids.len() == CROWD).then_some(())
        };
        cluster.eventually(&format!("the tile of node {number}"), RETRY_TIMEOUT, has_crowd).await;
        let has_fence = async || {
            let path = "/nomad/v1/ogc/collections/site:/items";
            let page = result_of(|| http.call("GET", path)).await.ok();
            (page["features"][0]["id"] == FENCE).then_some(())
        };
        cluster.eventually(&format!("the fence at node {number}"), RETRY_TIMEOUT, has_fence).await;
    }
}

/// Asserts that each node has the summaries of all nodes.
pub async fn assert_all_nodes_are_listed(cluster: &Cluster) {
    let ids = cluster.ids(cluster.running());
    for number in cluster.running() {
        let http = cluster.node(number).http();
        let lists_all = async || {
            let page = result_of(|| http.call("GET", "/nomad/v1/nodes")).await.ok();
            let items = page["items"].as_array().unwrap().iter();
            let listed: BTreeSet<_> =
                items.map(|it| it["nodeId"].as_str().unwrap().to_owned()).collect();
            (listed == ids && page["missing"] == json!([])).then_some(())
        };
        let what = format!("node {number} lists all nodes");
        cluster.eventually(&what, RETRY_TIMEOUT, lists_all).await;
    }
}

/// Asserts that the plan is still in force, and that a new one is made after balancing was turned
/// off through `http`.
pub async fn assert_balancing_works(network: &Network, http: &Http, check: BalancingCheck) {
    let balance = result_of(|| http.call("GET", BALANCE)).await.ok();
    assert!(balance["mode"] == "positions" && has_plan(http).await, "{balance}");

    set_mode(http, "off").await;
    let is_dropped = async || (!has_plan(http).await).then_some(());
    network.cluster.eventually("the plan is dropped", RETRY_TIMEOUT, is_dropped).await;
    if check == BalancingCheck::Transfers {
        wait_for_crowd(network, "the crowd is in its cell", |counts| counts == [CROWD, 0]).await;
    }
    set_mode(http, "positions").await;
    let is_planned = async || has_plan(http).await.then_some(());
    network.cluster.eventually("a new plan", RETRY_TIMEOUT, is_planned).await;
    if check == BalancingCheck::Transfers {
        wait_until_crowd_is_spread(network).await;
    }
}

async fn has_plan(http: &Http) -> bool {
    let is_planned = |it: &Value| it["plan"]["share"] != 1.0 || it["plan"]["site"] != it["site"];
    table(http).await["groups"].as_array().unwrap().iter().any(is_planned)
}

pub async fn wait_until_crowd_is_spread(network: &Network) {
    wait_for_crowd(network, "the crowd is spread", |counts| counts.iter().all(|it| *it > 1)).await;
}

async fn set_mode(http: &Http, mode: &str) {
    result_of(|| http.call("PUT", BALANCE).json(&json!({ "mode": mode }))).await.ok();
}

/// Waits until the numbers of the crowd's objects in the groups are as wanted.
async fn wait_for_crowd(network: &Network, what: &str, is_wanted: fn([usize; GROUPS]) -> bool) {
    let clients: [Http; GROUPS] = std::array::from_fn(|group| network.http(group));
    let has_counts = async || {
        let mut counts = [0; GROUPS];
        for (count, http) in counts.iter_mut().zip(&clients) {
            let page =
                result_of(|| http.call("GET", "/nomad/v1/objects?prefix=crowd:&scope=group"))
                    .await
                    .ok();
            *count = page["items"].as_array().unwrap().len();
        }
        is_wanted(counts).then_some(())
    };
    network.cluster.eventually(what, RETRY_TIMEOUT, has_counts).await;
}
