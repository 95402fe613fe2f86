//! The pipeline on a WebSocket.

use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Error;

use super::{Fixture, WebSocket, security::Secure};
use crate::access::{lease::STREAMS_MAX, tests::HOUR};

const KEY: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

fn message(operations: impl IntoIterator<Item = Value>) -> Value {
    let tagged =
        operations.into_iter().zip(0..).map(|(it, tag)| json!({"tag": tag, "operation": it}));
    json!({"operations": tagged.collect::<Value>()})
}

fn increment() -> Value {
    json!({"increment": {"id": "n"}})
}

/// Reads `count` results, or to the message `end`. Returns them by tag, and that message.
async fn read(socket: &mut WebSocket, count: usize) -> (Vec<Value>, Value) {
    let (mut results, mut end) = (Vec::new(), Value::Null);
    while results.len() < count && end.is_null() {
        let response: Value = socket.frame().await.to_text().unwrap().parse().unwrap();
        results.extend(response["results"].as_array().cloned().unwrap_or_default());
        end = response["end"].clone();
    }
    results.sort_by_key(|it| it["tag"].as_u64());
    (results.iter().map(|it| it["result"].clone()).collect(), end)
}

async fn refusal(fixture: &Fixture, headers: &[(&'static str, &str)]) -> u16 {
    match fixture.try_upgrade("pipeline", headers).await {
        Err(Error::Http(response)) => response.status().as_u16(),
        _ => panic!("the handshake was not refused"),
    }
}

#[tokio::test]
async fn bad_operation_fails_alone_and_bad_message_ends_the_stream() {
    let fixture = Fixture::start().await;
    let mut socket = fixture.try_upgrade("pipeline", &[]).await.unwrap();
    let put = json!({"put": {"id": "a", "value": "eA==", "colour": 1}});
    socket.send(message([put, json!({"fetch": {}}), json!({"get": {"id": "a"}})])).await;
    socket.send(message(vec![increment(); 1_001])).await;
    let (results, end) = read(&mut socket, usize::MAX).await;
    assert_eq!(results.iter().map(|it| it["status"].clone()).collect::<Vec<_>>(), [201, 400, 200]);
    assert!(results[0]["warnings"].to_string().contains("colour"));
    assert_eq!(results[2]["object"]["value"], "eA==");
    assert!(end["detail"].to_string().contains("more than 1000 operations"), "{end}");
    assert_eq!(socket.closed().await.0, 1008);
    assert_eq!(fixture.send("GET /nomad/v1/objects/n", &[], "").await.status(), 404);
    assert_eq!(fixture.send("GET /nomad/v1/pipeline", &[], "").await.status(), 400);
    assert_eq!(refusal(&fixture, &[("origin", "https://other.example")]).await, 403);
    fixture.stop().await;
}

#[tokio::test]
async fn retry_as_a_batch_applies_once() {
    let fixture = Fixture::start().await;
    let mut socket = fixture.try_upgrade("pipeline", &[]).await.unwrap();
    socket
        .send(json!({"operations": [{"tag": 7, "operation": increment(), "requestId": KEY}]}))
        .await;
    let first = read(&mut socket, 1).await.0.remove(0);
    let headers = [("content-type", "application/x-ndjson"), ("nomad-request-id", KEY)];
    let retry = fixture.send("POST /nomad/v1/batch", &headers, &increment().to_string()).await;
    let retry: Value = serde_json::from_slice(&retry.collect().await.unwrap().to_bytes()).unwrap();
    assert_eq!((&retry["number"], &retry["version"]), (&json!(1), &first["version"]));
    fixture.stop().await;
}

#[tokio::test]
async fn draining_node_responds_to_every_operation_that_it_has_read() {
    let fixture = Fixture::start().await;
    let mut socket = fixture.try_upgrade("pipeline", &[]).await.unwrap();
    socket.send(message(vec![increment(); 1_000])).await;
    let (mut results, _) = read(&mut socket, 1).await;
    let rest = async move { read(&mut socket, usize::MAX).await };
    let ((rest, end), ()) = tokio::join!(rest, fixture.drain());
    results.extend(rest);
    assert_eq!((results.len(), &end["code"]), (1_000, &json!("UNAVAILABLE")));
    assert!(results.iter().zip(1..).all(|(it, n)| it["number"] == n || it["status"] == 503));
    fixture.stop().await;
}

#[tokio::test]
async fn pipelines_have_their_own_limit_and_end_with_their_token() {
    let secure = Secure::start().await;
    let fixture = &secure.fixture;
    let protocols = format!("nomad, bearer.{}", secure.token("1", "read:*", HOUR));
    let (headers, mut sockets) = ([("sec-websocket-protocol", &*protocols)], Vec::new());
    for _ in 0..STREAMS_MAX {
        sockets.push(fixture.try_upgrade("pipeline", &headers).await.unwrap());
    }
    assert_eq!((refusal(fixture, &[]).await, refusal(fixture, &headers).await), (401, 429));
    assert!(fixture.try_websocket("id=a", &headers).await.is_ok());
    sockets[0].send(message([increment()])).await;
    assert_eq!(read(&mut sockets[0], 1).await.0[0]["status"], 403);
    secure.revoke("1").await;
    assert_eq!(read(&mut sockets[0], 1).await.1["code"], "UNAUTHENTICATED");
    secure.fixture.stop().await;
}

#[tokio::test]
async fn moves_and_queries_run_on_the_pipeline() {
    let fixture = Fixture::start().await;
    let mut socket = fixture.try_upgrade("pipeline", &[]).await.unwrap();
    let moves = [
        (json!({"id": "a", "x": 0.5, "y": 0.5}), 404),
        (json!({"id": "a", "x": 0.5, "y": 0.5, "upsert": true}), 201),
        (json!({"id": "a", "x": 0.25, "y": 0.5, "z": 3}), 204),
        (json!({"id": "b", "lon": 0.75, "lat": 0.5, "upsert": true}), 201),
        (json!({"id": "b", "x": 0.5}), 400),
        (json!({"id": "b", "x": 0.5, "y": 0.5, "upsrt": true}), 400),
    ];
    socket.send(message(moves.iter().map(|(it, _)| json!({"move": it})))).await;
    let (results, _) = read(&mut socket, moves.len()).await;
    assert_eq!(Vec::from_iter(results.iter().map(|it| it["status"].clone())), moves.map(|it| it.1));
    let area = json!({"circle": {"x": 0.75, "y": 0.5, "radius": 0.1}});
    for (query, status, ids) in [
        (json!({"nearby": {"x": 0.7, "y": 0.5, "limit": 5}}), 200, &["b", "a"][..]),
        (json!({"nearby": {"around": "b", "filter": {"minZ": 1}}}), 200, &["a"]),
        (json!({"within": {"area": area}}), 200, &["b"]),
        (json!({"within": {"area": area, "radius": 1}}), 400, &[]),
        (json!({"nearby": {"x": 0.7, "y": 0.5, "limit": 0}}), 400, &[]),
        (json!({"nearby": {"around": "c"}}), 404, &[]),
    ] {
        socket.send(message([query.clone()])).await;
        let response: Value = socket.frame().await.to_text().unwrap().parse().unwrap();
        let result = &response["results"][0];
        assert_eq!(result["result"]["status"], status, "{query}: {result}");
        let items = result["page"]["items"].as_array().into_iter().flatten();
        assert_eq!(Vec::from_iter(items.map(|it| it["id"].as_str().unwrap())), ids, "{query}");
    }
    fixture.stop().await;
}
