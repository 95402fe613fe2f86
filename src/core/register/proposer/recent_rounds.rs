//! What the proposer has learned from its recent rounds, which lets the next ones skip a phase, a replica or a value, and which of its
//! ballots it must distrust. Only the former may be forgotten at any time.
//!
//! Invariant (rule 11): a register with one of this node's ballots is trusted only if a quorum has acknowledged that ballot to this
//! boot, and the node has proposed nothing for the object since.

use std::collections::{BTreeMap, BTreeSet};

use super::{last_written::LastWritten, thrifty::ThriftyQuorum};
use crate::{
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs},
    register::{Ballot, Lineage, RegisterOptions, Value, delta::base::Base},
};

/// How long a member's decline is remembered. Meanwhile it does not count towards the quorum that
/// lets a round skip phase 1.
const DECLINE_MEMORY_US: u64 = 2_000_000;

#[derive(Debug, Default)]
pub(in crate::register) struct RecentRounds {
    /// The objects whose last proposal is in flight or has failed. Nearly all proposals succeed, so these need little memory.
    unconfirmed: BTreeSet<ObjectId>,
    /// Ballots up to this counter are not trusted.
    distrusted_counter: u64,
    last_written: LastWritten,
    /// Members whose stores recently refused a write, and when each entry expires.
    declined_until: BTreeMap<NodeId, MonotonicUs>,
    /// Until when the last successful round allows combined ones (rule 26).
    combine_until: MonotonicUs,
    thrifty_reads: ThriftyQuorum,
    thrifty_prepares: ThriftyQuorum,
}

impl RecentRounds {
    /// Trusts no ballot up to `counter`.
    pub fn new(counter: u64) -> Self {
        Self { distrusted_counter: counter, ..Self::default() }
    }

    /// Forgets all piggybacked promises that this node has received. `counter` is the last one that it has used.
    pub fn forget_piggybacked(&mut self, counter: u64) {
        self.last_written.clear();
        self.distrust_up_to(counter);
    }

    fn distrust_up_to(&mut self, counter: u64) {
        debug_assert!(counter >= self.distrusted_counter, "a distrusted ballot stays so");
        self.unconfirmed.clear();
        self.distrusted_counter = counter;
    }

    /// Records that phase 2 of an object's round begins.
    pub(super) fn mark_unconfirmed(
        &mut self,
        options: &RegisterOptions,
        id: &ObjectId,
        counter: u64,
    ) {
        if self.unconfirmed.len() >= options.prepared_max {
            self.distrust_up_to(counter);
        }
        self.unconfirmed.insert(id.clone());
    }

    /// Records that a quorum has accepted the value that the local replica has.
    pub(super) fn confirm(&mut self, id: &ObjectId) {
        self.unconfirmed.remove(id);
    }

    pub(super) fn is_confirmed(
        &self,
        options: &RegisterOptions,
        id: &ObjectId,
        ballot: Ballot,
    ) -> bool {
        ballot.counter > self.distrusted_counter
            && (!self.unconfirmed.contains(id) || options.faults().piggyback_unconfirmed)
    }

    pub(super) fn put_last_written(
        &mut self,
        options: &RegisterOptions,
        id: &ObjectId,
        ballot: Ballot,
        written: (&Value, &Lineage),
    ) {
        self.last_written.put(options, id, ballot, written);
    }

    pub(super) fn take_last_written(&mut self, id: &ObjectId) -> Option<Base> {
        self.last_written.take(id)
    }

    pub(super) fn on_chosen(&mut self, options: &RegisterOptions, now: MonotonicUs) {
        self.combine_until = now.plus_us(options.combine_window_us);
    }

    pub(super) fn may_combine(&self, now: MonotonicUs) -> bool {
        now < self.combine_until
    }

    pub fn on_declined(&mut self, now: MonotonicUs, by: NodeId) {
        self.declined_until.insert(by, now.plus_us(DECLINE_MEMORY_US));
    }

    pub fn has_declined(&self, now: MonotonicUs, node: NodeId) -> bool {
        self.declined_until.get(&node).is_some_and(|until| now < *until)
    }

    pub(super) fn thrifty_reads(&mut self) -> &mut ThriftyQuorum {
        &mut self.thrifty_reads
    }

    pub(super) fn thrifty_prepares(&mut self) -> &mut ThriftyQuorum {
        &mut self.thrifty_prepares
    }
}
