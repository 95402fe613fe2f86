//! Overload and slow clients: admission control sheds load at once with a retry hint and recovers,
//! slow clients are disconnected, and other clients are unaffected.

use std::time::Duration;

use crate::support::{
    eventually,
    grpc::{assert_status, group, object, peer},
    instant_now,
    load::listed,
    node::Node,
    raw::{RawCall, RawGrpc, RawHttp, message},
};
use nomad_proto::{
    groupstorage::{GetObjectRequest, PutObjectRequest},
    peerservice::RemovePeerRequest,
};
use tonic::Code;
use tonic_types::StatusExt as _;

const PUT: &str = "/grpc.groupstorage.GroupStorageService/put";

/// Deadline for a refusal, which must not wait for the stalled requests.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(15);

/// Uploads with unfinished bodies that hold every permit. There are more uploads than permits, so
/// that none is left whichever edge counts them.
struct StalledUploads {
    rest: Vec<RawHttp>,
    grpc: Vec<(RawCall, Vec<u8>)>,
    _connection: RawGrpc,
}

impl StalledUploads {
    async fn start(node: &Node, permits: usize) -> Self {
        let mut rest = Vec::new();
        for n in 0..permits {
            let path = format!("/nomad/v1/objects/slow-{n}");
            rest.extend(RawHttp::slow_upload(&node.rest, &path, 4).await);
        }
        assert_eq!(rest.len(), permits, "uploads within the limit were refused");
        let mut connection = RawGrpc::open(&node.storage).await;
        let mut grpc = Vec::new();
        for n in 0..permits {
            let put = PutObjectRequest { object: Some(object(&format!("slow-grpc-{n}"), "x")) };
            let bytes = message(&put);
            let mut call = connection.start(PUT, &[]).await;
            call.body.send_data(bytes[..4].to_vec().into(), false).unwrap();
            grpc.push((call, bytes));
        }
        Self { rest, grpc, _connection: connection }
    }

    /// Completes the uploads. The REST ones were admitted and must succeed; each gRPC one was
    /// either admitted or shed.
    async fn finish(self) {
        for mut wire in self.rest {
            wire.write("body").await;
            wire.read_response().await.expect(201);
        }
        for (mut call, bytes) in self.grpc {
            let _ = call.body.send_data(bytes[4..].to_vec().into(), true);
            let end = call.end().await;
            let fine = [Code::Ok as i32, Code::ResourceExhausted as i32].contains(&end.code);
            assert!(fine, "{end:?}");
        }
    }
}

/// Goal: over the limit a request is refused at once with a retry hint, nothing else is affected,
/// and service then resumes.
#[tokio::test]
async fn requests_over_limit_are_shed_then_served() {
    let node = Node::builder().env("LIMITS_REQUESTS", 4).start();
    let http = node.http();
    http.call("PUT", "/nomad/v1/objects/there").body("x").send().await.expect(201);
    let uploads = StalledUploads::start(&node, 4).await;
    for (method, path) in [
        ("GET", "/nomad/v1/objects/there"),
        ("PUT", "/nomad/v1/objects/refused"),
        ("DELETE", "/nomad/v1/objects/there"),
        ("GET", "/nomad/storage/get/there"),
        ("GET", "/nomad/v1/objects"),
    ] {
        let start = instant_now();
        let response = http.call(method, path).send().await;
        assert!(start.elapsed() < REFUSAL_TIMEOUT, "{method} {path} took {:?}", start.elapsed());
        response.problem(429, "RESOURCE_EXHAUSTED");
        let after: u64 = response.header("retry-after").parse().unwrap();
        assert!((1..=60).contains(&after), "Retry-After: {after}");
    }
    let mut client = group(&node).await;
    let start = instant_now();
    let response = client.get(GetObjectRequest { id: "there".to_owned() }).await;
    assert!(start.elapsed() < REFUSAL_TIMEOUT, "took {:?}", start.elapsed());
    let status = assert_status(response, Code::ResourceExhausted, "");
    let retry =
        status.get_details_retry_info().unwrap_or_else(|| panic!("no RetryInfo: {status:?}"));
    assert!(retry.retry_delay.unwrap() > Duration::ZERO, "{retry:?}");
    // Health and metrics still respond.
    http.get("/healthz").await.page(200);
    http.get("/metrics").await.page(200);
    uploads.finish().await;
    eventually("a served request", TIMEOUT, async || {
        let response = http.get("/nomad/v1/objects/there").await;
        (response.status == 200).then(|| assert_eq!(response.body, "x"))
    })
    .await;
    assert!(client.get(GetObjectRequest { id: "there".into() }).await.unwrap().into_inner().result);
    let stored = listed(&http, "", 100).await;
    assert!(!stored.contains("refused") && stored.contains("slow-0"), "{stored:?}");
}

