//! The swarm's event loop and periodic work: dialing, pruning connections, re-announcing, and
//! saving the peer cache.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    error::Error,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _};
use libp2p::{
    Multiaddr, PeerId, Swarm, TransportError, mdns as libp2p_mdns,
    multiaddr::Protocol,
    request_response::OutboundRequestId,
    swarm::{
        ConnectionId, DialError, SwarmEvent,
        dial_opts::{DialOpts, PeerCondition},
    },
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::MissedTickBehavior,
};
use tokio_util::task::AbortOnDropHandle;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    MulticastPlan, OverlayOptions,
    address_book::{AddressBook, CONNECTED_TARGET, DialAttempt},
    addresses::{from_hostname, from_socket, leading_ip, split_peer},
    advert_sync::AdvertSync,
    authentication::{Authenticator, Refusal},
    behaviour::{self, Behaviour, ProtocolNames},
    blocklist::Blocklist,
    group_discovery::REQUESTS_PER_S,
    holder_lookup::HolderRpcState,
    mdns::{DiscoveredPeer, InterfaceMdns},
    peer_cache::{CACHED_PEERS_MAX, PeerCache},
    pruning,
    state::{SearchHandle, SharedOverlayState},
};
use nomad_core::model::{log_limiter::LogLimiter, node_id::NodeId, time::MonotonicUs};
use nomad_ports::overlay::{OverlaySources, OverlayState, UnreachableBootstrap};

/// Interval of the periodic work.
const TICK: Duration = Duration::from_millis(250);
/// Time a new connection has to identify itself.
const IDENTIFY_TIMEOUT_US: u64 = 10_000_000;
/// Timeout for the first listen address.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum interval between writes of the peer cache.
const SAVE_INTERVAL_US: u64 = 10_000_000;
/// Dial delay of the node with the greater id when two discover each other simultaneously.
const DIAL_DELAY_US: u64 = 400_000;
/// Maximum number of addresses remembered as this node's own.
const OWN_ADDRESSES_MAX: usize = 64;

/// A connected node.
pub(super) struct OverlayPeer {
    pub since: MonotonicUs,
    /// Set once the peer is identified as a node of this network.
    pub node: Option<NodeId>,
    pub remote: Option<IpAddr>,
    pub addresses: Vec<Multiaddr>,
    /// Time at which to disconnect a refused or pruned peer.
    pub close_at: Option<MonotonicUs>,
    /// Whether either side has asked to close the connection because it has too many.
    pub is_pruned: bool,
    /// Time of the connection or of its last holder message.
    pub used_at: MonotonicUs,
    pub window_start: MonotonicUs,
    pub requests_in_window: u32,
    /// Time of its last response to a holder request.
    pub responded_at: MonotonicUs,
}

/// One run of the swarm.
pub struct SwarmLoop {
    pub(super) swarm: Swarm<Behaviour>,
    pub(super) names: ProtocolNames,
    pub(super) network: String,
    pub(super) shared: Arc<SharedOverlayState>,
    pub(super) authenticator: Authenticator,
    pub(super) address_book: AddressBook,
    /// The peers that mDNS has announced to a secure node, until their handshake. Anyone can
    /// announce, so they are never cached and displace no known peer.
    pub(super) candidates: AddressBook,
    /// Peers whose handshake ended in a refusal. Their mDNS announcements are ignored.
    pub(super) unauthenticated: Blocklist,
    pub(super) peers: BTreeMap<PeerId, OverlayPeer>,
    pub(super) blocklist: Blocklist,
    /// Rate-limits log lines that unknown peers can trigger.
    pub(super) log_limiter: LogLimiter,
    /// Pending bootstrap dials, with the index of their bootstrap address.
    pub(super) dials: HashMap<ConnectionId, usize>,
    pub(super) asks: HashMap<OutboundRequestId, Arc<SearchHandle>>,
    pub(super) requests_left: f64,
    pub(super) holder_state: HolderRpcState,
    pub(super) published: MonotonicUs,
    pub(super) announce_at: MonotonicUs,
    /// Whether the last announcement reached no node.
    pub(super) is_announce_undelivered: bool,
    pub(super) sync: AdvertSync,
    /// Number of connections above which some are pruned.
    pub(super) high_water: usize,
    /// Whether a peer was lost since the routing table was last refreshed.
    pub(super) has_lost_peer: bool,
    pub(super) refresh_at: MonotonicUs,
    pub(super) refresh_interval_us: u64,
    /// Addresses that turned out to lead to this node.
    own_addresses: BTreeSet<Multiaddr>,
    lookups: JoinSet<(usize, io::Result<Vec<Multiaddr>>)>,
    listens: watch::Sender<Vec<Multiaddr>>,
    discovered: mpsc::Receiver<DiscoveredPeer>,
    multicast: Option<InterfaceMdns>,
    peer_cache: Option<PeerCache>,
    is_unsaved: bool,
    saved: MonotonicUs,
    ticked: MonotonicUs,
    /// Time after which a failing bootstrap address is reported as unreachable.
    window_us: u64,
}

