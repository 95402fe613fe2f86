//! Closes idle connections when there are too many.
//!
//! The peer is asked to close the connection, so both sides know that the other is alive: neither
//! evicts it from the routing table or redials it. Any other closed connection means a lost peer.

use super::{OverlayEffect, OverlayEnv, OverlayPolicy, SwarmCommand};
use crate::model::{node_id::NodeId, time::MonotonicUs};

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

impl OverlayPolicy {
    /// Prunes the least recently used connections outside the gossip mesh.
    pub(super) fn prune(&mut self, now: MonotonicUs, env: &dyn OverlayEnv) {
        if self.connected.len() <= self.high_water {
            return;
        }
        let open = self
            .peers
            .iter()
            .filter(|(node, peer)| !peer.is_pruned && self.connected.contains(node));
        let count = open.clone().count();
        if count <= self.high_water {
            return;
        }
        let mesh = env.mesh();
        let idle = open
            .filter(|(node, peer)| !mesh.contains(node) && now.since(peer.used_at) >= IDLE_MIN_US);
        let mut idle: Vec<_> = idle.map(|(node, peer)| (peer.used_at, *node)).collect();
        idle.sort_unstable();
        idle.truncate(count - self.high_water * 2 / 3);
        for (_, node) in idle {
            if let Some(peer) = self.peers.get_mut(&node) {
                (peer.is_pruned, peer.close_at) = (true, Some(now.plus_us(CLOSE_TIMEOUT_US)));
            }
            self.effects.push(OverlayEffect::RequestClose(node));
        }
    }

    pub(super) fn on_close_requested(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.is_pruned = true;
            self.command(SwarmCommand::Disconnect(node));
        }
    }
}
