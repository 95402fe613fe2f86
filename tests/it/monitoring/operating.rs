//! Operational behaviour: address forms, unreachable bootstrap addresses, signals, and a quiet log.

use std::{fs, time::Duration};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::support::{
    RESPONSE_TIMEOUT, assert_mentions,
    cli::nomad,
    cluster::free_port,
    eventually, instant_now,
    node::{Builder, Node},
    raw::RawHttp,
};

/// Goal: an advertised IPv6 address works both bare, as the Kubernetes downward API gives it, and
/// in brackets.
#[tokio::test]
async fn nodes_advertising_ipv6_form_group() {
    for host in ["::1", "[::1]"] {
        let builder = ["PEERSERVER", "SUPERPEERSERVER", "OVERLAYHOSTNAME", "GROUPSTORAGESERVER"]
            .iter()
            .fold(Node::builder().env("NODE_LISTEN", "::1"), |builder, key| {
                builder.env(&format!("NODE_NETWORKHOSTNAMES_{key}"), host)
            });
        let first = builder.start();
        let overlay = first.overlay();
        let port = overlay.split('/').nth(4).unwrap();
        let second = builder.arg("--bootstrap").arg(&format!("[::1]:{port}")).started().await;
        let status = second.status().await;
        let members = status["members"].as_array().unwrap();
        assert_eq!(members.len(), 2, "{status}");
        for member in members {
            assert!(member["peer"].as_str().unwrap().starts_with("[::1]:"), "{member}");
        }
    }
}

/// Goal: a node logs unreachable bootstrap addresses and keeps showing them in its status. It
/// founds no group before it has tried each for the whole discovery window.
#[tokio::test]
async fn unreachable_bootstrap_addresses_are_reported() {
    let window = Duration::from_secs(1);
    let silent = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let start = instant_now();
    let builder = Node::builder().env("BOOTSTRAP_DISCOVERYWINDOW", "1s");
    let builder = builder.arg("--bootstrap").arg(&silent[0]).arg("--bootstrap").arg(&silent[1]);
    let node = builder.listening().await;
    nomad(["init"]).on(&node).ok().await;
    assert!(start.elapsed() >= window, "after {:?}", start.elapsed());
    let lines = node.output().json_lines();
    let warnings: Vec<_> = lines.iter().filter(|line| line["places"].is_string()).collect();
    assert!(matches!(&warnings[..], [one] if one["level"] == "WARN"), "{warnings:?}");
    for address in &silent {
        assert_mentions(&warnings[0].to_string(), address);
    }
    let named = node.status().await["silentBootstrap"].clone();
    assert_eq!(named.as_array().unwrap().len(), 2, "{named}");
    let page = nomad(["status"]).on(&node).ok().await.text();
    assert_mentions(&page, &format!("no node answers at {}", silent[0]));
    assert_mentions(&page, "connection refused");
    // An address is found as soon as a node listens there.
    let port = silent[0].rsplit(':').next().unwrap();
    let late = builder_with_overlay_port(port).started().await;
    eventually("the late one to be found", RESPONSE_TIMEOUT, async || {
        let named = node.status().await["silentBootstrap"].clone();
        (named.as_array().unwrap().len() == 1).then_some(())
    })
    .await;
    drop(late);
}

fn builder_with_overlay_port(overlay_port: &str) -> Builder {
    Node::builder().env("NODE_PORTS_OVERLAY", overlay_port)
}

/// Goal: clients can see that a node is stopping before it refuses requests.
#[tokio::test]
async fn stopping_node_serves_during_lame_duck() {
    let mut node = Node::builder().env("LIMITS_LAMEDUCK", "2s").start();
    let start = instant_now();
    node.signal(Signal::TERM);
    eventually("readiness to end", RESPONSE_TIMEOUT, async || {
        (node.http().get("/readyz").await.status == 503).then_some(())
    })
    .await;
    node.assert_serves().await;
    assert!(!node.has_exited());
    assert_eq!(node.exited(RESPONSE_TIMEOUT).await.code(), Some(0));
    assert!(start.elapsed() >= Duration::from_secs(2), "after {:?}", start.elapsed());
}

/// Goal: only termination signals end a node, and both SIGHUP and the API change the log level.
#[tokio::test]
async fn log_level_changes_at_runtime() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("nomad.yaml");
    fs::write(&file, "log: { level: info }\n").unwrap();
    let mut node = Node::builder().arg("--config").arg(file.to_str().unwrap()).start();
    for signal in [Signal::USR1, Signal::USR2, Signal::ALARM] {
        node.signal(signal);
    }
    let level = async |args: &[&str]| {
        let line = [&["log-level"], args].concat();
        nomad(line).on(&node).ok().await.text()
    };
    assert_eq!(level(&[]).await, "info\n");
    assert_eq!(level(&["info,nomad_api=debug"]).await, "info,nomad_api=debug\n");
    assert_mentions(&nomad(["log-level", "loud"]).on(&node).fails(1).await, "loud");
    assert_eq!(level(&[]).await, "info,nomad_api=debug\n");
    fs::write(&file, "log: { level: 'info,nomad_node=debug' }\n").unwrap();
    node.signal(Signal::HUP);
    eventually("the level of the file", RESPONSE_TIMEOUT, async || {
        (level(&[]).await == "info,nomad_node=debug\n").then_some(())
    })
    .await;
    // An invalid level changes nothing.
    fs::write(&file, "log: { level: loud }\n").unwrap();
    node.signal(Signal::HUP);
    let message = "log.level cannot be read again, and stays";
    let warned = node.output().wait_for_msg(message, RESPONSE_TIMEOUT).expect("a warning");
    assert_mentions(&warned.to_string(), "loud");
    assert_eq!(level(&[]).await, "info,nomad_node=debug\n");
    assert!(!node.has_exited());
    node.stop().await;
}

