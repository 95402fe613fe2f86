//! Tests of moves that create their objects.

use serde_json::json;

use super::{Client, time_of};
use crate::test_backend::NOW;

#[tokio::test]
async fn upsert_creates_a_missing_object_and_only_moves_an_existing_one() {
    let client = Client::start().await;
    for (id, header, status) in [
        ("fast", ("nomad-mode", "fast"), 201),
        ("safe", ("nomad-mode", "safe"), 201),
        ("live", ("nomad-mode", "live"), 204),
        ("ttl", ("nomad-ttl", "60"), 201),
    ] {
        let path = format!("/nomad/v1/objects/{id}");
        let upsert = async |body| {
            client.send(&format!("PUT {path}/position?upsert=true"), &[header], body).await
        };
        assert_eq!(upsert(r#"{"x":11,"y":1}"#).await.status, 400, "{id}");
        assert_eq!(client.get(&path).await.status, 404, "{id}");
        let created = upsert(r#"{"x":1,"y":2}"#).await;
        assert_eq!(created.status, status, "{id}: {:?}", created.body);
        assert_eq!(created.header("location"), if status == 201 { &*path } else { "" });
        let position = client.get(&format!("{path}/position")).await.json();
        let version = created.header("nomad-position-version");
        assert_eq!(
            position,
            json!({ "x": 1.0, "y": 2.0, "positionVersion": version, "positionTime": time_of(version) }),
            "{id}"
        );
        let object = client.get(&path).await;
        let expires = if id == "ttl" { (NOW + 60).to_string() } else { String::new() };
        assert_eq!((&object.body[..], object.header("nomad-expires")), (&b""[..], &*expires));

        client.send(&format!("PUT {path}"), &[], "value").await;
        assert_eq!(upsert(r#"{"x":3,"y":4}"#).await.status, 204, "{id}");
        let object = client.get(&path).await;
        assert_eq!((&object.body[..], object.header("nomad-position")), (&b"value"[..], "3,4"));
    }
    client.node.stop().await;
}

#[tokio::test]
async fn bulk_upsert_applies_moves_of_one_object_in_order() {
    for (mode, created) in [("fast", 201), ("safe", 201), ("live", 204)] {
        let client = Client::start().await;
        let moves = r#"[{"id":"a","x":1,"y":1},{"id":"a","x":2,"y":2},{"id":"b","x":-1,"y":0}]"#;
        let call = "POST /nomad/v1/positions?upsert=true";
        let moved = client.send(call, &[("nomad-mode", mode)], moves).await.json();
        let statuses = [0, 1, 2].map(|index| moved["results"][index]["status"].clone());
        assert_eq!(statuses, [created, 204, 400], "{mode}: {moved}");
        assert_eq!(client.get("/nomad/v1/objects/a").await.header("nomad-position"), "2,2");
        assert_eq!(client.get("/nomad/v1/objects/b").await.status, 404);
        client.node.stop().await;
    }
}

#[tokio::test]
async fn upsert_is_part_of_the_request_and_applies_only_to_put() {
    let client = Client::start().await;
    let (path, body) = ("/nomad/v1/objects/a/position", r#"{"x":1,"y":1}"#);
    let key = [("nomad-request-id", "4bf92f3577b34da6a3ce929d0e0e4736")];
    assert_eq!(client.send(&format!("PUT {path}?upsert=false"), &[], body).await.status, 404);
    for _ in 0..2 {
        assert_eq!(client.send(&format!("PUT {path}?upsert=true"), &key, body).await.status, 201);
    }
    assert_eq!(client.send(&format!("PUT {path}"), &key, body).await.status, 422);
    assert_eq!(client.send(&format!("PUT {path}?upsert=1"), &[], body).await.problem().1, "upsert");
    assert_eq!(client.send(&format!("DELETE {path}?upsert=true"), &[], "").await.status, 400);
    assert_eq!(client.get(path).await.status, 200);
    client.node.stop().await;
}
