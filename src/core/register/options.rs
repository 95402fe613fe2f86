//! The options of a shard of registers: its node, its limits and its timing.

use crate::model::node_id::NodeId;

/// Whose registers they are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardOwner {
    /// This node.
    pub node: NodeId,
    /// The group that it is a member of.
    pub group: String,
    /// The claim under which it is.
    pub incarnation: u64,
}

/// The limits and the pace of one shard. Times are microseconds.
#[derive(Debug, Clone)]
pub struct RegisterOptions {
    /// The most requests of this node at a time; more are refused as busy.
    pub in_flight_max: usize,
    /// The most requests that wait for their turn on one object; more are refused as busy.
    pub queue_max: usize,
    /// The most changes of one object that are decided in one round.
    pub batch_max: usize,
    /// The most bytes of values in such a round, unless one alone has more.
    pub batch_bytes_max: usize,
    /// The most objects with something that is not durable yet; requests of other nodes beyond that are dropped, and come
    /// again.
    pub dirty_max: usize,
    /// The most bytes of values that are not durable yet, as above.
    pub dirty_bytes_max: usize,
    /// The most objects whose next round needs no first phase (rule 11).
    pub prepared_max: usize,
    /// The most bytes of their values.
    pub prepared_bytes_max: usize,
    /// The most objects that are rescanned at a time.
    pub rescans_max: usize,
    /// The most messages that wait while a configuration is adopted; more are dropped, and come again.
    pub buffered_max: usize,
    /// The most bytes of values in them.
    pub buffered_bytes_max: usize,
    /// After how long a message without an answer is sent again for the first time.
    pub resend_us: u64,
    /// The longest time between two times of sending.
    pub resend_max_us: u64,
    /// How long a read waits for the last replicas when a quorum has answered and does not agree, and a read or a create for those that it has asked
    /// first before it asks the others.
    pub hedge_delay_us: u64,
    /// How long what is for all replicas, such as a repair, waits for the last ones when a quorum has it.
    pub straggler_timeout_us: u64,
    /// The mean wait before a round that met another one begins again, the first time.
    pub backoff_us: u64,
    /// The longest such wait.
    pub backoff_max_us: u64,
    /// Mistakes put in on purpose.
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
            buffered_max: 256,
            buffered_bytes_max: 8 * MIB,
            resend_us: 200_000,
            resend_max_us: 1_000_000,
            hedge_delay_us: 10_000,
            straggler_timeout_us: 2_000_000,
            backoff_us: 2_000,
            backoff_max_us: 1_000_000,
            #[cfg(test)]
            faults: RegisterFaults::NONE,
        }
    }
}

impl RegisterOptions {
    /// Returns the mistakes that a test has put in; elsewhere there are none.
    pub(super) const fn faults(&self) -> RegisterFaults {
        #[cfg(test)]
        return self.faults;
        #[cfg(not(test))]
        return RegisterFaults::NONE;
    }
}

