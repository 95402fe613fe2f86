//! The overlay's event loop: passes the swarm's events to the policy and executes its effects.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use tokio::{sync::oneshot, time::MissedTickBehavior};

use super::{
    OverlayOptions,
    addresses::BootstrapAddress,
    holder_lookup::HolderRpcState,
    peer_cache::PeerCache,
    state::{SearchHandle, SharedOverlayState},
};
use nomad_core::{
    group::founding::BootstrapNodes,
    model::{log_limiter::LogLimiter, node_id::NodeId},
    overlay::{
        BootstrapEntry, OverlayAddress, OverlayEffect, OverlayEnv, OverlayEvent, OverlayPolicy,
        PolicyOptions, SearchId, SwarmCommand, TICK_US, UnreachableBootstrap,
    },
    state_machine::{StateMachine as _, Ticket},
};
use nomad_ports::{
    Entropy,
    overlay::OverlaySources,
    planted::PlantedBug,
    spawn_blocking,
    swarm::{RequestFailure, Responder, Swarm, SwarmEvent, SwarmRequest, SwarmResponse},
};

/// The purpose of a request in flight.
pub(super) enum PendingRequest {
    Search(Arc<SearchHandle>),
    Sync,
    Holder(oneshot::Sender<Result<Vec<u8>, String>>),
    Probe,
    Close,
}

/// One run of the swarm.
pub struct SwarmLoop {
    pub(super) swarm: Box<dyn Swarm>,
    pub(super) policy: OverlayPolicy,
    pub(super) shared: Arc<SharedOverlayState>,
    pub(super) holder_state: HolderRpcState,
    pub(super) last_ticket: Ticket,
    requests: BTreeMap<Ticket, PendingRequest>,
    entropy: Arc<dyn Entropy>,
    /// Rate-limits log lines that unknown peers can trigger.
    log_limiter: LogLimiter,
    peer_cache: Option<PeerCache>,
}

struct Env<'a> {
    swarm: &'a dyn Swarm,
    shared: &'a SharedOverlayState,
}

impl OverlayEnv for Env<'_> {
    fn mesh(&self) -> BTreeSet<NodeId> {
        self.swarm.mesh()
    }

    fn is_listening_on(&self, address: &OverlayAddress) -> bool {
        self.swarm.listens().contains(address)
    }

    fn searches(&self) -> Vec<SearchId> {
        self.shared.searches().iter().map(|search| search.id).collect()
    }

    fn has_announcement(&self) -> bool {
        self.shared.own().is_pending
    }
}

impl SwarmLoop {
    pub fn new(
        options: &OverlayOptions,
        swarm: Box<dyn Swarm>,
        shared: Arc<SharedOverlayState>,
    ) -> Self {
        let peer_cache = options.files.clone().map(|files| PeerCache::new(files, &options.network));
        let bootstrap = bootstrap_entries(options);
        shared.is_trying.store(!bootstrap.is_empty(), Relaxed);
        let silent = bootstrap.iter().map(|entry| entry.text.clone()).collect();
        *shared.bootstrap.lock() = BootstrapNodes { silent, ..BootstrapNodes::default() };
        let policy_options = PolicyOptions {
            node: shared.node,
            bootstrap,
            cached_peers: peer_cache.as_ref().map(PeerCache::read).unwrap_or_default(),
            is_open: options.security.is_none(),
            connections_max: options.connections_max,
            discovery_window_us: options.discovery_window.as_micros() as u64,
            refresh_interval_us: options.dht_bootstrap.as_micros() as u64,
        };
        let swarm_loop = Self {
            swarm,
            policy: OverlayPolicy::new(shared.clock.now(&*options.entropy), policy_options),
            shared,
            holder_state: HolderRpcState::default(),
            last_ticket: Ticket::default(),
            requests: BTreeMap::new(),
            entropy: Arc::clone(&options.entropy),
            log_limiter: LogLimiter::default(),
            peer_cache,
        };
        swarm_loop.publish_listens();
        swarm_loop.publish_connected();
        swarm_loop.shared.holders.absent.lock().clear();
        swarm_loop
    }

