//! Who has answered first a moment ago. While requests follow each other closely, a question goes to these first if they are a quorum
//! with this node. The others get it when that settles nothing in time. To the protocol that is a message that takes long.

use std::collections::BTreeMap;

use super::placement::{ReplicaMask, ReplicaSet};
use crate::model::{node_id::NodeId, time::MonotonicUs};

/// For how long those who answered first are asked first. Then all are asked again, which shows who is quickest now.
const THRIFTY_TTL_US: u64 = 200_000;

/// The members that are asked one kind of question first, and until when.
#[derive(Debug, Default)]
pub(super) struct ThriftyQuorum(BTreeMap<NodeId, MonotonicUs>);

impl ThriftyQuorum {
    /// Returns the replicas that need not be asked at first: none, unless this node and those who are prompt are a quorum.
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

    /// Remembers who has answered first when all were asked.
    pub fn record_fastest(&mut self, now: MonotonicUs, set: &ReplicaSet, first: ReplicaMask) {
        let first = set.nodes().filter(|(index, _)| first.contains(*index));
        self.0.extend(first.map(|(_, node)| (node, now.plus_us(THRIFTY_TTL_US))));
    }

    /// Has the next question go to all.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}
