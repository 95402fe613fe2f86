//! What has become of the rounds of this node, published by the workers for whoever wants to see it.

use parking_lot::Mutex;

use nomad_core::register::{SHARDS, ShardStats};

/// What all workers have counted since the node started. Each has a place of its own, so that none waits for another.
#[derive(Debug, Default)]
pub struct RoundStats([Mutex<WorkerCounts>; SHARDS as usize]);

/// What one worker has counted.
#[derive(Debug, Default)]
struct WorkerCounts {
    /// With the registers that it has now.
    current: ShardStats,
    /// With those of before.
    previous: ShardStats,
}

impl RoundStats {
    /// Returns what was counted.
    pub fn read(&self) -> ShardStats {
        let mut sum = ShardStats::default();
        for worker_counts in &self.0 {
            let worker_counts = worker_counts.lock();
            sum.add(&worker_counts.previous);
            sum.add(&worker_counts.current);
        }
        sum
    }

    /// Says what a worker has counted with its registers.
    pub(super) fn set(&self, shard: u8, counts: &ShardStats) {
        if let Some(worker_counts) = self.0.get(usize::from(shard)) {
            worker_counts.lock().current = *counts;
        }
    }

    /// Says that a worker holds copies of objects that have lost the majority of their old replicas.
    pub(super) fn add_forced(&self, shard: u8, count: u64) {
        if let Some(worker_counts) = self.0.get(usize::from(shard)) {
            worker_counts.lock().previous.forced += count;
        }
    }

    /// Says that a worker takes up registers anew, which count from 0.
    pub(super) fn start_generation(&self, shard: u8) {
        if let Some(worker_counts) = self.0.get(usize::from(shard)) {
            let mut worker_counts = worker_counts.lock();
            let counted = std::mem::take(&mut worker_counts.current);
            worker_counts.previous.add(&counted);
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
