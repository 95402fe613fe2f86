//! Refreshes the Kademlia routing table with as few lookups as possible, and decides when it is
//! complete enough to name holders.

use super::{OverlayEffect, OverlayPolicy, SwarmCommand, absence::PARTITION_GRACE_US};
use crate::{
    home::known_peers::BUCKET,
    model::{node_id::NodeId, time::MonotonicUs},
    state_machine::Now,
};

/// A bootstrap first finds the [`BUCKET`] closest nodes, which completes the buckets up to this many
/// peers. The margin is for those that have not identified themselves yet.
const COVERED_PEERS: usize = BUCKET - 4;
/// Warm-up after the first contact, unless the Kademlia bootstrap ends earlier. Until then the node
/// names no holders, because it may know the wrong ones.
const WARMUP_US: u64 = 5_000_000;
/// A node with more than [`BUCKET`] connections refreshes only this many of its nearest neighbours.
/// In a large network a lookup of a random key dials dozens of nodes, to fill buckets that are full.
const REFRESHED_PEERS: usize = 3;

/// Returns whether a bootstrap can skip a bucket, given the number of peers in it, and in it and all
/// nearer ones. libp2p would look up a key in every bucket, at some 20 requests each.
pub fn is_bucket_complete(in_bucket: usize, up_to_bucket: usize) -> bool {
    up_to_bucket < COVERED_PEERS || in_bucket >= BUCKET
}

pub(super) struct Routes {
    refresh_interval_us: u64,
    refresh_at: MonotonicUs,
    /// Whether a peer was lost since the last refresh.
    pub has_lost_peer: bool,
    /// Whether the routing table has changed since the known peers were published.
    pub is_stale: bool,
    started_at: MonotonicUs,
    /// Time of the first contact with a peer.
    pub met_at: Option<MonotonicUs>,
    pub is_bootstrapped: bool,
}

impl Routes {
    pub fn new(now: Now, refresh_interval_us: u64) -> Self {
        // Nodes that start together do not refresh together.
        let lead_us = now.entropy % refresh_interval_us.max(1);
        Self {
            refresh_interval_us,
            refresh_at: now.monotonic.plus_us(refresh_interval_us - lead_us),
            has_lost_peer: false,
            is_stale: true,
            started_at: now.monotonic,
            met_at: None,
            is_bootstrapped: false,
        }
    }
}

impl OverlayPolicy {
    /// Makes one lookup, whose cost is bounded. Every bucket is refreshed only after a peer
    /// was lost.
    pub(super) fn refresh_routes(&mut self, now: Now) {
        let routes = &mut self.routes;
        if now.monotonic < routes.refresh_at {
            return;
        }
        routes.refresh_at = now.monotonic.plus_us(routes.refresh_interval_us);
        let (key, count) = match self.connected.len() > BUCKET {
            true => (self.node.peer_id_bytes(), REFRESHED_PEERS),
            false => (now.entropy.to_be_bytes().to_vec(), BUCKET),
        };
        self.effects.push(match std::mem::take(&mut routes.has_lost_peer) {
            true => OverlayEffect::Swarm(SwarmCommand::Bootstrap),
            false => OverlayEffect::Refresh { key, count },
        });
    }

    pub(super) fn forget_route(&mut self, node: NodeId) {
        self.command(SwarmCommand::RemoveRoute(node));
        self.routes.is_stale = true;
    }

    pub(super) fn update_known_peers(&mut self, now: MonotonicUs) {
        let routes = &mut self.routes;
        let is_warm = routes.is_bootstrapped
            || routes.met_at.is_some_and(|at| now.since(at) >= WARMUP_US)
            || now.since(routes.started_at) >= PARTITION_GRACE_US;
        if is_warm && std::mem::take(&mut routes.is_stale) {
            self.effects.push(OverlayEffect::PublishKnownPeers);
        }
    }
}