impl SwarmLoop {
    /// Builds a swarm and waits until it listens.
    pub async fn start(
        options: &OverlayOptions,
        port: u16,
        shared: Arc<SharedOverlayState>,
    ) -> Result<Self, String> {
        let names = ProtocolNames::new(&options.network);
        let plan = MulticastPlan::from_options(options);
        let everywhere = plan.everywhere.map(|enable_ipv6| libp2p_mdns::Config {
            ttl: Duration::from_secs(120),
            query_interval: Duration::from_secs(60),
            enable_ipv6,
        });
        let authenticator = Authenticator::new(&options.keypair, options.security.clone())
            .map_err(|error| error.to_string())?;
        let swarm = behaviour::swarm(options, &authenticator, &names, everywhere);
        let mut swarm = swarm.map_err(|error| error.to_string())?;
        if let Some(hostname) = &options.hostname {
            match from_hostname(hostname, port) {
                Some(address) => swarm.add_external_address(address),
                None => tracing::warn!(hostname, "the overlay's host name is invalid"),
            }
        }
        let (discovered_tx, discovered) = mpsc::channel(64);
        let (listens, of_listens) = watch::channel(Vec::new());
        let multicast = plan.on.map(|ip| {
            let me = *swarm.local_peer_id();
            InterfaceMdns { ip, me, listens: of_listens, discovered: discovered_tx }
        });
        let now = shared.clock.monotonic();
        let refresh_interval_us = options.dht_bootstrap.as_micros() as u64;
        // Nodes that start together do not refresh together.
        let refresh_lead_us = shared.node.tag() % (refresh_interval_us / 2 + 1);
        let mut swarm_loop = Self {
            swarm,
            names,
            network: options.network.clone(),
            shared,
            authenticator,
            address_book: AddressBook::new(&options.peers, &options.dns),
            candidates: AddressBook::default(),
            unauthenticated: Blocklist::default(),
            peers: BTreeMap::new(),
            blocklist: Blocklist::default(),
            log_limiter: LogLimiter::default(),
            dials: HashMap::new(),
            asks: HashMap::new(),
            requests_left: REQUESTS_PER_S,
            holder_state: HolderRpcState::default(),
            published: MonotonicUs(0),
            announce_at: now,
            is_announce_undelivered: false,
            sync: AdvertSync::default(),
            high_water: pruning::high_water(options.connections_max),
            has_lost_peer: false,
            refresh_at: now.plus_us(refresh_interval_us - refresh_lead_us),
            refresh_interval_us,
            own_addresses: BTreeSet::new(),
            lookups: JoinSet::new(),
            listens,
            discovered,
            multicast,
            peer_cache: super::peer_cache(options),
            is_unsaved: false,
            saved: MonotonicUs(0),
            ticked: now,
            window_us: options.discovery_window.as_micros() as u64,
        };
        swarm_loop.report_unreachable_bootstrap(now);
        swarm_loop.listen(SocketAddr::new(options.listen, port)).await?;
        // libp2p's IPv6 sockets accept only IPv6, unlike the node's other listeners.
        if options.listen.is_ipv6()
            && options.listen.is_unspecified()
            && let Err(error) = swarm_loop.listen((Ipv4Addr::UNSPECIFIED, port).into()).await
        {
            tracing::warn!(%error, "the overlay accepts only IPv6 connections");
        }
        let met = swarm_loop.peer_cache.as_ref().map(PeerCache::read).unwrap_or_default();
        for (peer, addresses) in met {
            swarm_loop.address_book.learn(now, peer, addresses, 0);
        }
        Ok(swarm_loop)
    }

    async fn listen(&mut self, at: SocketAddr) -> Result<(), String> {
        let listener = self.swarm.listen_on(from_socket(at)).map_err(|error| error.to_string())?;
        let listening = async {
            loop {
                match self.swarm.select_next_some().await {
                    SwarmEvent::NewListenAddr { listener_id, .. } if listener_id == listener => {
                        return Ok(());
                    }
                    SwarmEvent::ListenerClosed { reason: Err(error), .. }
                    | SwarmEvent::ListenerError { error, .. } => return Err(error.to_string()),
                    _ => {}
                }
            }
        };
        tokio::time::timeout(LISTEN_TIMEOUT, listening)
            .await
            .map_err(|_| format!("{at} has no address to listen on"))??;
        // With 0.0.0.0 there is one address per interface; the others follow immediately.
        while let Some(Some(_)) = self.swarm.next().now_or_never() {}
        self.on_listens();
        Ok(())
    }

