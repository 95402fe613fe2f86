//! Clock skew: members that start an hour ahead or behind, and clocks that jump at run time. Each
//! in-process node has its own clock.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::SeqCst},
    },
    time::Duration,
};

use crate::support::{RESPONSE_TIMEOUT, http::Http, within};
use nomad::{
    Config, ErrorKind, Node, ReadOptions, StartOptions, UnixSecs, WriteOptions,
    core::model::time::{MonotonicUs, UnixMs},
    ports::{Clock, SystemClock},
};

const HOUR_MS: i64 = 3_600_000;

/// The system clock plus an offset that the test controls.
struct SkewedClock {
    own: SystemClock,
    ahead_ms: Arc<AtomicI64>,
}

impl Clock for SkewedClock {
    fn wall(&self) -> UnixMs {
        UnixMs(self.own.wall().0.saturating_add_signed(self.ahead_ms.load(SeqCst)))
    }

    fn monotonic(&self) -> MonotonicUs {
        self.own.monotonic()
    }
}

/// Three members of one group.
struct Members {
    dir: tempfile::TempDir,
    nodes: Vec<Option<Node>>,
    /// Each member's clock offset.
    ahead_ms: Vec<Arc<AtomicI64>>,
    overlay: Option<String>,
}

impl Members {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ahead_ms = (0..3).map(|_| Arc::default()).collect();
        let mut members = Self { dir, nodes: vec![None, None, None], ahead_ms, overlay: None };
        for n in 0..3 {
            members.run(n).await;
            within("the node joins", RESPONSE_TIMEOUT, members.node(n).ready()).await;
            let overlay = members.node(n).addresses().overlay.clone();
            members.overlay.get_or_insert(overlay);
        }
        members
    }

    async fn run(&mut self, n: usize) {
        let mut config = Config::default();
        let dir_name = self.dir.path().file_name().unwrap().display();
        config.network.name = format!("clocks-{}{dir_name}", std::process::id());
        config.node.data_dir = Some(self.dir.path().join(format!("n{n}")));
        config.bootstrap.mdns = false;
        config.bootstrap.peers.extend(self.overlay.clone());
        // The interval of the expiry sweep.
        config.schedule.db_cleanup = Duration::from_millis(100);
        let clock = SkewedClock { own: SystemClock::new(), ahead_ms: self.ahead_ms[n].clone() };
        let options =
            StartOptions { permanent: n == 0, clock: Arc::new(clock), ..StartOptions::new(config) };
        self.nodes[n] = Some(Node::start(options).await.unwrap());
    }

    fn node(&self, n: usize) -> &Node {
        self.nodes[n].as_ref().unwrap()
    }

    /// Sets a clock offset, and waits until the node is ready (offset 0) or unready.
    async fn set_skew(&self, n: usize, ahead_ms: i64) {
        self.ahead_ms[n].store(ahead_ms, SeqCst);
        self.wait_until(n, "readiness reflects the clock", |node| {
            node.status().ready == (ahead_ms == 0)
        })
        .await;
    }

    async fn wait_until(&self, n: usize, what: &str, condition: impl Fn(&Node) -> bool) {
        let node = self.node(n);
        let satisfied = async {
            while !condition(node) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        within(&format!("n{n}: {what}"), RESPONSE_TIMEOUT, satisfied).await;
    }

    async fn stop(self) {
        for node in self.nodes.into_iter().flatten() {
            node.stop().await;
        }
    }
}

/// Returns options for a write that expires in `seconds` of real time.
fn ttl(options: WriteOptions, seconds: u64) -> WriteOptions {
    let expires_at = UnixSecs(SystemClock::new().wall().0 / 1_000 + seconds);
    WriteOptions { expires_at: Some(expires_at.into()), ..options }
}

async fn exists(node: &Node, id: &str) -> bool {
    node.get(id, ReadOptions::safe()).await.unwrap().is_some()
}

