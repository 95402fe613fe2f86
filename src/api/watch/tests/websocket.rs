//! The WebSocket: the handshake, multiplexing, both encodings, and invalid messages.

use futures::{SinkExt as _, StreamExt as _};
use prost::Message as _;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::{Fixture, move_to, positions, until, within};
use crate::watch::MESSAGE_BYTES_MAX;
use nomad_proto::spatial::{
    PositionBatch, WatchRequest, WatchResponse, event::Kind, watch_request::Request,
};

fn rectangle(max: f64) -> Value {
    json!({"box": {"minX": 0, "minY": 0, "maxX": max, "maxY": max}})
}

#[tokio::test]
async fn one_socket_starts_updates_and_cancels_watches_and_moves() {
    let fixture = Fixture::start().await;
    fixture.put("a", "1,1", "").await;
    fixture.put("b", "4,4", "").await;
    let protocols = [("sec-websocket-protocol", "other, nomad.watch.v1")];
    let mut client = fixture.try_websocket("", &protocols).await.unwrap();
    client.send(json!({"start": {"watch": 1, "area": rectangle(2.0), "versions": true}})).await;
    let enter = client.expect("enter").await;
    assert_eq!((&enter["watch"], &enter["id"]), (&json!(1), &json!("a")));
    client.expect("snapshotEnd").await;

    client.send(positions(0, "a", 1.5)).await;
    let moved = client.expect("move").await;
    assert_eq!(moved["object"]["position"], json!({"x": 1.5, "y": 1.0}));
    assert_eq!(moved["object"]["version"], enter["object"]["version"]);
    client.send(json!({"update": {"watch": 1, "area": rectangle(5.0)}})).await;
    assert_eq!(client.expect("enter").await["id"], "b");

    client.send(json!({"cancel": {"watch": 1}})).await;
    client.send(json!({"start": {"watch": 2, "ids": ["a"], "snapshot": false}})).await;
    assert_eq!(client.expect("snapshotEnd").await["watch"], 2);
    client.send(positions(7, "a", 1.25)).await;
    assert_eq!(client.ack().await, json!({"seq": 7}), "the batch with seq 0 has no ack");
    let object = json!({"position": {"x": 1.25, "y": 1.0}, "positionTime": fixture.position_time("a").await});
    let moved = json!({"kind": "move", "watch": 2, "id": "a", "object": object});
    assert_eq!(client.expect("move").await, moved);
    client.send(positions(0, "nobody", 1.0)).await;
    let refusal = &client.ack().await["refused"][0];
    assert_eq!(
        [&refusal["index"], &refusal["id"], &refusal["code"]],
        [&json!(0), &json!("nobody"), &json!("NOT_FOUND")]
    );

    client.socket.close(None).await.unwrap();
    while let Some(frame) = within(client.socket.next()).await {
        frame.expect("the node completes the closing handshake");
    }
    until(|| fixture.stats().watches == 0).await;
    fixture.stop().await;
}

#[tokio::test]
async fn responses_are_protobuf_after_first_binary_frame() {
    let fixture = Fixture::start().await;
    fixture.put("a", "1,1", "").await;
    let mut client = fixture.websocket("id=a").await;
    assert!(client.expect("put").await.get("watch").is_none(), "the URL starts watch 0");
    let batch = PositionBatch { seq: 3, moves: vec![move_to("a", 2.0)], ..Default::default() };
    let request = WatchRequest { request: Some(Request::Positions(batch)) };
    client.socket.send(Message::binary(request.encode_to_vec())).await.unwrap();
    client.socket.send(Message::binary(&b"\x0a\x09"[..])).await.unwrap();
    let mut all = WatchResponse::default();
    let has = |all: &WatchResponse, kind| all.events.iter().any(|event| event.kind() == kind);
    while !(has(&all, Kind::Move) && has(&all, Kind::Error)) {
        if let Message::Binary(bytes) = client.frame().await {
            all.merge(bytes).unwrap();
        }
    }
    assert_eq!(all.acks.iter().map(|ack| ack.seq).collect::<Vec<_>>(), [3]);
    let error = all.events.iter().find(|event| event.kind() == Kind::Error).unwrap();
    assert!(error.message.contains("protobuf") && !error.ended, "{error:?}");
    fixture.stop().await;
}

