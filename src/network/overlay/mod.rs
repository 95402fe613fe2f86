//! The libp2p overlay: finds nodes through bootstrap addresses, DNS, mDNS and the peer cache, and
//! discovers their groups.
//!
//! Kademlia maintains the routing table (server mode, no records), gossip carries the super-peers'
//! announcements, and a request asks a peer for the groups near a position. [`SwarmOverlay`]
//! implements the port. Its event loop connects the policy, `nomad_core::overlay`, to a swarm. It runs
//! in one task, which the `overlay` actor owns and restarts. Own and received adverts survive a
//! restart.
//!
//! Invariants: nothing from another network is stored; input from unknown nodes is bounded before
//! it is stored; whoever delivers an announcement, only data signed by the super-peer and the group
//! is trusted (see `nomad_core::group::advert_signature`); no periodic traffic of a node grows with
//! the network. In enforced mode the swarm sees no connection without a valid node certificate.

mod addresses;
mod advert_sync;
mod advert_verifier;
mod authentication;
mod behaviour;
mod codec;
mod event_loop;
mod group_discovery;
mod holder_lookup;
mod holder_server;
mod holder_service;
mod libp2p_events;
mod libp2p_swarm;
mod local_announcements;
mod mdns;
mod peer_cache;
mod state;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, SocketAddr, TcpListener},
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
use self::{event_loop::SwarmLoop, libp2p_swarm::Libp2pFactory, state::SharedOverlayState};
use nomad_core::{
    group::{
        advert::{GroupAdvert, OverlayResponse, Seeker, Whereabouts},
        advert_cache::{ReceivedAdvert, merged},
        credentials::GroupCredentials,
    },
    home::holder_message::HomeClaim,
    model::{GROUPS_MAX, node_id::NodeId},
    world::Position,
};
use nomad_ports::{
    Clock, Entropy, Files, LocationStore,
    holders::AgingTime,
    overlay::{FoundGroups, Overlay, OverlayRun, OverlaySources, OverlayState},
    swarm::SwarmFactory,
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
    /// The directory of the peer cache; `None` disables it.
    pub files: Option<Arc<dyn Files>>,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    /// `None` in open mode.
    pub security: Option<Arc<NodeSecurity>>,
}

impl fmt::Debug for OverlayOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OverlayOptions({} on {}:{})", self.network, self.listen, self.port)
    }
}

/// How often a start with a random port tries another one.
const BIND_RETRIES_MAX: u32 = 3;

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
pub struct SwarmOverlay {
    options: OverlayOptions,
    shared: Arc<SharedOverlayState>,
    swarms: Arc<dyn SwarmFactory>,
    sources: OverlaySources,
    /// The swarm built by `open`, used for the first run.
    first: Mutex<Option<SwarmLoop>>,
}

impl fmt::Debug for SwarmOverlay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SwarmOverlay({})", self.shared.node)
    }
}

impl SwarmOverlay {
    /// Like [`open`](Self::open), with libp2p's swarm.
    ///
    /// # Errors
    /// If the listener cannot be bound; the message names the address and the configuration keys.
    pub async fn bind(options: OverlayOptions) -> Result<Arc<Self>, OverlayError> {
        let address = SocketAddr::new(options.listen, options.port);
        // Another socket can take a random port before libp2p binds it.
        let mut retries = if options.port == 0 { BIND_RETRIES_MAX } else { 0 };
        loop {
            // libp2p would share a port with another node of the same user, and each would get half of the connections.
            let free = TcpListener::bind(address)
                .and_then(|socket| socket.local_addr())
                .map_err(|source| OverlayError::Bind { address, source })?;
            let swarms = Libp2pFactory { options: options.clone(), port: free.port() };
            match Self::open(options.clone(), Arc::new(swarms)).await {
                Err(_) if retries > 0 => retries -= 1,
                opened => return opened,
            }
        }
    }