    /// The available discovery sources.
    pub fn sources(&self) -> OverlaySources {
        match (self.policy.has_addresses(), self.swarm.is_multicast()) {
            (true, _) => OverlaySources::Addresses,
            (false, true) => OverlaySources::Multicast,
            (false, false) => OverlaySources::Nothing,
        }
    }

    /// Runs until the swarm ends, and returns the reason.
    pub async fn run(mut self) -> String {
        let shared = Arc::clone(&self.shared);
        let mut tick = tokio::time::interval(Duration::from_micros(TICK_US));
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                event = poll_fn(|cx| self.swarm.poll_event(cx)) => {
                    if let Some(reason) = self.on_event(event) {
                        return reason;
                    }
                }
                () = shared.wake.notified() => self.step(OverlayEvent::Wake),
                () = shared.holders.called.notified() => self.take_calls(),
                Some(served) = self.holder_state.served.join_next() => {
                    if let Ok(served) = served {
                        self.on_served(served);
                    }
                }
                _ = tick.tick() => {
                    self.step(OverlayEvent::Tick);
                    shared.expire();
                }
            }
        }
    }

    /// Handles an event. Returns a reason if the run must end.
    fn on_event(&mut self, event: SwarmEvent) -> Option<String> {
        match event {
            SwarmEvent::Policy(event) => self.step(event),
            SwarmEvent::Request { from, request, responder } => {
                self.on_request(from, request, responder);
            }
            SwarmEvent::Response { ticket, from, result } => self.on_response(ticket, from, result),
            SwarmEvent::Found { ticket, nodes } => self.on_found(ticket, nodes),
            SwarmEvent::Gossip { from, message } => self.on_gossip(from, &message),
            SwarmEvent::ListensChanged => self.publish_listens(),
            SwarmEvent::Ended { reason } => return Some(reason),
        }
        None
    }

    fn on_request(&mut self, from: NodeId, request: SwarmRequest, responder: Responder) {
        let now = self.shared.clock.monotonic();
        match request {
            SwarmRequest::Holder(packet) => self.on_holder_request(from, packet, responder),
            SwarmRequest::Close => self.step(OverlayEvent::CloseRequested { node: from }),
            _ if !self.policy.admit_request(now, from) => {}
            SwarmRequest::Groups(request) => self.on_search_request(from, &request, responder),
            SwarmRequest::Adverts(packet) => self.on_sync_request(from, &packet, responder),
        }
    }

    fn on_response(
        &mut self,
        ticket: Ticket,
        from: NodeId,
        result: Result<SwarmResponse, RequestFailure>,
    ) {
        match self.requests.remove(&ticket) {
            Some(PendingRequest::Search(search)) => self.on_search_response(&search, from, result),
            Some(PendingRequest::Sync) => self.on_sync_response(from, result),
            Some(PendingRequest::Holder(reply)) => {
                self.on_holder_response(Some(reply), from, result)
            }
            Some(PendingRequest::Probe) => self.on_holder_response(None, from, result),
            Some(PendingRequest::Close) | None => {}
        }
    }

    pub(super) fn request(&mut self, to: NodeId, request: SwarmRequest, pending: PendingRequest) {
        let ticket = self.last_ticket.issue();
        self.requests.insert(ticket, pending);
        self.swarm.request(ticket, to, request);
    }

    pub(super) fn step(&mut self, event: OverlayEvent) {
        let env = Env { swarm: &*self.swarm, shared: &self.shared };
        for effect in self.policy.step(self.shared.clock.now(&*self.entropy), event, &env) {
            self.execute(effect);
        }
    }

    fn execute(&mut self, effect: OverlayEffect) {
        match effect {
            OverlayEffect::Swarm(SwarmCommand::RemoveRoute(_))
                if PlantedBug::DeadPeersStay.is_planted() => {}
            OverlayEffect::Swarm(command) => self.swarm.execute(command),
            OverlayEffect::Refresh { key, count } => {
                self.swarm.find_closest(self.last_ticket.issue(), key, count);
            }
            OverlayEffect::Probe(node) => self.probe(node),
            OverlayEffect::RequestClose(node) => {
                self.request(node, SwarmRequest::Close, PendingRequest::Close);
            }
            OverlayEffect::Search { search, node, wants_relayed } => {
                self.send_search_request(search, node, wants_relayed);
            }
            OverlayEffect::Sync { node, step } => self.send_sync_request(node, step),
            OverlayEffect::RepeatAdvert { is_forced } => self.shared.repeat_advert(is_forced),
            OverlayEffect::Announce => self.announce(),
            OverlayEffect::SavePeers(peers) => self.save_peers(peers),
            OverlayEffect::ConnectedChanged => self.publish_connected(),
            OverlayEffect::AbsentChanged(absent) => *self.shared.holders.absent.lock() = absent,
            OverlayEffect::PublishKnownPeers => self.publish_known_peers(),
            OverlayEffect::BootstrapChanged { unreachable, is_trying } => {
                self.shared.is_trying.store(is_trying, Relaxed);
                self.publish_unreachable(unreachable);
            }
            OverlayEffect::BootstrapNodesChanged(nodes) => *self.shared.bootstrap.lock() = nodes,
            OverlayEffect::Refused { node, from, reason } => {
                // A peer can generate a new key for each attempt, so rate-limit by reason.
                if let Some(count) = self.log_limiter.admit(self.shared.clock.monotonic(), &reason)
                {
                    tracing::warn!(%node, from, %reason, count, "a node was refused");
                }
                self.shared.state.send_modify(|state| state.refused += 1);
            }
        }
    }

    fn publish_listens(&self) {
        let with_id = |address: &OverlayAddress| format!("{address}/p2p/{}", self.shared.node);
        let listens = self.swarm.listens().iter().map(with_id).collect();
        self.shared.state.send_modify(|state| state.listens = listens);
    }

    fn publish_connected(&self) {
        let connected = self.policy.connected().iter().copied().collect();
        self.shared.state.send_modify(|state| state.connected = connected);
    }

    /// Logs each unreachable bootstrap address once, and publishes it while it stays unreachable.
    fn publish_unreachable(&self, unreachable: Vec<UnreachableBootstrap>) {
        self.shared.state.send_modify(|state| {
            let known = &state.unreachable_bootstrap;
            let new = unreachable.iter().filter(|it| known.iter().all(|k| k.address != it.address));
            let new: Vec<_> = new.map(|it| format!("{}: {}", it.address, it.reason)).collect();
            if !new.is_empty() {
                tracing::warn!(
                    places = new.join(", "),
                    "no node answers at configured addresses; retrying indefinitely"
                );
            }
            state.unreachable_bootstrap = unreachable;
        });
    }

    /// Writes the peer cache in the background.
    fn save_peers(&self, peers: Vec<(NodeId, Vec<OverlayAddress>)>) {
        let Some(file) = self.peer_cache.clone() else { return };
        let shared = Arc::clone(&self.shared);
        spawn_blocking(move || match file.write(&peers) {
            Ok(()) => shared.saved.send_modify(|count| *count += 1),
            Err(error) => {
                tracing::warn!(%error, "cannot write the peer cache; check the data directory");
            }
        });
    }
}

/// Returns the valid bootstrap addresses, and logs the others.
fn bootstrap_entries(options: &OverlayOptions) -> Vec<BootstrapEntry> {
    let peers = options.peers.iter().map(|text| (text, false));
    let texts = peers.chain(options.dns.iter().map(|text| (text, true)));
    let entry = |(text, is_name): (&String, bool)| match BootstrapAddress::parse(text) {
        Ok(_) => Some(BootstrapEntry { text: text.clone(), is_name }),
        Err(error) => {
            tracing::warn!(%error, "ignoring an invalid bootstrap address");
            None
        }
    };
    texts.filter_map(entry).collect()
}
