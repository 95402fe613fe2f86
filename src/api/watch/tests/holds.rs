//! Holds, and a player's token with the grants `hold` and `reach`.

use futures::SinkExt as _;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

use super::{Fixture, WebSocket, security::Secure, within};
use crate::access::tests::HOUR;
use nomad_ports::Clock as _;
use nomad_proto::spatial::{Hold, watch_request::Request};

impl Fixture {
    /// Returns the seconds until an object expires; `None` if it has no expiry.
    async fn remaining_secs(&self, id: &str) -> Option<u64> {
        let object = self.send(&format!("GET /nomad/v1/objects/{id}"), &[], "").await;
        assert_eq!(object.status(), 200);
        let at: u64 = object.headers().get("nomad-expires")?.to_str().unwrap().parse().unwrap();
        Some(at - self.node.clock.wall().secs().0)
    }

    async fn holding(&self, hold: Value) -> WebSocket {
        let mut client = self.websocket("").await;
        client.send(json!({ "hold": hold })).await;
        assert_eq!(client.hold_status().await, json!({ "id": hold["id"] }));
        client
    }
}

/// Waits for the expiry of a watch's object, and skips the new versions before it.
async fn await_expiry(watch: &mut WebSocket) {
    while watch.events.drain(..).all(|event| event["kind"] != "expire") {
        watch.read().await;
    }
}

#[tokio::test]
async fn object_outlasts_a_put_and_expires_after_its_stream() {
    let fixture = Fixture::start().await;
    fixture.put("ada", "1,1", "").await;
    let client = fixture.holding(json!({ "id": "ada", "graceMs": 200 })).await;
    fixture.put("ada", "2,2", "new").await;
    assert!(matches!(fixture.remaining_secs("ada").await, Some(20..=31)));
    let mut watch = fixture.websocket("id=ada").await;
    watch.expect("put").await;
    let before = fixture.node.clock.wall();
    drop(client);
    await_expiry(&mut watch).await;
    assert!((200..10_000).contains(&(fixture.node.clock.wall().0 - before.0)));
    fixture.stop().await;
}

#[tokio::test]
async fn earlier_hold_neither_ends_nor_replaces_a_later_one() {
    let fixture = Fixture::start().await;
    fixture.put("ada", "1,1", "").await;
    let mut old = fixture.holding(json!({ "id": "ada", "number": 7 })).await;
    let mut new = fixture.holding(json!({ "id": "ada", "number": 9 })).await;
    let released = json!({ "id": "ada", "released": true });
    old.send(json!({ "release": "ada" })).await;
    assert_eq!(old.hold_status().await, released);
    old.send(json!({ "hold": { "id": "ada", "number": 8 } })).await;
    assert_eq!(old.hold_status().await["code"], "FAILED_PRECONDITION");
    assert!(matches!(fixture.remaining_secs("ada").await, Some(20..=31)));

    new.send(json!({ "release": "ada" })).await;
    assert_eq!(new.hold_status().await, released);
    assert_eq!(fixture.send("GET /nomad/v1/objects/ada", &[], "").await.status(), 404);
    fixture.stop().await;
}

#[tokio::test]
async fn invalid_hold_is_refused_and_changes_nothing() {
    let fixture = Fixture::start().await;
    fixture.put("ada", "1,1", "").await;
    let mut client = fixture.websocket("").await;
    for (request, code) in [
        (json!({ "hold": { "id": "nobody" } }), "NOT_FOUND"),
        (json!({ "hold": { "id": "" } }), "INVALID_ARGUMENT"),
        (json!({ "hold": { "id": "ada", "graceMs": 300_001 } }), "INVALID_ARGUMENT"),
        (json!({ "release": "ada" }), "FAILED_PRECONDITION"),
    ] {
        // As Godot 3 sends it.
        client.socket.send(Message::binary(request.to_string())).await.unwrap();
        assert_eq!(client.hold_status().await["code"], code, "{request}");
    }
    assert_eq!(fixture.remaining_secs("ada").await, None);
    fixture.stop().await;
}

