//! Transactions over REST, and the count of a node's intents.

use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};

use crate::support::{
    cluster::Cluster,
    http::{Call, Http, HttpResponse},
};

/// How long an intent may stay after the last request.
const INTENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a request was neither executed nor refused.
#[derive(Debug)]
pub struct Failure {
    /// Whether it may have been executed anyway.
    pub is_unknown: bool,
    pub detail: String,
}

pub fn transaction<'a>(http: &'a Http, operations: &[Value]) -> Call<'a> {
    http.call("POST", "/nomad/v1/transaction").json(&json!({ "operations": operations }))
}

pub fn increment(id: &str, by: i64) -> Value {
    json!({ "increment": { "id": id, "by": by, "min": 0, "mustExist": true } })
}

/// Sends a request once.
pub async fn attempt(call: Call<'_>) -> Result<HttpResponse, Failure> {
    let response = call.try_send().await.map_err(|detail| Failure { is_unknown: true, detail })?;
    match response.status {
        429 | 503 => Err(Failure { is_unknown: false, detail: response.text() }),
        504 => Err(Failure { is_unknown: true, detail: response.text() }),
        _ => Ok(response),
    }
}

/// Returns the number of intents in a node's replicas.
pub async fn intents(cluster: &Cluster, node: usize) -> u64 {
    cluster.node(node).http().metric("nomad_intents ").await
}

/// Waits until no running node has an intent. It sends no request that would resolve one.
pub async fn wait_until_no_intent(cluster: &Cluster) {
    let (nodes, begin) = (cluster.running(), crate::support::instant_now());
    loop {
        let counts = join_all(nodes.iter().map(|node| intents(cluster, *node))).await;
        if counts.iter().all(|count| *count == 0) {
            return;
        }
        assert!(begin.elapsed() < INTENT_TIMEOUT, "nodes {nodes:?} have {counts:?} intents");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
