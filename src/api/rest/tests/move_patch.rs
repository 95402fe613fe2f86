//! Tests of moves with a patch, and of tracks.

use serde_json::{Value, json};

use super::Client;
use crate::test_backend::NOW;

const OBJECT: &str = "/nomad/v1/objects/a";
const MOVE: &str = "PUT /nomad/v1/objects/a/position?upsert=true";

fn report(x: u64, age_ms: u64) -> Value {
    json!({ "x": x, "y": 1, "recordedAt": NOW * 1_000 - age_ms })
}

fn with(mut report: Value, name: &str, member: Value) -> Value {
    report[name] = member;
    report
}

/// Returns the kinds of the messages that a request has sent to the registers.
async fn rounds(client: &Client, request: &str) -> Vec<Value> {
    let trace = client.get(&format!("/nomad/debug/trace?request={request}")).await.json();
    let is_round = |it: &&Value| {
        it["from"] == "rest" && it["to"].as_str().unwrap().starts_with("replica_writer")
    };
    trace["steps"]
        .as_array()
        .unwrap()
        .iter()
        .filter(is_round)
        .map(|it| it["kind"].clone())
        .collect()
}

#[tokio::test]
async fn move_with_upsert_time_patch_and_expiry_is_one_round() {
    let client = Client::start().await;
    client.send(&format!("PUT {OBJECT}"), &[], r#"{"id":12345678901234567890,"speed":0}"#).await;
    let body = with(report(2, 10), "patch", json!({ "speed": 52, "stops": [1, 2] })).to_string();
    let moved = client.send(MOVE, &[("nomad-ttl", "60"), ("nomad-mode", "safe")], body).await;
    assert_eq!((moved.status, moved.header("nomad-durability")), (204, "quorum"));
    assert_eq!(rounds(&client, moved.header("nomad-request-id")).await, ["Write"]);
    let object = client.get(OBJECT).await;
    assert_eq!(
        object.json(),
        json!({ "id": 12345678901234567890_u64, "speed": 52, "stops": [1, 2] })
    );
    assert_eq!(object.header("nomad-position"), "2,1");
    assert_eq!(object.header("nomad-expires"), (NOW + 60).to_string());
    client.node.stop().await;
}

#[tokio::test]
async fn move_whose_patch_is_refused_changes_nothing() {
    let client = Client::start().await;
    client.send(&format!("PUT {OBJECT}"), &[("nomad-position", "1,1")], "text").await;
    let body = r#"{"x":2,"y":2,"patch":{"speed":1}}"#;
    let patched = client.send(&format!("PATCH {OBJECT}"), &[], r#"{"speed":1}"#).await;
    assert_eq!(client.send(MOVE, &[], body).await.problem().0, patched.problem().0);
    let live = client.send(MOVE, &[("nomad-mode", "live")], body).await;
    live.assert_problem(400, "mode", "a live move cannot apply a patch");
    assert_eq!(client.get(OBJECT).await.header("nomad-position"), "1,1");
    client.node.stop().await;
}

#[tokio::test]
async fn reports_of_one_time_apply_in_order_and_once() {
    let client = Client::start().await;
    for (x, stored) in [(1, "1,1"), (2, "2,1"), (3, "3,1"), (1, "3,1"), (2, "3,1"), (4, "4,1")] {
        let moved = client.send(MOVE, &[], report(x, 10).to_string()).await;
        assert_eq!(moved.header("nomad-ignored"), "", "{x}");
        assert_eq!(client.get(OBJECT).await.header("nomad-position"), stored, "{x}");
    }
    let late = client.send(MOVE, &[], report(5, 11).to_string()).await;
    assert_eq!(late.header("nomad-ignored"), "true");
    client.node.stop().await;
}

#[tokio::test]
async fn batch_sorts_adjacent_reports_and_runs_them_in_one_round() {
    let client = Client::start().await;
    let moves = [(3, 10), (1, 30), (2, 20)].map(|(x, age_ms)| {
        let moved = with(with(report(x, age_ms), "id", json!("a")), "upsert", json!(true));
        json!({ "move": with(with(moved, "patch", json!({ "last": x })), "ttl", json!(NOW + x)) })
    });
    let response = client.post("/nomad/v1/batch", &json!({ "operations": moves })).await;
    let statuses = [0, 1, 2].map(|index| response.json()["results"][index]["status"].clone());
    assert_eq!(statuses, [204, 201, 204], "{}", response.json());
    assert_eq!(rounds(&client, response.header("nomad-request-id")).await, ["Write"]);
    let object = client.get(OBJECT).await;
    assert_eq!((object.json(), object.header("nomad-position")), (json!({ "last": 3 }), "3,1"));
    assert_eq!(object.header("nomad-expires"), (NOW + 3).to_string());
    client.node.stop().await;
}
