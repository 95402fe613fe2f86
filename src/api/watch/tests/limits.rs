//! Which limits apply to a session and which do not: admission, timeouts, stalls and the drain.

use std::{net::Ipv4Addr, time::Duration};

use futures::{SinkExt as _, StreamExt as _};
use serde_json::json;
use tokio_tungstenite::tungstenite::Message;
use tonic::Code;

use super::{Fixture, GrpcWatch, WebSocket, move_to, positions, until, within};
use nomad_core::watch::WATCH_VALUE_BYTES_MAX;
use nomad_proto::spatial::{Filter, PositionBatch, Start, event::Kind, watch_request::Request};

/// Starts a gRPC watch on everything, with values.
async fn watch_all(fixture: &Fixture) -> GrpcWatch {
    let watch = fixture.grpc().await;
    let filter = Some(Filter { value: true, ..Filter::default() });
    watch.send(Request::Start(Start { filter, ..Start::default() })).await;
    watch
}

/// Writes large values until `is_done`. `reader` watches them, and receives each one.
async fn write_until(fixture: &Fixture, reader: &mut WebSocket, is_done: impl Fn(usize) -> bool) {
    let value = "x".repeat(WATCH_VALUE_BYTES_MAX);
    let mut written_bytes = 0;
    while !is_done(written_bytes) {
        for number in 0..32 {
            fixture.put(&number.to_string(), "1,1", &value).await;
        }
        for _ in 0..32 {
            reader.expect("put").await;
        }
        written_bytes += 32 * value.len();
        assert!(written_bytes < 256 << 20, "the clients do not stall");
    }
}

#[tokio::test]
async fn watch_outlives_body_and_idle_timeouts_but_empty_stream_does_not() {
    let fixture = Fixture::with(|config| {
        config.limits.body_timeout = Duration::from_millis(300);
        config.limits.idle_timeout = Duration::from_millis(1_000);
    })
    .await;
    let mut sse = fixture.sse("prefix=", &[]).await;
    let mut socket = fixture.websocket("prefix=").await;
    let mut grpc = watch_all(&fixture).await;
    // These are opened later, so both timeouts have passed for the watches when they close.
    let (mut idle_socket, mut idle_grpc) = (fixture.websocket("").await, fixture.grpc().await);
    let (code, reason) = idle_socket.closed().await;
    assert!(code == 1008 && reason.contains("limits.idleTimeout"), "{code} {reason}");
    assert!(idle_grpc.ended().await.message().contains("limits.idleTimeout"));

    fixture.put("a", "1,1", "").await;
    grpc.expect(Kind::SnapshotEnd).await;
    grpc.expect(Kind::Put).await;
    for kind in ["snapshotEnd", "put"] {
        sse.expect(kind).await;
        socket.expect(kind).await;
    }
    grpc.send(Request::Positions(PositionBatch {
        seq: 0,
        moves: vec![move_to("a", 2.0)],
        ..Default::default()
    }))
    .await;
    socket.expect("move").await;
    fixture.stop().await;
}

#[tokio::test]
async fn session_holds_no_request_permit_but_each_batch_needs_one() {
    let fixture = Fixture::with(|config| config.limits.requests = 2).await;
    fixture.put("a", "1,1", "").await;
    let mut socket = fixture.websocket("").await;
    let _others = (fixture.sse("prefix=", &[]).await, watch_all(&fixture).await);
    let admission = &fixture.node.backend.admission;
    until(|| admission.in_flight() == 0).await;

    let client = admission.client(Ipv4Addr::LOCALHOST.into());
    let permits = [client.admit().unwrap(), client.admit().unwrap()];
    socket.send(positions(1, "a", 2.0)).await;
    assert_eq!(socket.ack().await["refused"][0]["code"], "RESOURCE_EXHAUSTED");
    assert_eq!(fixture.refusal("prefix=", &[]).await.0, 429);
    drop(permits);
    socket.send(positions(2, "a", 2.0)).await;
    assert_eq!(socket.ack().await, json!({"seq": 2}));
    fixture.stop().await;
}