#[tokio::test]
async fn grpc_hold_keeps_a_long_grace_ahead_and_ends_with_its_stream() {
    let fixture = Fixture::start().await;
    fixture.put("ada", "1,1", "").await;
    let mut client = fixture.grpc().await;
    for (number, grace_ms) in [(1, 60_000), (2, 0)] {
        client
            .send(Request::Hold(Hold { id: "ada".into(), grace_ms: Some(grace_ms), number }))
            .await;
        let response = within(client.responses.message()).await.unwrap().unwrap();
        assert_eq!((&*response.holds[0].id, &*response.holds[0].code), ("ada", ""));
        assert!(matches!(fixture.remaining_secs("ada").await, Some(60..=71)));
    }
    let mut watch = fixture.websocket("id=ada").await;
    watch.expect("put").await;
    drop(client);
    await_expiry(&mut watch).await;
    fixture.stop().await;
}

#[tokio::test]
async fn player_holds_only_itself_and_changes_only_what_it_reaches() {
    let secure = Secure::start().await;
    secure.put("item:near", "2,1", "").await;
    secure.put("item:far", "9,9", "").await;
    secure.put("item:cart", "9,9", "").await;
    let grants = "read:* write,move,hold:player:{sub} write,delete,hold:item:* move:item:cart write:score:{sub} speed:1 reach:2:item:*@player:{sub}";
    let token = secure.token("1", grants, HOUR);
    let mut client = secure.websocket(&token, "").await;
    for (id, code) in [
        ("player:1", None),
        ("player:10", Some("PERMISSION_DENIED")),
        ("item:near", Some("PERMISSION_DENIED")),
    ] {
        client.send(json!({ "hold": { "id": id } })).await;
        assert_eq!(client.hold_status().await["code"].as_str(), code, "{id}");
    }
    let bearer = format!("Bearer {token}");
    let (take_far, teleport) = (
        r#"{"operations":[{"delete":{"id":"item:far"}}]}"#,
        r#"{"operations":[{"move":{"id":"player:1","x":9,"y":9}}]}"#,
    );
    for (call, header, body, status) in [
        ("DELETE objects/item:far", ("nomad-mode", "safe"), "", 412),
        ("DELETE objects/item:far", ("nomad-mode", "fast"), "", 412),
        ("POST transaction", ("nomad-mode", "safe"), take_far, 412),
        ("POST batch", ("nomad-mode", "fast"), take_far, 200),
        ("PUT objects/item:far", ("nomad-position", "1,1"), "", 412),
        ("PUT objects/item:near", ("nomad-position", "9,9"), "", 412),
        ("PUT objects/item:new", ("nomad-mode", "fast"), "", 412),
        ("POST objects/item:new/increment", ("nomad-mode", "safe"), "", 412),
        ("PUT objects/item:cart/position", ("nomad-mode", "live"), r#"{"x":8.9,"y":9}"#, 403),
        ("PUT objects/player:1", ("nomad-position", "2,1"), "", 403),
        ("POST transaction", ("nomad-mode", "safe"), teleport, 403),
        (
            "PUT backup/objects/item:new",
            ("content-type", "application/json"),
            r#"{"value":"aGk=","position":"9,9"}"#,
            403,
        ),
        ("GET objects/item:far", ("nomad-mode", "safe"), "", 200),
        ("PUT objects/item:new", ("nomad-position", "1,2"), "", 201),
        ("DELETE objects/item:near", ("nomad-mode", "safe"), "", 204),
        ("PUT objects/score:1", ("nomad-mode", "safe"), "1", 201),
    ] {
        let call = call.replace(' ', " /nomad/v1/");
        let response =
            secure.fixture.send(&call, &[("authorization", &bearer), header], body).await;
        assert_eq!(response.status(), status, "{call} with {header:?}");
    }
    secure.fixture.stop().await;
}
