//! Streams on a node with security: their grants, their limits, and the end of their credentials.

use std::time::Duration;

use futures::StreamExt as _;
use serde_json::json;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::tungstenite::Error;
use tonic::Code;

use super::{Fixture, GrpcWatch, WebSocket, move_to, positions, until, within};
use crate::access::{
    lease::{STREAMS_MAX, WATCHES_MAX},
    tests::{HOUR, token_at},
};
use nomad_core::watch::WATCH_VALUE_BYTES_MAX;
use nomad_proto::spatial::{Filter, PositionBatch, Start, event::Kind, watch_request::Request};
use nomad_security::NetworkKey;

const PLAYER: &str = "read,move:player:{sub} read:item:*";
const MINUTE: Duration = Duration::from_secs(60);

/// A node behind a proxy that ends TLS.
pub(super) struct Secure {
    pub fixture: Fixture,
    key: NetworkKey,
}

impl Secure {
    pub async fn start() -> Self {
        let key = NetworkKey::generate("test").unwrap();
        let fixture = Fixture::with(|config| {
            config.security.network_key = Some(key.to_pem().into());
            config.security.clients.tls = false;
        });
        let secure = Self { fixture: fixture.await, key };
        secure.put("player:1", "1,1", "").await;
        secure.put("player:10", "1,1", "").await;
        secure
    }

    pub fn token(&self, subject: &str, grants: &str, lifetime: Duration) -> String {
        token_at(&self.fixture.node, &self.key, (subject, grants), lifetime)
    }

    async fn as_admin(&self, call: &str, header: (&str, &str), body: &str) {
        let admin = format!("Bearer {}", self.token("root", "admin", HOUR));
        let response = self.fixture.send(call, &[("authorization", &admin), header], body).await;
        assert!(response.status().is_success(), "{response:?}");
    }

    pub async fn put(&self, id: &str, position: &str, value: &str) {
        self.as_admin(&format!("PUT /nomad/v1/objects/{id}"), ("nomad-position", position), value)
            .await;
    }

    pub async fn revoke(&self, subject: &str) {
        let (json, body) = (("content-type", "application/json"), json!({"subject": subject}));
        self.as_admin("POST /nomad/v1/revocations", json, &body.to_string()).await;
    }

    async fn try_websocket(&self, token: &str, query: &str) -> Result<WebSocket, Error> {
        let protocols = format!("nomad.watch.v1, bearer.{token}");
        self.fixture.try_websocket(query, &[("sec-websocket-protocol", &protocols)]).await
    }

    pub async fn websocket(&self, token: &str, query: &str) -> WebSocket {
        self.try_websocket(token, query).await.unwrap()
    }

    async fn sse(&self, token: &str, query: &str) -> super::EventSource {
        self.fixture.sse(query, &[("cookie", &format!("theme=dark; nomad_token={token}"))]).await
    }

    /// Starts a gRPC watch on everything, with values.
    async fn grpc(&self, token: &str) -> GrpcWatch {
        let (requests, request) = streaming(token);
        let responses = within(self.fixture.client().await.watch(request)).await.unwrap();
        let watch = GrpcWatch { requests, responses: responses.into_inner(), events: [].into() };
        let filter = Some(Filter { value: true, ..Filter::default() });
        watch.send(Request::Start(Start { filter, ..Start::default() })).await;
        watch
    }
}

pub(super) fn streaming<M>(token: &str) -> (mpsc::Sender<M>, tonic::Request<ReceiverStream<M>>) {
    let (sender, receiver) = mpsc::channel(1);
    let mut request = tonic::Request::new(ReceiverStream::new(receiver));
    request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    (sender, request)
}

#[track_caller]
fn refusal(opened: Result<WebSocket, Error>) -> (u16, String) {
    let Err(Error::Http(response)) = opened else { panic!("the handshake is not refused") };
    (
        response.status().as_u16(),
        String::from_utf8_lossy(response.body().as_deref().unwrap_or_default()).into(),
    )
}

