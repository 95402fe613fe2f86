//! A secure network admits only nodes with a valid certificate, on its links and in its overlay.

use std::{collections::BTreeMap, fs, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use libp2p_identity::Keypair;
use nomad_config::Config;
use nomad_core::{
    model::{hlc::Skew, node_id::NodeId, trace::TraceContext},
    revocation::{Revocations, Revoked},
};
use nomad_doubles::StubBootRegistry;
use nomad_network::{LinkOptions, Links};
use nomad_ports::{
    Clock as _, GroupClock, OsEntropy, PeerTransport as _, RevocationSender, SystemClock,
    peer_transport::{LinkError, LinkEvent, Service},
};
use nomad_security::{Issued, NodeSecurity, SecurityMode};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::mpsc;

use crate::{
    network::fixture::{table, wait_for_warning, warnings},
    network::homes::{get, put},
    support::{
        RESPONSE_TIMEOUT, assert_mentions,
        cli::nomad,
        cluster::{CONVERGE_TIMEOUT, Cluster, Role, free_port},
        eventually,
        node::{Builder, Node},
        secure::{LIFETIME, SecureNetwork},
        within,
    },
};

/// The promised time for a revocation to end a stream or a link.
pub const REVOCATION_LIMIT: Duration = Duration::from_secs(5);

const REFUSED_IN_OVERLAY: &str = "nomad_security_refused_connections_total{channel=\"overlay\"}";

/// A node's authority, certificate and key, as files.
struct CertificateFiles(TempDir);

impl CertificateFiles {
    fn new(authorities: &str, issued: &Issued) -> Self {
        let files = Self(TempDir::new().unwrap());
        fs::write(files.0.path().join("authority"), authorities).unwrap();
        files.set(issued);
        files
    }

    fn of_node(network: &SecureNetwork, name: &str) -> Self {
        Self::new(&network.key().certificates_pem(), &issue(network, name, LIFETIME))
    }

    fn set(&self, issued: &Issued) {
        fs::write(self.0.path().join("certificate"), &issued.certificate_pem).unwrap();
        fs::write(self.0.path().join("key"), &issued.key_pem).unwrap();
    }

    fn env(&self) -> [(String, String); 3] {
        ["authority", "certificate", "key"].map(|name| {
            let path = self.0.path().join(name).display().to_string();
            (format!("SECURITY_{}", name.to_uppercase()), path)
        })
    }

    /// Configures a node. Its clients connect without TLS, so that they outlast the certificate.
    fn configure(&self, builder: Builder, network: &SecureNetwork) -> Builder {
        let builder = self.env().iter().fold(builder, |all, (name, path)| all.env(name, path));
        builder.env("SECURITY_CLIENTS_TLS", false).credentials(network.admin().without_tls())
    }

    fn open(&self, revocations: &RevocationSender) -> Arc<NodeSecurity> {
        let (mut config, path) = (Config::default(), |name| Some(self.0.path().join(name)));
        config.security.authority = path("authority");
        (config.security.certificate, config.security.key) = (path("certificate"), path("key"));
        let node = NodeId::from_key([1; 32]);
        NodeSecurity::open(&config, node, revocations.subscribe()).unwrap().unwrap()
    }
}

fn issue(network: &SecureNetwork, name: &str, lifetime: Duration) -> Issued {
    network.key().issue_node(name, &[], lifetime).unwrap()
}

/// The security of a node in this process that has the network key.
pub fn security_of(key_path: &Path, mode: SecurityMode) -> Option<Arc<NodeSecurity>> {
    let mut config = Config::default();
    config.security.mode = Some(mode);
    config.security.network_key = (mode != SecurityMode::Open).then(|| key_path.into());
    let revocations = RevocationSender::default().subscribe();
    NodeSecurity::open(&config, NodeId::from_key([1; 32]), revocations).unwrap()
}

/// The links of a node in this process.
struct Dialer {
    links: Arc<Links>,
    events: mpsc::Receiver<LinkEvent>,
}

impl Dialer {
    fn new(network: &str, security: Option<Arc<NodeSecurity>>) -> Self {
        let (sink, events) = mpsc::channel(64);
        let sink = Arc::new(move |event: LinkEvent| {
            if event != LinkEvent::Clock {
                let _ = sink.try_send(event);
            }
        });
        let clock = GroupClock::new(Arc::new(SystemClock::new()), Skew::default());
        let (key, options) = (Keypair::generate_ed25519(), LinkOptions::new(network, 4 << 20));
        let links = Links::new(key, options, clock, Arc::new(OsEntropy), sink).unwrap();
        links.set_boot_registry(Arc::new(StubBootRegistry::new(1)));
        security.into_iter().for_each(|security| links.set_security(security));
        Self { links, events }
    }

    /// Sends an empty request, and returns why it did not reach the node.
    async fn reach(&self, node: &Node) -> Result<(), String> {
        let (to, trace) = (node.peer.clone(), TraceContext::default());
        let ask = self.links.ask_address(to, Service::Home, trace, Bytes::new(), RESPONSE_TIMEOUT);
        match ask.await {
            Ok(_) | Err(LinkError::Refused { .. }) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }

    async fn event(&mut self) -> LinkEvent {
        within("a link event", REVOCATION_LIMIT, self.events.recv()).await.unwrap()
    }
}

pub async fn revoke_node(node: &Node, name: &str) {
    node.http().post("/nomad/v1/revocations", &json!({ "node": name })).await.ok();
}

pub fn count_logged(node: &Node, message: &str) -> usize {
    node.output().json_lines().iter().filter(|line| line["msg"] == message).count()
}

fn peer_cache(node: &Node) -> String {
    fs::read_to_string(node.data_dir.join("peers.json")).unwrap_or_default()
}

/// Gives a running node a short certificate, and waits until that has expired.
async fn expire(node: &Node, files: &CertificateFiles, network: &SecureNetwork) {
    // A certificate that expires before the node reads it is not loaded.
    const SHORT: Duration = Duration::from_secs(3);
    let is_expired = || count_logged(node, "a certificate has expired") > 0;
    eventually("the certificate expires", CONVERGE_TIMEOUT * 2, async || {
        if count_logged(node, "the node's authorities and certificate were reloaded") == 0 {
            files.set(&issue(network, "expired", SHORT));
            tokio::time::sleep(SHORT).await;
        }
        is_expired().then_some(())
    })
    .await;
}

/// Asserts that no two warnings about refusals are alike. The test is shorter than the interval at
/// which they are repeated, or else a repetition stands for several refusals.
fn assert_warnings_are_limited(node: &Node) {
    let mut lines = BTreeMap::<String, Vec<Value>>::new();
    for line in node.output().json_lines() {
        if line["msg"] == "a node was refused" || line["msg"] == "a node refuses this one" {
            lines.entry(line["reason"].to_string()).or_default().push(line);
        }
    }
    for repetition in lines.values().flat_map(|lines| &lines[1..]) {
        assert!(repetition["count"].as_u64().unwrap() > 1, "{lines:?}");
    }
}

/// Adds a node that has a network of its own, and then gets a bootstrap address.
async fn add_outsider(cluster: &mut Cluster, builder: crate::support::node::Builder, port: u16) {
    let number = cluster.add_all([builder]).await.start;
    cluster.stop(number).await;
    cluster.reconfigure(number, |it| it.arg("--bootstrap").arg(&format!("127.0.0.1:{port}")));
    cluster.start([number]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_node_without_valid_certificate_stays_outside() {
    if crate::support::skip_long() {
        return;
    }
    let (network, other, port) = (SecureNetwork::new(), SecureNetwork::new(), free_port());
    let mut cluster = Cluster::new();
    let base = cluster.builder_without_bootstrap();
    let (expired, revoked) = (
        CertificateFiles::of_node(&network, "expired"),
        CertificateFiles::of_node(&network, "gone"),
    );
    add_outsider(&mut cluster, expired.configure(base.clone(), &network), port).await;
    expire(cluster.node(0), &expired, &network).await;
    let member =
        base.clone().secure(&network, "enforced").env("NODE_PORTS_OVERLAY", port).started().await;
    put(&member.http(), "inside", "secret", "safe", &[]).await.expect(201);
    revoke_node(&member, "gone").await;

    // The foreign node trusts this network too, so only the member objects.
    let both = network.key().certificates_pem() + &other.key().certificates_pem();
    let foreign = CertificateFiles::new(&both, &issue(&other, "foreign", LIFETIME));
    let secure = [&revoked, &foreign].map(|files| files.configure(base.clone(), &network));
    for builder in secure.into_iter().chain([base]) {
        add_outsider(&mut cluster, builder, port).await;
    }
    let reasons = [
        "expired at",
        "is revoked",
        "is not signed by a trusted authority",
        "requires a node certificate",
    ];
    let checks = reasons.iter().enumerate().map(async |(number, reason)| {
        let (outsider, id) = (cluster.node(number), cluster.id(number));
        wait_for_warning(&member, &["a node was refused", id, reason]).await;
        wait_for_warning(outsider, &["a node refuses this one", reason]).await;
        cluster.wait_for_group([number], CONVERGE_TIMEOUT).await;
        put(&outsider.http(), "outside", "x", "safe", &[]).await.expect(201);
        assert_eq!(get(&outsider.http(), "inside", "safe").await.status, 404);
        assert_eq!(outsider.http().metric("nomad_overlay_peers").await, 0);
    });
    join_all(checks).await;
    let http = member.http();
    let refused = async || http.metric(REFUSED_IN_OVERLAY).await;
    let first = refused().await;
    let has_retried = async || (refused().await >= first + 4).then_some(());
    eventually("further attempts", CONVERGE_TIMEOUT, has_retried).await;
    assert_eq!(get(&http, "outside", "safe").await.status, 404);
    assert_eq!(member.status().await["members"].as_array().unwrap().len(), 1);
    assert_eq!(table(&http).await["groups"].as_array().unwrap().len(), 1);
    assert_eq!(http.metric("nomad_overlay_peers").await, 0);
    (0..4)
        .map(|number| cluster.node(number))
        .chain([&member])
        .for_each(assert_warnings_are_limited);

    // A new certificate is enough to get in.
    expired.set(&issue(&network, "renewed", LIFETIME));
    let is_cached = async || peer_cache(&member).contains(cluster.id(0)).then_some(());
    eventually("the renewed node is a peer", CONVERGE_TIMEOUT, is_cached).await;
    assert!((1..4).all(|number| !peer_cache(&member).contains(cluster.id(number))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn link_needs_a_valid_node_certificate() {
    let (network, other, cluster) = (SecureNetwork::new(), SecureNetwork::new(), Cluster::new());
    let (revocations, authority) = (RevocationSender::default(), network.key().certificates_pem());
    let expired = issue(&network, "expired", Duration::from_secs(3));
    let expired = CertificateFiles::new(&authority, &expired).open(&revocations);
    let revoked = CertificateFiles::of_node(&network, "gone").open(&revocations);
    let both = authority.clone() + &other.key().certificates_pem();
    let foreign = CertificateFiles::new(&both, &issue(&other, "foreign", LIFETIME));
    let node = cluster.builder(Role::Peer).secure(&network, "enforced").started().await;
    revoke_node(&node, "gone").await;
    let expires_at = expired.certificate().expires_at;
    let is_expired = async || (SystemClock::new().wall() > expires_at).then_some(());
    eventually("the certificate expires", RESPONSE_TIMEOUT, is_expired).await;

    let distrusting = security_of(&other.key_path(), SecurityMode::Permissive);
    for (security, reason, logged) in [
        (None, "enforced", "TLS"),
        (Some(expired), "expired", "has expired"),
        (Some(revoked), "revoked", "is revoked"),
        (Some(foreign.open(&revocations)), "does not trust", "not signed by a trusted authority"),
        // A refused certificate is no reason to fall back to plain.
        (distrusting, "not signed by a trusted authority", "does not trust"),
    ] {
        let dialer = Dialer::new(cluster.network(), security);
        for _ in 0..3 {
            assert_mentions(&dialer.reach(&node).await.unwrap_err(), reason);
        }
        wait_for_warning(&node, &[logged]).await;
    }
    assert!(warnings(&node).len() < 10, "{:?}", warnings(&node));
    let valid = security_of(&network.key_path(), SecurityMode::Enforced);
    assert_eq!(Dialer::new(cluster.network(), valid).reach(&node).await, Ok(()));

    // A node does not even start with a client's certificate.
    let client = network.key().issue_client("player", &[], LIFETIME).unwrap();
    let files = CertificateFiles::new(&authority, &client);
    let start = nomad(["start", "--data-dir", cluster.dir().join("client").to_str().unwrap()]);
    let start = files.env().iter().fold(start, |start, (name, path)| start.env(name, path));
    let output = start.run().await;
    assert_ne!(output.code, 0);
    assert_mentions(&output.combined_output(), "is not a node's");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn link_survives_renewal_and_ends_with_revocation() {
    let (network, cluster) = (SecureNetwork::new(), Cluster::new());
    let node = cluster.builder(Role::Peer).secure(&network, "enforced").started().await;
    let (files, revocations) =
        (CertificateFiles::of_node(&network, "old"), RevocationSender::default());
    let security = files.open(&revocations);
    let _reload = security.spawn_reload();
    let mut dialer = Dialer::new(cluster.network(), Some(security));
    dialer.reach(&node).await.unwrap();
    assert!(matches!(dialer.event().await, LinkEvent::Up(_)));

    files.set(&issue(&network, "new", LIFETIME));
    let is_replaced = async || (dialer.links.link_stats()[0].reconnects == 1).then_some(());
    eventually("the link is replaced", RESPONSE_TIMEOUT, is_replaced).await;
    revoke_node(&node, "old").await;
    dialer.reach(&node).await.unwrap();
    assert_eq!(dialer.events.try_recv().ok(), None);

    // The accepting side ends it.
    revoke_node(&node, "new").await;
    assert!(matches!(dialer.event().await, LinkEvent::Down { .. }));

    // The dialing side ends it.
    files.set(&issue(&network, "third", LIFETIME));
    let security = files.open(&revocations);
    let _reload = security.spawn_reload();
    let mut dialer = Dialer::new(cluster.network(), Some(security));
    dialer.reach(&node).await.unwrap();
    assert!(matches!(dialer.event().await, LinkEvent::Up(_)));
    let mut list = Revocations::default();
    list.merge(vec![(Revoked::Node(node.id().await), SystemClock::new().wall())]);
    revocations.send_replace(Arc::new(list));
    let LinkEvent::Down { reason, .. } = dialer.event().await else { panic!("not down") };
    assert_mentions(&reason, "is revoked");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_node_found_by_mdns_is_refused_and_not_cached() {
    let network = SecureNetwork::new();
    let mut cluster = Cluster::new().env("NODE_LISTEN", "127.0.0.1").env("BOOTSTRAP_MDNS", true);
    let open = cluster.builder_without_bootstrap();
    let secure = open.clone().secure(&network, "enforced");
    cluster.add_all([secure.clone(), open]).await;
    let reason = "requires a node certificate";
    wait_for_warning(cluster.node(0), &["a node was refused", reason]).await;
    wait_for_warning(cluster.node(1), &["a node refuses this one", reason]).await;
    cluster.add_all([secure]).await;
    cluster.wait_for_group([0, 2], CONVERGE_TIMEOUT).await;
    for (number, other) in [(0, 2), (2, 0)] {
        let cached = eventually("the peer cache is written", CONVERGE_TIMEOUT, async || {
            Some(peer_cache(cluster.node(number))).filter(|text| text.contains(cluster.id(other)))
        });
        assert!(!cached.await.contains(cluster.id(1)));
    }
    assert_eq!(peer_cache(cluster.node(1)), "");
}
