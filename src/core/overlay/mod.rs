//! The overlay's policy: whom a node dials, keeps, evicts and asks, and when it announces.
//!
//! The mechanisms belong to the swarm: connections, k-buckets, lookups and the gossip mesh. The
//! contents of messages belong to the driver.
//!
//! Invariant: no periodic work grows with the network.

mod absence;
mod address_book;
mod announcing;
mod blocklist;
mod connections;
mod dialing;
mod discovery;
pub mod identity;
mod messages;
mod pruning;
mod routes;
mod sync;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use self::{
    absence::Absence, address_book::AddressBook, announcing::Announcing, blocklist::Blocklist,
    connections::Peer, dialing::Dialing, discovery::Discovery, routes::Routes, sync::AdvertSync,
};
pub use self::{
    address_book::{BootstrapEntry, UnreachableBootstrap},
    messages::*,
    routes::is_bucket_complete,
};
use crate::{
    model::{node_id::NodeId, time::MonotonicUs},
    state_machine::{Now, StateMachine},
};

/// Interval of the periodic work.
pub const TICK_US: u64 = 250_000;
/// Maximum number of addresses stored per node.
pub const ADDRESSES_MAX: usize = 8;
/// Maximum number of peers in the peer cache.
pub const CACHED_PEERS_MAX: usize = 32;

#[derive(Debug, Clone)]
pub struct PolicyOptions {
    pub node: NodeId,
    pub bootstrap: Vec<BootstrapEntry>,
    /// The peers of the last run.
    pub cached_peers: Vec<(NodeId, Vec<OverlayAddress>)>,
    /// Whether nodes need no certificate.
    pub is_open: bool,
    /// The swarm's limit on connections.
    pub connections_max: u32,
    /// Time after which a failing bootstrap address is reported as unreachable.
    pub discovery_window_us: u64,
    /// Interval between refreshes of the routing table.
    pub refresh_interval_us: u64,
}

/// What the policy reads of the swarm and of the node.
pub trait OverlayEnv {
    /// Returns the peers in the gossip mesh.
    fn mesh(&self) -> BTreeSet<NodeId>;
    fn is_listening_on(&self, address: &OverlayAddress) -> bool;
    /// Returns the group searches in flight.
    fn searches(&self) -> Vec<SearchId>;
    /// Returns whether an announcement is yet to be gossiped.
    fn has_announcement(&self) -> bool;
}

/// The policy of one run of the swarm.
pub struct OverlayPolicy {
    node: NodeId,
    /// All connections.
    peers: BTreeMap<NodeId, Peer>,
    /// The peers that are identified as nodes of this network.
    connected: BTreeSet<NodeId>,
    blocklist: Blocklist,
    address_book: AddressBook,
    dialing: Dialing,
    /// Number of connections above which some are pruned.
    high_water: usize,
    absence: Absence,
    routes: Routes,
    announcing: Announcing,
    discovery: Discovery,
    sync: AdvertSync,
    ticked_at: MonotonicUs,
    effects: Vec<OverlayEffect>,
}

impl OverlayPolicy {
    pub fn new(now: Now, options: PolicyOptions) -> Self {
        let mut address_book = AddressBook::new(options.bootstrap, now.entropy);
        address_book.load_cache(now.monotonic, options.cached_peers);
        Self {
            node: options.node,
            peers: BTreeMap::new(),
            connected: BTreeSet::new(),
            blocklist: Blocklist::default(),
            address_book,
            dialing: Dialing::new(options.is_open, options.discovery_window_us, now.entropy),
            high_water: pruning::high_water(options.connections_max),
            absence: Absence::default(),
            routes: Routes::new(now, options.refresh_interval_us),
            announcing: Announcing::new(now.monotonic),
            discovery: Discovery::default(),
            sync: AdvertSync::default(),
            ticked_at: now.monotonic,
            effects: Vec::new(),
        }
    }

    /// Returns whether there is any address to dial.
    pub fn has_addresses(&self) -> bool {
        !self.address_book.is_empty()
    }

    /// Returns the connected nodes of this network.
    pub fn connected(&self) -> &BTreeSet<NodeId> {
        &self.connected
    }

    fn command(&mut self, command: SwarmCommand) {
        self.effects.push(OverlayEffect::Swarm(command));
    }

    fn on_tick(&mut self, now: Now, env: &dyn OverlayEnv) {
        let at = now.monotonic;
        self.ticked_at = at;
        self.close_unwanted(at);
        self.prune(at, env);
        self.dial(at);
        self.refresh_routes(now);
        self.run_sync(now);
        self.announce(now, env);
        self.send_discovery_requests(now, env);
        self.save_peers(at);
        self.report_unreachable_bootstrap(at);
        self.report_bootstrap_nodes();
        self.check_absent(at);
        self.update_known_peers(at);
    }
}

impl StateMachine for OverlayPolicy {
    type Event = OverlayEvent;
    type Effect = OverlayEffect;
    type Env<'a> = dyn OverlayEnv + 'a;

    fn step(&mut self, now: Now, event: OverlayEvent, env: &Self::Env<'_>) -> Vec<OverlayEffect> {
        let at = now.monotonic;
        match event {
            OverlayEvent::Tick => self.on_tick(now, env),
            OverlayEvent::Wake => {
                self.announce(now, env);
                self.send_discovery_requests(now, env);
            }
            OverlayEvent::Discovered { node, addresses } => self.on_discovered(at, node, addresses),
            OverlayEvent::Resolved { index, result } => self.on_resolved(now, index, result, env),
            OverlayEvent::DialFailed { bootstrap, node, failure } => {
                self.on_dial_failed(at, bootstrap, node, failure);
            }
            OverlayEvent::HandshakeRefused { node, is_lasting } => {
                self.on_handshake_refused(at, node, is_lasting);
            }
            OverlayEvent::Connected { node, bootstrap } => self.on_connected(at, node, bootstrap),
            OverlayEvent::Identified { node, addresses } => {
                self.on_identified(now, node, addresses, env);
            }
            OverlayEvent::Foreign { node, from, reason } => self.refuse(at, node, from, reason),
            OverlayEvent::Closed { node } => self.on_closed(at, node),
            OverlayEvent::CloseRequested { node } => self.on_close_requested(node),
            OverlayEvent::HolderMessage { node, is_response } => {
                self.on_holder_message(at, node, is_response);
            }
            OverlayEvent::HolderUnreachable { node } => self.mark_absent(at, node),
            OverlayEvent::RoutesChanged => self.routes.is_stale = true,
            OverlayEvent::Bootstrapped => self.routes.is_bootstrapped = true,
            OverlayEvent::Subscribed => self.on_subscribed(now, env),
            OverlayEvent::Announced { is_delivered } => {
                self.announcing.is_undelivered = !is_delivered;
            }
            OverlayEvent::SearchInterrupted { search, node } => self.discovery.forget(search, node),
            OverlayEvent::Synced(progress) => self.on_synced(now, progress),
        }
        std::mem::take(&mut self.effects)
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        Some(self.ticked_at.plus_us(TICK_US))
    }
}
