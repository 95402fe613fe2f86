//! Refreshes the Kademlia routing table with as few lookups as possible.

use libp2p::{PeerId, kad};

use super::event_loop::SwarmLoop;
use nomad_core::{home::known_peers::BUCKET, model::time::MonotonicUs};

/// A bootstrap first finds the [`BUCKET`] closest nodes, which completes the buckets up to this many
/// peers. The margin is for those that have not identified themselves yet.
const COVERED_PEERS: usize = BUCKET - 4;
const BUCKETS: u32 = 256;

impl SwarmLoop {
    /// Looks up one random key, whose cost is bounded. Every bucket is refreshed only after a peer
    /// was lost.
    pub(super) fn refresh_routes(&mut self, now: MonotonicUs) {
        if now < self.refresh_at {
            return;
        }
        self.refresh_at = now.plus_us(self.refresh_interval_us);
        let key = self.random().to_be_bytes().to_vec();
        let kad = &mut self.swarm.behaviour_mut().kad;
        if std::mem::take(&mut self.has_lost_peer) {
            // Fails only if no peer is known.
            let _ = kad.bootstrap();
        } else {
            kad.get_closest_peers(key);
        }
    }

    /// Ends the next step of a bootstrap if its bucket is complete. libp2p would look up a key in
    /// every bucket, nearest first, at some 20 requests each.
    pub(super) fn skip_complete_bucket(&mut self, event: &kad::Event) {
        let kad::Event::OutboundQueryProgressed {
            id,
            result: kad::QueryResult::Bootstrap(Ok(progress)),
            ..
        } = event
        else {
            return;
        };
        let next = Some(BUCKETS.saturating_sub(progress.num_remaining));
        let kad = &mut self.swarm.behaviour_mut().kad;
        let (mut up_to_next, mut is_full) = (0, false);
        for bucket in kad.kbuckets().filter(|bucket| bucket.range().0.ilog2() <= next) {
            up_to_next += bucket.num_entries();
            is_full |= bucket.range().0.ilog2() == next && bucket.num_entries() >= BUCKET;
        }
        if let Some(mut query) = kad.query_mut(id).filter(|_| up_to_next < COVERED_PEERS || is_full)
        {
            query.finish();
        }
    }

    pub(super) fn has_route(&mut self, peer: &PeerId) -> bool {
        let bucket = self.swarm.behaviour_mut().kad.kbucket(*peer);
        bucket.is_some_and(|bucket| bucket.iter().any(|entry| entry.node.key.preimage() == peer))
    }
}
