//! Tests of `if`, a filter as the condition of a write.

use serde_json::json;

use super::Client;

const OBJECT: &str = "/nomad/v1/objects/a";
const TTL: (&str, &str) = ("nomad-ttl", "60");
const FREE: &str = r#"{"state":"free"}"#;

/// The method, the end of the path and the body of each write.
pub(super) const WRITES: [[&str; 3]; 5] = [
    ["PUT", "", "{}"],
    ["PATCH", "", r#"{"p":1}"#],
    ["POST", "/increment", r#"{"pointer":"/n"}"#],
    ["POST", "/touch", ""],
    ["DELETE", "", ""],
];

#[tokio::test]
async fn write_applies_only_to_a_matching_value() {
    for [method, end, body] in WRITES {
        let client = Client::start().await;
        let write = async |condition: &str| {
            client.send(&format!("{method} {OBJECT}{end}?if={condition}"), &[TTL], body).await
        };
        assert_eq!(write("state%20IS%20NULL").await.status, 412, "{method} {end}: absent");
        let stored = client.send(&format!("PUT {OBJECT}"), &[], FREE).await;
        for (condition, status) in [("state='busy'", 412), ("", 400), ("state=", 400)] {
            assert_eq!(write(condition).await.status, status, "{method} {end}: {condition}");
            assert_eq!(client.get(OBJECT).await.header("etag"), stored.header("etag"));
        }
        let written = write("state='free'").await;
        assert!(written.status < 300, "{method} {end}: {:?}", written.body);
        assert_eq!(written.header("nomad-durability"), "quorum");
        client.node.stop().await;
    }
}

#[tokio::test]
async fn request_id_reused_with_another_condition_is_refused() {
    let client = Client::start().await;
    client.send(&format!("PUT {OBJECT}"), &[], FREE).await;
    let key = ("nomad-request-id", "000000000000000000000000000000c4");
    let claim = async |query: &str| {
        client.send(&format!("PATCH {OBJECT}{query}"), &[key], r#"{"state":"busy"}"#).await.status
    };
    assert_eq!([claim("?if=state='free'").await, claim("?if=state='free'").await], [204; 2]);
    assert_eq!([claim("?if=state='busy'").await, claim("").await], [422; 2]);
    client.node.stop().await;
}

#[tokio::test]
async fn condition_is_never_ignored() {
    let client = Client::start().await;
    let stored = client.send(&format!("PUT {OBJECT}"), &[], FREE).await;
    let unmet = "state='busy'";
    for (operation, status) in [
        (json!({ "delete": { "id": "a", "if": unmet } }), 400),
        (json!({ "put": { "id": "a", "value": "", "if": unmet } }), 400),
        (json!({ "deleteIf": { "id": "a" } }), 400),
        (json!({ "deleteIf": { "id": "a", "if": unmet } }), 412),
        (json!({ "move": { "id": "a", "x": 1, "y": 1, "patch": { "p": 1 }, "if": unmet } }), 400),
        (json!({ "heartbeat": { "id": "a", "patch": { "p": 1 }, "if": unmet } }), 400),
    ] {
        let body = json!({ "operations": [operation] }).to_string();
        let response = client.send("POST /nomad/v1/batch", &[], body).await;
        let own = response.json()["results"][0]["status"].as_u64();
        assert_eq!(own.unwrap_or(response.status.into()), status, "{operation}");
    }
    for (call, body) in [
        ("PUT /nomad/v1/objects/a/position", r#"{"x":1,"y":1,"patch":{"p":1}}"#),
        ("POST /nomad/v1/objects/a/heartbeat", r#"{"patch":{"p":1}}"#),
        ("DELETE /nomad/storage/delete/a", ""),
    ] {
        let response = client.send(&format!("{call}?if={unmet}"), &[], body).await;
        assert_eq!(response.status, 400, "{call}: {:?}", response.body);
    }
    assert_eq!(client.get(OBJECT).await.header("etag"), stored.header("etag"));
    client.node.stop().await;
}
