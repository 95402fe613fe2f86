//! The overlay on libp2p: finds nodes by configured addresses, DNS names, mDNS and memory, and asks them for groups.
//!
//! Kademlia keeps the routing table (server mode, no records yet), gossip carries the announcements of super-peers, a
//! request asks a node for the groups near a position. [`Libp2pOverlay`] is the port; its run, a swarm in one task, is
//! owned and restarted by the `overlay` actor. What was announced and heard outlives a restart.
//!
//! Invariants: nothing of another network is kept; what unknown nodes send is limited before it is stored; an announcement
//! counts only if it comes from the super-peer that it describes. What other nodes say about a group is used in that search only.
//! Of either kind counts only what the super-peer and the group have signed (see `nomad_core::group::advert_signature`).

mod address_book;
mod addresses;
mod advert_verifier;
mod behaviour;
mod blocklist;
mod codec;
mod event_loop;
mod events;
mod group_discovery;
mod holder_lookup;
mod holder_service;
mod mdns;
mod peer_cache;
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
        advert::{ADVERTS_MAX, GroupAdvert, OverlayResponse, Seeker, Whereabouts},
        credentials::GroupCredentials,
        directory::{ReceivedAdvert, merged},
    },
    home::holder_message::HomeClaim,
    model::node_id::NodeId,
    world::Position,
};
use nomad_ports::{
    Clock, LocationStore, LostGroupSink,
    overlay::{FoundGroups, Overlay, OverlayRun, OverlaySources, OverlayState},
};

/// The most answers of one search that wait to be looked at.
const RESPONSES_WAITING_MAX: usize = 128;

/// What an overlay is started with.
#[derive(Clone)]
pub struct OverlayOptions {
    /// The node's key; it is ed25519.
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
    /// The most connections. As many as half of that may be under way besides.
    pub connections_max: u32,
    /// `bootstrap.discoveryWindow`: after how long it is said of a configured place that it does not answer.
    pub discovery_window: Duration,
    /// `schedule.dhtBootstrap`.
    pub dht_bootstrap: Duration,
    /// Where met nodes are remembered; `None` = nowhere.
    pub data_dir: Option<PathBuf>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
}

impl fmt::Debug for OverlayOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Options({} on {}:{})", self.network, self.listen, self.port)
    }
}

/// Why there is no overlay.
#[derive(Debug, Error)]
pub enum OverlayError {
    /// The port is taken, or the address is not this machine's.
    #[error(
        "the overlay listener cannot be bound to {address}: {source}; choose another node.ports.overlay or node.listen"
    )]
    Bind {
        /// The address.
        address: SocketAddr,
        /// What the operating system says.
        source: std::io::Error,
    },
    /// libp2p refuses.
    #[error("the overlay cannot be made: {reason}")]
    Make {
        /// Its reason.
        reason: String,
    },
}

/// The overlay of one node.
pub struct Libp2pOverlay {
    options: OverlayOptions,
    shared: Arc<SharedOverlayState>,
    /// The port that is bound, the same in every run.
    port: u16,
    sources: OverlaySources,
    /// The swarm that was made at the start, for the first run.
    first: Mutex<Option<SwarmLoop>>,
}

impl fmt::Debug for Libp2pOverlay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Libp2pOverlay({})", self.shared.node)
    }
}

impl Libp2pOverlay {
    /// Binds the listener; [`Overlay::state`] says where from then on. Nothing else happens before the first
    /// [`run`](OverlayRun::run). Needs a tokio runtime.
    ///
    /// # Errors
    /// When the listener cannot be bound; the text names the address and the keys.
    pub fn bind(options: OverlayOptions) -> BoxFuture<'static, Result<Arc<Self>, OverlayError>> {
        // Boxed: else the swarm is compiled once more, in the room that awaits this.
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

    /// Says what this node knows beside the overlay. Before the first run, or never.
    pub fn set_hooks(&self, hooks: OverlayHooks) {
        let _ = self.shared.hooks.set(hooks);
    }

    /// Says what this node keeps as a holder of objects. Until then it answers that it is starting.
    pub fn set_location_store(&self, store: Arc<dyn LocationStore>) {
        let _ = self.shared.holders.store.set(store);
    }

    /// Says who keeps which groups are lost.
    pub fn set_lost_group_store(&self, losses: Arc<dyn LostGroupSink>) {
        let _ = self.shared.holders.losses.set(losses);
    }

    /// Returns the port of the listener.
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
                tracing::debug!("too many searches are under way: this one asks nobody");
            }
            let mut search = GroupSearch { shared, near, responses: BTreeMap::new() };
            // Whether it ended early or with its window, what it has found is in `search`.
            let _ = tokio::time::timeout(window, search.until(received, enough)).await;
            search.found()
        })
    }

    fn adverts(&self) -> Vec<ReceivedAdvert> {
        self.shared.adverts()
    }

    fn known(&self, near: Position) -> Vec<GroupAdvert> {
        self.shared.known(near)
    }

    fn unpublished(&self) -> Vec<HomeClaim> {
        self.shared.unpublished()
    }

    fn advert_changes(&self) -> watch::Receiver<u64> {
        self.shared.directory_changes.subscribe()
    }

    fn state(&self) -> OverlayState {
        let refused_adverts = self.shared.verifier.lock().refused();
        OverlayState { refused_adverts, ..self.shared.state.borrow().clone() }
    }

    fn sources(&self) -> OverlaySources {
        self.sources
    }
}

/// A search, as its caller sees it.
struct GroupSearch {
    shared: Arc<SharedOverlayState>,
    near: Position,
    /// The last answer of each node; it says what that node has heard, and counts in this search alone.
    responses: BTreeMap<NodeId, OverlayResponse>,
}

impl GroupSearch {
    async fn until(
        &mut self,
        mut received: mpsc::Receiver<(NodeId, OverlayResponse)>,
        enough: Box<dyn Fn(&FoundGroups) -> bool + Send>,
    ) {
        let mut changes = self.shared.directory_changes.subscribe();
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
                // The sender is in what this search holds.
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
        let (now, directory) = (self.shared.clock.monotonic(), self.shared.directory.lock());
        // Of a super-peer that was heard itself, others' word counts no more.
        let reported = self.responses.values().flat_map(|response| &response.adverts);
        let reported = reported
            .filter(|reported| directory.by_super_peer(now, reported.super_peer).next().is_none());
        let direct = directory.all(now).map(|signed| &signed.advert);
        let adverts = merged(self.near, direct.chain(reported), is_reachable, ADVERTS_MAX);
        found.adverts = adverts.into_iter().cloned().collect();
        found
    }
}

/// Where mDNS has to speak for a listener to be found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct MulticastPlan {
    /// On every interface but loopback, by libp2p's own.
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
                tracing::warn!(listen = %options.listen, "mDNS over IPv6 needs node.listen to be ::, so it is left out");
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
