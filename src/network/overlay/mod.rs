//! The libp2p overlay: finds nodes through bootstrap addresses, DNS, mDNS and the peer cache, and
//! discovers their groups.
//!
//! Kademlia maintains the routing table (server mode, no records), gossip carries the super-peers'
//! announcements, and a request asks a peer for the groups near a position. [`Libp2pOverlay`]
//! implements the port. Its swarm runs in one task, which the `overlay` actor owns and restarts.
//! Own and received adverts survive a restart.
//!
//! Invariants: nothing from another network is stored; input from unknown nodes is bounded before
//! it is stored; whoever delivers an announcement, only data signed by the super-peer and the group
//! is trusted (see `nomad_core::group::advert_signature`); no periodic traffic of a node grows with
//! the network. In enforced mode the swarm sees no connection without a valid node certificate.

mod address_book;
mod addresses;
mod advert_sync;
mod advert_verifier;
mod authentication;
mod behaviour;
mod blocklist;
mod codec;
mod event_loop;
mod events;
mod group_discovery;
mod holder_lookup;
mod holder_server;
mod holder_service;
mod local_announcements;
mod mdns;
mod peer_cache;
mod pruning;
mod refusals;
mod routes;
mod state;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener},
    path::PathBuf,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures::future::BoxFuture;
use libp2p::identity::Keypair;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::{mpsc, watch};

pub use self::addresses::DEFAULT_PORT;
pub use self::state::OverlayHooks;
use self::{
    event_loop::SwarmLoop,
    peer_cache::PeerCache,
    state::{SearchHandle, SharedOverlayState},
};
use nomad_core::{
    group::{
        advert::{GroupAdvert, OverlayResponse, Seeker, Whereabouts},
        advert_cache::{ReceivedAdvert, merged},
        credentials::GroupCredentials,
    },
    home::holder_message::HomeClaim,
    model::node_id::NodeId,
    network::table::GROUPS_MAX,
    world::Position,
};
use nomad_ports::{
    Clock, LocationStore,
    overlay::{FoundGroups, Overlay, OverlayRun, OverlaySources, OverlayState},
};
use nomad_security::NodeSecurity;

/// Maximum number of queued responses per search.
const RESPONSES_WAITING_MAX: usize = 128;

/// Overlay configuration.
#[derive(Clone)]
pub struct OverlayOptions {
    /// The node's ed25519 key.
    pub keypair: Keypair,
    /// `network.name`.
    pub network: String,
    /// `node.listen`.
    pub listen: IpAddr,
    /// `node.ports.overlay`; 0 = a free one.
    pub port: u16,
    /// `node.networkHostnames.overlayHostname`.
    pub hostname: Option<String>,
    /// `bootstrap.peers`.
    pub peers: Vec<String>,
    /// `bootstrap.dns`; a name without a port means port [`DEFAULT_PORT`].
    pub dns: Vec<String>,
    /// `bootstrap.mdns`.
    pub mdns: bool,
    /// Maximum number of established connections. Up to half as many again may be pending.
    pub connections_max: u32,
    /// `bootstrap.discoveryWindow`: time after which a bootstrap address is reported as
    /// unreachable.
    pub discovery_window: Duration,
    /// `schedule.dhtBootstrap`.
    pub dht_bootstrap: Duration,
    /// Directory of the peer cache; `None` disables it.
    pub data_dir: Option<PathBuf>,
    pub clock: Arc<dyn Clock>,
    /// `None` in open mode.
    pub security: Option<Arc<NodeSecurity>>,
}

impl fmt::Debug for OverlayOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OverlayOptions({} on {}:{})", self.network, self.listen, self.port)
    }
}

/// The overlay failed to start.
#[derive(Debug, Error)]
pub enum OverlayError {
    /// The port is taken, or the address is not this machine's.
    #[error(
        "the overlay listener cannot be bound to {address}: {source}; choose another node.ports.overlay or node.listen"
    )]
    Bind { address: SocketAddr, source: std::io::Error },
    /// libp2p failed to build the swarm.
    #[error("cannot create the overlay: {reason}")]
    Make { reason: String },
}

