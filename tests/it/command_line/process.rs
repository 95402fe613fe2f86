//! The node as a process: startup, shutdown, discovery by clients, and the lock on its data
//! directory.

use std::time::Duration;

use crate::support::{
    RESPONSE_TIMEOUT, assert_mentions, cli::nomad, eventually, instant_now, node::Node,
    raw::RawHttp, within,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    net::UnixDatagram,
    process::Child,
};

const TIMEOUT: Duration = Duration::from_secs(15);

#[tokio::test]
async fn running_line_reports_role_and_addresses() {
    let node = Node::start();
    let line = &node.running;
    assert_eq!(line["msg"], "Node running");
    assert!(line["role"].is_string() && line["state"].is_string(), "{line}");
    for (name, low, high) in
        [("REST", 8_080, 9_999), ("peer", 5_001, 8_999), ("storage", 5_001, 8_999)]
    {
        let (host, port) = line[name].as_str().unwrap().rsplit_once(':').unwrap();
        assert_eq!(host, "127.0.0.1", "{line}");
        assert!((low..=high).contains(&port.parse::<u16>().unwrap()), "{line}");
    }
    // The node already serves when it logs this line.
    node.assert_serves().await;
    for written in node.output().text().lines() {
        let parsed: Result<Value, _> = serde_json::from_str(written);
        assert!(parsed.is_ok(), "a log line that is not JSON: {written}");
    }
}

#[tokio::test]
async fn addresses_file_exists_only_while_serving() {
    let mut node = Node::start();
    let file = node.data_dir.join("addresses.json");
    let addresses: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    assert_eq!(addresses["pid"], node.pid());
    assert_eq!(addresses["nodeId"], node.id().await);
    assert_eq!(addresses["rest"], node.rest);
    assert_eq!(addresses["peer"], node.peer);
    assert_eq!(addresses["storage"], node.storage);
    node.signal(Signal::TERM);
    assert_eq!(node.exited(TIMEOUT).await.code(), Some(0));
    assert!(!file.exists(), "left behind after the stop");
}

#[tokio::test]
async fn second_process_on_data_dir_is_refused() {
    let node = Node::start();
    let dir = node.data_dir.to_str().unwrap();
    let output = nomad(["start", "--data-dir", dir]).fails(1).await;
    assert_mentions(&output, dir);
    // The first node is undisturbed, and clients still find it there.
    node.assert_serves().await;
    let found = nomad(["status", "--output", "json", "--data-dir", dir]).ok().await.json();
    assert_eq!(found["nodeId"], node.id().await);
}

/// Goal: the service manager is notified of readiness, liveness and shutdown.
#[tokio::test]
async fn systemd_receives_ready_watchdog_and_stopping() {
    let scratch = TempDir::new().unwrap();
    let path = scratch.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    let receive = async || {
        let mut bytes = [0; 64];
        let count = within("a notification from the node", TIMEOUT, manager.recv(&mut bytes))
            .await
            .unwrap();
        String::from_utf8_lossy(&bytes[..count]).trim().to_owned()
    };
    let builder = Node::builder().env("NOTIFY_SOCKET", path.display());
    let mut node = builder.env("WATCHDOG_USEC", 1_000_000).started().await;
    assert_eq!(receive().await, "READY=1");
    for _ in 0..2 {
        assert_eq!(receive().await, "WATCHDOG=1");
    }
    node.signal(Signal::TERM);
    while receive().await != "STOPPING=1" {}
    assert_eq!(node.exited(TIMEOUT).await.code(), Some(0));
}

#[tokio::test]
async fn status_check_exit_code_reflects_readiness() {
    let node = Node::start();
    assert_eq!(nomad(["status", "--check"]).on(&node).ok().await.text(), "ready\n");
    nomad(["leave"]).on(&node).ok().await;
    let ran = nomad(["status", "--check"]).on(&node).run().await;
    assert_eq!(ran.code, 4);
    assert_mentions(&ran.stderr, "left its group");
}

/// `kill -9` leaves the addresses file behind: no client may use the old addresses.
#[tokio::test]
async fn stale_addresses_file_is_ignored() {
    let mut node = Node::start();
    node.kill_9();
    let dir = node.data_dir.to_str().unwrap();
    assert_mentions(&nomad(["status", "--data-dir", dir]).fails(4).await, dir);
}