    /// Opens the first swarm; [`Overlay::state`] reports its addresses from then on. Nothing else
    /// happens before the first [`run`](OverlayRun::run). Needs a tokio runtime.
    pub async fn open(
        options: OverlayOptions,
        swarms: Arc<dyn SwarmFactory>,
    ) -> Result<Arc<Self>, OverlayError> {
        let make = |reason: String| OverlayError::Make { reason };
        let public = options.keypair.public().try_into_ed25519();
        let node = NodeId::from_key(public.map_err(|error| make(error.to_string()))?.to_bytes());
        let (key, clock) = (options.keypair.clone(), Arc::clone(&options.clock));
        let shared = Arc::new(SharedOverlayState::new(node, key, clock));
        let first =
            SwarmLoop::new(&options, swarms.open().await.map_err(make)?, Arc::clone(&shared));
        let sources = first.sources();
        Ok(Arc::new(Self { options, shared, swarms, sources, first: Mutex::new(Some(first)) }))
    }

    /// Repeats this node's advert now, if it has one. For measuring the steady state early.
    #[doc(hidden)]
    pub fn repeat_advert(&self) {
        self.shared.repeat_advert(true);
    }

    /// Sets the hooks into the rest of the node. Call before the first run, or not at all.
    pub fn set_hooks(&self, hooks: OverlayHooks) {
        let _ = self.shared.hooks.set(hooks);
    }

    /// Sets the store of this node's location records. Until then holder requests get "this node is
    /// starting".
    pub fn set_location_store(&self, store: Arc<dyn LocationStore>, aging_time: AgingTime) {
        let _ = self.shared.holders.aging_time.set(aging_time);
        let _ = self.shared.holders.store.set(store);
    }
}

impl OverlayRun for SwarmOverlay {
    fn run(&self) -> BoxFuture<'static, String> {
        let (options, shared) = (self.options.clone(), Arc::clone(&self.shared));
        let (first, swarms) = (self.first.lock().take(), Arc::clone(&self.swarms));
        Box::pin(async move {
            let swarm_loop = match first {
                Some(first) => first,
                None => match swarms.open().await {
                    Ok(swarm) => SwarmLoop::new(&options, swarm, shared),
                    Err(reason) => return reason,
                },
            };
            swarm_loop.run().await
        })
    }
}

impl Overlay for SwarmOverlay {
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
            if shared.start_search(near, responses).is_none() {
                tracing::debug!("too many searches in flight; this one queries no peers");
            }
            let (responses, first_adverts) = Default::default();
            let mut search = GroupSearch { shared, near, responses, first_adverts };
            // The results are in `search`, whether it ended early or timed out.
            let _ = tokio::time::timeout(window, search.until(received, enough)).await;
            let found = search.found();
            FoundGroups { first_adverts: search.first_adverts.into_values().collect(), ..found }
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
    /// By super-peer, for at most `GROUPS_MAX` of them.
    first_adverts: BTreeMap<NodeId, GroupAdvert>,
}

impl GroupSearch {
    async fn until(
        &mut self,
        mut received: mpsc::Receiver<(NodeId, OverlayResponse)>,
        enough: Box<dyn Fn(&FoundGroups) -> bool + Send>,
    ) {
        let mut changes = self.shared.advert_changes.subscribe();
        loop {
            let found = self.found();
            if enough(&found) {
                return;
            }
            for advert in found.adverts {
                if self.first_adverts.len() < GROUPS_MAX {
                    self.first_adverts.entry(advert.super_peer).or_insert(advert);
                }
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
            first_adverts: Vec::new(),
            seekers: self.responses.values().filter_map(|it| it.seeker.clone()).collect(),
            whereabouts: self.responses.values().filter_map(|a| a.whereabouts.clone()).collect(),
            responders: self.responses.len(),
            is_trying: self.shared.is_trying.load(Relaxed),
            bootstrap: self.shared.bootstrap.lock().clone(),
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

#[cfg(test)]
mod golden;