/// The overlay of one node.
pub struct Libp2pOverlay {
    options: OverlayOptions,
    shared: Arc<SharedOverlayState>,
    /// The bound port, the same in every run.
    port: u16,
    sources: OverlaySources,
    /// The swarm built by `bind`, used for the first run.
    first: Mutex<Option<SwarmLoop>>,
}

impl fmt::Debug for Libp2pOverlay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Libp2pOverlay({})", self.shared.node)
    }
}

impl Libp2pOverlay {
    /// Binds the listener; [`Overlay::state`] reports its addresses from then on. Nothing else
    /// happens before the first [`run`](OverlayRun::run). Needs a tokio runtime.
    ///
    /// # Errors
    /// If the listener cannot be bound; the message names the address and the configuration keys.
    pub fn bind(options: OverlayOptions) -> BoxFuture<'static, Result<Arc<Self>, OverlayError>> {
        // Boxed, or the swarm would be compiled again in the awaiting crate.
        Box::pin(async move {
            let make = |reason: String| OverlayError::Make { reason };
            let public = options.keypair.public().try_into_ed25519();
            let public = public.map_err(|error| make(error.to_string()))?;
            let node = NodeId::from_key(public.to_bytes());
            let address = SocketAddr::new(options.listen, options.port);
            // libp2p would share a port with another node of the same user, and each would get half of the connections.
            let free = TcpListener::bind(address)
                .and_then(|socket| socket.local_addr())
                .map_err(|source| OverlayError::Bind { address, source })?;
            let port = free.port();
            let (key, clock) = (options.keypair.clone(), Arc::clone(&options.clock));
            let shared = Arc::new(SharedOverlayState::new(node, key, clock));
            let driver =
                SwarmLoop::start(&options, port, Arc::clone(&shared)).await.map_err(make)?;
            let sources = driver.sources();
            let first = Mutex::new(Some(driver));
            Ok(Arc::new(Self { options, shared, port, sources, first }))
        })
    }

    /// Sets the hooks into the rest of the node. Call before the first run, or not at all.
    pub fn set_hooks(&self, hooks: OverlayHooks) {
        let _ = self.shared.hooks.set(hooks);
    }

    /// Sets the store of this node's location records. Until then holder requests get "this node is
    /// starting".
    pub fn set_location_store(&self, store: Arc<dyn LocationStore>) {
        let _ = self.shared.holders.store.set(store);
    }

    pub fn port(&self) -> u16 {
        self.port
    }
}

impl OverlayRun for Libp2pOverlay {
    fn run(&self) -> BoxFuture<'static, String> {
        let (options, shared, port) = (self.options.clone(), Arc::clone(&self.shared), self.port);
        let first = self.first.lock().take();
        Box::pin(async move {
            let driver = match first {
                Some(driver) => driver,
                None => match SwarmLoop::start(&options, port, shared).await {
                    Ok(driver) => driver,
                    Err(reason) => return reason,
                },
            };
            driver.run().await
        })
    }
}

impl Overlay for Libp2pOverlay {
    fn announce(&self, advert: Option<GroupAdvert>, credentials: Option<&GroupCredentials>) {
        self.shared.announce(advert, credentials);
    }

    fn seek(&self, seeker: Option<Seeker>) {
        self.shared.own().seeker = seeker;
    }

    fn announce_whereabouts(&self, whereabouts: Option<Whereabouts>) {
        self.shared.own().whereabouts = whereabouts;
    }

    fn find(
        &self,
        near: Position,
        window: Duration,
        enough: Box<dyn Fn(&FoundGroups) -> bool + Send>,
    ) -> BoxFuture<'static, FoundGroups> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            let (responses, received) = mpsc::channel(RESPONSES_WAITING_MAX);
            let handle = Arc::new(SearchHandle { near, responses, asked: Mutex::default() });
            if shared.start_search(Arc::clone(&handle)).is_none() {
                tracing::debug!("too many searches in flight; this one queries no peers");
            }
            let mut search = GroupSearch { shared, near, responses: BTreeMap::new() };
            // The results are in `search`, whether it ended early or timed out.
            let _ = tokio::time::timeout(window, search.until(received, enough)).await;
            search.found()
        })
    }

    fn adverts(&self) -> Vec<ReceivedAdvert> {
        self.shared.adverts()
    }

    fn own_advert(&self) -> Option<GroupAdvert> {
        self.shared.own().advert().map(|signed| signed.advert.clone())
    }

    fn known(&self, near: Position) -> Vec<GroupAdvert> {
        self.shared.known(near)
    }

    fn unpublished(&self) -> Vec<HomeClaim> {
        self.shared.unpublished()
    }

    fn advert_changes(&self) -> watch::Receiver<u64> {
        self.shared.advert_changes.subscribe()
    }

    fn state(&self) -> OverlayState {
        let refused_adverts = self.shared.verifier.lock().refused();
        OverlayState { refused_adverts, ..self.shared.state.borrow().clone() }
    }

    fn sources(&self) -> OverlaySources {
        self.sources
    }
}