#[tokio::test]
async fn unusable_data_dir_is_reported() {
    let scratch = TempDir::new().unwrap();
    let file = scratch.path().join("a-file");
    std::fs::write(&file, "in the way").unwrap();
    let path = file.to_str().unwrap();
    assert_mentions(&nomad(["start", "--data-dir", path]).fails(1).await, path);
    assert_eq!(std::fs::read(&file).unwrap(), b"in the way");
}

#[tokio::test]
async fn port_in_use_is_reported() {
    let scratch = TempDir::new().unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let dir = scratch.path().join("data");
    let run = nomad(["start", "--data-dir", dir.to_str().unwrap()]).env("NODE_PORTS_REST", &port);
    assert_mentions(&run.fails(1).await, &port);
}

/// Goal: after the signal the node reports not ready, finishes the accepted requests, and exits
/// with 0.
#[tokio::test]
async fn sigterm_and_sigint_drain_accepted_requests() {
    for signal in [Signal::TERM, Signal::INT] {
        let dir = TempDir::new().unwrap();
        let builder = Node::builder().data_dir(dir.path());
        let mut node = builder.start();
        // A node logs that it runs just before it is ready, which would look like the drain below.
        let is_ready = async || (node.http().get("/readyz").await.status == 200).then_some(());
        eventually("readiness", TIMEOUT, is_ready).await;
        let upload = RawHttp::slow_upload(&node.rest, "/nomad/v1/objects/in-flight", 8).await;
        let mut upload = upload.unwrap();
        node.signal(signal);
        let ready = eventually("readiness to end", TIMEOUT, async || {
            let response = node.http().get("/readyz").await;
            (response.status != 200).then_some(response)
        })
        .await;
        assert_eq!(ready.status, 503, "{ready:?}");
        assert!(!ready.text().trim().is_empty(), "no reason");
        assert!(!node.has_exited(), "before the request in flight was finished");
        upload.write("finished").await;
        upload.read_response().await.expect(201);
        assert_eq!(node.exited(TIMEOUT).await.code(), Some(0), "after {signal:?}");
        let node = builder.start();
        assert_eq!(
            node.http().get("/nomad/v1/objects/in-flight").await.expect(200).body,
            "finished"
        );
    }
}

#[tokio::test]
async fn drain_ends_at_timeout() {
    let mut node = Node::builder().env("LIMITS_DRAIN", "500ms").start();
    let stuck = RawHttp::slow_upload(&node.rest, "/nomad/v1/objects/stuck", 8).await.unwrap();
    let start = instant_now();
    node.signal(Signal::TERM);
    assert_eq!(node.exited(TIMEOUT).await.code(), Some(0));
    assert!(start.elapsed() >= Duration::from_millis(400), "after {:?}", start.elapsed());
    drop(stuck);
}

#[tokio::test]
async fn second_signal_exits_immediately() {
    let mut node = Node::builder().env("LIMITS_DRAIN", "60s").start();
    let stuck = RawHttp::slow_upload(&node.rest, "/nomad/v1/objects/stuck", 8).await.unwrap();
    node.signal(Signal::TERM);
    eventually("readiness to end", TIMEOUT, async || {
        (node.http().get("/readyz").await.status == 503).then_some(())
    })
    .await;
    assert!(!node.has_exited());
    let start = instant_now();
    node.signal(Signal::TERM);
    node.exited(TIMEOUT).await;
    assert!(start.elapsed() < Duration::from_secs(3), "after {:?}", start.elapsed());
    drop(stuck);
}

#[tokio::test]
async fn idle_connections_do_not_delay_shutdown() {
    let mut node = Node::start();
    let idle = RawHttp::open(&node.rest).await;
    let grpc = crate::support::grpc::channel(&node.storage).await;
    node.assert_serves().await;
    let start = instant_now();
    node.signal(Signal::TERM);
    assert_eq!(node.exited(TIMEOUT).await.code(), Some(0));
    assert!(start.elapsed() < Duration::from_secs(5), "after {:?}", start.elapsed());
    drop((idle, grpc));
}