#[tokio::test]
async fn streams_show_and_move_only_what_is_granted() {
    let secure = Secure::start().await;
    let token = secure.token("1", PLAYER, HOUR);
    let mut sse = secure.sse(&token, "bbox=0,0,9,9").await;
    assert_eq!(sse.until_bookmark().await, ["enter player:1", "snapshotEnd"]);
    let mut grpc = secure.grpc(&token).await;
    assert_eq!(grpc.expect(Kind::Put).await.id, "player:1");
    grpc.expect(Kind::SnapshotEnd).await;
    let mut socket = secure.websocket(&token, "").await;
    for start in [
        json!({"watch": 1, "ids": ["player:1", "player:10"]}),
        json!({"watch": 1, "area": {"around": {"objectId": "player:10", "radius": 1}}}),
        json!({"watch": 1, "filter": {"prefix": "player:10"}}),
    ] {
        socket.send(json!({"start": start})).await;
        assert_eq!(socket.expect("error").await["code"], "PERMISSION_DENIED");
    }
    for id in ["player:10", "player:11"] {
        socket.send(positions(1, id, 3.0)).await;
        assert_eq!(socket.ack().await["refused"][0]["code"], "PERMISSION_DENIED");
    }
    secure.put("player:10", "2,2", "hidden").await;
    secure.as_admin("DELETE /nomad/v1/objects/player:10", ("nomad-mode", "safe"), "").await;
    socket.send(positions(2, "player:1", 3.0)).await;
    assert_eq!(sse.expect("move").await["id"], "player:1");
    assert_eq!(grpc.expect(Kind::Move).await.id, "player:1");
    secure.fixture.stop().await;
}

#[tokio::test]
async fn bound_allows_only_watch_around_its_centre() {
    let secure = Secure::start().await;
    secure.put("far", "8,1", "").await;
    let token = secure.token("1", "read:* within:2:player:{sub}", HOUR);
    for query in ["bbox=0,0,9,9", "around=far&radius=1", "around=player:1&radius=2&margin=0.5"] {
        assert_eq!(refusal(secure.try_websocket(&token, query).await).0, 403, "{query}");
    }
    let mut socket = secure.websocket(&token, "around=player:1&radius=2").await;
    assert_eq!(socket.expect("enter").await["id"], "player:10");
    socket.expect("snapshotEnd").await;
    socket
        .send(json!({"update": {"area": {"around": {"objectId": "player:1", "radius": 9}}}}))
        .await;
    assert_eq!(socket.expect("error").await["code"], "PERMISSION_DENIED");
    socket.send(json!({"start": {"watch": 1, "ids": ["far"]}})).await;
    assert!(socket.expect("put").await["object"]["position"].is_null());
    secure.fixture.stop().await;
}

#[tokio::test]
async fn websocket_takes_no_cookie_and_repeats_no_token() {
    let secure = Secure::start().await;
    let token = secure.token("1", PLAYER, HOUR);
    let open =
        async |name, value: String| secure.fixture.try_websocket("", &[(name, &value)]).await;
    assert_eq!(refusal(open("cookie", format!("nomad_token={token}")).await).0, 401);
    let (status, text) = refusal(open("sec-websocket-protocol", format!("bearer.{token}")).await);
    assert!(status == 400 && !text.contains(&token[..20]), "{text}");
    assert!(open("sec-websocket-protocol", format!("nomad, bearer.{token}")).await.is_ok());
    assert!(open("authorization", format!("Bearer {token}")).await.is_ok());
    assert_eq!(secure.fixture.refusal(&format!("prefix=&token={token}"), &[]).await.0, 401);
    secure.fixture.stop().await;
}

