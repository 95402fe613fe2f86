//! Options of a register shard: owner, limits, timing and fault flags.

use super::state::intent::TransactionFaults;
use crate::{
    model::{GroupName, node_id::NodeId},
    trigger::TriggerFaults,
};

/// The member that a shard's registers belong to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardOwner {
    pub node: NodeId,
    pub group: GroupName,
    pub incarnation: u64,
}

/// Limits and timing of one shard. Times are in microseconds.
#[derive(Debug, Clone)]
pub struct RegisterOptions {
    /// Maximum number of local operations in flight; more are refused as busy.
    pub in_flight_max: usize,
    /// Maximum number of operations queued on one object; more are refused as busy.
    pub queue_max: usize,
    /// Maximum number of changes batched into one round.
    pub batch_max: usize,
    /// Maximum value bytes in a batch. A single change may exceed it.
    pub batch_bytes_max: usize,
    /// Maximum number of objects with writes that are not durable yet. Above it, peers' requests
    /// are dropped; they resend them.
    pub dirty_max: usize,
    /// The same limit in value bytes.
    pub dirty_bytes_max: usize,
    /// Maximum number of objects with unconfirmed proposals (rule 11), and of values that a
    /// non-replica remembers (rule 24).
    pub prepared_max: usize,
    /// Maximum bytes of those values.
    pub prepared_bytes_max: usize,
    /// Maximum number of concurrent rounds of a rescan.
    pub rescans_max: usize,
    /// Maximum number of objects in a batch of the bulk copy (rule 25); 0 = a rescan uses only
    /// rounds.
    pub bulk_max: usize,
    /// Maximum number of messages buffered during a reconfiguration. More are dropped; their
    /// senders resend them.
    pub buffered_max: usize,
    /// Maximum value bytes of buffered messages.
    pub buffered_bytes_max: usize,
    /// Initial resend timeout.
    pub resend_us: u64,
    /// Maximum resend timeout.
    pub resend_max_us: u64,
    /// How long a read waits for the remaining replicas when a quorum has responded but disagrees.
    /// Also how long a read or a create waits for its thrifty quorum before it asks the other
    /// replicas.
    pub hedge_delay_us: u64,
    /// How long a round that targets all replicas, such as a repair, waits for stragglers once it
    /// has a quorum.
    pub straggler_timeout_us: u64,
    /// How long after a successful round the next ones may be combined (rule 26); 0 = never.
    pub combine_window_us: u64,
    /// Mean backoff after a round's first conflict.
    pub backoff_us: u64,
    /// Maximum backoff.
    pub backoff_max_us: u64,
    /// Planted bugs.
    #[cfg(test)]
    pub faults: RegisterFaults,
}

impl Default for RegisterOptions {
    fn default() -> Self {
        const MIB: usize = 1 << 20;
        Self {
            in_flight_max: 16_384,
            queue_max: 1_024,
            batch_max: 128,
            batch_bytes_max: 4 * MIB,
            dirty_max: 16_384,
            dirty_bytes_max: 64 * MIB,
            prepared_max: 4_096,
            prepared_bytes_max: 16 * MIB,
            rescans_max: 64,
            bulk_max: 128,
            buffered_max: 256,
            buffered_bytes_max: 8 * MIB,
            resend_us: 200_000,
            resend_max_us: 1_000_000,
            hedge_delay_us: 10_000,
            straggler_timeout_us: 2_000_000,
            combine_window_us: 1_000_000,
            backoff_us: 2_000,
            backoff_max_us: 1_000_000,
            #[cfg(test)]
            faults: RegisterFaults::default(),
        }
    }
}

impl RegisterOptions {
    /// Returns the fault flags; all are off outside tests.
    pub(super) fn faults(&self) -> RegisterFaults {
        #[cfg(test)]
        return self.faults;
        #[cfg(not(test))]
        return RegisterFaults::default();
    }

    pub(super) fn planted_bugs(&self) -> PlantedBugs {
        PlantedBugs {
            #[cfg(test)]
            flags: self.faults,
        }
    }
}

/// A part's copy of the fault flags. It is empty outside tests.
#[derive(Debug, Clone, Copy)]
pub(super) struct PlantedBugs {
    #[cfg(test)]
    flags: RegisterFaults,
}

impl PlantedBugs {
    pub fn get(self) -> RegisterFaults {
        #[cfg(test)]
        return self.flags;
        #[cfg(not(test))]
        return RegisterFaults::default();
    }

    /// Returns whether the protocol's invariants are asserted. A planted bug turns that off, so that its test shows what the
    /// oracle finds.
    pub fn checks_invariants(self) -> bool {
        cfg!(debug_assertions) && self.get() == RegisterFaults::default()
    }
}

