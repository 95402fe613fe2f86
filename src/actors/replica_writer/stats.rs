//! Counters of this node's rounds, published by the workers.

use parking_lot::Mutex;

use nomad_core::{
    model::time::MonotonicUs,
    register::{SHARDS, ShardStats},
};

/// A shard holds its operations while it clears a former membership. Up to this long, clients see only a delay.
const CLEARING_TOLERANCE_US: u64 = 2_000_000;

/// Counters since the node started. Each worker has its own slot, to avoid contention.
#[derive(Debug, Default)]
pub struct RoundStats([Mutex<WorkerCounts>; SHARDS as usize]);

#[derive(Debug, Default)]
struct WorkerCounts {
    /// Counted by the current generation.
    current: ShardStats,
    /// Sum over earlier generations.
    previous: ShardStats,
    /// When the shard began to clear a former membership, if it still does.
    clearing_since: Option<MonotonicUs>,
}

impl RoundStats {
    /// Returns the sum over all shards and generations.
    pub fn read(&self) -> ShardStats {
        let mut sum = ShardStats::default();
        for worker_counts in &self.0 {
            let worker_counts = worker_counts.lock();
            sum.add(&worker_counts.previous);
            sum.add(&worker_counts.current);
        }
        sum
    }

    /// Returns whether a shard has been clearing a former membership for so long that clients should use another node.
    pub fn has_long_clearing(&self, now: MonotonicUs) -> bool {
        let mut starts = self.0.iter().filter_map(|it| it.lock().clearing_since);
        starts.any(|start| now.since(start) > CLEARING_TOLERANCE_US)
    }

    pub(super) fn set_clearing_since(&self, shard: u8, start: Option<MonotonicUs>) {
        if let Some(worker_counts) = self.0.get(usize::from(shard)) {
            worker_counts.lock().clearing_since = start;
        }
    }

    /// Replaces the counters of a shard's current generation.
    pub(super) fn set(&self, shard: u8, counts: &ShardStats) {
        if let Some(worker_counts) = self.0.get(usize::from(shard)) {
            worker_counts.lock().current = *counts;
        }
    }

    /// Counts local replicas of objects that lost the majority of their old replicas.
    pub(super) fn add_forced(&self, shard: u8, count: u64) {
        if let Some(worker_counts) = self.0.get(usize::from(shard)) {
            worker_counts.lock().previous.forced += count;
        }
    }

    /// Starts a new generation of a shard, which counts from 0.
    pub(super) fn start_generation(&self, shard: u8) {
        if let Some(worker_counts) = self.0.get(usize::from(shard)) {
            let mut worker_counts = worker_counts.lock();
            let counted = std::mem::take(&mut worker_counts.current);
            worker_counts.previous.add(&counted);
            worker_counts.clearing_since = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_survive_worker_restart() {
        let stats = RoundStats::default();
        for shard in [0, SHARDS - 1] {
            stats.start_generation(shard);
            stats.set(shard, &ShardStats { prepares: 2, unknown: 1, ..ShardStats::default() });
            stats.set(shard, &ShardStats { prepares: 3, unknown: 1, ..ShardStats::default() });
            stats.add_forced(shard, 3);
            stats.start_generation(shard);
            stats.set(shard, &ShardStats { prepares: 1, ..ShardStats::default() });
        }
        stats.set(SHARDS, &ShardStats { prepares: 9, ..ShardStats::default() });
        let sum = ShardStats { prepares: 8, unknown: 2, forced: 6, ..ShardStats::default() };
        assert_eq!(stats.read(), sum);
    }
}