#[tokio::test(flavor = "multi_thread")]
async fn member_with_clock_ahead_expires_nothing_early() {
    let mut members = Members::start().await;
    let ids: Vec<_> = (0..20).map(|n| format!("item:{n}")).collect();
    for id in &ids {
        members.node(0).put(id, "x", ttl(WriteOptions::safe(), 1_800)).await.unwrap();
    }
    members.nodes[2].take().unwrap().stop().await;
    members.ahead_ms[2].store(HOUR_MS, SeqCst);
    members.run(2).await;
    let skewed = members.node(2);
    // A write accepted before the node has detected its skew must not retain a future version.
    let early = async {
        while skewed.put("early", "x", WriteOptions::fast()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    within("a fast write", RESPONSE_TIMEOUT, early).await;
    members
        .wait_until(2, "the skew is detected", |node| {
            node.status().clock_ahead_ms > HOUR_MS - 60_000
        })
        .await;

    // The expiry sweep is running: an object that is really due does expire.
    members.node(1).put("short", "x", ttl(WriteOptions::safe(), 2)).await.unwrap();
    let over = async {
        while exists(members.node(1), "short").await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    within("the object expires", RESPONSE_TIMEOUT, over).await;
    for id in &ids {
        for n in 0..3 {
            assert!(exists(members.node(n), id).await, "{id} at n{n}");
            let fast = members.node(n).get(id, ReadOptions::fast()).await.unwrap();
            assert!(fast.is_some(), "{id} at n{n}, fast");
        }
    }
    members
        .wait_until(2, "the fast write leaves the outbox", |node| node.status().outbox.entries == 0)
        .await;
    let early = members.node(0).get("early", ReadOptions::safe()).await.unwrap().unwrap();
    let ahead_ms = (early.version.time >> 16).saturating_sub(SystemClock::new().wall().0);
    assert!(ahead_ms < 60_000, "its version is {ahead_ms} ms ahead");
    let newer = members.node(1).put("early", "y", WriteOptions::fast().when(nomad::Condition::Any));
    newer.await.unwrap();
    members
        .wait_until(1, "the newer write leaves the outbox", |node| {
            node.status().outbox.entries == 0
        })
        .await;
    let now = members.node(0).get("early", ReadOptions::safe()).await.unwrap().unwrap();
    assert_eq!(&now.value[..], b"y", "the later write wins");
    members.stop().await;
}

/// Goal: writes acknowledged by a member that starts an hour behind are not already expired at the
/// other members.
#[tokio::test(flavor = "multi_thread")]
async fn member_with_clock_behind_acknowledges_no_expired_write() {
    let mut members = Members::start().await;
    // A fast write's version is above those that its node has stored. Another's write may miss it.
    members.node(2).put("plain", "x", WriteOptions::safe()).await.unwrap();
    members.nodes[2].take().unwrap().stop().await;
    members.ahead_ms[2].store(-HOUR_MS, SeqCst);
    members.run(2).await;
    let skewed = members.node(2);
    let rest = Http::new(&skewed.addresses().rest.to_string());
    let put = async |id: &str, mode: &str| {
        let path = format!("/nomad/v1/objects/{id}");
        let put = rest.call("PUT", &path).header("Nomad-Ttl", "600").header("Nomad-Mode", mode);
        let response = put.body("x").send().await;
        assert!(matches!(response.status, 201 | 503 | 504), "{response:?}");
        response.status == 201
    };
    // Write from the node's start until it detects its skew.
    let mut acknowledged = Vec::new();
    let early = async {
        for number in 0.. {
            for mode in ["fast", "safe"] {
                let id = format!("{mode}:{number}");
                if put(&id, mode).await {
                    acknowledged.push(id);
                }
            }
            if skewed.status().clock_ahead_ms < 60_000 - HOUR_MS {
                break;
            }
        }
    };
    within("the skew is detected", RESPONSE_TIMEOUT, early).await;
    assert!(
        !put("late", "safe").await && !put("late", "fast").await,
        "writes with a TTL are refused"
    );
    skewed.put("plain", "y", WriteOptions::fast().when(nomad::Condition::Any)).await.unwrap();
    members
        .wait_until(2, "the fast writes leave the outbox", |node| node.status().outbox.entries == 0)
        .await;
    let now = members.node(0).get("plain", ReadOptions::safe()).await.unwrap().unwrap();
    assert_eq!(&now.value[..], b"y", "the later write wins");
    for id in &acknowledged {
        for n in 0..3 {
            assert!(exists(members.node(n), id).await, "{id} at n{n}");
        }
    }
    members.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clock_jump_is_reported_and_blocks_ttl_writes() {
    let members = Members::start().await;
    for ahead_ms in [HOUR_MS, -HOUR_MS] {
        members.set_skew(2, ahead_ms).await;
        let node = members.node(2);
        let rest = Http::new(&node.addresses().rest.to_string());
        let unready = rest.get("/readyz").await;
        assert_eq!(unready.status, 503);
        let reason = node.status().reason.unwrap();
        assert_eq!(reason.matches('Z').count(), 2, "both times: {reason}");
        let metrics = rest.get("/metrics").await;
        let is_it = |line: &&str| line.starts_with("nomad_clock_ahead_seconds");
        let text = String::from_utf8_lossy(&metrics.body);
        let sample = text.lines().find(is_it).unwrap();
        assert!(sample.contains("3600") || sample.contains("3599"), "{sample}");

        for options in [WriteOptions::safe(), WriteOptions::fast()] {
            let refused = node.put("mortal", "x", ttl(options, 600)).await.unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::Unavailable, "{refused}");
            assert!(refused.to_string().contains("ttl"), "{refused}");
        }
        // Writes without a TTL still work, with versions that the others accept.
        let id = format!("plain:{ahead_ms}");
        node.put(&id, "x", WriteOptions::safe()).await.unwrap();
        assert!(exists(members.node(0), &id).await);
        members.node(1).delete(&id, WriteOptions::safe()).await.unwrap();
        assert!(!exists(node, &id).await);

        members.set_skew(2, 0).await;
        let id = format!("mortal:{ahead_ms}");
        node.put(&id, "x", ttl(WriteOptions::safe(), 600)).await.unwrap();
        assert!(exists(members.node(0), &id).await);
    }
    members.stop().await;
}
