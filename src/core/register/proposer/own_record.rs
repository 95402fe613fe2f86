//! Lets a replica skip phase 1 by its own register (rule 11).
//!
//! Invariant: a register with one of this node's ballots is trusted only if a quorum has acknowledged
//! that ballot to this boot, and the node has proposed nothing for the object since.

use std::collections::BTreeSet;

use super::round::Round;
use crate::{
    model::object::ObjectId,
    register::{Ballot, Registers, StepContext, delta::base::Base},
};

/// The exceptions to that trust. Nearly all proposals succeed, so they need little memory.
#[derive(Debug)]
pub(in crate::register) struct UnconfirmedProposals {
    /// The objects whose last proposal is in flight or has failed.
    ids: BTreeSet<ObjectId>,
    /// Ballots up to this counter are not trusted.
    counter: u64,
}

impl UnconfirmedProposals {
    /// Distrusts all ballots up to `counter`.
    pub fn up_to(counter: u64) -> Self {
        Self { ids: BTreeSet::new(), counter }
    }
}

impl Registers {
    /// Forgets all piggybacked promises that this node has received.
    pub(in crate::register) fn forget_piggybacked(&mut self) {
        self.last_written.clear();
        self.unconfirmed = UnconfirmedProposals::up_to(self.counters.counter());
    }

    /// Records that phase 2 of an object's round begins.
    pub(super) fn mark_unconfirmed(&mut self, id: &ObjectId) {
        if self.unconfirmed.ids.len() >= self.options.prepared_max {
            self.unconfirmed = UnconfirmedProposals::up_to(self.counters.counter());
        }
        self.unconfirmed.ids.insert(id.clone());
    }

    /// Records that a quorum has accepted a round's value. `has_accepted` says whether the local
    /// replica was in it.
    pub(super) fn confirm(&mut self, id: &ObjectId, ballot: Ballot, has_accepted: bool) {
        // If the local replica has missed the value, its register still shows the round before.
        let pending = self.pending_writes.newest(id).and_then(|(register, _)| register);
        if has_accepted || pending.is_some_and(|register| register.accepted == ballot) {
            self.unconfirmed.ids.remove(id);
        }
    }

    /// Returns the local register if a quorum has promised the ballot after its own, and the local
    /// replica has promised nothing higher.
    pub(in crate::register) fn own_record(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        round: &Round,
    ) -> Option<Base> {
        round.set.index_of(self.owner.node)?;
        let held = self.register(step, id).ok()??;
        let ballot = held.accepted;
        let is_confirmed = ballot.counter > self.unconfirmed.counter
            && (!self.unconfirmed.ids.contains(id) || self.options.faults().piggyback_unconfirmed);
        let is_usable = is_confirmed
            && ballot.node == self.owner.node.tag()
            && (Some(ballot.epoch) == self.epoch() || self.options.faults().ballot_without_epoch)
            && self.promised(id, Some(&held)) <= ballot.piggyback()
            && !held.value.is_damaged();
        is_usable.then_some(Base { ballot, value: held.value, lineage: held.lineage })
    }
}
