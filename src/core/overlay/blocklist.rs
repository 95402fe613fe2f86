//! Blocklist of refused nodes: each is blocked briefly, and logged at most once per longer
//! interval.

use std::collections::BTreeMap;

use crate::model::{node_id::NodeId, time::MonotonicUs};

/// Duration of a block. Short, because the node may restart with the right network name.
const BLOCK_US: u64 = 20_000_000;
/// Minimum interval between log lines about one node.
const LOG_INTERVAL_US: u64 = 600_000_000;
/// Maximum number of tracked nodes.
const BLOCKED_MAX: usize = 1024;

#[derive(Debug)]
struct BlockedPeer {
    blocked_until: MonotonicUs,
    logged: MonotonicUs,
    is_blocked: bool,
}

#[derive(Debug, Default)]
pub struct Blocklist {
    peers: BTreeMap<NodeId, BlockedPeer>, // invariant: at most BLOCKED_MAX
}

impl Blocklist {
    /// Blocks a node and returns whether to log it. Returns `false` if the list is full.
    pub fn block(&mut self, now: MonotonicUs, peer: NodeId) -> bool {
        let blocked_until = now.plus_us(BLOCK_US);
        if let Some(blocked_peer) = self.peers.get_mut(&peer) {
            let should_log = now.since(blocked_peer.logged) >= LOG_INTERVAL_US;
            (blocked_peer.blocked_until, blocked_peer.is_blocked) = (blocked_until, true);
            if should_log {
                blocked_peer.logged = now;
            }
            return should_log;
        }
        if self.peers.len() >= BLOCKED_MAX {
            let oldest = self.peers.iter().filter(|(_, blocked_peer)| !blocked_peer.is_blocked);
            let oldest =
                oldest.min_by_key(|(_, blocked_peer)| blocked_peer.logged).map(|(peer, _)| *peer);
            let Some(oldest) = oldest else { return false };
            self.peers.remove(&oldest);
        }
        self.peers.insert(peer, BlockedPeer { blocked_until, logged: now, is_blocked: true });
        true
    }

    pub fn is_blocked(&self, peer: &NodeId) -> bool {
        self.peers.get(peer).is_some_and(|blocked_peer| blocked_peer.is_blocked)
    }

    /// Lifts the expired blocks and returns their nodes.
    pub fn unblock_expired(&mut self, now: MonotonicUs) -> Vec<NodeId> {
        let over = |blocked_peer: &BlockedPeer| {
            blocked_peer.is_blocked && blocked_peer.blocked_until <= now
        };
        let back = self.peers.iter_mut().filter(|(_, blocked_peer)| over(blocked_peer));
        back.map(|(peer, blocked_peer)| {
            blocked_peer.is_blocked = false;
            *peer
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overlay::tests::new_peer;

    #[test]
    fn block_expires_and_logging_is_rate_limited() {
        let mut blocklist = Blocklist::default();
        let peer = new_peer();
        let at = |s: u64| MonotonicUs(s * 1_000_000);
        assert!(blocklist.block(at(1), peer));
        assert!(!blocklist.block(at(2), peer));
        assert!(blocklist.unblock_expired(at(21)).is_empty() && blocklist.is_blocked(&peer));
        assert_eq!(blocklist.unblock_expired(at(22)), [peer]);
        assert!(!blocklist.is_blocked(&peer));
        assert!(!blocklist.block(at(23), peer));
        blocklist.unblock_expired(at(100));
        assert!(blocklist.block(at(700), peer));
        for _ in 0..2 * BLOCKED_MAX {
            blocklist.block(at(701), new_peer());
        }
        assert_eq!(blocklist.peers.len(), BLOCKED_MAX);
    }
}
