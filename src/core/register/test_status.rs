//! Shard introspection for tests.

use super::{Registers, ShardStats};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ShardStatus {
    /// The last installed epoch; `None` = none yet.
    pub epoch: Option<u64>,
    /// Whether that configuration is joint.
    pub is_joint: bool,
    /// Whether the next configuration is being installed.
    pub is_reconfiguring: bool,
    /// Rounds in flight.
    pub rounds: usize,
    /// Quorum reads in flight.
    pub queries: usize,
    /// Local operations in flight, including those in rounds.
    pub in_flight: usize,
    /// Objects with writes that are not durable yet.
    pub dirty: usize,
    /// Objects still to be rescanned; `None` = no rescan is running.
    pub rescan_left: Option<usize>,
    /// Whether this node is eligible for every possible object (rule 18).
    pub is_eligible: bool,
    pub counts: ShardStats,
}

impl Registers {
    /// Returns the shard's status. It iterates over all queues, so it is too slow to call on every
    /// step.
    pub fn status(&self) -> ShardStatus {
        ShardStatus {
            epoch: self.epoch(),
            is_joint: self.acceptor.is_joint(),
            is_reconfiguring: !self.reconfiguration.is_open(),
            rounds: self.queues.iter().filter(|(_, queue)| queue.round.is_some()).count(),
            queries: self.queues.iter().filter(|(_, queue)| queue.query.is_some()).count(),
            in_flight: self.operations.count(),
            dirty: self.acceptor.pending_writes().dirty().0,
            rescan_left: self.reconfiguration.rescan_left(),
            is_eligible: self.eligibility.covers_all(),
            counts: self.counts(),
        }
    }
}