#[tokio::test]
async fn total_input_is_unlimited_but_one_message_counts_as_request_bytes() {
    let fixture = Fixture::with(|config| {
        config.node.storage.max_object_bytes = 1_024;
        config.limits.request_bytes = 256 << 10;
    })
    .await;
    let (mut socket, mut grpc) = (fixture.websocket("").await, fixture.grpc().await);
    let padded = |len| format!(r#"{{"positions":{{"seq":1}}}}{}"#, " ".repeat(len));
    let unknown = |len| Request::Start(Start { token: "x".repeat(len), ..Start::default() });
    for _ in 0..10 {
        socket.socket.send(Message::text(padded(64 << 10))).await.unwrap();
        socket.ack().await;
        grpc.send(unknown(64 << 10)).await;
        grpc.expect(Kind::Error).await;
    }
    socket.socket.send(Message::text(padded(512 << 10))).await.unwrap();
    let (code, reason) = socket.closed().await;
    assert!(code == 1013 && reason.contains("limits.requestBytes"), "{code} {reason}");
    grpc.send(unknown(512 << 10)).await;
    assert_eq!(grpc.ended().await.code(), Code::ResourceExhausted);
    fixture.stop().await;
}

#[tokio::test]
async fn watches_streams_and_websockets_are_limited_in_number() {
    let fixture = Fixture::with(|config| {
        (config.limits.watches, config.limits.connection_watches) = (2, 1);
        config.limits.connections = 4;
    })
    .await;
    let mut socket = fixture.websocket("prefix=").await;
    socket.expect("snapshotEnd").await;
    assert_eq!(fixture.node.backend.connection_slots.taken(), 1);
    socket.send(json!({"start": {"watch": 1}})).await;
    let error = socket.expect("error").await;
    assert!(error["message"].as_str().unwrap().contains("limits.connectionWatches"), "{error}");
    let _second = fixture.sse("prefix=", &[]).await;
    let (status, _, detail) = fixture.refusal("prefix=", &[]).await;
    assert!(status == 429 && detail.contains("limits.watches"), "{status} {detail}");

    until(|| fixture.node.backend.connection_slots.taken() == 2).await;
    let client = fixture.client().await;
    let open = async || GrpcWatch::open(client.clone()).await;
    let _streams = [open().await.unwrap(), open().await.unwrap()];
    let status = open().await.err().unwrap();
    assert!(status.message().contains("4 streams"), "{status}");
    drop(socket);
    until(|| fixture.node.backend.connection_slots.taken() == 2).await;
    open().await.unwrap();
    fixture.stop().await;
}

#[tokio::test]
async fn stalled_clients_get_the_reason_while_another_goes_on() {
    let fixture = Fixture::with(|config| config.limits.watch_stall = Duration::from_secs(1)).await;
    fixture.put("mover", "1,1", "").await;
    let mut sse = fixture.sse("prefix=&value=true", &[]).await;
    let mut socket = fixture.websocket("prefix=&value=true").await;
    let mut grpc = watch_all(&fixture).await;
    let mut reader = fixture.websocket("prefix=&snapshot=false&kinds=put").await;
    reader.expect("snapshotEnd").await;
    write_until(&fixture, &mut reader, |_| fixture.stats().stalls == 3).await;
    until(|| fixture.stats().watches == 1).await;

    let (code, reason) = socket.closed().await;
    assert!(code == 1013 && reason.contains("limits.watchStall"), "{code} {reason}");
    assert!(grpc.ended().await.message().contains("limits.watchStall"));
    let mut last = json!(null);
    while let Some(event) = sse.next().await {
        last = event;
    }
    assert!(last["message"].as_str().unwrap().contains("limits.watchStall"), "{last}");
    fixture.stop().await;
}

#[tokio::test]
async fn client_that_does_not_read_can_move_and_does_not_block_drain() {
    let fixture = Fixture::start().await;
    fixture.put("mover", "1,1", "").await;
    let _sse = fixture.sse("prefix=&value=true", &[]).await;
    let mut socket = fixture.websocket("prefix=&value=true").await;
    let grpc = watch_all(&fixture).await;
    let mut reader = fixture.websocket("prefix=&snapshot=false").await;
    reader.expect("snapshotEnd").await;
    // More than the buffers of the sockets and the HTTP/2 window hold.
    write_until(&fixture, &mut reader, |written_bytes| written_bytes > 4 << 20).await;

    socket.send(positions(1, "mover", 2.0)).await;
    assert_eq!(reader.expect("move").await["object"]["position"]["x"], 2.0);
    let moves = vec![move_to("mover", 3.0)];
    grpc.send(Request::Positions(PositionBatch { seq: 1, moves, ..Default::default() })).await;
    assert_eq!(reader.expect("move").await["object"]["position"]["x"], 3.0);
    fixture.drain().await;
    assert_eq!(fixture.stats().stalls, 0, "the drain did not wait for the stall limit");
    fixture.stop().await;
}

#[tokio::test]
async fn drain_ends_each_kind_of_session_with_reason() {
    let fixture = Fixture::start().await;
    let mut sse = fixture.sse("prefix=", &[]).await;
    sse.expect("snapshotEnd").await;
    let (mut socket, mut grpc) = (fixture.websocket("").await, fixture.grpc().await);
    let clients = async move {
        assert_eq!(sse.expect("error").await["code"], "UNAVAILABLE");
        assert_eq!(sse.next().await, None);
        let (code, reason) = socket.closed().await;
        assert!(code == 1001 && reason.contains("resume"), "{code} {reason}");
        let status = grpc.ended().await;
        assert!(status.code() == Code::Unavailable && status.message().contains("resume"));
    };
    tokio::join!(clients, fixture.drain());
    assert_eq!(fixture.node.backend.connection_slots.taken(), 0);
    fixture.stop().await;
}

#[tokio::test]
async fn websocket_without_pongs_is_closed_and_one_with_pongs_is_not() {
    let fixture = Fixture::with(|config| {
        config.limits.watch_stall = Duration::from_millis(500);
        config.limits.body_timeout = Duration::from_millis(500);
    })
    .await;
    let mut alive = fixture.websocket("prefix=").await;
    let _silent = fixture.websocket("prefix=").await;
    until(|| fixture.stats().watches == 2).await;
    // The library sends a pong when it reads a ping.
    let mut pings = 0;
    while pings < 6 || fixture.stats().watches == 2 {
        pings += u32::from(within(alive.socket.next()).await.unwrap().unwrap().is_ping());
        assert!(pings < 100, "the silent client is still connected");
    }
    fixture.put("a", "1,1", "").await;
    alive.expect("put").await;
    fixture.stop().await;
}