/// Goal: a client that disconnects releases its permit.
#[tokio::test]
async fn permits_are_released_on_disconnect() {
    let node = Node::builder().env("LIMITS_REQUESTS", 2).start();
    for round in 0..5 {
        let uploads = StalledUploads::start(&node, 2).await;
        node.http().get("/nomad/v1/objects/x").await.problem(429, "RESOURCE_EXHAUSTED");
        drop(uploads);
        eventually(&format!("a served request after round {round}"), TIMEOUT, async || {
            (node.http().get("/nomad/v1/objects/x").await.status == 404).then_some(())
        })
        .await;
        eventually(&format!("all permits after round {round}"), TIMEOUT, async || {
            let metrics = node.http().get("/metrics").await.page(200).text();
            metrics.lines().any(|line| line == "nomad_requests_in_hand 0.0").then_some(())
        })
        .await;
    }
    node.assert_serves().await;
}

/// Goal: the total size of buffered bodies is bounded, whatever their number.
#[tokio::test]
async fn bodies_over_byte_limit_are_shed() {
    let builder = Node::builder().env("LIMITS_REQUESTBYTES", 280_000);
    let node = builder.env("NODE_STORAGE_MAXOBJECTBYTES", 50_000).start();
    let (mut waiting, mut stored, mut refused) = (Vec::new(), 0, 0);
    for n in 0..8 {
        let mut wire = RawHttp::open(&node.rest).await;
        let head = format!(
            "PUT /nomad/v1/objects/big-{n} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 50000\r\n\
             Expect: 100-continue\r\n\r\n"
        );
        wire.write(head).await;
        let received = wire.read_head().await;
        match received.split(' ').nth(1) {
            Some("100") => waiting.push(wire),
            Some("429") => {
                assert!(received.to_lowercase().contains("\r\nretry-after: "), "{received}");
                refused += 1;
            }
            _ => panic!("{received}"),
        }
    }
    // The first upload has the whole budget. The others share it, and some may be refused only when
    // their bytes arrive.
    let mut first = waiting.remove(0);
    first.write(vec![b'x'; 50_000]).await;
    assert_eq!(first.read_response().await.status, 201);
    stored += 1;
    for wire in &mut waiting {
        wire.try_write(vec![b'x'; 49_999]).await;
    }
    for mut wire in waiting {
        wire.try_write("x").await;
        match wire.read_response().await {
            response if response.status == 201 => stored += 1,
            response => {
                response.problem(429, "RESOURCE_EXHAUSTED");
                refused += 1;
            }
        }
    }
    assert!(stored >= 1 && refused >= 1, "{stored} stored, {refused} refused");
    assert_eq!(listed(&node.http(), "", 100).await.len(), stored);
    node.http().call("PUT", "/nomad/v1/objects/next").body("x").send().await.expect(201);
}

