//! Counters of a register shard.

/// Counters since the shard started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ShardStats {
    /// Change operations.
    pub changes: u64,
    /// Read operations.
    pub reads: u64,
    /// Merge operations.
    pub merges: u64,
    /// Expiry operations.
    pub expiries: u64,
    /// Tombstone purge operations.
    pub purges: u64,
    /// Repair operations.
    pub repairs: u64,
    /// Ownership changes and creates under a home epoch.
    pub ownership_changes: u64,
    /// Objects rescanned.
    pub rescans: u64,
    /// Local copies of forced objects, which lost the majority of their old replicas (rule 14).
    pub forced: u64,
    /// Phase 1 attempts.
    pub prepares: u64,
    /// Phase 2 attempts.
    pub accepts: u64,
    /// Rounds that skipped phase 1 (rule 11).
    pub piggybacks: u64,
    /// Rounds that sent both phases at once (rule 26).
    pub combined: u64,
    /// Changes decided in the same round as an earlier change of their object.
    pub batched: u64,
    /// Queries on which a quorum agreed.
    pub agreed: u64,
    /// Rounds that backed off after a conflict.
    pub conflicts: u64,
    /// Full values sent to replicas that lacked a delta's base (rule 24).
    pub missing_base: u64,
    /// Retransmissions.
    pub resends: u64,
    /// Operations with an unknown outcome.
    pub unknown: u64,
    /// Operations that reached no quorum in time.
    pub no_quorum: u64,
    /// Operations declined by replicas' stores.
    pub declined: u64,
    /// Operations refused as busy.
    pub busy: u64,
    /// Peer messages dropped because of overload, or as invalid.
    pub dropped: u64,
    /// Peer messages dropped because their value was corrupted in transit.
    pub checksum_failures: u64,
    /// Messages dropped because the store was unreadable.
    pub read_failures: u64,
    /// Register reads that found a corrupt copy.
    pub damaged: u64,
    /// Values rejected for a future version (rule 23).
    pub future_versions: u64,
    /// Evaluations and acknowledgements for triggers.
    pub trigger_steps: u64,
    /// Events that evaluations have dropped at a limit. A round that is repeated counts them again.
    pub dropped_events: u64,
    /// Positions that history has dropped at a limit, counted in the same way.
    pub dropped_samples: u64,
    /// Moves with a version of their own that found a newer position.
    pub late_moves: u64,
}

impl ShardStats {
    /// Adds the counters of another shard, or of an earlier generation of this one.
    pub fn add(&mut self, other: &Self) {
        self.changes += other.changes;
        self.reads += other.reads;
        self.merges += other.merges;
        self.expiries += other.expiries;
        self.purges += other.purges;
        self.repairs += other.repairs;
        self.ownership_changes += other.ownership_changes;
        self.rescans += other.rescans;
        self.forced += other.forced;
        self.prepares += other.prepares;
        self.accepts += other.accepts;
        self.piggybacks += other.piggybacks;
        self.combined += other.combined;
        self.batched += other.batched;
        self.agreed += other.agreed;
        self.conflicts += other.conflicts;
        self.missing_base += other.missing_base;
        self.resends += other.resends;
        self.unknown += other.unknown;
        self.no_quorum += other.no_quorum;
        self.declined += other.declined;
        self.busy += other.busy;
        self.dropped += other.dropped;
        self.checksum_failures += other.checksum_failures;
        self.read_failures += other.read_failures;
        self.damaged += other.damaged;
        self.future_versions += other.future_versions;
        self.trigger_steps += other.trigger_steps;
        self.dropped_events += other.dropped_events;
        self.dropped_samples += other.dropped_samples;
        self.late_moves += other.late_moves;
    }
}