/// Runs `nomad start` with only a working directory, and returns its "Node running" line.
async fn start_in(dir: &std::path::Path) -> (Child, Value) {
    let mut child = nomad(["start"]).cwd(dir).into_command().spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let running = async {
        while let Some(line) = lines.next_line().await.unwrap() {
            let line: Value = serde_json::from_str(&line).unwrap();
            if line["msg"] == "Node running" {
                // Keep reading, so that the node never blocks on its log.
                tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
                return line;
            }
        }
        panic!("it did not start");
    };
    let running = within("a start", RESPONSE_TIMEOUT, running).await;
    (child, running)
}

/// Several nodes can start in one directory; a command without an address uses the lowest-numbered
/// running node.
#[tokio::test]
async fn nodes_in_one_directory_get_distinct_data_dirs() {
    let dir = TempDir::new().unwrap();
    let (mut first, line_0) = start_in(dir.path()).await;
    let (second, line_1) = start_in(dir.path()).await;
    assert_ne!(line_0["REST"], line_1["REST"]);
    let addresses_file = |n: u32| dir.path().join(format!("nomad-data/node-{n}/addresses.json"));
    for (n, line) in [(0, &line_0), (1, &line_1)] {
        let addresses: Value =
            serde_json::from_slice(&std::fs::read(addresses_file(n)).unwrap()).unwrap();
        assert_eq!(addresses["rest"], line["REST"], "node-{n}");
    }
    nomad(["put", "mine", "x"]).cwd(dir.path()).ok().await;
    let http = crate::support::http::Http::new(line_0["REST"].as_str().unwrap());
    assert_eq!(http.get("/nomad/v1/objects/mine").await.expect(200).body, "x");
    first.kill().await.unwrap();
    // The second node is now the lowest. A new node reuses the first one's directory, with its
    // objects.
    nomad(["get", "mine"]).cwd(dir.path()).fails(3).await;
    let (third, line_2) = start_in(dir.path()).await;
    let addresses: Value =
        serde_json::from_slice(&std::fs::read(addresses_file(0)).unwrap()).unwrap();
    assert_eq!(addresses["rest"], line_2["REST"]);
    assert_eq!(nomad(["get", "mine"]).cwd(dir.path()).ok().await.stdout, b"x");
    drop((second, third));
}

/// Goal: one command starts a serving network, prints its addresses, and shuts down cleanly.
/// Method: parse the output, query each node, then send SIGINT.
#[tokio::test]
async fn dev_starts_and_stops_all_nodes() {
    let dir = TempDir::new().unwrap();
    let args = ["dev", "--peers", "2", "--data-dir", dir.path().to_str().unwrap()];
    let mut child = nomad(args).into_command().spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let page = async {
        let mut page = Vec::new();
        while let Some(line) = lines.next_line().await.unwrap() {
            let is_last = line.starts_with("Ctrl-C");
            page.push(line);
            if is_last {
                return page;
            }
        }
        panic!("it exited before it was ready: {page:?}");
    };
    let page = within("the network", RESPONSE_TIMEOUT, page).await;
    let headings: Vec<_> = page[0].split_whitespace().collect();
    assert_eq!(headings, ["node", "state", "group", "REST", "peer", "storage", "overlay"]);
    for (index, row) in page[1..4].iter().enumerate() {
        let cells: Vec<_> = row.split_whitespace().collect();
        assert_eq!(cells[0], index.to_string(), "{row}");
        let http = crate::support::http::Http::new(cells[3]);
        let status = http.get("/nomad/v1/status").await.ok();
        let found = [&status["state"], &status["group"]].map(|text| text.as_str().unwrap());
        assert_eq!(found, [cells[1], cells[2]], "{row}");
        let path = format!("/nomad/v1/objects/dev-{index}");
        http.call("PUT", &path).body("x").send().await.expect(201);
        assert!(dir.path().join(format!("node-{index}/addresses.json")).exists());
    }
    assert!(page.iter().any(|line| line.contains("curl -i -X PUT")), "{page:?}");
    let pid = Pid::from_raw(child.id().unwrap() as i32).unwrap();
    kill_process(pid, Signal::INT).unwrap();
    let status = within("the end of the network", RESPONSE_TIMEOUT, child.wait()).await.unwrap();
    assert_eq!(status.code(), Some(0));
    for index in 0..3 {
        assert!(!dir.path().join(format!("node-{index}/addresses.json")).exists());
    }
}
