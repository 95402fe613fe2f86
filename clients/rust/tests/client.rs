//! What the conformance suite does not reach, against servers that follow a script.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a failed unwrap here is a failed test"
)]

use std::{
    convert::Infallible,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::{SinkExt as _, StreamExt as _};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Uri};
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use nomad_client::{
    Client, ClientBuilder, Error, Mode, Selector, op,
    transport::{Refusal, Request, encode},
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio_tungstenite::{WebSocketStream, accept_async, tungstenite::Message};

const COUNTED: (u16, &str) = (200, r#"{"number":1,"numberText":"1","version":"v"}"#);

async fn listen() -> (TcpListener, ClientBuilder) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, Client::builder([url]).discover(false).resend_window(Duration::MAX))
}

/// Serves these responses in turn, and records the headers of the requests.
async fn serve(script: Vec<(u16, &'static str)>) -> (ClientBuilder, Arc<Mutex<Vec<HeaderMap>>>) {
    let ((listener, client), requests) = (listen().await, Arc::new(Mutex::new(Vec::new())));
    let received = Arc::clone(&requests);
    let respond = service_fn(move |request: http::Request<_>| {
        let mut received = received.lock();
        let (status, body) = script[received.len()];
        received.push(request.headers().clone());
        let response = Response::builder().status(status).body(body.to_owned()).unwrap();
        async { Ok::<_, Infallible>(response) }
    });
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let stream = TokioIo::new(stream);
            tokio::spawn(http1::Builder::new().serve_connection(stream, respond.clone()));
        }
    });
    (client, requests)
}

/// Accepts a WebSocket, and returns it with its first message.
async fn accept(listener: &TcpListener) -> (WebSocketStream<TcpStream>, Value) {
    let mut socket = accept_async(listener.accept().await.unwrap().0).await.unwrap();
    let message = socket.next().await.unwrap().unwrap();
    (socket, serde_json::from_str(message.to_text().unwrap()).unwrap())
}

/// Events are for the socket's first watch.
async fn send(socket: &mut WebSocketStream<TcpStream>, mut message: Value) {
    for event in message.get_mut("events").and_then(Value::as_array_mut).into_iter().flatten() {
        event["watch"] = 1.into();
    }
    socket.send(Message::text(message.to_string())).await.unwrap();
}

#[test]
fn id_encodes_as_one_path_segment() {
    for (id, encoded) in [
        ("item:99", "item:99"),
        ("a/b", "a%2Fb"),
        ("..", "%2E%2E"),
        ("100%", "100%25"),
        ("a b?c#d&e=f+g", "a%20b%3Fc%23d%26e%3Df%2Bg"),
        ("日本", "%E6%97%A5%E6%9C%AC"),
        ("a\nb", "a%0Ab"),
    ] {
        assert_eq!(encode(id), encoded);
        let uri: Uri = format!("http://h/{}", encode(id)).parse().unwrap();
        assert_eq!(uri.path(), format!("/{encoded}"));
    }
}

#[test]
fn query_omits_absent_parameters() {
    let parameters = [("a", None), ("b", Some("1 2".to_owned())), ("c", Some("&".to_owned()))];
    assert_eq!(Request::new(Method::GET, "/p").query(parameters).path(), "/p?b=1%202&c=%26");
}

#[test]
fn refusal_displays_detail_code_and_request_id() {
    let mut headers = HeaderMap::new();
    headers.insert("nomad-request-id", HeaderValue::from_static("4bf9"));
    let read = |body: &str| Refusal::read(StatusCode::NOT_FOUND, &headers, body.as_bytes());
    let problem = r#"{"title":"t","detail":"no such object","code":"NOT_FOUND"}"#;
    assert_eq!(read(problem).to_string(), "no such object (NOT_FOUND, request 4bf9)");
    assert_eq!(read("<html>").to_string(), "the node returned 404 Not Found (4bf9)");
}

#[test]
fn addresses_are_checked_and_secrets_are_never_shown() {
    for (address, url) in [("[::1]:9", "http://[::1]:9"), ("http://node/", "http://node:80")] {
        let client = format!("{:?}", Client::new(address).unwrap());
        assert!(client.contains(url), "{client}");
    }
    for address in ["", "node:99999", "node:x", "ftp://node", "http://node/a?b", "u:s3cret@node"] {
        let error = Client::new(address).unwrap_err();
        assert!(matches!(error, Error::Invalid(_)), "{address}");
        assert!(!error.to_string().contains("s3cret"), "{error}");
    }
    let builder = Client::builder(["http://node"]).token("s3cret");
    let put = builder.clone().build().unwrap().put("a", "x");
    let refused = builder.clone().token("s3cret\n").build().unwrap_err();
    assert!(!format!("{builder:?} {put:?} {refused:?}").contains("s3cret"));
}