/// Goal: reloading the configuration interrupts no request.
#[tokio::test]
async fn in_flight_request_survives_sighup() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("nomad.yaml");
    fs::write(&file, "log: { level: info }\n").unwrap();
    let node = Node::builder().arg("--config").arg(file.to_str().unwrap()).start();
    let path = "/nomad/v1/objects/under-way";
    let mut upload = RawHttp::slow_upload(&node.rest, path, 4).await.unwrap();
    upload.write("bo").await;
    fs::write(&file, "log: { level: warn }\n").unwrap();
    node.signal(Signal::HUP);
    eventually("the level of the file", RESPONSE_TIMEOUT, async || {
        (nomad(["log-level"]).on(&node).ok().await.text() == "warn\n").then_some(())
    })
    .await;
    upload.write("dy").await;
    upload.read_response().await.expect(201);
    assert_eq!(node.http().get(path).await.expect(200).text(), "body");
}

/// The warnings and errors that a node has logged.
fn complaints(node: &Node) -> Vec<String> {
    let lines = node.output().json_lines().into_iter();
    let lines = lines.filter(|line| line["level"] == "WARN" || line["level"] == "ERROR");
    lines.map(|line| line.to_string()).collect()
}

/// Goal: healthy operation logs no warning, so that every warning deserves attention. Method: a
/// single node and a group of three are started, written to and stopped, three times.
#[tokio::test]
async fn long_healthy_node_logs_no_warnings() {
    if crate::support::skip_long() {
        return;
    }
    for count in [1, 3] {
        let dir = TempDir::new().unwrap();
        // The kernel may assign the port of another test's killed node. That node's peers would dial it, and cause a warning.
        let ports = |_| Vec::from_iter((0..count).map(|_| free_port()));
        let [overlay_ports, peer_ports] = std::array::from_fn(ports);
        let port = overlay_ports[0];
        let builder = |number: usize| {
            let dir = dir.path().join(format!("{count}-{number}/data"));
            let builder = Node::builder()
                .data_dir(&dir)
                .env("NODE_PORTS_OVERLAY", overlay_ports[number])
                .env("NODE_PORTS_PEER", peer_ports[number]);
            match number {
                0 => builder,
                // On a busy machine the first node may be slow to respond.
                _ => builder
                    .env("BOOTSTRAP_DISCOVERYWINDOW", "30s")
                    .arg("--bootstrap")
                    .arg(&format!("127.0.0.1:{port}")),
            }
        };
        for run in 1..=3 {
            let builders: Vec<_> = (0..count).map(builder).collect();
            let nodes = builders.iter().map(Builder::started);
            let mut nodes = futures::future::join_all(nodes).await;
            for node in &nodes {
                node.assert_serves().await;
            }
            nodes.iter().for_each(|node| node.signal(Signal::TERM));
            for node in &mut nodes {
                assert_eq!(node.exited(RESPONSE_TIMEOUT).await.code(), Some(0));
                let complaints = complaints(node);
                assert!(complaints.is_empty(), "run {run} with {count} nodes: {complaints:#?}");
            }
        }
    }
}

/// Goal: `nomad status` shows what an operator needs first, and `nomad repair` runs on demand.
#[tokio::test]
async fn status_shows_names_and_majority_and_repair_runs() {
    let first = Node::builder().env("NODE_NAME", "edge-1").start();
    let overlay = first.overlay();
    let second = Node::builder().env("NODE_NAME", "edge-2").arg("--bootstrap").arg(&overlay);
    let second = second.started().await;
    nomad(["put", "a", "x", "--mode", "safe"]).on(&second).ok().await;
    let page = nomad(["status"]).on(&second).ok().await.text();
    for part in ["edge-1 12D3", "edge-2 12D3", "voters are up"] {
        assert_mentions(&page, part);
    }
    assert_mentions(&second.http().get("/metrics").await.text(), r#"name="edge-2""#);
    assert_eq!(second.running["nodeName"], "edge-2");
    let disk = second.status().await["store"]["diskBytes"].as_u64().unwrap();
    assert!((1..16 << 20).contains(&disk), "{disk} bytes on disk");
    let repaired = nomad(["repair"]).on(&second).ok().await.text();
    assert_mentions(&repaired, "compared with 1 members");
}

#[tokio::test]
async fn new_node_never_logs_the_role_of_one_that_stops() {
    let node = Node::builder().started().await;
    // A view takes effect before its changes are logged.
    let message = "the node's role changed";
    node.output().wait_for_msg(message, RESPONSE_TIMEOUT).expect("a change of the role");
    let lines = node.output().json_lines();
    let changes = Vec::from_iter(lines.iter().filter(|it| it["msg"] == message));
    assert!(changes.iter().all(|it| it["state"] != "leaving"), "{changes:?}");
}
