//! In-process overlay tests over loopback TCP. mDNS is off unless it is under test.
#![expect(clippy::disallowed_methods, reason = "libp2p's timers are real, and so is the time here")]

mod advert_spread;
mod connections;
mod holders;

use std::{
    net::Ipv4Addr,
    sync::{Arc, Mutex, atomic::AtomicU64},
    time::{Duration, Instant},
};

use tokio::{sync::Notify, task::JoinHandle, time::timeout};
use tracing::{
    Event, Metadata, Subscriber,
    field::{Field, Visit},
    span,
};

use super::*;
use nomad_core::{
    group::{
        advert::ADVERTS_MAX, advert_signature::SignedAdvert, announcement::Announcement,
        founded_name,
    },
    model::time::{MonotonicUs, UnixMs},
};
use nomad_ports::{OsEntropy, SystemClock};
use nomad_storage::DirFiles;

const HERE: Position = Position { x: 0.0, y: 0.0 };
/// Far longer than any step should take.
const TIMEOUT: Duration = Duration::from_secs(30);

fn options(network: &str) -> OverlayOptions {
    OverlayOptions {
        keypair: Keypair::generate_ed25519(),
        network: network.into(),
        listen: IpAddr::V4(Ipv4Addr::LOCALHOST),
        port: 0,
        hostname: None,
        peers: Vec::new(),
        dns: Vec::new(),
        mdns: false,
        connections_max: 256,
        discovery_window: Duration::from_secs(1),
        dht_bootstrap: Duration::from_secs(500),
        files: None,
        entropy: Arc::new(OsEntropy),
        clock: Arc::new(SystemClock::new()),
        security: None,
    }
}

/// A clock that a test can advance.
#[derive(Default)]
struct SkippingClock {
    real: SystemClock,
    ahead_s: AtomicU64,
}

impl SkippingClock {
    fn skip(&self, seconds: u64) {
        self.ahead_s.fetch_add(seconds, Relaxed);
    }
}

impl Clock for SkippingClock {
    fn wall(&self) -> UnixMs {
        UnixMs(self.real.wall().0 + self.ahead_s.load(Relaxed) * 1_000)
    }

    fn monotonic(&self) -> MonotonicUs {
        self.real.monotonic().plus_us(self.ahead_s.load(Relaxed) * 1_000_000)
    }
}

/// A running overlay.
struct Running {
    overlay: Arc<SwarmOverlay>,
    run: JoinHandle<String>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.run.abort();
    }
}

impl Running {
    async fn start(options: OverlayOptions) -> Self {
        let overlay = SwarmOverlay::bind(options).await.unwrap();
        let run = tokio::spawn(overlay.run());
        Self { overlay, run }
    }

    fn node(&self) -> NodeId {
        self.overlay.shared.node
    }

    fn address(&self) -> String {
        self.overlay.state().listens[0].clone()
    }

    fn port(&self) -> u16 {
        self.address().split('/').nth(4).unwrap().parse().unwrap()
    }

    fn socket(&self) -> String {
        format!("127.0.0.1:{}", self.port())
    }

    /// Waits until the condition holds, rechecking on every change.
    async fn until(&self, what: &str, holds: impl Fn(&SwarmOverlay) -> bool) {
        let shared = &self.overlay.shared;
        let (mut state, mut changes) =
            (shared.state.subscribe(), shared.advert_changes.subscribe());
        let holds = async {
            while !holds(&self.overlay) {
                tokio::select! {
                    changed = state.changed() => changed.unwrap(),
                    changed = changes.changed() => changed.unwrap(),
                }
            }
        };
        if timeout(TIMEOUT, holds).await.is_err() {
            panic!("never: {what}; {:?}", self.overlay.state());
        }
    }

    async fn until_cached(&self) {
        let mut saved = self.overlay.shared.saved.subscribe();
        let written = saved.wait_for(|count| *count > 0);
        timeout(TIMEOUT, written).await.expect("the peer cache is written").unwrap();
    }

    async fn until_connected(&self, to: &Running) {
        let node = to.node();
        self.until("connected", |overlay| overlay.state().connected.contains(&node)).await;
    }

