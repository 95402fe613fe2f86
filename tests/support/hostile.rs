//! Hostile nodes. They use a fresh key or one from another node's directory, open real links, and
//! send whatever a test wants.
//!
//! The product's link code performs the handshake, so these test how a node treats messages from an
//! authenticated peer. Invalid handshakes are tested in `src/network/link/tests/raw_frames.rs`.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::Path,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use libp2p_identity::Keypair;
use nomad_core::{
    boot::{BootHistory, DurableSeq},
    group::advert::GroupAdvert,
    model::{hlc::Skew, node_id::NodeId, trace::TraceContext},
};
use nomad_doubles::StubBootRegistry;
use nomad_network::{LinkOptions, Links, SwarmOverlay, overlay::OverlayOptions};
use nomad_ports::{
    GroupClock, OsEntropy, PeerTransport as _, SystemClock,
    overlay::{Overlay as _, OverlayRun as _},
    peer_transport::{LinkError, Service},
};
use tokio::task::JoinHandle;

use super::node::Node;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A hostile peer on the links.
pub struct HostilePeer {
    pub id: NodeId,
    links: Arc<Links>,
}

impl HostilePeer {
    /// A peer that knows only the network name.
    pub fn non_member(network: &str) -> Self {
        Self::with_key(network, Keypair::generate_ed25519(), StubBootRegistry::new(1))
    }

    /// A compromised member that uses the key in `data_dir`. The real node must not be running.
    pub fn member(network: &str, data_dir: &Path) -> Self {
        let key = std::fs::read(data_dir.join("identity.key")).unwrap();
        let key = Keypair::from_protobuf_encoding(&key).unwrap();
        let boots = std::fs::read(data_dir.join("starts.json")).unwrap();
        let boots: BootHistory = serde_json::from_slice(&boots).unwrap();
        // The node's durable sequence numbers are in its boot marker.
        let id = NodeId::from_key(key.public().try_into_ed25519().unwrap().to_bytes());
        let boot_marker = data_dir.with_file_name("nomad-memory").join(format!("nomad-{id}"));
        let boot_marker = std::fs::read(boot_marker).unwrap();
        let number = |at: usize| u64::from_be_bytes(boot_marker[at..at + 8].try_into().unwrap());
        let durable_seq = DurableSeq { store: number(8), log: number(16) };
        Self::with_key(
            network,
            key,
            StubBootRegistry { own: boots.introduce(durable_seq), others: Vec::new() },
        )
    }

    fn with_key(network: &str, key: Keypair, boot: StubBootRegistry) -> Self {
        let public = key.public().try_into_ed25519().unwrap();
        let clock = GroupClock::new(Arc::new(SystemClock::new()), Skew::default());
        let entropy = Arc::new(OsEntropy);
        let options = LinkOptions::new(network, 4 << 20);
        let links = Links::new(key, options, clock, entropy, Arc::new(|_| {})).unwrap();
        links.set_boot_registry(Arc::new(boot));
        Self { id: NodeId::from_key(public.to_bytes()), links }
    }

    /// Sends a request, and returns the response or the reason for its refusal.
    pub async fn ask(&self, node: &Node, service: Service, body: Vec<u8>) -> Result<Bytes, String> {
        let trace = TraceContext::default();
        let to = node.peer.clone();
        let result =
            self.links.ask_address(to, service, trace, Bytes::from(body), REQUEST_TIMEOUT).await;
        match result {
            Ok((_, response)) => Ok(response),
            Err(LinkError::Refused { reason, .. }) => Err(reason),
            Err(error) => panic!("{error}"),
        }
    }

    /// Sends a notification over the link that an earlier [`ask`](Self::ask) opened. It arrives
    /// before the next request.
    pub fn tell(&self, node: &str, service: Service, body: Vec<u8>) {
        let (to, trace) = (node.parse().unwrap(), TraceContext::default());
        self.links.tell(to, service, trace, Bytes::from(body)).unwrap();
    }

    /// Closes the links.
    pub async fn stop(self) {
        self.links.close().await;
    }
}

/// An overlay node with a fresh key that advertises whatever a test wants. Stops when dropped.
pub struct HostileOverlay {
    pub id: NodeId,
    overlay: Arc<SwarmOverlay>,
    run: JoinHandle<String>,
}

impl HostileOverlay {
    /// Starts a node that bootstraps from `known`.
    pub async fn start(network: &str, known: &str) -> Self {
        let keypair = Keypair::generate_ed25519();
        let public = keypair.public().try_into_ed25519().unwrap();
        let options = OverlayOptions {
            keypair,
            network: network.into(),
            listen: IpAddr::V4(Ipv4Addr::LOCALHOST),
            port: 0,
            hostname: None,
            peers: vec![known.into()],
            dns: Vec::new(),
            mdns: false,
            connections_max: 64,
            discovery_window: Duration::from_secs(1),
            dht_bootstrap: Duration::from_secs(500),
            files: None,
            entropy: Arc::new(OsEntropy),
            clock: Arc::new(SystemClock::new()),
            security: None,
        };
        let overlay = SwarmOverlay::bind(options).await.unwrap();
        let run = tokio::spawn(overlay.run());
        Self { id: NodeId::from_key(public.to_bytes()), overlay, run }
    }

    /// Announces an advert that is signed with the node's key only.
    pub fn announce(&self, advert: GroupAdvert) {
        self.overlay.announce(Some(advert), None);
    }
}

impl Drop for HostileOverlay {
    fn drop(&mut self) {
        self.run.abort();
    }
}
