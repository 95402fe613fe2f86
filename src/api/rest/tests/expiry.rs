//! An object expires at the same millisecond on every path.

use serde_json::{Value, json};

use super::Client;

/// Returns the ids of a page.
async fn ids(client: &Client, path: &str, mode: &str) -> Value {
    let page = client.send(&format!("GET {path}"), &[("nomad-mode", mode)], "").await.json();
    page["items"].as_array().unwrap().iter().map(|item| item["id"].clone()).collect()
}

#[tokio::test]
async fn expired_object_leaves_queries_and_reads_at_once() {
    let client = Client::start().await;
    client.node.clock.advance_ms(400);
    let expiring = [("nomad-position", "1,1"), ("nomad-ttl", "1")];
    assert_eq!(client.send("PUT /nomad/v1/objects/a", &expiring, "x").await.status, 201);
    let lasting = [("nomad-position", "2,1")];
    assert_eq!(client.send("PUT /nomad/v1/objects/b", &lasting, "x").await.status, 201);
    for (step_ms, status, all) in [(999, 200, json!(["a", "b"])), (1, 404, json!(["b"]))] {
        client.node.clock.advance_ms(step_ms);
        for path in ["/nomad/v1/objects/a", "/nomad/v1/objects/a/position"] {
            assert_eq!(client.get(path).await.status, status, "{path}");
        }
        for mode in ["fast", "safe"] {
            for path in [
                "/nomad/v1/objects",
                "/nomad/v1/nearby?x=1&y=1&radius=5",
                "/nomad/v1/nearby?x=1&y=1&radius=5&value=true",
                "/nomad/v1/within?bbox=0,0,5,5",
            ] {
                assert_eq!(ids(&client, path, mode).await, all, "{path} in mode {mode}");
            }
            let nearest = ids(&client, "/nomad/v1/nearby?x=1&y=1&limit=1", mode).await;
            assert_eq!(nearest, json!([all[0]]), "expiry applies before the limit");
        }
    }
    client.node.stop().await;
}