    /// The advert of the group that this node founds.
    fn advert(&self) -> GroupAdvert {
        founder_advert(self.node())
    }
}

fn founder_advert(founder: NodeId) -> GroupAdvert {
    GroupAdvert {
        site: Position { x: 1.0, y: 1.0 },
        seq: 0,
        ..GroupAdvert::example(founded_name(&founder), founder, "127.0.0.1:5001".into())
    }
}

fn any() -> Box<dyn Fn(&FoundGroups) -> bool + Send> {
    Box::new(|found| !found.adverts.is_empty())
}

fn never() -> Box<dyn Fn(&FoundGroups) -> bool + Send> {
    Box::new(|_| false)
}

#[tokio::test]
async fn announcement_reaches_node_two_hops_away() {
    let a = Running::start(options("n")).await;
    let b = Running::start(OverlayOptions { peers: vec![a.address()], ..options("n") }).await;
    let c = Running::start(OverlayOptions { peers: vec![b.socket()], ..options("n") }).await;
    a.until_connected(&b).await;
    c.until_connected(&b).await;
    a.overlay.announce(Some(a.advert()), None);
    c.until("known", |overlay| !overlay.known(HERE).is_empty()).await;
    let known = c.overlay.known(HERE);
    assert_eq!((&known[0].group, known[0].super_peer), (&founded_name(&a.node()), a.node()));
    // A change arrives at once, not with the next repetition; a withdrawal too.
    let start = Instant::now();
    a.overlay.announce(Some(GroupAdvert { members: 3, ..a.advert() }), None);
    let members = |overlay: &SwarmOverlay| overlay.known(HERE).first().map(|o| o.members);
    c.until("changed", |overlay| members(overlay) == Some(3)).await;
    a.overlay.announce(None, None);
    c.until("withdrawn", |overlay| overlay.known(HERE).is_empty()).await;
    assert!(start.elapsed() < Duration::from_secs(5), "{:?}", start.elapsed());
    assert!(a.overlay.known(HERE).is_empty());
}

#[tokio::test]
async fn each_bootstrap_source_suffices() {
    let dir = tempfile::tempdir().unwrap();
    let a = Running::start(options("n")).await;
    let port = a.port();
    let files = Some(DirFiles::open(dir.path()));
    let configs = [
        OverlayOptions { peers: vec![a.address()], files: files.clone(), ..options("n") },
        OverlayOptions { peers: vec![a.socket()], ..options("n") },
        OverlayOptions { peers: vec![format!("localhost:{port}")], ..options("n") },
        OverlayOptions { peers: vec![format!("/dns4/localhost/tcp/{port}")], ..options("n") },
        OverlayOptions { dns: vec![format!("localhost:{port}")], ..options("n") },
    ];
    for (index, config) in configs.into_iter().enumerate() {
        let b = Running::start(config).await;
        assert_eq!(b.overlay.sources(), OverlaySources::Addresses);
        b.until_connected(&a).await;
        a.until_connected(&b).await;
        if index == 0 {
            b.until_cached().await;
        }
    }
    // Only the first node's peer cache, with a new key, as after a disk loss.
    let c = Running::start(OverlayOptions { files, ..options("n") }).await;
    assert_eq!(c.overlay.sources(), OverlaySources::Addresses);
    c.until_connected(&a).await;
    let nobody = Running::start(options("n")).await;
    assert_eq!(nobody.overlay.sources(), OverlaySources::Nothing);
}

#[tokio::test]
async fn search_queries_late_peers_and_ends_early() {
    let a = Running::start(options("n")).await;
    a.overlay.announce(Some(a.advert()), None);
    let start = Instant::now();
    let b = Running::start(OverlayOptions { peers: vec![a.socket()], ..options("n") }).await;
    let found = b.overlay.find(HERE, TIMEOUT, any()).await;
    assert_eq!(found.adverts[0].super_peer, a.node());
    assert!(start.elapsed() < Duration::from_secs(10), "{:?}", start.elapsed());
    b.until("known", |overlay| !overlay.known(HERE).is_empty()).await;
    // If never satisfied, the search uses its whole window and returns all results.
    let found = b.overlay.find(HERE, Duration::from_millis(500), never()).await;
    assert_eq!((found.adverts.len(), found.responders), (1, 1));
}

