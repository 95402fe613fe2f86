//! Tests of watches and live moves over sockets, with the real listeners in front of a test node.

mod earth;
mod grpc;
mod holds;
mod limits;
mod pipeline;
mod pipeline_websocket;
mod security;
mod sse;
mod websocket;

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::{net::TcpStream, sync::mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{self, Message, client::IntoClientRequest as _, protocol::CloseFrame},
};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Status, Streaming, transport::Channel};

use crate::{
    server::listener::{Listener, ListenerArgs, ListenerMsg},
    test_backend::TestNode,
};
use nomad_config::Config;
use nomad_core::watch::WatcherStats;
use nomad_proto::{
    models::Position,
    spatial::{
        Event, Move, WatchRequest, WatchResponse, event::Kind,
        spatial_service_client::SpatialServiceClient, watch_request,
    },
};
use nomad_runtime::{Address, RequestContext, supervisor::RootSupervisor, worker};

/// The longest wait for anything that must happen.
const TIMEOUT: Duration = Duration::from_secs(30);
const CLOCK_STEP_MS: u64 = 5;

async fn within<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, work).await.expect("timed out")
}

async fn until(condition: impl Fn() -> bool) {
    within(async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(CLOCK_STEP_MS)).await;
        }
    })
    .await;
}

/// A node with a REST and a storage listener, and a clock that runs.
struct Fixture {
    node: TestNode,
    root: RootSupervisor,
    listener: Address<ListenerMsg>,
    rest: String,
    storage: String,
    _clock: AbortOnDropHandle<()>,
}

impl Fixture {
    async fn start() -> Self {
        Self::with(|_| {}).await
    }