#[tokio::test]
async fn streams_end_with_the_reason_at_expiry_or_revocation() {
    for reason in ["expired", "revoked"] {
        let secure = Secure::start().await;
        let token = secure.token("1", "admin", MINUTE);
        let (mut sse, mut grpc) = (secure.sse(&token, "id=a").await, secure.grpc(&token).await);
        let mut socket = secure.websocket(&token, "id=a").await;
        let (_batches, request) = streaming::<PositionBatch>(&token);
        let mut acks =
            secure.fixture.client().await.stream_positions(request).await.unwrap().into_inner();
        let mut bystander = secure.websocket(&secure.token("10", PLAYER, HOUR), "id=item:1").await;
        until(|| secure.fixture.stats().watches == 4).await;
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", &*bearer)];
        let follower =
            secure.fixture.send("GET /nomad/debug/trace?object=none&wait=25", &headers, "");
        let end = async {
            until(|| secure.fixture.node.backend.guard.as_ref().unwrap().lease_count() == 6).await;
            match reason {
                "expired" => secure.fixture.node.clock.advance_ms(2 * MINUTE.as_millis() as u64),
                _ => secure.revoke("1").await,
            }
        };
        assert_eq!(tokio::join!(follower, end).0.status(), 401);

        sse.expect("snapshotEnd").await;
        let last = sse.expect("error").await;
        assert!(last["code"] == "UNAUTHENTICATED" && last["message"].to_string().contains(reason));
        assert_eq!(sse.next().await, None);
        let (code, text) = socket.closed().await;
        assert!(code == 1008 && text.contains(reason), "{code} {text}");
        for status in [grpc.ended().await, within(acks.next()).await.unwrap().unwrap_err()] {
            assert!(status.code() == Code::Unauthenticated && status.message().contains(reason));
        }
        bystander.expect("snapshotEnd").await;
        secure.put("item:1", "1,1", "").await;
        bystander.expect("put").await;
        secure.fixture.stop().await;
    }
}

#[tokio::test]
async fn revocation_ends_watches_and_moves_of_client_that_does_not_read() {
    let secure = Secure::start().await;
    let token = secure.token("1", PLAYER, HOUR);
    let _sse = secure.sse(&token, "prefix=&value=true").await;
    let (mut socket, mut grpc) =
        (secure.websocket(&token, "prefix=&value=true").await, secure.grpc(&token).await);
    let mut reader =
        secure.websocket(&secure.token("2", "read:*", HOUR), "prefix=&snapshot=false").await;
    reader.expect("snapshotEnd").await;
    // More than the buffers of the sockets and the HTTP/2 window hold.
    let value = "x".repeat(WATCH_VALUE_BYTES_MAX);
    for _ in 0..10 {
        for number in 0..32 {
            secure.put(&format!("item:{number}"), "1,1", &value).await;
        }
        for _ in 0..32 {
            reader.expect("put").await;
        }
    }
    secure.revoke("1").await;
    let moves = vec![move_to("player:1", 3.0)];
    let batch = Request::Positions(PositionBatch { seq: 1, moves, ..Default::default() });
    let _ = grpc.requests.send(nomad_proto::spatial::WatchRequest { request: Some(batch) }).await;
    until(|| secure.fixture.stats().watches == 1).await;
    let (stats, live) = secure.fixture.node.backend.service.watch_stats();
    assert_eq!((stats.stalls, live.moves), (0, 0));
    assert!(grpc.ended().await.message().contains("revoked"));
    assert!(socket.closed().await.1.contains("revoked"));
    secure.fixture.stop().await;
}

