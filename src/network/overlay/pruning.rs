//! Closes idle connections when there are too many.
//!
//! The peer is asked to close the connection, so both sides know that the other is alive: neither
//! evicts it from the routing table or redials it. Any other closed connection means a lost peer.

use std::collections::BTreeSet;

use libp2p::request_response::{Event, Message};

use super::event_loop::SwarmLoop;
use nomad_core::model::time::MonotonicUs;

/// Bounds of the high water mark, which is half of the connection limit. Above it, connections are
/// closed down to two thirds of it.
const HIGH_WATER_MIN: usize = 16;
const HIGH_WATER_MAX: usize = 48;
/// Time for which a new or used connection stays open. A new node needs it to find other peers.
const IDLE_MIN_US: u64 = 10_000_000;
/// Time that the peer has to close the connection before this node does.
const CLOSE_TIMEOUT_US: u64 = 5_000_000;

pub(super) fn high_water(connections_max: u32) -> usize {
    (connections_max as usize / 2).clamp(HIGH_WATER_MIN, HIGH_WATER_MAX)
}

impl SwarmLoop {
    /// Prunes the least recently used connections outside the gossip mesh.
    pub(super) fn prune(&mut self, now: MonotonicUs) {
        let open = self.peers.iter().filter(|(_, peer)| peer.node.is_some() && !peer.is_pruned);
        let count = open.clone().count();
        if count <= self.high_water {
            return;
        }
        let mesh: BTreeSet<_> = self.swarm.behaviour().gossip.all_mesh_peers().collect();
        let idle =
            open.filter(|(id, peer)| !mesh.contains(id) && now.since(peer.used_at) >= IDLE_MIN_US);
        let mut idle: Vec<_> = idle.map(|(id, peer)| (peer.used_at, *id)).collect();
        idle.sort_unstable();
        idle.truncate(count - self.high_water * 2 / 3);
        for (_, id) in idle {
            if let Some(peer) = self.peers.get_mut(&id) {
                (peer.is_pruned, peer.close_at) = (true, Some(now.plus_us(CLOSE_TIMEOUT_US)));
            }
            self.swarm.behaviour_mut().close.send_request(&id, Vec::new());
        }
    }

    pub(super) fn on_close_event(&mut self, event: Event<Vec<u8>, Vec<u8>>) {
        if let Event::Message { peer: id, message: Message::Request { .. }, .. } = event
            && let Some(peer) = self.peers.get_mut(&id)
        {
            peer.is_pruned = true;
            // Fails only if the peer is already disconnected.
            let _ = self.swarm.disconnect_peer_id(id);
        }
    }
}
