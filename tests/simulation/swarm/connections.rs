//! Dial, handshake and identify, which are separate events, and the limits on connections.

use super::{ModelSwarm, Packet, Timer, address_of};
use crate::network::{Category, Endpoint, HostId, Port};
use nomad_core::{
    model::node_id::NodeId,
    overlay::{DialFailure, OverlayEvent},
};

/// The round trips that negotiate Noise and Yamux, beyond that of `Hello` and `Welcome`.
const NEGOTIATION_ROUND_TRIPS: u64 = 2;
/// What each side sends for the handshake, and for opening the streams of identify, ping and gossip.
const HANDSHAKE_BYTES: usize = 600;
const STREAMS_BYTES: usize = 1_200;
const IDENTITY_BYTES: usize = 500;
pub const PING_BYTES: usize = 32;
/// Yamux measures the round trip when an idle connection is used again: two frames and an
/// acknowledgement, each in a packet of its own.
const YAMUX_PROBE_BYTES: usize = 2 * 30 + 3 * 52;
const PING_INTERVAL_MS: u64 = 30_000;

pub struct Connection {
    host: HostId,
    /// The dialed node until the handshake ends, and then the one that it has proved.
    node: Option<NodeId>,
    is_established: bool,
    bootstrap: Option<usize>,
}

impl Connection {
    pub fn established(&self) -> Option<(NodeId, HostId)> {
        self.node.filter(|_| self.is_established).map(|node| (node, self.host))
    }
}

impl ModelSwarm {
    /// Dials a node, unless it is connected or being dialed. Returns `false` if that is not possible.
    pub(super) fn dial(
        &mut self,
        node: Option<NodeId>,
        host: Option<HostId>,
        bootstrap: Option<usize>,
    ) -> bool {
        if node.is_some_and(|node| self.peers.contains_key(&node) || self.dialing.contains(&node)) {
            return true;
        }
        let known = || {
            let found = || self.found.iter().find(|contact| Some(contact.node) == node);
            Some(self.table.get(node?).or_else(found)?.host)
        };
        let is_denied = self.dialing.len() >= self.own.connections_max / 4
            || node.is_some_and(|node| self.blocked.contains(&node));
        let Some(host) = host.or_else(known).filter(|_| !is_denied) else { return false };
        let end =
            self.own.network.connect(self.own.process, host, Port::Overlay, self.inbox.clone());
        let Some(end) = end else { return false };
        self.dialing.extend(node);
        self.connections.insert(end, Connection { host, node, is_established: false, bootstrap });
        true
    }

    pub(super) fn on_accepted(&mut self, end: Endpoint, host: HostId) {
        self.connections
            .insert(end, Connection { host, node: None, is_established: false, bootstrap: None });
    }

    pub(super) fn on_connected(&mut self, end: Endpoint) {
        self.after(NEGOTIATION_ROUND_TRIPS * self.round_trip_ms(end), Timer::Hello(end));
    }

    pub(super) fn round_trip_ms(&self, end: Endpoint) -> u64 {
        let round_trip =
            |it: &Connection| self.own.network.round_trip_ms(self.own.process.host, it.host);
        self.connections.get(&end).map_or(0, round_trip)
    }

    pub(super) fn send_hello(&self, end: Endpoint) {
        self.send(end, Packet::Hello(self.own.node), Category::OverlaySetup, HANDSHAKE_BYTES);
    }

    /// The listener applies its limits after the handshake, so the dialer sees a connection that closes.
    pub(super) fn on_hello(&mut self, end: Endpoint, node: NodeId) {
        self.send(end, Packet::Welcome(self.own.node), Category::OverlaySetup, HANDSHAKE_BYTES);
        let max = self.own.connections_max;
        let inbound = || self.peers.values().flatten().filter(|end| !end.has_dialed()).count();
        let is_full = self.peers.len() >= max || inbound() >= max - max / 4;
        if is_full || node == self.own.node || self.blocked.contains(&node) {
            return self.close(end, "denied");
        }
        self.establish(end, node);
    }

    pub(super) fn on_welcome(&mut self, end: Endpoint, found: NodeId) {
        let Connection { host, node: dialed, .. } = self.connections[&end];
        let (address, reason) = (address_of(host), "it is another node".to_owned());
        let failure = if found == self.own.node {
            DialFailure::Itself { address }
        } else if dialed.is_some_and(|dialed| dialed != found) {
            DialFailure::WrongNode {
                address,
                found: Some(found),
                reason,
                is_routed: self.is_routed(dialed),
            }
        } else if self.peers.len() >= self.own.connections_max {
            DialFailure::Denied { reason: "too many connections".to_owned() }
        } else {
            dialed.inspect(|dialed| _ = self.dialing.remove(dialed));
            return self.establish(end, found);
        };
        self.own.network.close(end);
        let connection = self.connections.remove(&end).unwrap();
        self.fail_dial(&connection, failure);
    }

    fn is_routed(&self, node: Option<NodeId>) -> bool {
        node.is_some_and(|node| self.table.get(node).is_some())
    }

    fn fail_dial(
        &mut self,
        &Connection { node, bootstrap, .. }: &Connection,
        failure: DialFailure,
    ) {
        self.report(OverlayEvent::DialFailed { bootstrap, node, failure });
        if let Some(node) = node {
            self.dialing.remove(&node);
            self.fail_requests(node, None);
        }
    }

    fn establish(&mut self, end: Endpoint, node: NodeId) {
        let connection = self.connections.get_mut(&end).unwrap();
        (connection.node, connection.is_established) = (Some(node), true);
        let bootstrap = connection.bootstrap;
        self.peers.entry(node).or_default().push(end);
        self.report(OverlayEvent::Connected { node, bootstrap });
        self.table.set_connected(node, true);
        self.send(end, Packet::IdentifyRequest, Category::OverlaySetup, STREAMS_BYTES);
        self.after(PING_INTERVAL_MS, Timer::Ping(end));
        self.subscribe(node);
        self.open_streams(node);
    }

    pub(super) fn send_identity(&self, end: Endpoint) {
        self.send(end, Packet::Identify, Category::OverlaySetup, IDENTITY_BYTES);
    }

    pub(super) fn ping(&self, end: Endpoint) {
        if self.connections.contains_key(&end) {
            self.send(end, Packet::Ping, Category::OverlayPing, PING_BYTES + YAMUX_PROBE_BYTES);
            self.after(PING_INTERVAL_MS, Timer::Ping(end));
        }
    }

    pub(super) fn disconnect(&mut self, node: NodeId) {
        for end in self.peers.get(&node).cloned().unwrap_or_default() {
            self.close(end, "disconnected");
        }
    }

    fn close(&mut self, end: Endpoint, reason: &str) {
        self.own.network.close(end);
        self.on_closed(end, reason);
    }

    pub(super) fn on_closed(&mut self, end: Endpoint, reason: &str) {
        let Some(connection) = self.connections.remove(&end) else { return };
        let Some((node, _)) = connection.established() else {
            if end.has_dialed() {
                let (reason, is_routed) = (reason.to_owned(), self.is_routed(connection.node));
                self.fail_dial(&connection, DialFailure::Unreachable { reason, is_routed });
            }
            return;
        };
        let ends = self.peers.get_mut(&node).unwrap();
        ends.retain(|other| *other != end);
        if ends.is_empty() {
            self.peers.remove(&node);
            self.table.set_connected(node, false);
            self.gossip.remove_peer(node);
            self.report(OverlayEvent::Closed { node });
        }
        self.fail_requests(node, Some(end));
    }
}
