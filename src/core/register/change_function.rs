//! Decides what a task does to the value that its round has found.

use super::{
    GroupVersionVector, History, IdempotencyRecord, OpId, RegisterOutcome, Registers,
    SalvageOutcome, SalvagedValue, StepContext, Tombstone, Value,
    round::{PendingOp, RoundTask},
};
use crate::{
    home::Ownership,
    model::{
        change::{Change, WriteDecision, WriteRefusal},
        hlc::{self, Skew},
        object::{ObjectId, Version},
        time::UnixMs,
        trace::IdempotencyKey,
    },
};

/// The time by which a task is evaluated.
#[derive(Debug, Clone, Copy)]
pub(super) struct TaskTime {
    /// By this clock versions are given.
    pub now: UnixMs,
    pub skew: Skew,
    /// What is over by this clock has ended: it is the earliest of those that were asked (rule 21).
    pub earliest: UnixMs,
}

impl TaskTime {
    /// By the clock of this node alone.
    pub fn local(step: StepContext<'_>) -> Self {
        Self { now: step.now.wall, skew: step.now.skew, earliest: step.now.wall }
    }
}

/// What a task does.
#[derive(Debug, Clone, Default)]
pub(super) struct Evaluation {
    /// The value from now on; `None` = nothing changes.
    pub value: Option<Value>,
    /// How the requests for a change end once that is decided.
    pub results: Vec<(OpId, RegisterOutcome)>,
    /// What those did that have names.
    pub idempotency_records: Vec<IdempotencyRecord>,
    /// What earlier groups had, if that is new here.
    pub version_vector: GroupVersionVector,
    /// How the register stands from now on towards other groups, if that is new.
    pub ownership: Option<Ownership>,
}

impl Evaluation {
    /// Nothing is done for a request.
    fn no_change(op: OpId, ended: RegisterOutcome) -> Self {
        Self { results: vec![(op, ended)], ..Self::default() }
    }

    /// Writes into the past of the value that is written what has led to it.
    pub fn record_in(self, history: &mut History, value: &Value) {
        history.add_idempotency_records(self.idempotency_records);
        history.merge_version_vector(&self.version_vector);
        history.record_change(value, self.ownership);
    }

    /// Says how a change ends whose name has come before: as it did then, or refused if it is not the same again.
    fn replayed_outcome(
        &self,
        key: IdempotencyKey,
        change: &Change,
        history: &History,
    ) -> Option<RegisterOutcome> {
        let here = self
            .idempotency_records
            .iter()
            .find(|record| record.key.id_hash() == key.id_hash())
            .copied();
        let IdempotencyRecord { key: known, version, created } =
            here.or_else(|| history.find(key))?;
        if known != key {
            let first = version.map(hlc::to_wall).unwrap_or_default();
            return Some(RegisterOutcome::Refused(WriteRefusal::IdempotencyKeyReused { first }));
        }
        let version = version.filter(|_| !change.is_delete());
        Some(RegisterOutcome::Written { version, created })
    }
}

impl Registers {
    /// Evaluates a task at a time. An object that is there has not expired: [`expiry_tombstone`](Self::remains) has seen to that.
    pub(super) fn evaluate(
        &mut self,
        time: TaskTime,
        id: &ObjectId,
        task: &RoundTask,
        (found, history): (&Value, &History),
    ) -> Evaluation {
        if let RoundTask::Merge(op, _) | RoundTask::Salvage(op, _) = task
            && let Some(ownership) =
                self.ownership_if_not_home(id, (found, history), self.create_epoch(*op))
        {
            return Evaluation::no_change(*op, RegisterOutcome::NotHome(Box::new(ownership)));
        }
        match task {
            RoundTask::Changes(changes) => {
                self.evaluate_changes(time, id, changes, (found, history))
            }
            RoundTask::Merge(op, value) => {
                // It may be the very one that is lost, and still be in an outbox.
                let is_unrecoverable_one =
                    matches!(found, Value::Unrecoverable(_)) && value.version() == found.version();
                let merged = match is_unrecoverable_one {
                    true => value.clone(),
                    false => found.clone().merged(value.clone()),
                };
                let ownership = self.ownership_on_create((found, history), self.create_epoch(*op));
                let value = merged.differs_from(found).then_some(merged);
                Evaluation { value, ownership, ..Evaluation::default() }
            }
            RoundTask::Salvage(op, salvaged) => {
                self.evaluate_salvage(time.earliest, *op, salvaged, (found, history))
            }
            RoundTask::ChangeOwnership(op, step) => {
                self.evaluate_ownership_change(*op, step, (found, history))
            }
            RoundTask::Expire
            | RoundTask::Identity
            | RoundTask::PurgeTombstone(_)
            | RoundTask::Repair
            | RoundTask::Rescan => Evaluation::default(),
        }
    }