#[tokio::test]
async fn concurrent_seekers_discover_each_other() {
    let a = Running::start(options("n")).await;
    let b = Running::start(OverlayOptions { peers: vec![a.socket()], ..options("n") }).await;
    a.until_connected(&b).await;
    b.until_connected(&a).await;
    let seen = || -> Box<dyn Fn(&FoundGroups) -> bool + Send> {
        Box::new(|found| !found.seekers.is_empty())
    };
    a.overlay.seek(Some(Seeker::new(a.node(), false)));
    let of_a = tokio::spawn(a.overlay.find(HERE, TIMEOUT, seen()));
    // On this single thread, yielding lets the search start first.
    tokio::task::yield_now().await;
    assert_eq!(a.overlay.shared.searches().len(), 1);
    b.overlay.seek(Some(Seeker::new(b.node(), true)));
    let of_b = b.overlay.find(HERE, TIMEOUT, seen()).await;
    assert_eq!(of_b.seekers, [Seeker::new(a.node(), false)]);
    assert_eq!(of_a.await.unwrap().seekers, [Seeker::new(b.node(), true)]);
}

/// A signing key without a running node.
struct Signer(Keypair);

impl Signer {
    fn new() -> Self {
        Self(Keypair::generate_ed25519())
    }

    fn id(&self) -> NodeId {
        NodeId::from_key(self.0.public().try_into_ed25519().unwrap().to_bytes())
    }

    fn sign(&self, advert: GroupAdvert, boot: u64) -> SignedAdvert {
        SignedAdvert::new(advert, boot, 60, None, |text| self.0.sign(text).ok())
    }

    fn shared(&self) -> SharedOverlayState {
        SharedOverlayState::new(self.id(), self.0.clone(), Arc::new(SystemClock::new()))
    }
}

fn response(adverts: impl IntoIterator<Item = SignedAdvert>) -> OverlayResponse {
    let (adverts, signatures) =
        adverts.into_iter().map(|signed| (signed.advert, signed.signature)).unzip();
    OverlayResponse { adverts, signatures, ..OverlayResponse::default() }
}

#[test]
fn search_stores_no_relayed_adverts_and_rejects_forgeries() {
    let (this, liar, third) = (Signer::new(), Signer::new(), Signer::new());
    let shared = this.shared();
    let (by_liar, by_third) =
        (liar.sign(founder_advert(liar.id()), 1), third.sign(founder_advert(third.id()), 1));
    let changed = |change: fn(&mut GroupAdvert)| {
        let mut forged = by_third.clone();
        change(&mut forged.advert);
        forged
    };
    let forged = [
        changed(|advert| advert.epoch = u64::MAX),
        changed(|advert| advert.peer = "liar:1".into()),
        changed(|advert| advert.site.x = f64::NAN),
        liar.sign(founder_advert(third.id()), 1),
        liar.sign(GroupAdvert { super_peer: liar.id(), ..founder_advert(third.id()) }, 1),
        SignedAdvert { signature: None, ..by_third.clone() },
    ];
    let forgeries = forged.len() as u64;
    let received = OverlayResponse {
        seeker: Some(Seeker::new(third.id(), true)),
        whereabouts: Some(Whereabouts {
            node: third.id(),
            peer: "a:1".into(),
            group: "group-x".into(),
            label: None,
        }),
        ..response(forged.into_iter().chain([by_liar, by_third]))
    };
    let cleaned = shared.sanitize_response(liar.id(), received);
    assert_eq!(cleaned.adverts, [founder_advert(liar.id()), founder_advert(third.id())]);
    assert_eq!((cleaned.seeker, cleaned.whereabouts), (None, None));
    assert_eq!(shared.known(HERE), [founder_advert(liar.id())]);
    assert_eq!(shared.verifier.lock().refused(), forgeries);
}

