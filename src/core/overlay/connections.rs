//! Peers that connect, identify, are refused or disconnect.

use super::{
    ADDRESSES_MAX, CACHED_PEERS_MAX, OverlayAddress, OverlayEffect, OverlayEnv, OverlayPolicy,
    SwarmCommand,
};
use crate::{
    model::{node_id::NodeId, time::MonotonicUs},
    state_machine::Now,
};

/// Time a new connection has to identify itself.
const IDENTIFY_TIMEOUT_US: u64 = 10_000_000;
/// Delay before closing a refused connection, so that the peer can identify this node and report
/// the mismatch too.
const CLOSE_DELAY_US: u64 = 1_000_000;
/// Minimum interval between writes of the peer cache.
const SAVE_INTERVAL_US: u64 = 10_000_000;
/// Maximum number of discovery and sync requests served per peer in [`REQUEST_WINDOW_US`].
const REQUESTS_MAX: u32 = 50;
const REQUEST_WINDOW_US: u64 = 10_000_000;

/// A connected node.
pub(super) struct Peer {
    since: MonotonicUs,
    pub addresses: Vec<OverlayAddress>,
    /// Time at which to disconnect a refused or pruned peer.
    pub close_at: Option<MonotonicUs>,
    /// Whether either side has asked to close the connection because it has too many.
    pub is_pruned: bool,
    /// Time of the connection or of its last holder message.
    pub used_at: MonotonicUs,
    /// Time of its last response to a holder request.
    pub responded_at: MonotonicUs,
    window_start: MonotonicUs,
    requests_in_window: u32,
}

impl OverlayPolicy {
    /// Returns whether a peer's requests are served. A request may overtake the peer's
    /// identification, and need not wait for it: the connection proves the peer's key, and the
    /// protocol's name its network and version.
    pub fn serves(&self, node: NodeId) -> bool {
        self.connected.contains(&node)
            || self.peers.get(&node).is_some_and(|peer| peer.close_at.is_none())
    }

    /// Counts a discovery or sync request, and returns whether it is served.
    pub fn admit_request(&mut self, now: MonotonicUs, node: NodeId) -> bool {
        let is_served = self.serves(node);
        let Some(peer) = self.peers.get_mut(&node).filter(|_| is_served) else { return false };
        if now.since(peer.window_start) >= REQUEST_WINDOW_US {
            (peer.window_start, peer.requests_in_window) = (now, 0);
        }
        peer.requests_in_window += 1;
        peer.requests_in_window <= REQUESTS_MAX
    }

    pub(super) fn on_connected(
        &mut self,
        now: MonotonicUs,
        node: NodeId,
        bootstrap: Option<usize>,
    ) {
        self.peers.entry(node).or_insert_with(|| Peer {
            since: now,
            addresses: Vec::new(),
            close_at: None,
            is_pruned: false,
            used_at: now,
            responded_at: now,
            window_start: now,
            requests_in_window: 0,
        });
        self.clear_absent(node);
        if let Some(index) = bootstrap {
            self.address_book.on_bootstrap_connected(index, node);
        }
    }

    pub(super) fn on_identified(
        &mut self,
        now: Now,
        node: NodeId,
        mut addresses: Vec<OverlayAddress>,
        env: &dyn OverlayEnv,
    ) {
        self.dialing.candidates.forget(&node);
        let Some(peer) = self.peers.get_mut(&node) else { return };
        addresses.truncate(ADDRESSES_MAX);
        peer.addresses.clone_from(&addresses);
        self.command(SwarmCommand::AddRoute(node, addresses.clone()));
        self.address_book.on_identified(node, &addresses);
        self.address_book.learn(now.monotonic, node, addresses, 0);
        self.address_book.on_connected(&node);
        if self.connected.insert(node) {
            self.routes.met_at.get_or_insert(now.monotonic);
            self.dialing.is_unsaved = true;
            self.effects.push(OverlayEffect::ConnectedChanged);
            // The requests have this node's rank, which depends on its bootstrap nodes.
            self.report_bootstrap_nodes();
            self.send_discovery_requests(now, env);
            self.sync_with_new_peer(now, node);
        }
    }

    pub(super) fn on_holder_message(&mut self, now: MonotonicUs, node: NodeId, is_response: bool) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.used_at = now;
        if is_response {
            peer.responded_at = now;
        }
    }

    pub(super) fn on_closed(&mut self, now: MonotonicUs, node: NodeId) {
        let Some(peer) = self.peers.remove(&node) else { return };
        if !self.connected.remove(&node) {
            return;
        }
        if peer.is_pruned {
            self.address_book.on_pruned(now, &node);
        } else {
            self.address_book.on_disconnected(now, &node);
            self.mark_absent(now, node);
            self.routes.has_lost_peer = true;
        }
        self.effects.push(OverlayEffect::ConnectedChanged);
    }

    /// Forgets a node of another network, and blocks it for a while.
    pub(super) fn refuse(&mut self, now: MonotonicUs, node: NodeId, from: String, reason: String) {
        if self.blocklist.block(now, node) {
            self.effects.push(OverlayEffect::Refused { node, from, reason });
        }
        self.dialing.candidates.forget(&node);
        self.address_book.forget(&node);
        self.forget_route(node);
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.close_at.get_or_insert(now.plus_us(CLOSE_DELAY_US));
        }
        self.connected.remove(&node);
        self.effects.push(OverlayEffect::ConnectedChanged);
    }

    /// Lifts expired blocks, and closes the connections that are refused, pruned or unidentified.
    pub(super) fn close_unwanted(&mut self, now: MonotonicUs) {
        for node in self.blocklist.unblock_expired(now) {
            self.command(SwarmCommand::Unblock(node));
        }
        for (&node, peer) in &self.peers {
            let is_due = peer.close_at.is_some_and(|at| at <= now);
            let is_silent = || {
                self.connected.len() < self.peers.len()
                    && now.since(peer.since) >= IDENTIFY_TIMEOUT_US
                    && !self.connected.contains(&node)
            };
            if is_due && self.blocklist.is_blocked(&node) {
                self.effects.push(OverlayEffect::Swarm(SwarmCommand::Block(node)));
            } else if is_due || is_silent() {
                self.effects.push(OverlayEffect::Swarm(SwarmCommand::Disconnect(node)));
            }
        }
    }

    /// Saves the connected peers, then the others that are known.
    pub(super) fn save_peers(&mut self, now: MonotonicUs) {
        let is_early = self.dialing.saved_at.is_some_and(|at| now.since(at) < SAVE_INTERVAL_US);
        if !self.dialing.is_unsaved || is_early {
            return;
        }
        (self.dialing.is_unsaved, self.dialing.saved_at) = (false, Some(now));
        let connected = self.peers.iter().filter(|(node, _)| self.connected.contains(node));
        let connected = connected.map(|(node, peer)| (*node, peer.addresses.clone()));
        let others = self.address_book.peers_to_cache().into_iter();
        let peers = connected.chain(others.filter(|(node, _)| !self.connected.contains(node)));
        let peers = peers.filter(|(_, addresses)| !addresses.is_empty()).take(CACHED_PEERS_MAX);
        self.effects.push(OverlayEffect::SavePeers(peers.collect()));
    }
}