#[tokio::test]
async fn invalid_message_is_an_error_event_and_other_watches_go_on() {
    let fixture = Fixture::start().await;
    let mut client = fixture.websocket("").await;
    client.send(json!({"start": {"watch": 1}})).await;
    client.expect("snapshotEnd").await;
    let long = format!(r#"{{"start":{{"watch":2,"{}":1}}}}"#, "x".repeat(9_000));
    let table = [
        ("", 0, "the message is invalid"),
        ("{}", 0, "exactly one"),
        (r#"{"cancel":{},"positions":{}}"#, 0, "exactly one"),
        (r#"{"cancel":{"watch":1}} x"#, 0, "trailing"),
        (r#"{"stop":{}}"#, 0, "`stop`"),
        (r#"{"start":{"watch":1}}"#, 1, "in use"),
        (r#"{"start":{"watch":2,"maxhz":1}}"#, 2, "`maxhz`"),
        (r#"{"start":{"watch":2,"maxHz":"1"}}"#, 2, "start.maxHz"),
        (r#"{"start":{"watch":2,"ids":[]}}"#, 2, "ids is empty"),
        (r#"{"start":{"watch":2,"kinds":["PUT"]}}"#, 2, "\"PUT\""),
        (r#"{"start":{"watch":2,"token":"x"}}"#, 2, "token"),
        (r#"{"start":{"watch":2,"area":{"circle":{"x":1,"radius":1}}}}"#, 2, "`y`"),
        (r#"{"start":{"watch":-1}}"#, 0, "start.watch"),
        (&long, 2, "xxx"),
        (r#"{"update":{"watch":1,"area":{"sphere":{}}}}"#, 1, "update.area"),
        (r#"{"update":{"watch":9,"area":{"circle":{"x":1,"y":1,"radius":1}}}}"#, 9, "9"),
        (r#"{"positions":{"moves":[{"id":"a","x":1}]}}"#, 0, "positions.moves[0]"),
        (
            r#"{"positions":{"moves":[{"id":"a","position":{"x":1,"y":1},"detail":"*"}]}}"#,
            0,
            "moves[0].detail",
        ),
    ];
    for (text, watch, expected) in table {
        client.socket.send(Message::text(text)).await.unwrap();
        let error = client.expect("error").await;
        let message = error["message"].as_str().unwrap();
        assert!(message.contains(expected) && message.len() < 600, "{text}: {message}");
        assert_eq!(error["code"], "INVALID_ARGUMENT", "{text}");
        assert_eq!(error["watch"].as_u64().unwrap_or(0), watch, "{text}");
        assert_eq!(error["ended"] == true, watch != 1, "{text}");
    }
    fixture.put("a", "1,1", "").await;
    assert_eq!(client.expect("put").await["watch"], 1);
    fixture.stop().await;
}

#[tokio::test]
async fn handshake_refuses_foreign_origin_subprotocol_and_selector() {
    let fixture =
        Fixture::with(|config| config.rest.cors.origins = vec!["https://game.example".into()])
            .await;
    let own = format!("http://{}", fixture.rest);
    let table = [
        ("", ("origin", &*own), 101),
        ("", ("origin", "https://game.example"), 101),
        ("", ("origin", "https://other.example"), 403),
        ("", ("origin", "null"), 403),
        ("", ("sec-websocket-protocol", "nomad.watch.v2"), 400),
        ("", ("sec-websocket-version", "8"), 400),
        ("bbox=1", ("origin", &*own), 400),
        ("value=true", ("origin", &*own), 400),
    ];
    for (query, header, expected) in table {
        let status = match fixture.try_websocket(query, &[header]).await {
            Ok(_) => 101,
            Err(Error::Http(response)) => response.status().as_u16(),
            Err(error) => panic!("{header:?}: {error}"),
        };
        assert_eq!(status, expected, "{query} {header:?}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn oversized_message_or_ping_flood_closes_with_reason() {
    let fixture = Fixture::start().await;
    let mut client = fixture.websocket("").await;
    client.socket.send(Message::text(" ".repeat(MESSAGE_BYTES_MAX + 1))).await.unwrap();
    let (code, reason) = client.closed().await;
    assert!(code == 1009 && reason.contains("4194304"), "{code} {reason}");

    let mut client = fixture.websocket("").await;
    for _ in 0..2_100 {
        client.socket.feed(Message::Ping(Default::default())).await.unwrap();
    }
    client.socket.flush().await.unwrap();
    assert_eq!(client.closed().await, (1008, "the client sends too many pings".to_owned()));
    fixture.stop().await;
}
