//! Nodes that say what is not theirs to say. What is refused is counted, and a node that goes on being a stranger is named in the
//! log, once a minute. Not at once: a newcomer may speak before this node has heard that it is a member.

use std::collections::BTreeMap;

use crate::model::{node_id::NodeId, time::MonotonicUs};

/// After what time a refused node is looked at again: by then a newcomer is known. In microseconds.
pub const RECHECK_US: u64 = 2_000_000;
/// How long a node that is looked at is not looked at anew, in microseconds.
const QUIET_US: u64 = 60_000_000;
/// The most nodes that are remembered. Those beyond are counted alone.
const NODES_MAX: usize = 64;

/// What was refused.
#[derive(Debug, Default)]
pub struct RejectedPeers {
    refused: u64,
    /// Since when each is looked at, and how much of it was refused that was not told of.
    seen: BTreeMap<NodeId, (MonotonicUs, u64)>, // invariant: at most NODES_MAX
}

impl RejectedPeers {
    /// Counts a refused message. Tells whether its sender is to be looked at again after [`RECHECK_US`].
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

    /// Returns how many messages of a node were refused since it was last asked.
    pub fn take_count(&mut self, node: NodeId) -> u64 {
        self.seen.get_mut(&node).map_or(0, |(_, count)| std::mem::take(count))
    }

    /// Returns how many messages were refused since the start.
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
        assert!(rejected_peers.refuse(at(130), node(255)), "there is room again");
        assert_eq!(rejected_peers.refused(), 5 + 253 + 1);
    }
}
