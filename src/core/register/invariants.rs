//! The invariants of the proposer, and those between the parts of a shard. Debug builds check them, and so does every
//! step of a simulation. No message of a peer can violate one. A planted bug turns them off, so that its
//! test shows what the oracle finds.

use super::{
    Ballot, RegisterEffect, Registers, ShardState, Value,
    placement::ReplicaMask,
    proposer::round::{Round, RoundTask},
};
use crate::model::object::ObjectId;

/// The parts of a shard's state that never fall.
#[derive(Debug, Clone, Copy)]
pub(super) struct ShardBounds {
    epoch: u64,
    floor: Ballot,
    ceiling: Ballot,
}

impl ShardBounds {
    fn of(state: &ShardState) -> Self {
        Self { epoch: state.configuration.epoch, floor: state.floor, ceiling: state.ceiling }
    }
}

impl Registers {
    fn checks_invariants(&self) -> bool {
        self.options.planted_bugs().checks_invariants()
    }

    /// Checks the ballot of a new phase 1 (rule 1).
    pub(super) fn assert_prepare(&self, id: &ObjectId, previous: Ballot, ballot: Ballot) {
        if self.checks_invariants() {
            assert!(ballot > previous, "{id}: a round uses no ballot twice");
        }
    }

    /// Checks a round that starts phase 2 (rules 1, 5 and 13).
    pub(super) fn assert_proposal(&self, id: &ObjectId, round: &Round, value: &Value) {
        if self.checks_invariants() {
            let Ballot { epoch, node, .. } = round.ballot;
            assert_eq!(node, self.owner.node.tag(), "{id}: a proposer uses only its own ballots");
            assert_eq!(Some(epoch), self.epoch(), "{id}: no round spans two epochs");
            assert!(!value.is_damaged(), "{id}: a report of corruption is never proposed");
        }
    }

    /// Checks a round whose value counts as chosen (rules 5 and 10).
    pub(super) fn assert_chosen(&self, id: &ObjectId, round: &Round, accepted: ReplicaMask) {
        if self.checks_invariants() {
            assert!(round.set.is_write_quorum(accepted), "{id}: only a quorum chooses a value");
            let is_purge = matches!(round.task, RoundTask::PurgeTombstone(_));
            assert!(!is_purge || round.set.has_all(accepted), "{id}: a purge needs every replica");
        }
    }

    /// Returns what [`assert_step`](Self::assert_step) compares with.
    pub(super) fn bounds(&self) -> Option<ShardBounds> {
        self.acceptor.state().filter(|_| self.checks_invariants()).map(ShardBounds::of)
    }

    /// Checks the shard at the end of a step (rules 2, 3 and 10).
    pub(super) fn assert_step(&self, before: Option<ShardBounds>) {
        let Some((before, after)) = before.zip(self.bounds()) else { return };
        assert!(after.epoch >= before.epoch, "the epoch never falls");
        assert!(after.floor >= before.floor, "the floor never falls");
        assert!(after.ceiling >= before.ceiling, "the ceiling never falls");
        assert!(!self.acceptor.has_staged(), "a step hands all its writes to the store");
        assert!(!self.queues.has_runnable(), "a step starts all the work that can start");
        assert!(self.timers.count() >= self.operations.count(), "each operation has a deadline");
        self.reconfiguration.assert_invariants(self.installed());
        assert!(self.operations.count() <= self.options.in_flight_max, "operations are limited");
        for effect in self.output.effects() {
            let RegisterEffect::Persist { writes, .. } = effect else { continue };
            for (id, register) in writes {
                let accepted = register.as_ref().map_or(Ballot::NONE, |it| it.accepted);
                assert!(accepted <= after.ceiling, "{id}: the ceiling covers every acceptance");
            }
        }
    }
}
