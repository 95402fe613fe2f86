//! In-memory promises of an acceptor.
//!
//! A promise forbids lower ballots, and forbidding more than was promised is safe. So a shard
//! persists one ceiling ahead of the ballots in use, as it reserves counters, and promises below
//! the ceiling need no write. After a restart, all objects count as promised up to the ceiling
//! (rule 2).

use std::collections::BTreeMap;

use crate::{
    model::object::ObjectId,
    register::{Ballot, ShardState, options::RegisterFaults},
};

/// Lead of the ceiling over the counters in use.
const CEILING_LEAD: u64 = 1 << 20;
/// Maximum number of per-object promises.
const HELD_MAX: usize = 65_536;

#[derive(Debug, Default)]
pub(in crate::register) struct Promises {
    held: BTreeMap<ObjectId, Ballot>,
    /// A lower bound of every object's promise.
    blanket: Ballot,
    /// The durable ceiling, which covers all promises below it.
    ceiling: Ballot,
}

impl Promises {
    pub fn new(state: Option<&ShardState>, faults: RegisterFaults) -> Self {
        let ceiling = state.map_or(Ballot::NONE, |state| state.ceiling);
        let blanket = if faults.volatile_promise { Ballot::NONE } else { ceiling };
        Self { held: BTreeMap::new(), blanket, ceiling }
    }

    /// Returns an object's in-memory promise. Its register may hold a higher one.
    pub fn get(&self, id: &ObjectId) -> Ballot {
        self.held(id).max(self.blanket)
    }

    /// Returns the per-object promise, ignoring the blanket promise.
    pub fn held(&self, id: &ObjectId) -> Ballot {
        self.held.get(id).copied().unwrap_or_default()
    }

    /// Promises a ballot in memory. It must be above all earlier promises. Returns `false` if the
    /// promise needs a write.
    pub fn try_promise(&mut self, id: &ObjectId, ballot: Ballot) -> bool {
        if ballot >= self.ceiling {
            return false;
        }
        if self.held.len() >= HELD_MAX {
            // Collapse them into the blanket promise, which forbids more, never less.
            let greatest = std::mem::take(&mut self.held).into_values().max();
            self.blanket = self.blanket.max(greatest.unwrap_or_default());
            if ballot <= self.blanket {
                return false;
            }
        }
        self.held.insert(id.clone(), ballot);
        debug_assert!(self.held.len() <= HELD_MAX);
        true
    }

    /// Retains in memory the promise of a write that the store refused.
    pub fn hold(&mut self, id: &ObjectId, ballot: Ballot) {
        let ballot = ballot.max(self.get(id));
        if !self.try_promise(id, ballot) {
            self.blanket = self.blanket.max(ballot);
        }
    }

    /// Returns whether an in-memory promise of this ballot survives a restart.
    pub fn is_durable(&self, ballot: Ballot) -> bool {
        ballot < self.ceiling
    }

    /// Drops a promise that the object's register or the floor now covers.
    pub fn forget(&mut self, id: &ObjectId) {
        self.held.remove(id);
    }

    /// Records a ceiling that has become durable.
    pub fn on_persisted(&mut self, ceiling: Ballot) {
        self.ceiling = self.ceiling.max(ceiling);
    }

    /// Drops the per-object promises: every ballot of the new epoch is above them.
    pub fn enter_epoch(&mut self) {
        self.held.clear();
    }
}

/// Returns the new ceiling to persist if `ballot` is near the current one; `None` = the current one
/// suffices.
pub(super) fn raised_ceiling(ceiling: Ballot, ballot: Ballot) -> Option<Ballot> {
    let is_near =
        ceiling.epoch < ballot.epoch || ceiling.counter < ballot.counter + CEILING_LEAD / 2;
    is_near.then(|| ceiling_above(ceiling, Ballot { counter: ballot.counter, ..ballot }))
}

/// Returns a ceiling above `ballot` and no lower than `ceiling`.
pub(super) fn ceiling_above(ceiling: Ballot, ballot: Ballot) -> Ballot {
    let next =
        Ballot { counter: ballot.counter.saturating_add(CEILING_LEAD), node: u64::MAX, ..ballot };
    ceiling.max(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ballot(counter: u64) -> Ballot {
        Ballot { epoch: 1, counter, node: 1 }
    }

    #[test]
    fn promise_below_durable_ceiling_needs_no_write() {
        let (mut promises, id) = (Promises::default(), ObjectId::parse("a").unwrap());
        assert!(!promises.try_promise(&id, ballot(1)));
        let ceiling = raised_ceiling(Ballot::NONE, ballot(1)).unwrap();
        assert!(ceiling > ballot(CEILING_LEAD) && raised_ceiling(ceiling, ballot(2)).is_none());
        promises.on_persisted(ceiling);
        assert!(promises.try_promise(&id, ballot(2)));
        assert_eq!(promises.get(&id), ballot(2));
        assert!(!promises.try_promise(&id, Ballot { epoch: 2, ..ballot(3) }));
        assert!(raised_ceiling(ceiling, ballot(CEILING_LEAD)).is_some_and(|next| next > ceiling));
    }

    #[test]
    fn excess_promises_collapse_into_blanket_promise() {
        let mut promises = Promises::default();
        promises.on_persisted(ceiling_above(Ballot::NONE, ballot(1)));
        let id = |n: usize| ObjectId::parse(&format!("o{n}")).unwrap();
        for n in 0..HELD_MAX {
            assert!(promises.try_promise(&id(n), ballot(n as u64 + 1)));
        }
        assert!(!promises.try_promise(&id(HELD_MAX), ballot(5)));
        assert_eq!(promises.get(&id(HELD_MAX + 1)), ballot(HELD_MAX as u64));
        assert!(promises.try_promise(&id(1), ballot(HELD_MAX as u64 + 1)));
    }
}
