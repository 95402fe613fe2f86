//! Thrifty quorums: the replicas that responded fastest lately. While requests follow each other
//! closely, they go only to these replicas at first, if those form a quorum with this node. The
//! others get the request if that does not succeed in time. To the protocol, this is just a delayed
//! message.
//! In a group of three, this cuts a read from 4 messages to 2 and a create from 8 to 6.

use std::collections::BTreeMap;

use crate::{
    model::{node_id::NodeId, time::MonotonicUs},
    register::placement::{ReplicaMask, ReplicaSet},
};

/// How long the fastest replicas are preferred. After that all replicas are asked again, which
/// finds the current fastest.
const THRIFTY_TTL_US: u64 = 200_000;

/// The preferred members for one kind of request, and when each preference expires.
#[derive(Debug, Default)]
pub(in crate::register) struct ThriftyQuorum(BTreeMap<NodeId, MonotonicUs>);

impl ThriftyQuorum {
    /// Returns the replicas to skip at first: none, unless this node and the preferred members form
    /// a quorum.
    pub fn skipped(&mut self, now: MonotonicUs, this: NodeId, set: &ReplicaSet) -> ReplicaMask {
        self.0.retain(|_, until| now < *until);
        let nodes = [&this].into_iter().chain(self.0.keys());
        let mut asked = ReplicaMask::default();
        for index in nodes.filter_map(|node| set.index_of(*node)) {
            asked = asked.with(index);
            if set.is_read_quorum(asked) {
                return set.all().without(asked);
            }
        }
        ReplicaMask::default()
    }

    /// Records the first responders to a request that went to all replicas.
    pub fn record_fastest(&mut self, now: MonotonicUs, set: &ReplicaSet, first: ReplicaMask) {
        let first = set.nodes().filter(|(index, _)| first.contains(*index));
        self.0.extend(first.map(|(_, node)| (node, now.plus_us(THRIFTY_TTL_US))));
    }

    /// Makes the next request go to all replicas.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}