    /// The available discovery sources.
    pub fn sources(&self) -> OverlaySources {
        let is_multicast = self.multicast.is_some() || self.swarm.behaviour().mdns.is_enabled();
        match (self.address_book.is_empty(), is_multicast) {
            (false, _) => OverlaySources::Addresses,
            (true, true) => OverlaySources::Multicast,
            (true, false) => OverlaySources::Nothing,
        }
    }

    /// Runs until the listener is lost.
    pub async fn run(mut self) -> String {
        let _multicast = self
            .multicast
            .take()
            .map(|multicast| AbortOnDropHandle::new(tokio::spawn(run_multicast(multicast))));
        let shared = Arc::clone(&self.shared);
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                event = self.swarm.select_next_some() => {
                    if let Some(reason) = self.on_event(event) {
                        return reason;
                    }
                }
                () = shared.wake.notified() => {
                    self.announce();
                    self.send_discovery_requests();
                }
                () = shared.holders.called.notified() => self.take_calls(),
                Some(served) = self.holder_state.served.join_next() => {
                    if let Ok(served) = served {
                        self.on_served(served);
                    }
                }
                Some(resolved) = self.lookups.join_next() => {
                    if let Ok((index, outcome)) = resolved {
                        self.on_resolved(index, outcome);
                    }
                }
                Some((peer, addresses)) = self.discovered.recv() => self.on_discovered(peer, addresses),
                _ = tick.tick() => self.on_tick(),
            }
        }
    }

    pub(super) fn now(&self) -> MonotonicUs {
        self.shared.clock.monotonic()
    }

    /// A number that differs between nodes and between calls; not for secrets.
    pub(super) fn random(&self) -> u64 {
        xxh3_64_with_seed(self.shared.node.key(), self.now().0)
    }

    /// Handles a peer discovered by mDNS. If two nodes discover each other simultaneously, one
    /// delays its dial.
    pub(super) fn on_discovered(&mut self, peer: PeerId, addresses: Vec<Multiaddr>) {
        let is_blocked = self.blocklist.is_blocked(&peer) || self.unauthenticated.is_blocked(&peer);
        if is_blocked || self.peers.contains_key(&peer) {
            return;
        }
        let delay = if *self.swarm.local_peer_id() > peer { DIAL_DELAY_US } else { 0 };
        let now = self.now();
        match self.authenticator.is_open() {
            true => self.address_book.learn(now, peer, addresses, delay),
            false => self.candidates.learn(now, peer, addresses, delay),
        }
        self.dial(now);
    }

    fn on_tick(&mut self) {
        let now = self.now();
        self.refill(now.since(self.ticked));
        self.ticked = now;
        for peer in self.blocklist.unblock_expired(now) {
            self.swarm.behaviour_mut().blocked.unblock_peer(peer);
        }
        self.unauthenticated.unblock_expired(now);
        self.close_unwanted(now);
        self.prune(now);
        self.dial(now);
        self.refresh_routes(now);
        self.run_sync();
        self.announce();
        self.send_discovery_requests();
        self.shared.expire();
        self.save(now);
        self.report_unreachable_bootstrap(now);
        self.check_absent(now);
        self.update_known_peers(now);
    }

    /// Logs each unreachable bootstrap address once, and publishes it while it stays unreachable.
    fn report_unreachable_bootstrap(&mut self, now: MonotonicUs) {
        let (mut silent, is_trying) =
            self.address_book.unreachable_bootstrap(now, &self.connected(), self.window_us);
        let known = self.shared.state.borrow().unreachable_bootstrap.clone();
        if is_trying {
            // Wait for the addresses that are still being tried, so that one warning names them
            // all.
            silent.retain(|silent| known.iter().any(|known| known.address == silent.address));
        }
        let is_new = |silent: &&UnreachableBootstrap| {
            known.iter().all(|known| known.address != silent.address)
        };
        let text = |silent: &UnreachableBootstrap| format!("{}: {}", silent.address, silent.reason);
        let new: Vec<_> = silent.iter().filter(is_new).map(text).collect();
        if !new.is_empty() {
            tracing::warn!(
                places = new.join(", "),
                "no node answers at configured addresses; retrying indefinitely"
            );
        }
        if silent != known {
            self.publish_state(|state| state.unreachable_bootstrap = silent);
        }
        self.shared.is_trying.store(is_trying, Relaxed);
    }

    fn close_unwanted(&mut self, now: MonotonicUs) {
        let refused = |peer: &OverlayPeer| peer.close_at.is_some_and(|at| at <= now);
        let refused = self.peers.iter().filter(|(_, peer)| refused(peer));
        let (out, mut close): (Vec<_>, Vec<_>) =
            refused.map(|(id, _)| *id).partition(|id| self.blocklist.is_blocked(id));
        for peer in out {
            self.swarm.behaviour_mut().blocked.block_peer(peer);
        }
        let silent = |peer: &OverlayPeer| {
            peer.node.is_none() && now.since(peer.since) >= IDENTIFY_TIMEOUT_US
        };
        let silent = self.peers.iter().filter(|(_, peer)| silent(peer));
        close.extend(silent.map(|(id, _)| *id));
        for peer in close {
            // Fails only if the peer is already disconnected.
            let _ = self.swarm.disconnect_peer_id(peer);
        }
    }

    /// The connected nodes of this network.
    pub(super) fn connected(&self) -> BTreeSet<PeerId> {
        let ours = self.peers.iter().filter(|(_, peer)| peer.node.is_some());
        ours.map(|(id, _)| *id).collect()
    }

    fn dial(&mut self, now: MonotonicUs) {
        let connected = self.connected();
        // Candidates first: a known peer that has moved is dialed at only one list of addresses.
        let candidates = self.candidates.due(now, &connected);
        for due in candidates.into_iter().chain(self.address_book.due(now, &connected)) {
            match due {
                DialAttempt::Bootstrap(index, bootstrap) => {
                    self.lookups.spawn(async move { (index, bootstrap.resolve().await) });
                }
                DialAttempt::Node(peer, addresses) => {
                    let opts = DialOpts::peer_id(peer)
                        .condition(PeerCondition::DisconnectedAndNotDialing)
                        .addresses(addresses)
                        .allocate_new_port();
                    if let Err(error) = self.swarm.dial(opts.build()) {
                        tracing::debug!(%peer, %error, "a node was not dialled");
                    }
                }
            }
        }
    }

    fn on_resolved(&mut self, index: usize, outcome: io::Result<Vec<Multiaddr>>) {
        self.address_book.on_resolved(self.now(), index, &outcome);
        let mut addresses = outcome.unwrap_or_default();
        // A name may list every node. One of them is enough to find a part that has split off.
        if self.address_book.is_only_rechecked(index, &self.connected())
            && let Some(chosen) = self.random().checked_rem(addresses.len() as u64)
        {
            addresses = vec![addresses.swap_remove(chosen as usize)];
        }
        for address in addresses {
            let (bare, peer) = split_peer(&address);
            if peer == Some(*self.swarm.local_peer_id()) || self.is_own(&bare) {
                self.address_book.mark_self(index);
                continue;
            }
            let at = |of: &OverlayPeer| of.node.is_some() && of.addresses.contains(&bare);
            let there = self.peers.iter().find(|(id, of)| peer == Some(**id) || at(of));
            if let Some((there, _)) = there {
                self.address_book.on_bootstrap_connected(index, *there);
                continue;
            }
            let opts: DialOpts = match peer {
                Some(peer) => DialOpts::peer_id(peer)
                    .condition(PeerCondition::DisconnectedAndNotDialing)
                    .addresses(vec![bare])
                    .allocate_new_port()
                    .build(),
                None => DialOpts::unknown_peer_id().address(bare).allocate_new_port().build(),
            };
            let connection = opts.connection_id();
            if self.swarm.dial(opts).is_ok() {
                self.dials.insert(connection, index);
            }
        }
    }

    fn is_own(&self, address: &Multiaddr) -> bool {
        self.own_addresses.contains(address)
            || self.swarm.listeners().any(|own| own == address)
            || self.swarm.external_addresses().any(|own| own == address)
    }

    pub(super) fn on_dial_failed(
        &mut self,
        connection: ConnectionId,
        peer: Option<PeerId>,
        error: &DialError,
    ) {
        if let DialError::Transport(tried) = error
            && let Some((address, refusal)) =
                tried.iter().find_map(|(address, error)| Some((address, Refusal::find(error)?)))
        {
            self.on_refusal(refusal, address);
        }
        let bootstrap = self.dials.remove(&connection);
        if let Some(index) = bootstrap {
            match error {
                DialError::LocalPeerId { .. } => self.address_book.mark_self(index),
                error => self.address_book.on_dial_failed(index, root_cause(error)),
            }
        }
        if let (Some(peer), DialError::Transport(_) | DialError::WrongPeerId { .. }) = (peer, error)
            && !self.peers.contains_key(&peer)
            && self.has_route(&peer)
        {
            self.mark_absent(peer);
        }
        match error {
            DialError::LocalPeerId { address } => {
                if self.own_addresses.len() < OWN_ADDRESSES_MAX {
                    self.own_addresses.insert(split_peer(address).0);
                }
                if let Some(peer) = peer {
                    self.remove_address(&peer, &split_peer(address).0);
                }
            }
            DialError::WrongPeerId { obtained, address } => {
                let (address, now) = (split_peer(address).0, self.now());
                if let Some(peer) = peer {
                    self.remove_address(&peer, &address);
                }
                self.address_book.learn(now, *obtained, vec![address], 0);
            }
            error => tracing::debug!(?peer, %error, "a dial failed"),
        }
    }

    fn remove_address(&mut self, peer: &PeerId, address: &Multiaddr) {
        self.address_book.remove_address(peer, address);
        self.candidates.remove_address(peer, address);
    }

    /// Publishes the listen addresses: configured external addresses first, then IPv6, loopback
    /// last.
    pub(super) fn on_listens(&mut self) {
        let mut bound: Vec<_> = self.swarm.listeners().cloned().collect();
        bound.sort_by_key(|address| {
            let is_here = leading_ip(address).is_some_and(|ip| ip.is_loopback());
            (is_here, leading_ip(address).is_some_and(|ip| ip.is_ipv4()), address.to_string())
        });
        self.listens.send_replace(bound.clone());
        let me = *self.swarm.local_peer_id();
        let all = self.swarm.external_addresses().cloned().chain(bound);
        let all = all.map(|address| address.with(Protocol::P2p(me)).to_string());
        let listens = all.collect();
        self.publish_state(|state| state.listens = listens);
    }

    pub(super) fn publish_state(&self, change: impl FnOnce(&mut OverlayState)) {
        self.shared.state.send_modify(|state| {
            state.connected = self.peers.values().filter_map(|peer| peer.node).collect();
            state.refused = self.shared.refused.load(Relaxed);
            change(state);
        });
    }

    pub(super) fn on_peer_added(&mut self) {
        self.is_unsaved = true;
        self.publish_state(|_| {});
        self.send_discovery_requests();
    }

    /// Writes the peer cache in the background.
    fn save(&mut self, now: MonotonicUs) {
        let Some(file) = self.peer_cache.clone() else { return };
        let is_early = self.saved != MonotonicUs(0) && now.since(self.saved) < SAVE_INTERVAL_US;
        if !self.is_unsaved || is_early {
            return;
        }
        (self.is_unsaved, self.saved) = (false, now);
        let here = self.peers.iter().filter(|(_, peer)| peer.node.is_some());
        let mut met: Vec<_> = here.map(|(id, peer)| (*id, peer.addresses.clone())).collect();
        let others = self.address_book.peers_to_cache().into_iter();
        met.extend(others.filter(|(id, _)| self.peers.get(id).is_none_or(|p| p.node.is_none())));
        met.retain(|(_, addresses)| !addresses.is_empty());
        met.truncate(CACHED_PEERS_MAX.max(CONNECTED_TARGET));
        let shared = Arc::clone(&self.shared);
        tokio::task::spawn_blocking(move || match file.write(&met) {
            Ok(()) => shared.saved.send_modify(|count| *count += 1),
            Err(error) => {
                tracing::warn!(%error, "cannot write the peer cache; check the data directory");
            }
        });
    }
}

/// The innermost cause of a dial error.
fn root_cause(error: &DialError) -> String {
    let DialError::Transport(tried) = error else { return error.to_string() };
    let Some((_, TransportError::Other(error))) = tried.last() else { return error.to_string() };
    let mut cause: &(dyn Error + 'static) = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    cause.to_string()
}

/// Runs mDNS on one interface, retrying after an OS error.
async fn run_multicast(mut multicast: InterfaceMdns) {
    let mut is_logged = false;
    loop {
        let Err(error) = multicast.run().await else { return };
        if !is_logged {
            is_logged = true;
            tracing::warn!(ip = %multicast.ip, %error, "mDNS does not work on this interface; it is tried again every half minute");
        }
        tokio::time::sleep(Duration::from_secs(30)).await;
    }
}
