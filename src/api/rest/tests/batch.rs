//! Tests of batches: each operation has its own result, and a malformed batch changes nothing.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Client;
use nomad_config::Config;

const BATCH: &str = "/nomad/v1/batch";
const NDJSON: (&str, &str) = ("content-type", "application/x-ndjson");
const FAST: (&str, &str) = ("nomad-mode", "fast");
const STALE_VERSION: &str = "0000000000000001-0000000000000001";

fn lines(operations: &[Value]) -> String {
    operations.iter().map(|operation| format!("{operation}\n")).collect()
}

impl Client {
    /// Sends a batch as a JSON document in mode `fast` and returns its results.
    async fn batch(&self, operations: &[Value]) -> Vec<Value> {
        let body = json!({ "operations": operations }).to_string();
        let response = self.send(&format!("POST {BATCH}"), &[FAST], body).await;
        assert_eq!(response.status, 200, "{:?}", response.body);
        response.json()["results"].as_array().unwrap().clone()
    }
}

#[tokio::test]
async fn batch_results_match_single_operation_results() {
    let client = Client::start().await;
    let table = [
        (json!({ "put": { "id": "a", "value": "eA==", "contentType": "text/plain" } }), 201, ""),
        (json!({ "put": { "id": "a", "value": "eQ==" } }), 204, ""),
        (json!({ "put": { "id": "a", "create": true } }), 412, "FAILED_PRECONDITION"),
        (json!({ "put": { "id": "a", "version": STALE_VERSION } }), 412, "FAILED_PRECONDITION"),
        (json!({ "put": { "id": "none", "version": STALE_VERSION } }), 412, "FAILED_PRECONDITION"),
        (json!({ "get": { "id": "a" } }), 200, ""),
        (json!({ "get": { "id": "none" } }), 404, "NOT_FOUND"),
        (json!({ "delete": { "id": "a", "version": STALE_VERSION } }), 412, "FAILED_PRECONDITION"),
        (json!({ "delete": { "id": "a" } }), 204, ""),
        (json!({ "delete": { "id": "a" } }), 404, "NOT_FOUND"),
        (json!({ "get": { "id": "a" } }), 404, "NOT_FOUND"),
        (json!({ "put": { "id": "" } }), 400, "INVALID_ARGUMENT"),
        (json!({ "put": { "id": "b", "ttl": 5 } }), 400, "INVALID_ARGUMENT"),
        (json!({ "put": { "id": "b", "value": "?" } }), 400, "INVALID_ARGUMENT"),
        (
            json!({ "put": { "id": "b", "create": true, "version": STALE_VERSION } }),
            400,
            "INVALID_ARGUMENT",
        ),
        (json!({ "delete": { "id": "b", "version": "7" } }), 400, "INVALID_ARGUMENT"),
        (json!({ "get": {} }), 400, "INVALID_ARGUMENT"),
    ];
    let operations: Vec<_> = table.iter().map(|(operation, ..)| operation.clone()).collect();
    let response = client.send(&format!("POST {BATCH}"), &[NDJSON, FAST], lines(&operations)).await;
    assert_eq!((response.status, response.header("content-type")), (200, NDJSON.1));
    let shown = response.body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let shown: Vec<Value> = shown.map(|line| serde_json::from_slice(line).unwrap()).collect();
    for results in [client.batch(&operations).await, shown] {
        assert_eq!(results.len(), table.len());
        for ((operation, status, code), result) in table.iter().zip(&results) {
            assert_eq!(result["status"], *status, "{operation}: {result}");
            assert_eq!(result["code"].as_str().unwrap_or_default(), *code, "{operation}: {result}");
            assert_eq!(result["detail"].is_string(), !code.is_empty(), "{operation}: {result}");
            assert_eq!(result["durability"], "local");
        }
        assert_eq!(results[1]["version"], results[5]["version"], "the second put is what is read");
        assert_eq!(results[5]["object"]["value"], "eQ==");
    }
    client.node.stop().await;
}

#[tokio::test]
async fn malformed_batch_is_rejected_without_changes() {
    let client = Client::start().await;
    let put = json!({ "put": { "id": "a" } });
    let many = vec![put.clone(); 1_001];
    let bodies = [
        (false, String::new(), "not a valid batch"),
        (false, "[]".into(), "not a valid batch"),
        (false, json!({ "operations": [] }).to_string(), "0 operations"),
        (false, json!({ "operations": many }).to_string(), "1000 operations"),
        (false, json!({ "operations": [put, { "putt": {} }] }).to_string(), "putt"),
        (
            false,
            json!({ "operations": [put, { "put": {}, "get": {} }] }).to_string(),
            "not a valid batch",
        ),
        (false, json!({ "operations": [put], "atomic": true }).to_string(), "atomic"),
        (true, String::new(), "0 operations"),
        (true, lines(&many), "1001 operations"),
        (true, format!("{put}\n\n{{\"get\":7}}\n"), "line 3"),
    ];
    for (is_ndjson, body, text) in bodies {
        let headers = if is_ndjson { &[NDJSON][..] } else { &[] };
        let (status, _, detail) =
            client.send(&format!("POST {BATCH}"), headers, body.clone()).await.problem();
        assert!(status == 400 && detail.contains(text), "{text}: {status} {detail}");
    }
    let kind = [("content-type", "text/csv")];
    assert_eq!(client.send(&format!("POST {BATCH}"), &kind, "a").await.problem().0, 415);
    assert_eq!(client.get("/nomad/v1/objects/a").await.status, 404);
    client.node.stop().await;
}

#[tokio::test]
async fn batch_response_is_capped_at_max_object_size() {
    let mut config = Config::default();
    config.node.storage.max_object_bytes = 100;
    let client = Client::with(config).await;
    for id in ["a", "b", "c"] {
        let put = format!("PUT /nomad/v1/objects/{id}");
        assert_eq!(client.send(&put, &[], "x".repeat(60)).await.status, 201);
    }
    let gets = ["a", "b", "c"].map(|id| json!({ "get": { "id": id } }));
    let mut statuses = BTreeMap::<u64, usize>::new();
    for result in client.batch(&gets).await {
        *statuses.entry(result["status"].as_u64().unwrap()).or_default() += 1;
    }
    assert_eq!(statuses, [(200, 1), (413, 2)].into());
    client.node.stop().await;
}

#[tokio::test]
async fn batch_retried_with_same_request_id_executes_once() {
    let client = Client::start().await;
    let name = ("nomad-request-id", "000000000000000000000000000000b7");
    let put = |id: &str| json!({ "put": { "id": id, "create": true } });
    let call = format!("POST {BATCH}");
    let batch = json!({ "operations": [put("a"), put("b"), put("a")] }).to_string();
    for _ in 0..2 {
        let results = client.send(&call, &[name], batch.clone()).await.json();
        let statuses = [0, 1, 2].map(|at| results["results"][at]["status"].as_u64());
        assert_eq!(statuses, [Some(201), Some(201), Some(412)], "{results}");
    }
    let other = json!({ "operations": [put("c")] }).to_string();
    assert_eq!(client.send(&call, &[name], other).await.problem().0, 422);
    assert_eq!(client.get("/nomad/v1/objects/c").await.status, 404);
    client.node.stop().await;
}
