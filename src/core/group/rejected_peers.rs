//! Counts messages refused from non-members and rate-limits their logging.
//!
//! A persistent sender is logged once a minute, and only after a delay: a new member may send
//! before this node has learned that it joined.

use std::collections::BTreeMap;

use crate::model::{node_id::NodeId, time::MonotonicUs};

/// Delay before a refused sender's membership is rechecked; by then a new member is known.
pub const RECHECK_US: u64 = 2_000_000;
/// Minimum interval between rechecks of one sender.
const QUIET_US: u64 = 60_000_000;
/// Maximum tracked senders. Further senders only add to the total.
const NODES_MAX: usize = 64;

/// Counters of refused messages.
#[derive(Debug, Default)]
pub struct RejectedPeers {
    refused: u64,
    /// Per sender: start of the quiet period, and refusals not yet logged.
    seen: BTreeMap<NodeId, (MonotonicUs, u64)>, // invariant: at most NODES_MAX
}

impl RejectedPeers {
    /// Counts a refused message. Returns whether to recheck its sender after [`RECHECK_US`].
    pub fn refuse(&mut self, now: MonotonicUs, node: NodeId) -> bool {
        self.refused += 1;
        if let Some((since, count)) = self.seen.get_mut(&node) {
            *count += 1;
            let is_over = now.since(*since) >= QUIET_US;
            if is_over {
                *since = now;
            }
            return is_over;
        }
        if self.seen.len() >= NODES_MAX {
            self.seen.retain(|_, (since, _)| now.since(*since) < QUIET_US);
        }
        let has_capacity = self.seen.len() < NODES_MAX;
        if has_capacity {
            self.seen.insert(node, (now, 1));
        }
        has_capacity
    }

    /// Returns and resets the refusal count of `node`.
    pub fn take_count(&mut self, node: NodeId) -> u64 {
        self.seen.get_mut(&node).map_or(0, |(_, count)| std::mem::take(count))
    }

    /// Returns the total number of refused messages.
    pub fn refused(&self) -> u64 {
        self.refused
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_all_rejections_and_rechecks_once_a_minute() {
        let (mut rejected_peers, at) =
            (RejectedPeers::default(), |s: u64| MonotonicUs(s * 1_000_000));
        let node = |key| NodeId::from_key([key; 32]);
        assert!(rejected_peers.refuse(at(0), node(1)));
        assert!(!rejected_peers.refuse(at(1), node(1)) && rejected_peers.refuse(at(1), node(2)));
        assert_eq!(
            (rejected_peers.take_count(node(1)), rejected_peers.take_count(node(1))),
            (2, 0)
        );
        assert!(!rejected_peers.refuse(at(59), node(1)) && rejected_peers.refuse(at(60), node(1)));
        assert_eq!(rejected_peers.take_count(node(1)), 2);
        let rechecked = (3..=255).filter(|key| rejected_peers.refuse(at(60), node(*key))).count();
        assert_eq!(rechecked, NODES_MAX - 2);
        assert!(rejected_peers.refuse(at(130), node(255)), "expired senders free their slots");
        assert_eq!(rejected_peers.refused(), 5 + 253 + 1);
    }
}
