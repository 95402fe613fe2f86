//! The three transports of a watch against a real process: its metrics, and its stop.

use futures::{SinkExt as _, StreamExt as _};
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Incoming;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use nomad_proto::spatial::event::Kind;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::{WebSocketStream, tungstenite::Message};
use tonic::Code;

use crate::support::{
    RESPONSE_TIMEOUT, assert_mentions, eventually,
    node::Node,
    objects::resource_path,
    watch::{self, Mover, on_prefix},
    within,
};

async fn create(node: &Node, id: &str) {
    let http = node.http();
    http.call("PUT", &resource_path(id)).header("nomad-position", "1,1").send().await.expect(201);
}

/// Opens a watch as server-sent events, over HTTP/2 or HTTP/1.1.
async fn sse(node: &Node, query: &str, is_http2: bool) -> Incoming {
    let client = Client::builder(TokioExecutor::new()).http2_only(is_http2).build_http();
    let client: Client<_, Empty<bytes::Bytes>> = client;
    let url = format!("http://{}/nomad/v1/watch?{query}", node.rest);
    let response = client.get(url.parse().unwrap()).await.unwrap();
    assert_eq!(response.status(), 200);
    response.into_body()
}

async fn websocket(node: &Node, query: &str) -> WebSocketStream<TcpStream> {
    let url = format!("ws://{}/nomad/v1/watch?{query}", node.rest);
    let stream = TcpStream::connect(&node.rest).await.unwrap();
    tokio_tungstenite::client_async(url, stream).await.unwrap().0
}

/// Returns the events of a frame.
fn events(frame: &Message) -> Vec<Value> {
    let Message::Text(text) = frame else { return Vec::new() };
    let response: Value = serde_json::from_str(text).unwrap();
    response["events"].as_array().cloned().unwrap_or_default()
}

/// Reads up to the frame that has an event of this kind, and returns that event.
async fn wait_for(socket: &mut WebSocketStream<TcpStream>, kind: &str) -> Value {
    let read = async {
        loop {
            let events = events(&socket.next().await.unwrap().unwrap());
            if let Some(event) = events.into_iter().find(|event| event["kind"] == kind) {
                return event;
            }
        }
    };
    within(kind, RESPONSE_TIMEOUT, read).await
}

#[tokio::test]
async fn metrics_and_status_count_watches_and_live_moves() {
    let node = Node::start();
    let http = node.http();
    for id in ["a", "b", "c"] {
        create(&node, id).await;
    }
    let mut socket = websocket(&node, "id=a&id=b").await;
    wait_for(&mut socket, "snapshotEnd").await;
    socket.send(Message::text(r#"{"start":{"watch":1,"ids":["b","c"]}}"#)).await.unwrap();
    wait_for(&mut socket, "snapshotEnd").await;
    let expect = async |expected: &[(&str, u64)]| {
        for (name, value) in expected {
            let is_right = async || (http.metric(name).await == *value).then_some(());
            eventually(&format!("{name} is {value}"), RESPONSE_TIMEOUT, is_right).await;
        }
    };
    expect(&[("nomad_watch_active", 2), ("nomad_watch_connections", 1)]).await;
    expect(&[("nomad_watch_objects", 3), ("nomad_watch_sources", 1)]).await;
    let status = node.status().await;
    let counts =
        json!({"active": 2, "degraded": 0, "connections": 1, "objects": 3, "liveObjects": 0});
    assert_eq!(status["watches"], counts);

    let mut mover = Mover::connect(&node.storage).await.unwrap();
    for x in [2.0, 3.0, 4.0] {
        mover.move_to("a", (x, 1.0)).await;
        wait_for(&mut socket, "move").await;
    }
    expect(&[("nomad_live_moves_total", 3)]).await;
    // Four puts and three moves, besides the events about no object.
    assert!(http.metric("nomad_watch_events_total").await >= 7);
    let is_persisted = async || (http.metric("nomad_live_persists_total").await > 0).then_some(());
    eventually("a persisted position", RESPONSE_TIMEOUT, is_persisted).await;

    // A watch around an object always resumes with a gap.
    let mut around = websocket(&node, "around=a&radius=1").await;
    let bookmark = wait_for(&mut around, "bookmark").await;
    let query = format!("around=a&radius=1&token={}", bookmark["token"].as_str().unwrap());
    wait_for(&mut websocket(&node, &query).await, "gap").await;
    expect(&[("nomad_watch_gaps_total", 1)]).await;
    drop((socket, mover, around));
    expect(&[("nomad_watch_active", 0), ("nomad_watch_connections", 0)]).await;
}

#[tokio::test]
async fn stopping_node_sends_bookmark_and_reason_on_each_transport() {
    // Longer than the test waits for the exit, so a stop that waits for the streams fails it.
    let mut node = Node::builder().env("LIMITS_DRAIN", "60s").start();
    create(&node, "a").await;
    let bodies = [sse(&node, "prefix=", false).await, sse(&node, "prefix=", true).await];
    let mut grpc = watch::open(&node.storage, &on_prefix(""), None).await.unwrap();
    grpc.message().await.unwrap();
    let mut socket = websocket(&node, "prefix=").await;
    wait_for(&mut socket, "bookmark").await;
    // Neither of these reads or closes.
    let _idle = (websocket(&node, "").await, Mover::connect(&node.storage).await.unwrap());
    create(&node, "b").await;
    wait_for(&mut socket, "put").await;

    let clients = async move {
        let mut last = Value::Null;
        let close = loop {
            match socket.next().await.unwrap().unwrap() {
                Message::Close(close) => break close.unwrap(),
                frame => last = events(&frame).pop().unwrap_or(last),
            }
        };
        assert_eq!((&last["kind"], u16::from(close.code)), (&json!("bookmark"), 1001));
        assert_mentions(&close.reason, "stopping");
        for body in bodies {
            let text = body.collect().await.unwrap().to_bytes();
            let lines = std::str::from_utf8(&text).unwrap().lines();
            let data: Vec<_> = lines.filter_map(|line| line.strip_prefix("data: ")).collect();
            let [.., bookmark, error] = data[..] else { panic!("{data:?}") };
            assert_mentions(bookmark, r#""kind":"bookmark""#);
            assert_mentions(error, "stopping");
        }
        let mut last = None;
        let status = loop {
            match grpc.message().await {
                Ok(response) => last = response.unwrap().events.pop(),
                Err(status) => break status,
            }
        };
        assert_eq!((last.unwrap().kind(), status.code()), (Kind::Bookmark, Code::Unavailable));
        assert_mentions(status.message(), "stopping");
    };
    tokio::join!(node.stop(), within("the ends of the streams", RESPONSE_TIMEOUT, clients));
}