#[tokio::test]
async fn slow_headers_close_connection() {
    let node = Node::builder().env("LIMITS_HEADERTIMEOUT", "400ms").start();
    // Silent from the start, silent in the middle, and one byte at a time.
    let mut silent = RawHttp::open(&node.rest).await;
    let mut half = RawHttp::open(&node.rest).await;
    half.write("GET /healthz HTTP/1.1\r\nHost: localhost\r\n").await;
    let mut drip = RawHttp::open(&node.rest).await;
    let dripping = async {
        drip.write("GET /healthz HTTP/1.1\r\nHost: localhost\r\nX-Drip: ").await;
        let mut bytes = 0;
        while drip.try_write("a").await {
            bytes += 1;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        bytes
    };
    let bytes = crate::support::within("the end of a dripping client", TIMEOUT, dripping).await;
    assert!(bytes < 200, "{bytes} bytes at one per 50 ms");
    let received = half.read_to_close(TIMEOUT).await;
    let received = String::from_utf8_lossy(&received).into_owned();
    assert!(received.is_empty() || received.starts_with("HTTP/1.1 408"), "{received}");
    silent.read_to_close(TIMEOUT).await;
    node.assert_serves().await;
}

#[tokio::test]
async fn fragmented_head_is_served_and_invalid_head_refused() {
    let node = Node::builder().start();
    let mut wire = RawHttp::open(&node.rest).await;
    for byte in b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n" {
        wire.write([*byte]).await;
    }
    wire.read_response().await.expect(200);
    // The start of a TLS handshake. It would hang if the node waited for more bytes.
    let mut wire = RawHttp::open(&node.rest).await;
    wire.write([0x16, 3, 1, 2]).await;
    let started = instant_now();
    wire.read_to_close(TIMEOUT).await;
    assert!(started.elapsed() < Duration::from_secs(5), "after {:?}", started.elapsed());
    // The client has sent everything and waits for the response.
    let mut wire = RawHttp::open(&node.rest).await;
    wire.write("GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").await;
    assert!(String::from_utf8_lossy(&wire.read_to_close(TIMEOUT).await).contains(" 200 "));
}

