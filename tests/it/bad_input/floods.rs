//! One greedy client tries to exhaust connections, permits or memory. Other clients are still
//! served.

use std::{net::Ipv4Addr, time::Duration};

use crate::support::{
    eventually,
    grpc::object,
    node::Node,
    objects::resource_path,
    raw::{RawGrpc, RawHttp, message},
    report,
};
use futures::future::join_all;
use nomad_proto::groupstorage::{GetObjectRequest, PutObjectRequest};
use serde_json::json;

const GET: &str = "/grpc.groupstorage.GroupStorageService/get";
const PUT: &str = "/grpc.groupstorage.GroupStorageService/put";
const TIMEOUT: Duration = Duration::from_secs(15);
/// The greedy client's source address, where it must differ from the other clients'.
const OTHER_CLIENT_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// Goal: connections cannot exhaust the store's file descriptors or flood the log.
/// Method: open more idle connections than the file limit allows, while writing.
#[tokio::test]
async fn idle_connections_do_not_exhaust_file_descriptors() {
    let node = Node::builder().files_max(256).start();
    let mut idle = Vec::new();
    for _ in 0..9 {
        for _ in 0..40 {
            idle.push(RawHttp::open(&node.rest).await);
        }
        node.assert_serves().await;
    }
    let status = node.status().await;
    let (open, max) = (&status["connections"], &status["connectionsMax"]);
    let (open, max) = (open.as_u64().unwrap(), max.as_u64().unwrap());
    assert!((32..200).contains(&max) && open <= max + 16, "{open} of {max}");
    let lines = node.output().json_lines();
    let warnings: Vec<_> = lines.iter().filter(|line| line["level"] == "WARN").collect();
    let [warning] = warnings[..] else { panic!("expected one rate-limited warning: {warnings:?}") };
    let text = warning["msg"].as_str().unwrap();
    assert!(text.contains("limits.connections") && warning["count"] == 1, "{warning}");
}

/// Goal: one gRPC connection cannot take all permits, however many calls it starts.
#[tokio::test]
async fn stalled_calls_cannot_take_all_permits() {
    let node = Node::builder().env("LIMITS_REQUESTS", 64).start();
    let mut greedy = RawGrpc::open(&node.storage).await;
    let get = message(&GetObjectRequest { id: "absent".to_owned() });
    // After the first response the connection knows its stream limit.
    assert_eq!(greedy.call(GET, &[], get).await.code, 0);
    let streams = greedy.streams_max().min(64);
    assert!(streams < 64, "one connection can take all permits");
    let mut calls = Vec::new();
    for _ in 0..streams {
        let mut call = greedy.start(PUT, &[]).await;
        call.body.send_data(vec![0, 0, 0].into(), false).unwrap();
        calls.push(call);
    }
    node.assert_serves().await;
    drop(calls);
}

/// Goal: a client that opens no flow-control window loses its permits after a timeout and is
/// disconnected.
#[tokio::test]
async fn unread_responses_time_out() {
    let node = Node::builder().env("LIMITS_BODYTIMEOUT", "400ms").start();
    let put = PutObjectRequest { object: Some(object("there", "x".repeat(100_000))) };
    let mut good = RawGrpc::open(&node.storage).await;
    assert_eq!(good.call(PUT, &[], message(&put)).await.code, 0);
    for window in [0, 1] {
        let mut greedy = RawGrpc::open_with_window(&node.storage, window).await;
        let mut calls = Vec::new();
        for _ in 0..10 {
            let mut call = greedy.start(GET, &[]).await;
            let get = message(&GetObjectRequest { id: "there".to_owned() });
            call.body.send_data(get.into(), true).unwrap();
            calls.push(call);
        }
        eventually("the end of the connection", TIMEOUT, async || greedy.is_closed().then_some(()))
            .await;
        eventually("all permits", TIMEOUT, async || {
            let metrics = node.http().get("/metrics").await.page(200).text();
            metrics.lines().any(|line| line == "nomad_requests_in_hand 0.0").then_some(())
        })
        .await;
    }
    node.assert_serves().await;
}

/// Goal: a client that uploads slowly on many connections leaves permits and connection slots to
/// others.
#[tokio::test]
async fn slow_bodies_do_not_starve_other_addresses() {
    for (name, max) in [("LIMITS_REQUESTS", 64), ("LIMITS_CONNECTIONS", 32)] {
        let node = Node::builder().env(name, max).start();
        let mut slow = Vec::new();
        for n in 0..80 {
            let wire = RawHttp::open_from(OTHER_CLIENT_IP, &node.rest).await;
            let path = format!("/nomad/v1/objects/slow-{n}");
            slow.extend(wire.begin_upload(&node.rest, &path, 4).await);
        }
        assert!((16..=max).contains(&slow.len()), "{name}: {} uploads", slow.len());
        node.assert_serves().await;
    }
}

/// Sends a request and reads only the head of the response.
async fn request_and_stall(node: &Node, path: &str) -> (RawHttp, String) {
    let mut wire = RawHttp::open(&node.rest).await;
    wire.write(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n")).await;
    let head = wire.read_head().await;
    (wire, head)
}

/// Goal: only one capture runs at a time, and its readers do not copy it in memory.
#[tokio::test]
async fn concurrent_capture_readers_use_bounded_memory() {
    const READERS: usize = 64;
    const GROWTH_BYTES_MAX: u64 = 48 << 20;
    let node = Node::builder().env("DEBUG_ALLOWCAPTURE", true).start();
    let (http, wanted) = (node.http(), json!({ "limit": 10_000 }));
    let begun = join_all((0..READERS).map(|_| http.post("/nomad/debug/trace", &wanted))).await;
    let (begun, refused): (Vec<_>, Vec<_>) =
        begun.iter().partition(|response| response.status == 202);
    assert_eq!(begun.len(), 1, "only one capture runs at a time");
    refused.iter().for_each(|response| drop(response.problem(412, "FAILED_PRECONDITION")));
    let path = "/nomad/debug/trace/capture";
    let whole = eventually("a full capture", TIMEOUT * 4, async || {
        let ids = (0..200).map(|number| resource_path(&format!("captured:{number}")));
        join_all(ids.map(async |id| http.call("PUT", &id).body("x").send().await)).await;
        let capture = http.get(path).await.expect(200);
        (capture.json()["kept"] == 10_000).then_some(capture.body.len())
    });
    let whole = whole.await;
    assert!(whole > 1 << 20, "{whole} bytes");
    let before = node.resident_bytes();
    let readers = join_all((0..READERS).map(|_| request_and_stall(&node, path))).await;
    let seen = readers.iter().filter(|(_, head)| head.starts_with("HTTP/1.1 200")).count();
    let grown = node.resident_bytes().saturating_sub(before);
    report(&format!(
        "{seen} of {READERS} are reading {whole} bytes; the node grew by {} KiB",
        grown >> 10
    ));
    assert!(seen > 0 && grown < GROWTH_BYTES_MAX, "{grown} bytes more");
    node.assert_serves().await;
}
