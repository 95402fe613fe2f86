//! `Nomad-Mode: live` on the position routes, and its refusal elsewhere.

use serde_json::json;

use super::{Client, time_of};

const LIVE: (&str, &str) = ("nomad-mode", "live");
const MOVE: &str = "PUT /nomad/v1/objects/a/position";
const MOVE_MANY: &str = "POST /nomad/v1/positions";

async fn start() -> Client {
    let client = Client::start().await;
    let created = client.send("PUT /nomad/v1/objects/a", &[("nomad-position", "1,1")], "").await;
    assert_eq!(created.status, 201);
    client
}

#[tokio::test]
async fn live_moves_are_acknowledged_from_memory_one_by_one() {
    let client = start().await;
    let moved = client.send(MOVE, &[LIVE], r#"{"x":2,"y":3}"#).await;
    assert_eq!((moved.status, moved.header("nomad-durability")), (204, "memory"));
    let position = client.get("/nomad/v1/objects/a/position").await.json();
    let version = moved.header("nomad-position-version");
    assert_eq!(
        position,
        json!({"x": 2.0, "y": 3.0, "positionVersion": version, "positionTime": time_of(version), "positionLive": true})
    );
    let unknown =
        client.send("PUT /nomad/v1/objects/b/position", &[LIVE], r#"{"x":2,"y":3}"#).await;
    assert_eq!(unknown.problem().0, 404);

    let moves = json!([
        {"id": "a", "x": 1},
        {"id": "b", "x": 1, "y": 1},
        {"id": "a", "x": 4, "y": 4, "speed": 1},
        {"id": "a", "x": 11, "y": 1},
    ]);
    let response = client.send(MOVE_MANY, &[LIVE], moves.to_string()).await;
    assert_eq!((response.status, response.header("nomad-durability")), (200, "memory"));
    let results = response.json()["results"].as_array().unwrap().clone();
    assert_eq!(Vec::from_iter(results.iter().map(|it| it["status"].clone())), [400, 404, 204, 400]);
    assert_eq!(results[2]["durability"], "memory");
    assert!(results[2]["warnings"][0].as_str().unwrap().contains("speed"));
    assert!(results[2]["positionVersion"].as_str().unwrap() > version);
    client.node.stop().await;
}

#[tokio::test]
async fn mode_live_elsewhere_is_refused_and_says_where_it_applies() {
    let client = start().await;
    let table: [(&str, &[_], &str); 6] = [
        ("PUT /nomad/v1/objects/a", &[LIVE], "new"),
        ("GET /nomad/v1/objects/a/position", &[LIVE], ""),
        ("DELETE /nomad/v1/objects/a/position", &[LIVE], ""),
        ("POST /nomad/v1/batch", &[LIVE], r#"{"operations":[{"delete":{"id":"a"}}]}"#),
        (MOVE, &[LIVE, ("nomad-ttl", "5")], r#"{"x":2,"y":3}"#),
        (MOVE_MANY, &[LIVE, ("nomad-expires", "0")], r#"[{"id":"a","x":2,"y":3}]"#),
    ];
    for (call, headers, body) in table {
        client.send(call, headers, body).await.assert_problem(
            400,
            "mode",
            "POST /nomad/v1/positions",
        );
    }
    let twice = client.send(MOVE, &[LIVE, ("nomad-mode", "safe")], r#"{"x":2,"y":3}"#).await;
    assert_eq!(twice.problem().0, 400);
    let object = client.get("/nomad/v1/objects/a").await;
    assert_eq!((object.header("nomad-position"), object.body.len()), ("1,1", 0));
    client.node.stop().await;
}