    /// Applies changes one after the other. No read sees the values in between: that is as if no read came in between.
    fn evaluate_changes(
        &mut self,
        time: TaskTime,
        id: &ObjectId,
        changes: &[(OpId, Change)],
        (found, history): (&Value, &History),
    ) -> Evaluation {
        let TaskTime { now, skew, earliest } = time;
        let mut evaluation = Evaluation::default();
        for (op, change) in changes {
            let create_epoch = self.create_epoch(*op);
            if evaluation.value.is_none()
                && let Some(ownership) =
                    self.ownership_if_not_home(id, (found, history), create_epoch)
            {
                evaluation.results.push((*op, RegisterOutcome::NotHome(Box::new(ownership))));
                continue;
            }
            let key = self.pending_ops.get(op).and_then(PendingOp::idempotency_key);
            if let Some(ended) =
                key.and_then(|key| evaluation.replayed_outcome(key, change, history))
            {
                evaluation.results.push((*op, ended));
                continue;
            }
            let value = evaluation.value.as_ref().unwrap_or(found);
            // What a change before this one has written may have waited for longer than it was to live.
            let current = match &evaluation.value {
                Some(written) => written.live(earliest),
                None => found.object(),
            };
            // What nobody has any more can be written anew, and deleted. No condition can be checked against it.
            let is_unrecoverable = matches!(value, Value::Unrecoverable(_));
            if is_unrecoverable && !change.is_unconditional() {
                evaluation.results.push((*op, RegisterOutcome::Unrecoverable));
                continue;
            }
            if let Err(refusal) = change.check(current)
                && !is_unrecoverable
            {
                evaluation.results.push((*op, RegisterOutcome::Refused(refusal)));
                continue;
            }
            if let Change::Move { version: Some(given), .. } = change
                && let Some(ended) = self.move_precheck((now, skew), *given, value)
            {
                evaluation.results.push((*op, ended));
                continue;
            }
            // The next home's versions are above those of the last one, and so is its number.
            let new_ownership = self.ownership_on_create((value, history), create_epoch);
            let least = value
                .latest_version()
                .max(new_ownership.as_ref().map(|ownership| ownership.epoch.0));
            let version = match change {
                Change::Move { version: Some(given), .. } => *given,
                _ => self.counters.next_version(now, least, skew),
            };
            evaluation.ownership = evaluation.ownership.or(new_ownership);
            let (written, created) = match change.clone().apply(id, current, now.secs(), version) {
                WriteDecision::Store { object, created } => {
                    let is_recreated = created && *value != Value::Absent;
                    let object = if is_recreated { object.begun_anew() } else { object };
                    evaluation.value = Some(Value::Live(object));
                    (Some(version), created && !is_unrecoverable)
                }
                WriteDecision::Remove => {
                    evaluation.value = Some(Value::Tombstone(Tombstone { version }));
                    (None, false)
                }
            };
            let record = key.map(|key| IdempotencyRecord { key, version: Some(version), created });
            evaluation.idempotency_records.extend(record);
            evaluation.results.push((*op, RegisterOutcome::Written { version: written, created }));
        }
        evaluation
    }

    /// Says how a fast move ends that changes nothing: a newer one was here before, or its version is from the future (rule 23).
    fn move_precheck(
        &mut self,
        (now, skew): (UnixMs, Skew),
        given: Version,
        value: &Value,
    ) -> Option<RegisterOutcome> {
        if self.is_future_version(now, skew, Some(given), value.latest_version()) {
            self.counts.future_versions += 1;
            return Some(RegisterOutcome::FutureVersion { here: value.latest_version() });
        }
        let held = value.object().and_then(|object| object.position.as_ref());
        let is_late = held.is_some_and(|held| held.version >= given);
        is_late.then_some(RegisterOutcome::Written { version: Some(given), created: false })
    }

    /// Takes in what an earlier group had, if its value is newer than what is here. Where both have changed the object, that is
    /// said first; once it is noted, the line of the winner remembers both.
    fn evaluate_salvage(
        &self,
        now: UnixMs,
        op: OpId,
        salvaged: &SalvagedValue,
        (found, history): (&Value, &History),
    ) -> Evaluation {
        let mut here = history.version_vector().clone();
        if let Some(version) = found.version() {
            here.observe(&self.owner.group, version);
        }
        let adopted = history.ownership().and_then(|ownership| ownership.adopted.as_ref());
        let value = match salvaged.reconcile(found, &here, adopted, now) {
            SalvageOutcome::Concurrent => {
                return Evaluation::no_change(op, RegisterOutcome::Concurrent(found.clone()));
            }
            SalvageOutcome::Merged(value) => Some(value),
            SalvageOutcome::Unchanged => None,
        };
        let ownership = self.ownership_on_create((found, history), self.create_epoch(op));
        let version_vector = salvaged.version_vector.clone();
        Evaluation { value, version_vector, ownership, ..Evaluation::default() }
    }

    /// Returns what is left of an object that has expired by a clock: a tombstone. It has the object's own version: a write that is
    /// newer than the object and still on its way (rule 12) wins over it, the object itself does not.
    pub(super) fn expiry_tombstone(
        &mut self,
        step: StepContext<'_>,
        found: &Value,
        clock: UnixMs,
    ) -> Option<Value> {
        let object = found.object().filter(|object| object.is_expired(clock))?;
        let version = if self.options.faults().expire_as_newest {
            self.counters.next_version(step.now.wall, Some(object.version), step.now.skew)
        } else {
            object.version
        };
        Some(Value::Tombstone(Tombstone { version }))
    }

    /// Tells whether a task to remove a tombstone has found another value, or one that has to stay.
    pub(super) fn is_purge_skipped(
        &self,
        task: &RoundTask,
        (found, history): (&Value, &History),
    ) -> bool {
        let RoundTask::PurgeTombstone(version) = task else { return false };
        let is_it = match found {
            Value::Tombstone(tombstone) => tombstone.version == *version,
            Value::Absent => *version == Version::default(),
            Value::Live(_) | Value::Unrecoverable(_) | Value::Damaged(_) => false,
        };
        !is_it || !self.may_purge(history)
    }
}