/// 180 adverts from as many keys must not crowd out a verified group.
#[test]
fn verified_groups_survive_advert_flood() {
    let (this, met, asker) = (Signer::new(), Signer::new(), Signer::new());
    let (shared, met_id) = (this.shared(), met.id());
    let has_verified_link = Box::new(move |node| node == met_id);
    let _ =
        shared.hooks.set(OverlayHooks { boot: 1, has_verified_link, identify: Box::new(|_| {}) });
    shared.announce(
        Some(GroupAdvert { site: Position { x: 8.0, y: 8.0 }, ..founder_advert(this.id()) }),
        None,
    );
    let distant = GroupAdvert { site: Position { x: 9.0, y: 9.0 }, ..founder_advert(met_id) };
    for signed in [met.sign(distant, 1)].into_iter().chain((0..180).map(|_| {
        let fresh = Signer::new();
        fresh.sign(founder_advert(fresh.id()), 1)
    })) {
        shared.store(Announcement::Advert(signed), None);
    }
    let received = shared.build_response(asker.id(), &asker.shared().build_request(HERE));
    let first: Vec<_> = received.adverts.iter().take(2).map(|advert| advert.super_peer).collect();
    assert_eq!((first, received.adverts.len()), (vec![this.id(), met_id], ADVERTS_MAX));
    // The receiver can verify every advert.
    let changes = asker.shared().sanitize_response(this.id(), received);
    assert_eq!(changes.adverts.len(), ADVERTS_MAX);
}

#[test]
fn search_reveals_clone_through_third_party() {
    check_clone_detection(|this, other| {
        let response = other.build_response(this.node, &this.build_request(HERE));
        this.sanitize_response(other.node, response);
    });
}

#[test]
fn digest_comparison_reveals_clone_through_third_party() {
    check_clone_detection(|this, other| {
        this.on_sync_response(other.node, other.serve_sync(this.node, &this.compare_request()));
    });
}

fn check_clone_detection(exchange: fn(&SharedOverlayState, &SharedOverlayState)) {
    let (this, third) = (Signer::new(), Signer::new());
    let (shared, other) = (this.shared(), third.shared());
    let (met, meets) = std::sync::mpsc::channel();
    let identify = Box::new(move |address| met.send(address).unwrap());
    let _ = shared.hooks.set(OverlayHooks {
        boot: 1,
        has_verified_link: Box::new(|_| false),
        identify,
    });
    shared.announce(Some(founder_advert(this.id())), None);
    let received = |peer: &str, boot, seq| {
        let advert = GroupAdvert { peer: peer.into(), seq, ..founder_advert(this.id()) };
        Announcement::Advert(this.sign(advert, boot))
    };
    // Neither is a clone: an earlier boot at the same address, and this boot at another address.
    for (peer, boot) in [("127.0.0.1:5001", 7), ("old:1", 1)] {
        other.store(received(peer, boot, boot), None);
        exchange(&shared, &other);
    }
    assert!(meets.try_recv().is_err());
    for (boot, seq) in [(2, 20), (1, 21)] {
        other.store(received("copy:1", boot, seq), None);
    }
    for _ in 0..3 {
        exchange(&shared, &other);
    }
    assert_eq!(meets.try_iter().collect::<Vec<_>>(), ["copy:1"]);
}

/// Collects the warnings of the thread it is set on.
#[derive(Clone, Default)]
struct Warnings(Arc<Mutex<Vec<String>>>, Arc<Notify>);

