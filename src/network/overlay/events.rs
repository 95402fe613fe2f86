//! Handles swarm events: peers that connect, identify, are refused or disconnect.

use libp2p::{
    Multiaddr, PeerId, identify, mdns, ping, request_response,
    swarm::{ConnectionId, ListenError, SwarmEvent},
};

use super::{
    addresses::{PER_NODE_MAX, leading_ip, split_peer, usable},
    authentication::Refusal,
    behaviour::BehaviourEvent,
    blocklist,
    event_loop::{OverlayPeer, SwarmLoop},
};
use nomad_core::model::node_id::NodeId;

/// Delay before closing a refused connection, so that the peer can identify this node and report
/// the mismatch too.
const CLOSE_DELAY_US: u64 = 1_000_000;

impl SwarmLoop {
    /// Handles an event. Returns a reason if the run must end.
    pub(super) fn on_event(&mut self, event: SwarmEvent<BehaviourEvent>) -> Option<String> {
        match event {
            SwarmEvent::Behaviour(event) => self.on_behaviour(event),
            SwarmEvent::ConnectionEstablished { peer_id, connection_id, endpoint, .. } => {
                let remote = endpoint.get_remote_address();
                self.on_connected(peer_id, connection_id, remote);
            }
            SwarmEvent::ConnectionClosed { peer_id, num_established: 0, .. } => {
                self.on_closed(peer_id);
            }
            SwarmEvent::OutgoingConnectionError { connection_id, peer_id, error } => {
                self.on_dial_failed(connection_id, peer_id, &error);
            }
            SwarmEvent::IncomingConnectionError {
                send_back_addr,
                error: ListenError::Transport(error),
                ..
            } => match Refusal::find(&error) {
                Some(refusal) => self.on_refusal(refusal, &send_back_addr),
                None => self.authenticator.on_failure(),
            },
            SwarmEvent::NewListenAddr { .. } | SwarmEvent::ExpiredListenAddr { .. } => {
                self.on_listens();
            }
            SwarmEvent::ListenerClosed { reason, .. } => {
                let reason = reason.err().map_or_else(String::new, |error| format!(": {error}"));
                return Some(format!("the overlay's listener was closed{reason}"));
            }
            _ => {}
        }
        None
    }

    fn on_behaviour(&mut self, event: BehaviourEvent) {
        match event {
            BehaviourEvent::Identify(identify::Event::Received { peer_id, info, .. }) => {
                self.on_identified(peer_id, &info);
            }
            BehaviourEvent::Ping(ping::Event { peer, connection, result: Err(error) }) => {
                tracing::debug!(%peer, %error, "a silent connection is closed");
                self.swarm.close_connection(connection);
            }
            BehaviourEvent::Mdns(mdns::Event::Discovered(found)) => {
                for (peer, address) in found {
                    let address = split_peer(&address).0;
                    let addresses = usable(leading_ip(&address), &[address]);
                    self.on_discovered(peer, addresses);
                }
            }
            BehaviourEvent::Gossip(event) => self.on_gossip(event),
            BehaviourEvent::Ask(event) => self.on_discovery_event(event),
            BehaviourEvent::Hold(event) => {
                if let request_response::Event::Message { peer, .. } = &event
                    && let Some(peer) = self.peers.get_mut(peer)
                {
                    peer.used_at = self.shared.clock.monotonic();
                }
                self.on_holder_event(event);
            }
            BehaviourEvent::Sync(event) => self.on_sync_event(event),
            BehaviourEvent::Close(event) => self.on_close_event(event),
            BehaviourEvent::Kad(event) => {
                self.skip_complete_bucket(&event);
                self.on_kad(event);
            }
            // Other events are irrelevant here.
            _ => {}
        }
    }

    fn on_connected(&mut self, id: PeerId, connection: ConnectionId, remote: &Multiaddr) {
        let now = self.now();
        self.peers.entry(id).or_insert_with(|| OverlayPeer {
            since: now,
            node: None,
            remote: leading_ip(remote),
            addresses: Vec::new(),
            close_at: None,
            is_pruned: false,
            used_at: now,
            window_start: now,
            requests_in_window: 0,
            responded_at: now,
        });
        self.clear_absent(&id);
        if let Some(index) = self.dials.remove(&connection) {
            self.address_book.on_bootstrap_connected(index, id);
        }
    }

    fn on_closed(&mut self, id: PeerId) {
        let Some(peer) = self.peers.remove(&id) else { return };
        if let Some(node) = peer.node {
            tracing::debug!(%node, "a node is not connected any more");
            let now = self.now();
            if peer.is_pruned {
                self.address_book.on_pruned(now, &id);
            } else {
                self.address_book.on_disconnected(now, &id);
                self.mark_absent(id);
                self.has_lost_peer = true;
            }
            self.publish_state(|_| {});
        }
    }

    fn on_identified(&mut self, id: PeerId, info: &identify::Info) {
        self.candidates.forget(&id);
        let fits = blocklist::check(&self.network, &info.protocol_version);
        let node = match (fits, to_node_id(&id)) {
            (Ok(()), Some(node)) => node,
            (Err(reason), _) => return self.refuse(id, &reason),
            (Ok(()), None) => return self.refuse(id, "its key is not an ed25519 key"),
        };
        let now = self.now();
        let Some(peer) = self.peers.get_mut(&id) else { return };
        peer.addresses = usable(peer.remote, &info.listen_addrs);
        let (is_new, addresses) = (peer.node.is_none(), peer.addresses.clone());
        peer.node = Some(node);
        for address in addresses.iter().take(PER_NODE_MAX) {
            self.swarm.behaviour_mut().kad.add_address(&id, address.clone());
        }
        self.address_book.learn(now, id, addresses, 0);
        self.address_book.on_connected(&id);
        if is_new {
            self.holder_state.met.get_or_insert(now);
            tracing::debug!(%node, "a node is connected");
            self.on_peer_added();
            self.sync_with_new_peer(id);
        }
    }

    /// Returns the node behind a request, unless it was refused. A request may overtake the peer's
    /// identification, and need not wait for it: the connection proves the peer's key, and the
    /// protocol's name its network and version.
    pub(super) fn requester(&self, id: &PeerId) -> Option<NodeId> {
        let peer = self.peers.get(id)?;
        peer.node.or_else(|| to_node_id(id).filter(|_| peer.close_at.is_none()))
    }

    /// Refuses a peer: forgets it and blocks it for a while.
    fn refuse(&mut self, id: PeerId, reason: &str) {
        let now = self.now();
        if self.blocklist.block(now, id) {
            self.shared.count_refused();
            let from = self.peers.get(&id).and_then(|peer| peer.remote);
            let from = from.map(|ip| ip.to_string()).unwrap_or_default();
            // A peer can generate a new key for each attempt, so also rate-limit by reason.
            if let Some(count) = self.log_limiter.admit(now, reason) {
                tracing::warn!(node = %id, from, %reason, count, "a node was refused");
            }
        }
        self.address_book.forget(&id);
        self.forget_route(&id);
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.node = None;
            peer.close_at.get_or_insert(now.plus_us(CLOSE_DELAY_US));
        }
        self.publish_state(|_| {});
    }
}

/// The node id of a peer id; `None` unless its key is ed25519.
pub(super) fn to_node_id(id: &PeerId) -> Option<NodeId> {
    id.to_string().parse().ok()
}
