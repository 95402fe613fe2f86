//! Grants, bounds and the rate limit in transactions.

use serde_json::{Value, json};

use super::{Fixture, Reply, Sender};

async fn transact(fixture: &Fixture, sender: &Sender, operations: Value) -> Reply {
    fixture.send(sender, "POST /nomad/v1/transaction", json!({"operations": operations})).await
}

#[tokio::test]
async fn denied_operation_refuses_whole_transaction_whether_its_object_exists_or_not() {
    let fixture = Fixture::start().await;
    fixture.put("other:1", "1,1").await;
    for (kind, members, grants, missing) in [
        ("get", json!({}), "write,move,delete", "read"),
        ("check", json!({"mustNotExist": true}), "write,move,delete", "read"),
        ("put", json!({}), "read,move,delete", "write"),
        ("delete", json!({}), "read,write,move", "delete"),
        ("increment", json!({}), "write,move,delete", "read"),
        ("increment", json!({}), "read,move,delete", "write"),
        ("patch", json!({"patch": {}}), "read,move,delete", "write"),
        ("touch", json!({"ttl": 0}), "read,move,delete", "write"),
    ] {
        let player = fixture.sender("1", &format!("write:own {grants}:other:*"));
        for id in ["other:1", "other:2"] {
            let mut members = members.clone();
            members["id"] = id.into();
            let operations = json!([{"put": {"id": "own"}}, {kind: members}]);
            let denied = transact(&fixture, &player, operations).await.expect(403, missing);
            assert_eq!(denied.json()["operation"], json!({"index": 1, "id": id}), "{kind}");
        }
    }
    assert_eq!(fixture.refusals("permission"), 16.0);
    let stored = fixture.get(&fixture.admin, "/nomad/v1/objects").await;
    assert_eq!(stored.column("items", "id"), ["other:1"]);
    fixture.node.stop().await;
}

#[tokio::test]
async fn get_hides_position_outside_bound() {
    let fixture = Fixture::start().await;
    for (id, position) in [("me", "1,1"), ("near", "2,1"), ("far", "9,1")] {
        fixture.put(id, position).await;
    }
    let player = fixture.sender("1", "read:* within:1.5:me");
    let gets = json!([{"get": {"id": "near"}}, {"get": {"id": "far"}}]);
    let objects = transact(&fixture, &player, gets).await.column("results", "object");
    assert_eq!(objects[0]["position"]["x"], 2.0);
    assert!(objects[1]["id"] == "far" && objects[1]["position"].is_null(), "{objects:?}");
    fixture.node.stop().await;
}

#[tokio::test]
async fn each_operation_counts_towards_rate_limit() {
    let fixture = Fixture::with(|config| config.security.rate_limit = 10).await;
    let (player, gets) =
        (fixture.sender("1", "read:*"), json!(vec![json!({"get": {"id": "a"}}); 64]));
    transact(&fixture, &player, gets.clone()).await.expect(200, "");
    let refused = transact(&fixture, &player, gets).await.expect(429, "");
    assert_eq!(refused.headers["retry-after"], "5", "44 are overdrawn");
    fixture.node.stop().await;
}