#[tokio::test]
async fn slow_body_gets_408() {
    let node = Node::builder().env("LIMITS_BODYTIMEOUT", "400ms").start();
    let start = instant_now();
    let mut wire = RawHttp::slow_upload(&node.rest, "/nomad/v1/objects/slow", 1_000).await.unwrap();
    wire.write("some of it").await;
    wire.read_response().await.problem(408, "REQUEST_TIMEOUT");
    assert!(start.elapsed() >= Duration::from_millis(300), "after {:?}", start.elapsed());
    // Dripping one byte at a time does not extend the timeout.
    let mut drip =
        RawHttp::slow_upload(&node.rest, "/nomad/v1/objects/drip", 100_000).await.unwrap();
    let dripping = async {
        while drip.try_write("a").await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    crate::support::within("the end of a dripping client", TIMEOUT, dripping).await;
    let mut raw = RawGrpc::open(&node.storage).await;
    let mut call = raw.start(PUT, &[]).await;
    call.body.send_data(vec![0, 0, 0, 1, 0].into(), false).unwrap();
    let end = call.end().await;
    assert!(end.code > 0 && end.code != 2 && end.code != 13, "{end:?}");
    assert!(listed(&node.http(), "", 10).await.is_empty());
    node.assert_serves().await;
}

#[tokio::test]
async fn idle_connection_is_closed() {
    let node = Node::builder().env("LIMITS_IDLETIMEOUT", "400ms").start();
    let mut wire = RawHttp::open(&node.rest).await;
    let request = format!("GET /nomad/v1/status HTTP/1.1\r\nHost: {}\r\n\r\n", node.rest);
    for _ in 0..2 {
        wire.write(&request).await;
        wire.read_response().await.expect(200);
    }
    assert!(wire.read_to_close(TIMEOUT).await.is_empty());
    node.assert_serves().await;
}

/// `limits.requestTimeout` bounds the node's own processing time; requests that wait for nothing
/// never reach it.
#[tokio::test]
async fn short_request_timeout_allows_quick_requests() {
    let node = Node::builder().env("LIMITS_REQUESTTIMEOUT", "2s").start();
    node.assert_serves().await;
}

#[tokio::test]
async fn oversized_headers_are_431() {
    let node = Node::builder().env("LIMITS_HEADERBYTES", 8_192).start();
    let big = "x".repeat(7_000);
    let request = |value: &str| {
        format!(
            "GET /nomad/v1/status HTTP/1.1\r\nHost: localhost\r\nX-Big: {value}\r\nConnection: close\r\n\r\n"
        )
    };
    let mut wire = RawHttp::open(&node.rest).await;
    wire.write(request(&big)).await;
    wire.read_response().await.expect(200);
    let mut wire = RawHttp::open(&node.rest).await;
    wire.write(request(&"x".repeat(20_000))).await;
    let response = wire.read_response().await.expect(431);
    assert_eq!(response.header("content-type"), "application/problem+json");
    assert!(response.text().contains("8192 bytes that limits.headerBytes allows"), "{response:?}");
    let mut wire = RawHttp::open(&node.rest).await;
    wire.write("no request\r\n\r\n".to_owned()).await;
    let response = wire.read_response().await.expect(400);
    assert!(response.text().contains("not valid HTTP/1.1"), "{response:?}");
    node.assert_serves().await;
}

/// Requests that other HTTP parsers may interpret differently are refused before routing.
#[tokio::test]
async fn http_protocol_violations_are_refused() {
    let node = Node::builder().start();
    let host = "Host: localhost\r\n";
    let table = [
        ("GET /healthz HTTP/1.1\r\n".to_owned(), 400),
        (format!("GET /healthz HTTP/1.1\r\n{host}{host}"), 400),
        ("GET /healthz HTTP/1.1\r\nHost: user@localhost\r\n".to_owned(), 400),
        (format!("GET http://other/healthz HTTP/1.1\r\n{host}"), 400),
        (format!("GET http://localhost/healthz HTTP/1.1\r\n{host}"), 200),
        (
            format!(
                "PUT /nomad/v1/objects/a HTTP/1.1\r\n{host}Transfer-Encoding: gzip, chunked\r\n"
            ),
            501,
        ),
        (
            format!(
                "PUT /nomad/v1/objects/a HTTP/1.1\r\n{host}Content-Range: bytes 0-0/9\r\nContent-Length: 0\r\n"
            ),
            400,
        ),
    ];
    for (head, status) in table {
        let mut wire = RawHttp::open(&node.rest).await;
        wire.write(format!("{head}Connection: close\r\n\r\n")).await;
        let response = wire.read_response().await.expect(status);
        let is_problem = response.header("content-type") == "application/problem+json";
        assert_eq!(is_problem, status != 200, "{head}: {response:?}");
    }
    node.assert_serves().await;
}

/// Goal: idle connections are bounded in number and do not lock out other clients for ever.
#[tokio::test]
async fn idle_connections_over_limit_do_not_block_clients() {
    let builder = Node::builder().env("LIMITS_CONNECTIONS", 8);
    let node = builder.env("LIMITS_HEADERTIMEOUT", "500ms").start();
    let mut idle = Vec::new();
    for _ in 0..32 {
        idle.push(RawHttp::open(&node.rest).await);
    }
    eventually("a served request", TIMEOUT, async || {
        let response = node.http().call("GET", "/nomad/v1/status").try_send().await;
        response.ok().filter(|response| response.status == 200)
    })
    .await;
    drop(idle);
    node.assert_serves().await;
    let remove = RemovePeerRequest { host: "127.0.0.1:1".to_owned() };
    assert!(!peer(&node).await.remove_peer(remove).await.unwrap().into_inner().response);
}