#[tokio::test]
async fn bad_argument_is_invalid_before_anything_is_sent() {
    let (client, requests) = serve(Vec::new()).await;
    let client = client.build().unwrap();
    let put = || client.put("a", "x");
    for put in [
        put().if_version(""),
        put().if_version(r#"a", "b"#),
        put().ttl(Duration::ZERO),
        put().position((1.0, 1.0, f64::NAN)),
        put().content_type("a\nb"),
    ] {
        assert!(matches!(put.await, Err(Error::Invalid(_))));
    }
    assert!(requests.lock().is_empty());
}

#[tokio::test]
async fn only_a_resend_after_an_uncertain_attempt_names_its_age_and_the_previous_key() {
    let (unavailable, unknown) = ((503, r#"{"code":"UNAVAILABLE"}"#), (200, "<html>"));
    let (client, requests) = serve(vec![COUNTED, unavailable, unknown, COUNTED]).await;
    let client = client.build().unwrap();
    for _ in 0..2 {
        assert_eq!(client.increment("a", 1).await.unwrap(), 1);
    }
    let requests = requests.lock();
    assert!(requests[..3].iter().all(|headers| !headers.contains_key("nomad-resend")));
    let (age_ms, previous) = requests[3]["nomad-resend"].to_str().unwrap().split_once(',').unwrap();
    assert!(age_ms.parse::<u64>().is_ok() && previous == requests[0]["nomad-request-id"]);
}

#[tokio::test]
async fn read_ends_at_500_and_takes_no_foreign_404_for_absence() {
    let (client, requests) = serve(vec![(404, "<html>"), (500, r#"{"code":"INTERNAL"}"#)]).await;
    let error = client.build().unwrap().get("a").await.unwrap_err();
    assert!(matches!(error, Error::Unavailable(_)), "{error:?}");
    assert_eq!((error.detail().status, requests.lock().len()), (Some(500), 2));
}

#[tokio::test]
async fn view_starts_anew_when_its_bookmark_is_refused_and_drops_what_is_gone() {
    let (listener, client) = listen().await;
    let (put, end) = (|id| json!({ "kind": "put", "id": id }), json!({ "kind": "snapshotEnd" }));
    let node = async {
        let (mut socket, _) = accept(&listener).await;
        let bookmark = json!({ "kind": "bookmark", "token": "t" });
        send(&mut socket, json!({ "events": [put("a"), put("b"), end, bookmark] })).await;
        drop(socket);
        let (mut socket, resume) = accept(&listener).await;
        let refusal = json!({ "kind": "error", "code": "INVALID_ARGUMENT" });
        send(&mut socket, json!({ "events": [refusal] })).await;
        let (mut socket, anew) = accept(&listener).await;
        send(&mut socket, json!({ "events": [put("b"), put("c"), end] })).await;
        assert_eq!(
            [&resume["start"]["token"], &anew["start"]["token"]],
            [&json!("t"), &json!(null)]
        );
        socket
    };
    let view = async {
        let mut view = client.build().unwrap().view(Selector::Prefix(String::new())).await.unwrap();
        while view.get("c").unwrap().is_none() || !view.is_current() {
            view.changed().await.unwrap();
        }
        view.entries().unwrap().into_iter().map(|entry| entry.id).collect::<Vec<_>>()
    };
    assert_eq!(tokio::join!(node, view).1, ["b", "c"]);
}

#[tokio::test]
async fn position_stream_is_bounded_and_resends_moves_refused_for_overload() {
    let (listener, client) = listen().await;
    let node = async {
        let (mut socket, mut message) = accept(&listener).await;
        let mut refused = json!([{ "id": "0", "code": "RESOURCE_EXHAUSTED" }]);
        let mut moves = Vec::new();
        loop {
            let batch = message["positions"]["moves"].as_array().unwrap();
            assert!(batch.len() <= 400);
            moves.extend(batch.iter().cloned());
            let refused = std::mem::replace(&mut refused, json!([]));
            send(&mut socket, json!({ "acks": [{ "seq": 1, "refused": refused }] })).await;
            let Some(Ok(next)) = socket.next().await else { break moves };
            message = serde_json::from_str(next.to_text().unwrap()).unwrap();
        }
    };
    let player = async {
        let positions = client.build().unwrap().positions().await.unwrap();
        // On this runtime, nothing is sent before the next await.
        (0..10_000).for_each(|id| positions.send(id.to_string(), (1.0, 1.0)).unwrap());
        assert!(matches!(positions.send("more", (1.0, 1.0)), Err(Error::Unavailable(_))));
        positions.send("0", (2.0, 2.0)).unwrap();
        assert_eq!(positions.flush().await.unwrap(), []);
    };
    let (moves, ()) = tokio::join!(node, player);
    let newest = json!({ "id": "0", "position": { "x": 2.0, "y": 2.0 } });
    assert_eq!((moves.len(), moves.iter().filter(|it| **it == newest).count()), (10_001, 2));
}

fn at_ms(unix_ms: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(unix_ms)
}

async fn receive(socket: &mut WebSocketStream<TcpStream>) -> Option<Value> {
    serde_json::from_str(socket.next().await?.ok()?.to_text().ok()?).ok()
}

/// Returns the x of each move in a message.
fn xs(message: &Value) -> Vec<f64> {
    let moves = message["positions"]["moves"].as_array().unwrap();
    moves.iter().map(|it| it["position"]["x"].as_f64().unwrap()).collect()
}

#[tokio::test]
async fn position_stream_retains_timed_reports_in_order_up_to_its_limit() {
    let (listener, client) = listen().await;
    let node = async {
        let (mut socket, first) = accept(&listener).await;
        let mut next = Some(first);
        let mut times = Vec::new();
        while let Some(message) = next {
            let moves = message["positions"]["moves"].as_array().unwrap();
            times.extend(moves.iter().map(|it| it["recordedAt"].as_u64().unwrap()));
            send(&mut socket, json!({ "acks": [{ "seq": 1 }] })).await;
            next = receive(&mut socket).await;
        }
        times
    };
    let device = async {
        let positions = client.build().unwrap().positions().await.unwrap();
        let report = |time_ms| positions.send_recorded("a", (1.0, 1.0), at_ms(time_ms));
        assert!(matches!(report(0), Err(Error::Invalid(_))));
        // On this runtime, nothing is sent before the next await.
        (1..=10_000).for_each(|time_ms| report(time_ms).unwrap());
        assert!(matches!(report(10_001), Err(Error::Unavailable(_))));
        assert!(matches!(positions.send("a", (1.0, 1.0)), Err(Error::Unavailable(_))));
        assert_eq!(positions.flush().await.unwrap(), []);
    };
    assert_eq!(tokio::join!(node, device).0, Vec::from_iter(1..=10_000));
}

#[tokio::test]
async fn position_stream_resends_only_the_refused_reports_and_before_newer_ones() {
    let (listener, client) = listen().await;
    let client = client.build().unwrap();
    let (positions, mut socket) = tokio::join!(client.positions().into_future(), async {
        accept_async(listener.accept().await.unwrap().0).await.unwrap()
    });
    let positions = positions.unwrap();
    let report = |x: u32| positions.send_recorded("a", (f64::from(x), 0.0), at_ms(x.into()));
    (1..=4).for_each(|x| report(x).unwrap());
    assert_eq!(xs(&receive(&mut socket).await.unwrap()), [1.0, 2.0, 3.0, 4.0]);

    report(5).unwrap();
    positions.send("a", (6.0, 0.0)).unwrap();
    positions.send("a", (7.0, 0.0)).unwrap();
    let refused = json!([
        { "index": 0, "id": "a", "code": "FAILED_PRECONDITION" },
        { "index": 2, "id": "a", "code": "UNAVAILABLE" },
        { "index": 3, "id": "a", "code": "UNAVAILABLE" },
    ]);
    send(&mut socket, json!({ "acks": [{ "seq": 1, "refused": refused }] })).await;
    assert_eq!(xs(&receive(&mut socket).await.unwrap()), [3.0, 4.0, 5.0, 7.0]);

    send(&mut socket, json!({ "acks": [{ "seq": 1 }] })).await;
    let codes = Vec::from_iter(positions.flush().await.unwrap().into_iter().map(|it| it.code));
    assert_eq!(codes, ["FAILED_PRECONDITION"]);
}

#[tokio::test]
async fn move_with_a_patch_is_safe_unless_it_is_live() {
    let (client, requests) = serve(vec![(400, r#"{"code":"INVALID_ARGUMENT"}"#); 3]).await;
    let client = client.mode(Mode::Fast).build().unwrap();
    let plain = || client.move_to("a", (1.0, 1.0));
    for call in [plain(), plain().patch(json!({})), plain().patch(json!({})).mode(Mode::Live)] {
        assert!(matches!(call.report().await, Err(Error::Invalid(_))));
    }
    let modes = Vec::from_iter(requests.lock().iter().map(|it| it["nomad-mode"].clone()));
    assert_eq!(modes, ["fast", "safe", "live"]);
}

#[tokio::test]
async fn move_with_a_condition_is_invalid_before_anything_is_sent() {
    let (client, requests) = serve(Vec::new()).await;
    let client = client.build().unwrap();
    let plain = || op::move_to("a", (1.0, 1.0));
    for conditional in [plain().if_version("v"), plain().must_exist(), plain().must_not_exist()] {
        assert!(matches!(client.batch([conditional.into()]).await, Err(Error::Invalid(_))));
    }
    let conditional = plain().must_exist().into();
    assert!(matches!(client.transaction([conditional]).await, Err(Error::Invalid(_))));
    assert!(requests.lock().is_empty());
}
