//! Garbage from unknown peers on the inter-node listeners: the group does not change, the senders
//! do not become members, and memory stays bounded.

use std::time::Duration;

use crate::support::{
    cluster::{CONVERGE_TIMEOUT, Cluster, Role},
    node::Node,
    raw::{RawGrpc, RawHttp, frame},
    report, seed,
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

const LINK: &str = "/nomad.link.v1.Link/Open";

/// The memory growth that unknown peers may cause, in allocator buffers.
const GROWTH_BYTES_MAX: u64 = 64 << 20;

/// host:port of the overlay listener.
fn overlay_address(node: &Node) -> String {
    let overlay = node.overlay();
    let parts: Vec<_> = overlay.split('/').collect();
    let after = |name: &str| parts[parts.iter().position(|part| *part == name).unwrap() + 1];
    format!("{}:{}", after("ip4"), after("tcp"))
}

fn random(rng: &mut SmallRng, length: usize) -> Vec<u8> {
    (0..length).map(|_| rng.random()).collect()
}

/// Disturbs a group of a super-peer and a peer. Then a third node must be able to join as usual.
async fn assert_group_not_disturbed_by(disturb: impl AsyncFn(&Node, &mut SmallRng)) {
    let mut rng = SmallRng::seed_from_u64(seed());
    let mut cluster = Cluster::new();
    cluster.add(Role::SuperPeer).await;
    cluster.add(Role::Peer).await;
    // Three epochs: the initial configuration, the joint one, and the final one.
    let before = cluster
        .eventually("the end of the change", CONVERGE_TIMEOUT, async || {
            Some(cluster.wait_for_group(0..2, CONVERGE_TIMEOUT).await)
                .filter(|view| view.epoch >= 3)
        })
        .await;
    let held = [0, 1].map(|number| cluster.node(number).resident_bytes());
    for number in [0, 1] {
        disturb(cluster.node(number), &mut rng).await;
    }
    let after = cluster.wait_for_group(0..2, CONVERGE_TIMEOUT).await;
    assert_eq!((&after.id, &after.group, after.epoch), (&before.id, &before.group, before.epoch));
    for (number, before) in held.into_iter().enumerate() {
        let (node, now) = (cluster.node(number), cluster.node(number).resident_bytes());
        report(&format!("node {number} held {} KiB, then {} KiB", before >> 10, now >> 10));
        assert!(now < before + GROWTH_BYTES_MAX, "{before} bytes, then {now}");
        assert!(!node.output().text().contains("panicked at"), "{}", node.output().text());
    }
    cluster.add(Role::Peer).await;
    let joined = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    assert_eq!(joined.group, before.group);
    cluster.assert_one_history();
}

#[tokio::test]
async fn peer_listener_refuses_garbage() {
    assert_group_not_disturbed_by(async |node, rng| {
        let mut grpc = RawGrpc::open(&node.peer).await;
        for round in 0..200 {
            let length = [0, 1, 7, 64, 1_000, 20_000][round % 6];
            let bytes = random(rng, length);
            let honest = u32::try_from(length).unwrap();
            let body = match round % 4 {
                0 | 1 => frame(0, honest, &bytes),
                2 => frame(1, honest, &bytes),
                _ => frame(0, u32::MAX, &bytes),
            };
            let end = grpc.call(LINK, &[], body).await;
            // A refusal is a stream message or a status. UNIMPLEMENTED would mean that the path is
            // wrong.
            assert_ne!(end.code, 12, "there are no links at {LINK}: {end:?}");
            // Input from an unknown peer never causes an internal error.
            assert!(![2, 13].contains(&end.code), "UNKNOWN or INTERNAL: {end:?}");
        }
        grpc.cut().await;
    })
    .await;
}

#[tokio::test]
async fn stalled_peer_connections_do_not_disturb_group() {
    assert_group_not_disturbed_by(async |node, _| {
        let mut held = Vec::new();
        for _ in 0..100 {
            let mut grpc = RawGrpc::open(&node.peer).await;
            let mut half = grpc.start(LINK, &[]).await;
            half.body.send_data(frame(0, 1_000, b"half")[..7].to_vec().into(), false).unwrap();
            held.push((grpc, half));
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
        node.assert_serves().await;
    })
    .await;
}

#[tokio::test]
async fn overlay_garbage_and_stalls_do_not_disturb_group() {
    assert_group_not_disturbed_by(async |node, rng| {
        let address = overlay_address(node);
        let mut silent = Vec::new();
        for round in 0..200 {
            let mut wire = RawHttp::open(&address).await;
            match round % 4 {
                0 => silent.push(wire),
                1 => {
                    // A valid protocol preamble, then noise.
                    wire.try_write(b"\x13/multistream/1.0.0\n").await;
                    let noise = random(rng, 500);
                    wire.try_write(noise).await;
                    silent.push(wire);
                }
                _ => {
                    let noise = random(rng, 2_000);
                    wire.try_write(noise).await;
                }
            }
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        node.assert_serves().await;
    })
    .await;
}
