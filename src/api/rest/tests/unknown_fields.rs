//! Unknown JSON members on the `/nomad/v1` paths: one that plainly means a known member is refused,
//! and any other is accepted with a warning.

use serde_json::{Value, json};

use super::{Client, TestResponse};

const OBJECT: &str = "/nomad/v1/objects/a";
const POSITION: &str = "/nomad/v1/objects/a/position";

/// Starts a node with the object `a` at (5, 5).
async fn start() -> Client {
    let client = Client::start().await;
    let put = client.send(&format!("PUT {OBJECT}"), &[("nomad-position", "5,5")], "old").await;
    assert_eq!(put.status, 201);
    client
}

/// Returns the result of a batch of one operation.
async fn execute(client: &Client, operation: &Value) -> Value {
    let response = client.post("/nomad/v1/batch", &json!({ "operations": [operation] })).await;
    response.json()["results"][0].clone()
}

/// Returns the result of a bulk move of one object.
async fn bulk_move(client: &Client, item: &Value) -> Value {
    client.post("/nomad/v1/positions", &json!([item])).await.json()["results"][0].clone()
}

async fn put(client: &Client, path: &str, body: &Value) -> TestResponse {
    client.send(&format!("PUT {path}"), &[], body.to_string()).await
}

/// Asserts that a result or a problem is a 400 that names the member and the one that it means.
#[track_caller]
fn assert_refused(result: &Value, given: &str, meant: &str) {
    let detail = result["detail"].as_str().unwrap_or_default();
    let is_named = detail.contains(&format!("{given:?}")) && detail.contains(meant);
    assert!(result["status"] == 400 && is_named, "{given} for {meant}: {result}");
}

#[track_caller]
fn assert_warned(result: &Value, status: u16, member: &str) {
    assert_eq!(result["status"], status, "{result}");
    assert!(result["warnings"].to_string().contains(member), "{member}: {result}");
}

#[tokio::test]
async fn member_that_means_known_one_is_refused_without_changes() {
    let client = start().await;
    let stale = "0000000000000001-0000000000000001";
    for (operation, given, meant) in [
        (json!({ "put": { "id": "a", "x": 1, "y": 2 } }), "x", "position"),
        (json!({ "put": { "id": "a", "Value": "eA==" } }), "Value", "value"),
        (json!({ "put": { "id": "a", "Create": true } }), "Create", "create"),
        (json!({ "put": { "id": "a", "TTL": 4_000_000_000_u64 } }), "TTL", "ttl"),
        (json!({ "put": { "id": "a", "content_type": "a/b" } }), "content_type", "contentType"),
        (json!({ "put": { "id": "a", "position": { "x": 1, "y": 2, "Z": 3 } } }), "Z", "z"),
        (json!({ "delete": { "id": "a", "Version": stale } }), "Version", "version"),
    ] {
        assert_refused(&execute(&client, &operation).await, given, meant);
    }
    let moved = put(&client, POSITION, &json!({ "x": 1, "y": 2, "Detail": "eA==" })).await;
    assert_refused(&moved.json(), "Detail", "detail");
    let moved = bulk_move(&client, &json!({ "id": "a", "x": 1, "y": 2, "Z": 3 })).await;
    assert_refused(&moved, "Z", "z");
    let object = client.get(OBJECT).await;
    assert_eq!((&object.body[..], object.header("nomad-position")), (&b"old"[..], "5,5"));
    client.node.stop().await;
}

#[tokio::test]
async fn other_unknown_member_is_accepted_with_warning() {
    let client = start().await;
    let nested = json!({ "x": 1, "y": 2, "colour": "blue" });
    for (operation, status) in [
        (json!({ "put": { "id": "b", "colour": "blue" } }), 201),
        (json!({ "put": { "id": "b", "position": nested } }), 204),
        (json!({ "get": { "id": "b", "colour": "blue" } }), 200),
        (json!({ "delete": { "id": "b", "colour": "blue" } }), 204),
    ] {
        assert_warned(&execute(&client, &operation).await, status, "colour");
    }
    let moved = bulk_move(&client, &json!({ "id": "a", "x": 1, "y": 2, "speed": 3 })).await;
    assert_warned(&moved, 204, "speed");
    // A 204 has no body. The header must be valid whatever the member's name is.
    let moved = put(&client, POSITION, &json!({ "x": 3, "y": 4, "speed": 3, "größe\n": 1 })).await;
    assert_eq!(moved.status, 204);
    assert!(moved.header("nomad-warning").contains("speed"), "{:?}", moved.headers);
    assert_eq!(client.get(OBJECT).await.header("nomad-position"), "3,4");
    client.node.stop().await;
}

#[tokio::test]
async fn document_that_was_read_is_written_back_without_warning() {
    let client = start().await;
    let read = execute(&client, &json!({ "get": { "id": "a" } })).await;
    let written = execute(&client, &json!({ "put": read["object"] })).await;
    assert!(written["status"] == 204 && written["warnings"][0].is_null(), "{written}");
    let moved = put(&client, POSITION, &client.get(POSITION).await.json()).await;
    assert_eq!((moved.status, moved.header("nomad-warning")), (204, ""));
    client.node.stop().await;
}

#[tokio::test]
async fn legacy_path_accepts_any_unknown_member() {
    let client = Client::start().await;
    let body = json!({ "id": "a", "x": 1, "y": 2, "Value": "eA==" });
    assert_eq!(client.post("/nomad/storage/put", &body).await.json(), json!({ "result": true }));
    client.node.stop().await;
}