/// The caller's side of a group search.
struct GroupSearch {
    shared: Arc<SharedOverlayState>,
    near: Position,
    /// The latest response of each node. Relayed adverts are valid for this search only.
    responses: BTreeMap<NodeId, OverlayResponse>,
}

impl GroupSearch {
    async fn until(
        &mut self,
        mut received: mpsc::Receiver<(NodeId, OverlayResponse)>,
        enough: Box<dyn Fn(&FoundGroups) -> bool + Send>,
    ) {
        let mut changes = self.shared.advert_changes.subscribe();
        loop {
            if enough(&self.found()) {
                return;
            }
            tokio::select! {
                response = received.recv() => match response {
                    Some((node, response)) => {
                        let reported = self.responses.entry(node).or_default();
                        reported.seeker = response.seeker;
                        if response.whereabouts.is_some() {
                            reported.whereabouts = response.whereabouts;
                        }
                        if !response.adverts.is_empty() {
                            reported.adverts = response.adverts;
                        }
                    }
                    None => std::future::pending().await,
                },
                // Cannot fail: `self.shared` owns the sender.
                _ = changes.changed() => {}
            }
        }
    }

    fn found(&self) -> FoundGroups {
        let mut found = FoundGroups {
            adverts: Vec::new(),
            seekers: self.responses.values().filter_map(|response| response.seeker).collect(),
            whereabouts: self.responses.values().filter_map(|a| a.whereabouts.clone()).collect(),
            responders: self.responses.len(),
            is_trying: self.shared.is_trying.load(Relaxed),
        };
        let is_reachable = |advert: &GroupAdvert| found.has_live_member(&advert.group);
        let (now, cache) = (self.shared.clock.monotonic(), self.shared.cache.lock());
        // A cached advert overrides those in responses.
        let reported = self.responses.values().flat_map(|response| &response.adverts);
        let reported = reported
            .filter(|reported| cache.by_super_peer(now, reported.super_peer).next().is_none());
        let direct = cache.all(now).map(|signed| &signed.advert);
        let adverts = merged(self.near, direct.chain(reported), is_reachable, GROUPS_MAX);
        found.adverts = adverts.into_iter().cloned().collect();
        found
    }
}

/// The interfaces on which mDNS must run for the listener to be discoverable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct MulticastPlan {
    /// libp2p's mDNS, on all interfaces except loopback; `Some(true)` selects IPv6.
    everywhere: Option<bool>,
    /// On the interface with this address.
    on: Option<Ipv4Addr>,
}

impl MulticastPlan {
    fn from_options(options: &OverlayOptions) -> Self {
        let nowhere = Self { everywhere: None, on: None };
        match options.listen {
            _ if !options.mdns => nowhere,
            IpAddr::V4(ip) if ip.is_unspecified() => {
                Self { everywhere: Some(false), on: Some(Ipv4Addr::LOCALHOST) }
            }
            IpAddr::V4(ip) => Self { everywhere: None, on: Some(ip) },
            IpAddr::V6(ip) if ip.is_unspecified() => Self { everywhere: Some(true), on: None },
            IpAddr::V6(_) => {
                tracing::warn!(listen = %options.listen, "mDNS over IPv6 needs node.listen to be ::, so it is disabled");
                nowhere
            }
        }
    }
}

fn peer_cache(options: &OverlayOptions) -> Option<PeerCache> {
    let dir = options.data_dir.as_deref()?;
    Some(PeerCache::in_dir(dir, &options.network))
}

#[cfg(test)]
mod golden;
