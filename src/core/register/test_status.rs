//! Where a shard stands, as tests look at it.

use super::{Registers, ShardStats};

/// How a shard stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ShardStatus {
    /// The configuration adopted last; `None` = none yet.
    pub epoch: Option<u64>,
    /// Whether it is a joint one.
    pub is_joint: bool,
    /// Whether the next one is being adopted.
    pub is_reconfiguring: bool,
    /// Rounds that run.
    pub rounds: usize,
    /// Reads that ask a quorum.
    pub queries: usize,
    /// Requests of this node that run, including those in rounds.
    pub in_flight: usize,
    /// Objects with something that is not durable yet.
    pub dirty: usize,
    /// Objects that are still to be rescanned; `None` = there is no rescan.
    pub rescan_left: Option<usize>,
    /// Whether this node takes part in whatever object there may be (rule 18).
    pub is_eligible: bool,
    /// What has happened.
    pub counts: ShardStats,
}

impl Registers {
    /// Returns the status of the shard. It counts what runs, so it is too slow for every step.
    pub fn status(&self) -> ShardStatus {
        ShardStatus {
            epoch: self.epoch(),
            is_joint: self.state.as_ref().is_some_and(|state| state.configuration.is_joint()),
            is_reconfiguring: !self.reconfiguration.is_open(),
            rounds: self.queues.values().filter(|queue| queue.round.is_some()).count(),
            queries: self.queues.values().filter(|queue| queue.query.is_some()).count(),
            in_flight: self.pending_ops.len(),
            dirty: self.pending_writes.dirty().0,
            rescan_left: self.rescan.as_ref().map(super::rescan::ShardRescan::remaining),
            is_eligible: self.is_eligible_for_all(),
            counts: self.counts,
        }
    }
}