    async fn with(configure: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::default();
        configure(&mut config);
        let node = TestNode::start_with(config).await;
        let backend = &node.backend;
        let mut args = ListenerArgs::default();
        let rest = node.bind(&mut args, crate::rest::edge(backend.clone())).to_string();
        let storage = node.bind(&mut args, crate::grpc::storage_edge(backend.clone())).to_string();
        let system = &backend.service.system;
        let (listener, spec) = worker::<Listener>(system, "listener", "edge", args);
        let root = RootSupervisor::start(system, "edge", vec![spec]).await.unwrap();
        let clock = node.clock.clone();
        let _clock = AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                tokio::time::sleep(Duration::from_millis(CLOCK_STEP_MS)).await;
                clock.advance_ms(CLOCK_STEP_MS);
            }
        }));
        Self { node, root, listener, rest, storage, _clock }
    }

    fn stats(&self) -> WatcherStats {
        self.node.backend.service.watch_stats().0
    }

    /// Sends a request on a new connection.
    async fn send(&self, call: &str, headers: &[(&str, &str)], body: &str) -> Response<Incoming> {
        let io = TokioIo::new(TcpStream::connect(&self.rest).await.unwrap());
        let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.unwrap();
        tokio::spawn(connection);
        let (method, path) = call.split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(path).header("host", &self.rest);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(Bytes::from(body.to_owned()))).unwrap();
        within(sender.send_request(request)).await.unwrap()
    }

    /// Writes an object at a position.
    async fn put(&self, id: &str, position: &str, value: &str) {
        let headers = [("nomad-position", position), ("nomad-mode", "safe")];
        let response = self.send(&format!("PUT /nomad/v1/objects/{id}"), &headers, value).await;
        assert!(response.status().is_success(), "{response:?}");
    }

    async fn position_time(&self, id: &str) -> u64 {
        let object = self.send(&format!("GET /nomad/v1/objects/{id}"), &[], "").await;
        object.headers()["nomad-position-time"].to_str().unwrap().parse().unwrap()
    }

    async fn delete(&self, id: &str) {
        let response = self.send(&format!("DELETE /nomad/v1/objects/{id}"), &[], "").await;
        assert_eq!(response.status(), 204);
    }

    /// Returns the status, field and detail of a watch that is refused.
    async fn refusal(&self, query: &str, headers: &[(&str, &str)]) -> (u16, String, String) {
        let response = self.send(&format!("GET /nomad/v1/watch?{query}"), headers, "").await;
        assert_eq!(response.headers()["content-type"], "application/problem+json", "{query}");
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        let problem: Value = serde_json::from_slice(&body).unwrap();
        let text = |name: &str| problem[name].as_str().unwrap_or_default().to_owned();
        (status, text("field"), text("detail"))
    }

    async fn sse(&self, query: &str, headers: &[(&str, &str)]) -> EventSource {
        let response = self.send(&format!("GET /nomad/v1/watch?{query}"), headers, "").await;
        assert_eq!(response.status(), 200, "{query}");
        EventSource::of(response)
    }

    async fn try_websocket(
        &self,
        query: &str,
        headers: &[(&'static str, &str)],
    ) -> Result<WebSocket, tungstenite::Error> {
        self.try_upgrade(&format!("watch?{query}"), headers).await
    }

    async fn try_upgrade(
        &self,
        target: &str,
        headers: &[(&'static str, &str)],
    ) -> Result<WebSocket, tungstenite::Error> {
        let url = format!("ws://{}/nomad/v1/{target}", self.rest);
        let mut request = url.into_client_request().unwrap();
        for (name, value) in headers {
            request.headers_mut().insert(*name, value.parse().unwrap());
        }
        let stream = TcpStream::connect(&self.rest).await.unwrap();
        let (socket, _) = within(tokio_tungstenite::client_async(request, stream)).await?;
        Ok(WebSocket {
            socket,
            events: VecDeque::new(),
            acks: VecDeque::new(),
            holds: VecDeque::new(),
        })
    }

    async fn websocket(&self, query: &str) -> WebSocket {
        self.try_websocket(query, &[]).await.unwrap()
    }

    async fn client(&self) -> SpatialServiceClient<Channel> {
        SpatialServiceClient::connect(format!("http://{}", self.storage)).await.unwrap()
    }

    async fn grpc(&self) -> GrpcWatch {
        GrpcWatch::open(self.client().await).await.unwrap()
    }

    /// Waits until the listeners have closed all connections.
    async fn drain(&self) {
        let from: Arc<str> = "test".into();
        let drain = |reply| ListenerMsg::Drain { reply };
        within(self.listener.ask(&from, RequestContext::default(), drain)).await.unwrap();
    }

    async fn stop(self) {
        self.root.stop().await;
        self.node.stop().await;
    }
}

/// A client of server-sent events.
struct EventSource {
    body: Incoming,
    text: String,
    last_id: Option<String>,
    retry: Option<u64>,
}

impl EventSource {
    fn of(response: Response<Incoming>) -> Self {
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        Self { body: response.into_body(), text: String::new(), last_id: None, retry: None }
    }

    /// Returns the next event; `None` at the end of the stream.
    async fn next(&mut self) -> Option<Value> {
        loop {
            let Some((line, rest)) = self.text.split_once('\n') else {
                let data = within(self.body.frame()).await?.unwrap().into_data().unwrap();
                self.text.push_str(std::str::from_utf8(&data).unwrap());
                continue;
            };
            let line = line.to_owned();
            self.text = rest.to_owned();
            match line.split_once(": ") {
                Some(("data", data)) => return Some(serde_json::from_str(data).unwrap()),
                Some(("id", id)) => self.last_id = Some(id.to_owned()),
                Some(("retry", ms)) => self.retry = Some(ms.parse().unwrap()),
                _ => assert!(["", ":"].contains(&&*line), "{line}"),
            }
        }
    }

    /// Returns the kinds of the events up to the next bookmark, each with its id.
    async fn until_bookmark(&mut self) -> Vec<String> {
        let mut seen = Vec::new();
        loop {
            let event = self.next().await.unwrap();
            let text = |name: &str| event[name].as_str().unwrap_or_default();
            match text("kind") {
                "bookmark" => return seen,
                kind => seen.push(format!("{kind} {}", text("id")).trim().to_owned()),
            }
        }
    }

    /// Asserts the kind of the next event other than a bookmark, and returns it.
    async fn expect(&mut self, kind: &str) -> Value {
        loop {
            let event = self.next().await.unwrap();
            if event["kind"] != "bookmark" {
                assert_eq!(event["kind"], kind, "{event}");
                return event;
            }
        }
    }
}

/// A WebSocket client that speaks JSON.
struct WebSocket {
    socket: WebSocketStream<TcpStream>,
    events: VecDeque<Value>,
    acks: VecDeque<Value>,
    holds: VecDeque<Value>,
}

impl WebSocket {
    async fn send(&mut self, request: Value) {
        self.socket.send(Message::text(request.to_string())).await.unwrap();
    }

    /// Returns the next frame other than a ping.
    async fn frame(&mut self) -> Message {
        loop {
            match within(self.socket.next()).await.unwrap().unwrap() {
                Message::Ping(_) => {}
                frame => return frame,
            }
        }
    }

    async fn read(&mut self) {
        let frame = self.frame().await;
        assert!(frame.is_text(), "{frame:?}");
        let response: Value = serde_json::from_str(frame.to_text().unwrap()).unwrap();
        let list = |name: &str| response[name].as_array().cloned().unwrap_or_default();
        self.events.extend(list("events").into_iter().filter(|event| event["kind"] != "bookmark"));
        self.acks.extend(list("acks"));
        self.holds.extend(list("holds"));
    }

    /// Asserts the kind of the next event other than a bookmark, and returns it.
    async fn expect(&mut self, kind: &str) -> Value {
        while self.events.is_empty() {
            self.read().await;
        }
        let event = self.events.pop_front().unwrap();
        assert_eq!(event["kind"], kind, "{event}");
        event
    }

    async fn ack(&mut self) -> Value {
        while self.acks.is_empty() {
            self.read().await;
        }
        self.acks.pop_front().unwrap()
    }

    async fn hold_status(&mut self) -> Value {
        while self.holds.is_empty() {
            self.read().await;
        }
        self.holds.pop_front().unwrap()
    }

    /// Reads to the close frame, and returns its code and reason.
    async fn closed(&mut self) -> (u16, String) {
        loop {
            if let Message::Close(frame) = self.frame().await {
                let CloseFrame { code, reason } = frame.unwrap();
                return (code.into(), reason.to_string());
            }
        }
    }
}

fn positions(seq: u64, id: &str, x: f64) -> Value {
    json!({"positions": {"seq": seq, "moves": [{"id": id, "position": {"x": x, "y": 1}}]}})
}

/// A client of the gRPC method `Watch`.
struct GrpcWatch {
    requests: mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
    events: VecDeque<Event>,
}

impl GrpcWatch {
    async fn open(mut client: SpatialServiceClient<Channel>) -> Result<Self, Status> {
        let (requests, receiver) = mpsc::channel(1);
        let responses = within(client.watch(ReceiverStream::new(receiver))).await?.into_inner();
        Ok(Self { requests, responses, events: VecDeque::new() })
    }

    async fn send(&self, request: watch_request::Request) {
        within(self.requests.send(WatchRequest { request: Some(request) })).await.unwrap();
    }

    /// Asserts the kind of the next event other than a bookmark, and returns it.
    async fn expect(&mut self, kind: Kind) -> Event {
        while self.events.is_empty() {
            let events = within(self.responses.message()).await.unwrap().unwrap().events;
            self.events.extend(events.into_iter().filter(|event| event.kind() != Kind::Bookmark));
        }
        let event = self.events.pop_front().unwrap();
        assert_eq!(event.kind(), kind, "{event:?}");
        event
    }

    /// Reads to the error that ends the stream.
    async fn ended(&mut self) -> Status {
        loop {
            match within(self.responses.message()).await {
                Ok(response) => assert!(response.is_some(), "the stream ended without an error"),
                Err(status) => return status,
            }
        }
    }
}

fn move_to(id: &str, x: f64) -> Move {
    Move { id: id.into(), position: Some(Position { x, y: 1.0, z: None }), ..Move::default() }
}
