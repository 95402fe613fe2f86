//! Removes the intents of a transaction that is decided (transaction rules 5 to 7). Each step is
//! tried once: whoever meets a remaining intent continues.

use super::{
    SecondaryLocks, TransactionId, TransactionStep,
    job::{Job, JobContext, JobInput, step_outcome},
};
use crate::model::object::ObjectId;

#[derive(Debug)]
pub(super) struct Cleanup {
    transaction: TransactionId,
    /// The steps at the secondaries, until they are sent.
    steps: Vec<(ObjectId, TransactionStep)>,
    in_flight: usize,
    /// Whether the primary is still to be applied.
    applies_primary: bool,
    is_committed: bool,
}

impl Cleanup {
    /// Applies a committed transaction.
    pub fn apply(transaction: TransactionId, secondaries: SecondaryLocks) -> Job {
        let apply = |lock| TransactionStep::Apply { transaction: transaction.clone(), lock };
        let steps = secondaries.into_iter().map(|(id, lock)| (id, apply(lock))).collect();
        Self::job(transaction, steps, true)
    }

    /// Rolls back secondaries of a transaction whose primary has no intent of it.
    pub fn release(transaction: TransactionId, secondaries: Vec<ObjectId>) -> Job {
        let release = TransactionStep::Release { transaction: transaction.clone() };
        let steps = secondaries.into_iter().map(|id| (id, release.clone())).collect();
        Self::job(transaction, steps, false)
    }

    fn job(
        transaction: TransactionId,
        steps: Vec<(ObjectId, TransactionStep)>,
        is_committed: bool,
    ) -> Job {
        let applies_primary = is_committed;
        Job::Cleanup(Box::new(Self {
            transaction,
            steps,
            in_flight: 0,
            applies_primary,
            is_committed,
        }))
    }

    /// Returns the transaction, if it is being applied.
    pub fn committed(&self) -> Option<&TransactionId> {
        self.is_committed.then_some(&self.transaction)
    }

    /// Returns whether the job has ended.
    pub fn step(&mut self, cx: &mut JobContext<'_>, input: JobInput) -> bool {
        if let JobInput::Executed(result) = input {
            self.in_flight -= 1;
            self.applies_primary &= step_outcome(result).is_ok();
        }
        for (id, step) in self.steps.drain(..) {
            self.in_flight += 1;
            cx.execute(0, &id, step);
        }
        let is_last = self.in_flight == 0 || cx.options.faults().release_primary_early;
        if is_last && std::mem::take(&mut self.applies_primary) {
            let (transaction, lock) = (self.transaction.clone(), self.transaction.lock);
            self.in_flight += 1;
            cx.execute(0, &self.transaction.primary, TransactionStep::Apply { transaction, lock });
        }
        self.in_flight == 0
    }
}