impl Visit for Warnings {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0.lock().unwrap().push(format!("{field}={value:?}"));
    }
}

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= tracing::Level::WARN && metadata.target().starts_with("nomad")
    }
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn event(&self, event: &Event<'_>) {
        event.record(&mut self.clone());
        self.1.notify_one();
    }
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[tokio::test]
async fn foreign_network_peer_is_refused_and_not_cached() {
    let warnings = Warnings::default();
    let _guard = tracing::subscriber::set_default(warnings.clone());
    let dir = tempfile::tempdir().unwrap();
    let a = Running::start(options("one")).await;
    let files = Some(DirFiles::open(dir.path()));
    let b = OverlayOptions { peers: vec![a.address()], files, ..options("two") };
    let b = Running::start(b).await;
    a.until("refused", |overlay| overlay.state().refused == 1).await;
    b.until("refused", |overlay| overlay.state().refused == 1).await;
    let lines = warnings.0.lock().unwrap().join("\n");
    for part in ["a node was refused", "\"one\"", "\"two\"", &a.node().to_string()] {
        assert!(lines.contains(part), "{part:?} is missing: {lines}");
    }
    // The peer cache is written only after meeting a node of the same network.
    let c = Running::start(OverlayOptions { peers: vec![b.address()], ..options("two") }).await;
    b.until_connected(&c).await;
    b.until_cached().await;
    let text = std::fs::read_to_string(dir.path().join("peers.json")).unwrap();
    assert!(text.contains(&c.node().to_string()), "{text}");
    assert!(!text.contains(&a.node().to_string()), "{text}");
    assert!(a.overlay.state().connected.is_empty());
    // Repeated attempts are counted and logged once.
    assert_eq!((a.overlay.state().refused, b.overlay.state().refused), (1, 1));
    let lines = warnings.0.lock().unwrap().clone();
    let refusals = lines.iter().filter(|line| line.contains("a node was refused"));
    assert_eq!(refusals.count(), 2, "{lines:?}");
}

#[tokio::test]
async fn restart_reuses_port_and_reconnects() {
    let a = Running::start(options("n")).await;
    let b = Running::start(OverlayOptions { peers: vec![a.socket()], ..options("n") }).await;
    a.until_connected(&b).await;
    a.overlay.announce(Some(a.advert()), None);
    b.until("known", |overlay| !overlay.known(HERE).is_empty()).await;
    let before = a.overlay.state().listens;
    a.run.abort();
    b.until("lost", |overlay| overlay.state().connected.is_empty()).await;
    let again = tokio::spawn(a.overlay.run());
    b.until_connected(&a).await;
    a.until_connected(&b).await;
    assert_eq!(a.overlay.state().listens, before);
    a.overlay.announce(Some(GroupAdvert { members: 2, ..a.advert() }), None);
    b.until("announced", |overlay| overlay.known(HERE)[0].members == 2).await;
    again.abort();
}

#[tokio::test]
async fn port_in_use_error_names_config_key() {
    let a = Running::start(options("n")).await;
    let taken = OverlayOptions { port: a.port(), ..options("n") };
    let error = SwarmOverlay::bind(taken).await.unwrap_err().to_string();
    assert!(error.contains(&a.socket()) && error.contains("node.ports.overlay"), "{error}");
}

#[tokio::test]
async fn advertised_hostname_is_listed_first() {
    let named = OverlayOptions { hostname: Some("node-0.example.org".into()), ..options("n") };
    let a = Running::start(named).await;
    let port = a.port();
    let listens = a.overlay.state().listens;
    let node = a.node();
    assert_eq!(
        listens,
        [
            format!("/dns/node-0.example.org/tcp/{port}/p2p/{node}"),
            format!("/ip4/127.0.0.1/tcp/{port}/p2p/{node}"),
        ]
    );
}

/// Uses real multicast on loopback, where `nomad start` listens.
#[tokio::test]
async fn local_nodes_connect_by_mdns_only() {
    let warnings = Warnings::default();
    let _guard = tracing::subscriber::set_default(warnings.clone());
    // A unique network name isolates this test from others on the machine.
    let network = format!("test-{}", std::process::id());
    let mdns = || OverlayOptions { mdns: true, ..options(&network) };
    let a = Running::start(mdns()).await;
    let b = Running::start(mdns()).await;
    let met = async {
        a.until_connected(&b).await;
        b.until_connected(&a).await;
    };
    let refused = async {
        let refused = |warnings: &Warnings| {
            let lines = warnings.0.lock().unwrap();
            lines.iter().find(|line| line.contains("mDNS does not work")).cloned()
        };
        loop {
            if let Some(line) = refused(&warnings) {
                return line;
            }
            warnings.1.notified().await;
        }
    };
    tokio::select! {
        () = met => {}
        line = refused => nomad_doubles::skip_test(&format!("this kernel refuses multicast: {line}")),
    }
}
