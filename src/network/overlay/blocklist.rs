//! Blocklist of refused nodes: each is blocked briefly, and logged at most once per longer
//! interval.

use std::collections::BTreeMap;

use libp2p::PeerId;

use nomad_core::model::{time::MonotonicUs, wire::WireVersions};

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
    peers: BTreeMap<PeerId, BlockedPeer>, // invariant: at most BLOCKED_MAX
}

impl Blocklist {
    /// Blocks a node and returns whether to log it. Returns `false` if the list is full.
    pub fn block(&mut self, now: MonotonicUs, peer: PeerId) -> bool {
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

    pub fn is_blocked(&self, peer: &PeerId) -> bool {
        self.peers.get(peer).is_some_and(|blocked_peer| blocked_peer.is_blocked)
    }

    /// Lifts the expired blocks and returns their nodes.
    pub fn unblock_expired(&mut self, now: MonotonicUs) -> Vec<PeerId> {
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

/// Checks a peer's identity, `nomad/<network>/<wire versions>`, against this node's. The error names both
/// values.
pub fn check(network: &str, identity: &str) -> Result<(), String> {
    let shown = |text: &str| text.chars().take(80).collect::<String>();
    let parts = identity.strip_prefix("nomad/").and_then(|rest| rest.rsplit_once('/'));
    let Some((theirs, version)) = parts else {
        return Err(format!(
            "it identifies as {:?}, which is not a nomad node; this node is in the network {network:?}",
            shown(identity)
        ));
    };
    if theirs != network {
        return Err(format!(
            "it belongs to the network {:?}, this node to {network:?}; see network.name",
            shown(theirs)
        ));
    }
    let theirs = version
        .parse()
        .map_err(|_| format!("its wire version {:?} is not a number or a range", shown(version)))?;
    WireVersions::SPOKEN.negotiate(theirs).map(drop).map_err(|mismatch| mismatch.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_or_version_mismatch_names_both_values() {
        let version = WireVersions::SPOKEN.to_string();
        assert_eq!(check("a", &format!("nomad/a/{version}")), Ok(()));
        let error = check("a", &format!("nomad/b/{version}")).unwrap_err();
        assert!(error.contains("\"a\"") && error.contains("\"b\""), "{error}");
        let error = check("a", "nomad/a/5").unwrap_err();
        assert!(error.contains("version 5") && error.contains(&version), "{error}");
        assert!(error.contains("stop all, start all"), "{error}");
        let newest = WireVersions::SPOKEN.max;
        assert_eq!(check("a", &format!("nomad/a/{newest}-{}", newest + 1)), Ok(()));
        for identity in ["", "ipfs/0.1.0", "nomad/a", "nomad/a/x", &"x".repeat(10_000)] {
            assert!(check("a", identity).unwrap_err().len() < 300);
        }
    }

    #[test]
    fn block_expires_and_logging_is_rate_limited() {
        let mut blocklist = Blocklist::default();
        let peer = PeerId::random();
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
            blocklist.block(at(701), PeerId::random());
        }
        assert_eq!(blocklist.peers.len(), BLOCKED_MAX);
    }
}