#[tokio::test]
async fn renewed_streams_outlast_their_first_token() {
    let secure = Secure::start().await;
    let (short, long) = (secure.token("1", PLAYER, MINUTE), secure.token("1", PLAYER, HOUR));
    let (mut socket, mut grpc) =
        (secure.websocket(&short, "id=item:1").await, secure.grpc(&short).await);
    let mut not_renewed = secure.websocket(&short, "id=item:1").await;
    let (batches, request) = streaming(&short);
    let mut acks =
        secure.fixture.client().await.stream_positions(request).await.unwrap().into_inner();
    socket.expect("snapshotEnd").await;
    not_renewed.expect("snapshotEnd").await;
    for (token, code) in [
        (secure.token("10", "admin", HOUR), "PERMISSION_DENIED"),
        (secure.token("1", "read:player:1", HOUR), "PERMISSION_DENIED"),
        (format!("{long}x"), "UNAUTHENTICATED"),
    ] {
        not_renewed.send(json!({"token": token})).await;
        assert_eq!(not_renewed.expect("error").await["code"], code);
    }
    // It may read as much, but no longer move.
    socket.send(json!({"token": secure.token("1", "read:*", HOUR)})).await;
    socket.send(positions(1, "player:1", 2.0)).await;
    assert_eq!(socket.ack().await["refused"][0]["code"], "PERMISSION_DENIED");
    grpc.expect(Kind::Put).await;
    grpc.expect(Kind::SnapshotEnd).await;
    grpc.send(Request::Token(long.clone())).await;
    let moves = vec![move_to("player:1", 2.0)];
    grpc.send(Request::Positions(PositionBatch { seq: 0, moves, ..Default::default() })).await;
    grpc.expect(Kind::Move).await;
    batches
        .send(PositionBatch { seq: 1, moves: Vec::new(), token: long, upsert: false })
        .await
        .unwrap();
    within(acks.next()).await.unwrap().unwrap();

    secure.fixture.node.clock.advance_ms(MINUTE.as_millis() as u64 + 1_000);
    assert!(not_renewed.closed().await.1.contains("expired"));
    let moves = vec![move_to("player:1", 3.0)];
    batches.send(PositionBatch { seq: 2, moves, ..Default::default() }).await.unwrap();
    assert_eq!(within(acks.next()).await.unwrap().unwrap().refused, []);
    grpc.expect(Kind::Move).await;
    secure.put("item:1", "1,1", "").await;
    socket.expect("put").await;
    secure.fixture.stop().await;
}

#[tokio::test]
async fn subject_has_limited_streams_watches_and_moves() {
    let secure = Secure::start().await;
    let token = secure.token("1", PLAYER, HOUR);
    let mut sockets = Vec::new();
    for _ in 0..STREAMS_MAX {
        sockets.push(secure.websocket(&token, "").await);
    }
    assert_eq!(refusal(secure.try_websocket(&token, "").await).0, 429);
    secure.websocket(&secure.token("1", "read:* rate:unlimited", HOUR), "").await;
    for watch in 0..WATCHES_MAX {
        let socket = &mut sockets[usize::from(watch == 0)];
        socket.send(json!({"start": {"watch": watch, "ids": ["item:1"]}})).await;
    }
    until(|| secure.fixture.stats().watches == WATCHES_MAX as u64).await;
    sockets[2].send(json!({"start": {"ids": ["item:1"]}})).await;
    assert_eq!(sockets[2].expect("error").await["code"], "RESOURCE_EXHAUSTED");
    sockets.clear();
    until(|| secure.fixture.stats().connections == 0).await;
    secure.websocket(&token, "").await;

    let mut socket = secure.websocket(&secure.token("10", "move:* rate:1", HOUR), "").await;
    secure.fixture.node.clock.advance_ms(2_000);
    let moves = vec![json!({"id": "player:10", "position": {"x": 2, "y": 2}}); 500];
    socket.send(json!({"positions": {"seq": 1, "moves": moves}})).await;
    assert!(socket.ack().await["refused"].is_null());
    socket.send(positions(2, "player:10", 3.0)).await;
    assert_eq!(socket.ack().await["refused"][0]["code"], "RESOURCE_EXHAUSTED");
    secure.fixture.stop().await;
}

#[tokio::test]
async fn watch_from_before_a_history_rule_shows_segments_only_with_that_grant() {
    let secure = Secure::start().await;
    let mut reader = secure.sse(&secure.token("1", "read:*", HOUR), "prefix=h&value=true").await;
    let mut historian =
        secure.sse(&secure.token("2", "read:* history:*", HOUR), "prefix=h&value=true").await;
    for watch in [&mut reader, &mut historian] {
        assert_eq!(watch.until_bookmark().await, ["snapshotEnd"]);
    }
    let json = ("content-type", "application/json");
    secure
        .as_admin(
            "PUT /nomad/v1/history/rules/game",
            json,
            r#"{"subjects":"player:","retention":"1h"}"#,
        )
        .await;
    secure.put("player:1", "2,2", "").await;
    secure.as_admin("DELETE /nomad/v1/history?id=player:1", json, "").await;
    assert!(historian.expect("put").await.to_string().contains("history:player:1/"));
    secure.put("hut", "2,2", "").await;
    assert!(reader.expect("put").await.to_string().contains("hut"));
}
