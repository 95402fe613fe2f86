//! The change function for the steps of a transaction (transaction rules 1 to 7, 11 and 12).
//!
//! Invariant: while a register has an intent, only these steps change its value's content, and the
//! object neither expires nor leaves the group.

use super::{ChangeFunction, Evaluation, TaskTime};
use crate::{
    model::object::{ObjectId, Version},
    register::{
        Lineage, OpId, RegisterOutcome, Tombstone, Value,
        state::intent::{
            Intent, LockRequest, LockRole, Operation, OperationRefusal, RefusalCause, StepOutcome,
            TransactionId, TransactionStep, evaluate_operations, replay,
        },
    },
};

/// The version of the tombstone that stands for an object which was never deleted. Every write is
/// newer.
const NEVER_WRITTEN: Version = Version { time: 1, node: 0 };

impl Evaluation {
    fn step_without_change(op: OpId, outcome: StepOutcome) -> Self {
        Self::no_change(op, RegisterOutcome::Step(Box::new(outcome)))
    }

    fn step(op: OpId, outcome: StepOutcome, value: Value, intent: Option<Intent>) -> Self {
        Self { value: Some(value), intent: Some(intent), ..Self::step_without_change(op, outcome) }
    }
}

impl ChangeFunction<'_> {
    /// Returns the intent that keeps other writes out of a register.
    pub(super) fn blocking_intent<'a>(&self, lineage: &'a Lineage) -> Option<&'a Intent> {
        lineage.intent().filter(|_| !self.faults.get().transactions.writer_ignores_intent)
    }

    pub(super) fn evaluate_step(
        &mut self,
        time: TaskTime,
        (op, id): (OpId, &ObjectId),
        step: &TransactionStep,
        (found, lineage): (&Value, &Lineage),
    ) -> Evaluation {
        let faults = self.faults.get().transactions;
        let at_primary = |lock: &Version| {
            lineage
                .intent()
                .filter(|it| it.transaction.primary == *id && it.transaction.lock == *lock)
        };
        let of = |transaction: &TransactionId| {
            lineage.intent().filter(|it| it.transaction == *transaction)
        };
        let removed = |value| Evaluation::step(op, StepOutcome::Removed, value, None);
        let evaluation = match step {
            TransactionStep::Lock(request) => {
                return self.evaluate_lock(time, (op, id), request, (found, lineage));
            }
            TransactionStep::Commit { lock, .. } | TransactionStep::Abort { lock }
                if let Some(locks) = at_primary(lock).and_then(|it| it.committed.clone()) =>
            {
                Some(Evaluation::step_without_change(op, StepOutcome::Committed(locks)))
            }
            TransactionStep::Commit { lock, secondaries, records } => {
                let outcome = StepOutcome::Committed(secondaries.clone());
                match at_primary(lock) {
                    Some(intent) => {
                        let intent =
                            Intent { committed: Some(secondaries.clone()), ..intent.clone() };
                        let committed = Evaluation::step(op, outcome, found.clone(), Some(intent));
                        Some(Evaluation { idempotency_records: records.clone(), ..committed })
                    }
                    None => faults
                        .commit_without_intent
                        .then(|| Evaluation::step_without_change(op, outcome)),
                }
            }
            TransactionStep::Abort { lock } => at_primary(lock).map(|_| removed(found.clone())),
            TransactionStep::Apply { transaction, lock } => of(transaction)
                .filter(|it| {
                    it.lock == *lock || transaction.primary == *id || faults.apply_any_lock
                })
                .map(|intent| removed(intent.applied_to(found))),
            TransactionStep::Release { transaction } => of(transaction)
                .filter(|_| transaction.primary != *id)
                .map(|_| removed(found.clone())),
        };
        evaluation.unwrap_or_else(|| Evaluation::step_without_change(op, StepOutcome::Missing))
    }

    /// Only a register with a value makes this group the home, so a missing object gets a tombstone. That is older than any
    /// write (transaction rule 12).
    fn value_under_lock(&self, found: &Value, request: &LockRequest, lock: Version) -> Value {
        let version = match self.faults.get().transactions.placeholder_is_newest {
            true => lock,
            false => request.last_delete.unwrap_or(NEVER_WRITTEN),
        };
        match found {
            Value::Absent => Value::Tombstone(Tombstone { version }),
            found => found.clone(),
        }
    }

    /// Each lock of the primary begins a transaction with a new name (transaction rule 2).
    fn transaction_name(&self, request: &LockRequest, lock: Version) -> Version {
        match self.faults.get().transactions.named_by_client {
            true => Version { time: request.priority.tiebreak.into(), node: 0 },
            false => lock,
        }
    }

    fn evaluate_lock(
        &mut self,
        time: TaskTime,
        (op, id): (OpId, &ObjectId),
        request: &LockRequest,
        (found, lineage): (&Value, &Lineage),
    ) -> Evaluation {
        let key = request.key().filter(|_| !self.faults.get().transactions.forgets_keys);
        if let Some(recorded) = key.and_then(|key| replay(key, lineage, time.now, time.skew)) {
            let refused = |refusal| {
                let cause = RefusalCause::Write(refusal);
                StepOutcome::Refused(OperationRefusal { index: 0, current: None, cause })
            };
            return Evaluation::step_without_change(
                op,
                recorded.map_or_else(refused, StepOutcome::Replayed),
            );
        }
        // The new intent replaces one that yields, which aborts its transaction.
        let yields =
            |intent: &Intent| intent.yields_to(request.priority, (id, found), time.earliest);
        if !lineage.intent().is_none_or(yields) {
            return Evaluation::no_change(op, RegisterOutcome::Blocked);
        }
        if !found.is_readable() && request.operations.first().is_some_and(Operation::reads_value) {
            return Evaluation::no_change(op, RegisterOutcome::Unrecoverable);
        }
        let ownership = self.rules.ownership_on_create((found, lineage), self.create_epoch(op));
        let least =
            self.last_write(found, lineage.writes()).max(ownership.as_ref().map(|it| it.epoch.0));
        let lock = self.counters.next_version(time.now, least, time.skew);
        let evaluated =
            evaluate_operations(id, &request.operations, found, (time.now.secs(), lock));
        let (outputs, next) = match evaluated {
            Ok(evaluated) => evaluated,
            Err(refusal) => {
                return Evaluation::step_without_change(op, StepOutcome::Refused(refusal));
            }
        };
        let value = self.value_under_lock(found, request, lock);
        let transaction = match &request.role {
            LockRole::Only(None) if next.is_none() => {
                return Evaluation::step_without_change(op, StepOutcome::Executed(outputs));
            }
            LockRole::Only(key) => {
                let indexed = outputs.iter().enumerate();
                let records = indexed.filter_map(|(index, it)| Some(it.record((*key)?, index)));
                let idempotency_records = records.collect();
                let outcome = StepOutcome::Executed(outputs);
                let executed = Evaluation::step(op, outcome, next.unwrap_or(value), None);
                return Evaluation { idempotency_records, ownership, ..executed };
            }
            LockRole::Primary(_) => {
                let lock = self.transaction_name(request, lock);
                TransactionId { primary: id.clone(), lock, group: self.group.clone() }
            }
            LockRole::Secondary(transaction) => transaction.clone(),
        };
        let outcome = StepOutcome::Acquired { transaction: transaction.clone(), lock, outputs };
        let intent =
            Intent { transaction, lock, priority: request.priority, next, committed: None };
        Evaluation { ownership, ..Evaluation::step(op, outcome, value, Some(intent)) }
    }
}