/// Mistakes that the simulation must catch. Each breaks one rule. Only tests can switch them on: in other builds the compiler
/// sees that all are off, and leaves the wrong branches out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RegisterFaults {
    /// Rule 1: ballots do not carry the epoch.
    pub ballot_without_epoch: bool,
    /// Rule 1: the counter is not durable.
    pub volatile_counter: bool,
    /// Rule 2: replies leave before what they depend on is durable.
    pub reply_before_durable: bool,
    /// Rule 2: what was promised without a write is forgotten in a restart.
    pub volatile_promise: bool,
    /// Rule 3: the newest configuration is adopted, and those before it are skipped.
    pub skip_configurations: bool,
    /// Rule 4: messages of a lower epoch are taken part in.
    pub no_epoch_check: bool,
    /// Rule 4: a value that has changed on its way is taken.
    pub unchecked_value: bool,
    /// Rule 4: whose store does not take a value may still accept another copy of it.
    pub declined_is_not_final: bool,
    /// Rule 4: what some replicas decline counts as not done, whatever the others do.
    pub declined_by_some: bool,
    /// Rule 4: with a write that the store has refused, the promise before it is forgotten.
    pub undone_promise_is_lost: bool,
    /// A joint quorum is one of the new set.
    pub joint_quorum_of_new: bool,
    /// A joint quorum is one of the old set.
    pub joint_quorum_of_old: bool,
    /// Rule 6: a change is evaluated again after its second phase began.
    pub evaluate_again: bool,
    /// Rule 6: ballots under which a value was offered are forgotten once it seems that none was taken.
    pub forget_proposals: bool,
    /// Rule 6: where nothing is, nothing was in earlier epochs either.
    pub proposals_of_any_epoch: bool,
    /// Rule 6: what a value does not remember is taken for never done.
    pub history_assumed_complete: bool,
    /// Rule 6: the past of a value that others have written is not passed on.
    pub history_is_lost: bool,
    /// Rule 7: a refusal is not confirmed.
    pub unconfirmed_refusal: bool,
    /// Rule 7: the shortcut of a refusal is taken although an own value may be on its way.
    pub refuse_with_proposals: bool,
    /// Rule 8: a read returns the highest of a quorum's answers.
    pub read_highest: bool,
    /// Rule 9: there is no rescan.
    pub no_rescan: bool,
    /// Rule 9: the rescan is reported when it begins.
    pub rescanned_at_once: bool,
    /// Rule 10: a tombstone is dropped when a majority has it.
    pub drop_by_majority: bool,
    /// Rule 10: dropping sets no floor.
    pub no_floor: bool,
    /// Rule 10: the floor is what was accepted, not what was promised.
    pub floor_is_accepted: bool,
    /// Rule 10: the floor is not durable.
    pub volatile_floor: bool,
    /// Rule 11: what is promised along with an acceptance is used in the next epoch.
    pub piggyback_across_epochs: bool,
    /// Rule 11: acceptors do not promise what the proposer counts on.
    pub piggyback_without_promise: bool,
    /// Rule 12: the tombstone of an expired object is newer than every write.
    pub expire_as_newest: bool,
    /// Rule 13: a replica whose copy does not read back says that it has accepted nothing.
    pub damage_is_absence: bool,
    /// Rule 13: what a replica says whose copy does not read back counts as any other answer.
    pub damage_counts: bool,
    /// Rule 14: of an object that has lost its old majority, a majority of the new set is heard.
    pub forced_needs_only_majority: bool,
    /// Rule 14: a member takes part for ever.
    pub lease_has_no_end: bool,
    /// Rule 18: a new start takes part at once.
    pub eligible_at_once: bool,
    /// Rule 18: it does so once a majority of the replicas knows of it, the node itself included.
    pub eligible_by_majority: bool,
    /// Rule 21: the proposer's clock alone ends an object.
    pub local_clock_expires: bool,
    /// Rule 22: any clock sets deadlines.
    pub any_deadline: bool,
    /// Rule 23: versions from the future are taken.
    pub versions_of_any_time: bool,
    /// Rule 24: a move is applied to whatever was accepted.
    pub moves_any_base: bool,
    /// Rule 24: a replica says that it has the same as the proposer without looking.
    pub same_value_unchecked: bool,
    /// Home rule 4: what is sealed is read and changed.
    pub sealed_serves: bool,
    /// Home rule 3: an object arrives, or is born, whatever the register has had before.
    pub arrives_any_time: bool,
    /// Home rule 6: what is refused is not written.
    pub refusal_is_not_written: bool,
    /// Home rule 9: what was forgotten counts as never been.
    pub no_home_floor: bool,
    /// Home rule 9: a register is forgotten however low the floor is.
    pub forgets_homes: bool,
}

impl RegisterFaults {
    /// No mistake.
    pub const NONE: Self = Self {
        ballot_without_epoch: false,
        volatile_counter: false,
        reply_before_durable: false,
        volatile_promise: false,
        skip_configurations: false,
        no_epoch_check: false,
        unchecked_value: false,
        declined_is_not_final: false,
        declined_by_some: false,
        undone_promise_is_lost: false,
        joint_quorum_of_new: false,
        joint_quorum_of_old: false,
        evaluate_again: false,
        forget_proposals: false,
        proposals_of_any_epoch: false,
        history_assumed_complete: false,
        history_is_lost: false,
        unconfirmed_refusal: false,
        refuse_with_proposals: false,
        read_highest: false,
        no_rescan: false,
        rescanned_at_once: false,
        drop_by_majority: false,
        no_floor: false,
        floor_is_accepted: false,
        volatile_floor: false,
        piggyback_across_epochs: false,
        piggyback_without_promise: false,
        expire_as_newest: false,
        damage_is_absence: false,
        damage_counts: false,
        forced_needs_only_majority: false,
        lease_has_no_end: false,
        eligible_at_once: false,
        eligible_by_majority: false,
        local_clock_expires: false,
        any_deadline: false,
        versions_of_any_time: false,
        moves_any_base: false,
        same_value_unchecked: false,
        sealed_serves: false,
        arrives_any_time: false,
        refusal_is_not_written: false,
        no_home_floor: false,
        forgets_homes: false,
    };
}