/// Fault flags: planted bugs that the simulation must catch. Each breaks one rule. Only tests can
/// set them; in other builds they are constant, and the compiler removes the faulty branches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RegisterFaults {
    /// Rule 1: ballots omit the epoch.
    pub ballot_without_epoch: bool,
    /// Rule 1: the counter is not durable.
    pub volatile_counter: bool,
    /// Rule 2: responses are sent before the state that they depend on is durable.
    pub reply_before_durable: bool,
    /// Rule 2: a restart forgets in-memory promises.
    pub volatile_promise: bool,
    /// Rule 3: the newest configuration is installed, skipping those before it.
    pub skip_configurations: bool,
    /// Rule 4: messages of a lower epoch are processed.
    pub no_epoch_check: bool,
    /// Rule 4: a value corrupted in transit is accepted.
    pub unchecked_value: bool,
    /// Rule 4: a replica that declined a value may still accept a duplicate of it.
    pub declined_is_not_final: bool,
    /// Rule 4: a proposal that only some replicas declined is reported as not applied.
    pub declined_by_some: bool,
    /// Rule 4: a write that the store refused also loses the preceding promise.
    pub undone_promise_is_lost: bool,
    /// A joint quorum needs only the new set.
    pub joint_quorum_of_new: bool,
    /// A joint quorum needs only the old set.
    pub joint_quorum_of_old: bool,
    /// Rule 6: a change is evaluated again after it was proposed.
    pub evaluate_again: bool,
    /// Rule 6: a round forgets its proposals once none appears to be decided.
    pub forget_proposals: bool,
    /// Rule 6: an absent value is assumed to have been absent in earlier epochs too.
    pub proposals_of_any_epoch: bool,
    /// Rule 6: an effect missing from the lineage record is assumed never to have happened.
    pub lineage_assumed_complete: bool,
    /// Rule 6: the lineage record of a value written by another proposer is not passed on.
    pub lineage_is_lost: bool,
    /// Rule 7: a refusal is not confirmed.
    pub unconfirmed_refusal: bool,
    /// Rule 7: a refusal skips phase 2 although the round has an outstanding proposal.
    pub refuse_with_proposals: bool,
    /// Rule 8: a read returns the value with the highest ballot in a quorum.
    pub read_highest: bool,
    /// Rule 9: there is no rescan.
    pub no_rescan: bool,
    /// Rule 9: the rescan is reported as finished when it starts.
    pub rescanned_at_once: bool,
    /// Rule 10: a tombstone is dropped when a majority has it.
    pub drop_by_majority: bool,
    /// Rule 10: dropping a tombstone does not raise the floor.
    pub no_floor: bool,
    /// Rule 10: the floor is raised to the accepted ballot instead of the promised one.
    pub floor_is_accepted: bool,
    /// Rule 10: the floor is not durable.
    pub volatile_floor: bool,
    /// Rule 11: a piggybacked promise is used in a later epoch.
    pub piggyback_across_epochs: bool,
    /// Rule 11: acceptors omit the piggybacked promise that the proposer relies on.
    pub piggyback_without_promise: bool,
    /// Rule 11: a replica relies on its own register although no quorum has acknowledged it.
    pub piggyback_unconfirmed: bool,
    /// Rule 12: the tombstone of an expired object is newer than every write.
    pub expire_as_newest: bool,
    /// Rule 13: a replica with a corrupt copy reports that it has accepted nothing.
    pub damage_is_absence: bool,
    /// Rule 13: the response of a replica with a corrupt copy counts like any other.
    pub damage_counts: bool,
    /// Rule 14: a forced object needs responses from only a majority of the new set.
    pub forced_needs_only_majority: bool,
    /// Rule 14: leases never expire.
    pub lease_has_no_end: bool,
    /// Rule 18: a new boot is eligible without acknowledgements.
    pub eligible_at_once: bool,
    /// Rule 18: a new boot is eligible once a majority that includes the node itself knows it.
    pub eligible_by_majority: bool,
    /// Rule 21: the proposer's clock alone expires an object.
    pub local_clock_expires: bool,
    /// Rule 22: an unconfirmed clock may set expiry times.
    pub any_deadline: bool,
    /// Rule 23: future versions are accepted.
    pub versions_of_any_time: bool,
    /// Rule 24: a delta is applied to any accepted value, regardless of its base.
    pub moves_any_base: bool,
    /// Rule 24: a replica reports the same value as the proposer's without comparing ballots.
    pub same_value_unchecked: bool,
    /// Rule 25: a copied value replaces one with a higher ballot.
    pub bulk_overwrites: bool,
    /// Rule 25: an object counts as rescanned once a majority of its old replicas has it.
    pub bulk_ends_early: bool,
    /// Rule 26: the proposer accepts before another replica has confirmed the base.
    pub combined_accepts_first: bool,
    /// Rule 26: the proposer does not promise its own ballot.
    pub combines_without_promise: bool,
    /// Rule 26: a replica accepts although it has a newer value than the base.
    pub combines_any_base: bool,
    /// Rule 26: a replica applies a delta to a value that is older than the base.
    pub combines_delta_on_older_base: bool,
    /// Rule 26: rounds are combined where two replicas are no quorum.
    pub combines_any_size: bool,
    /// Rule 26: a retry assumes that no tombstone was purged.
    pub combined_ignores_purge: bool,
    /// Home rule 4: a sealed object is still read and changed.
    pub sealed_serves: bool,
    /// Home rule 3: an object arrives or is created regardless of the register's earlier home
    /// epochs.
    pub arrives_any_time: bool,
    /// Home rule 6: the refusal of a home epoch is not persisted.
    pub refusal_is_not_written: bool,
    /// Home rule 9: a purged register counts as never having existed.
    pub no_home_floor: bool,
    /// Home rule 9: a register is purged regardless of the home floor.
    pub forgets_homes: bool,
    /// Watch rule 1: a value is reported when it is proposed.
    pub reports_on_accept: bool,
    pub transactions: TransactionFaults,
    pub triggers: TriggerFaults,
}
