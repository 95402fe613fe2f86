//! The CASPaxos change function: applies a task to the value that phase 1 found.

pub(super) mod merge;
pub mod moves;
pub(super) mod ownership;
pub(super) mod salvage;
pub(super) mod tracking;
pub(super) mod transaction_step;

use self::{
    moves::MoveTarget,
    tracking::{ChangeTimes, TrackingUpdate},
};
use super::{
    GroupVersionVector, IdempotencyRecord, Lineage, OpId, Ownership, RecordedEffect,
    RegisterOutcome, Registers, ShardStats, StepContext, Tombstone, Value, WriteLog,
    options::PlantedBugs,
    ownership_rules::OwnershipRules,
    proposer::{
        counters::ReservedCounters,
        operations::{PendingOp, PendingOps},
        round::{Outcomes, RoundTask},
    },
    reconfiguration::Reconfiguration,
    state::intent::Intent,
};
use crate::{
    history::Segment,
    model::{
        GroupName, HomeEpoch,
        change::{Change, WriteDecision, WriteRefusal, Written},
        hlc::{self, ClockStatus, Skew},
        object::{ObjectId, Version},
        time::UnixMs,
        trace::{IdempotencyKey, Resend},
    },
    state_machine::Now,
    trigger::Tracking,
};

/// The clocks used to evaluate a task.
#[derive(Debug, Clone, Copy)]
pub(super) struct TaskTime {
    /// The clock for new versions.
    pub now: UnixMs,
    pub skew: Skew,
    /// The clock for expiry: the earliest among the replicas that promised (rule 21).
    pub earliest: UnixMs,
}

impl TaskTime {
    /// Uses only this node's clock.
    pub fn local(step: StepContext<'_>) -> Self {
        Self { now: step.now.wall, skew: step.now.skew, earliest: step.now.wall }
    }
}

/// The result of applying a task.
#[derive(Debug, Clone, Default)]
pub(super) struct Evaluation {
    /// The new value; `None` = unchanged.
    pub value: Option<Value>,
    /// The outcome of each operation, once the value is decided.
    pub results: Outcomes,
    /// Records for the operations that have an idempotency key.
    pub idempotency_records: Vec<IdempotencyRecord>,
    /// Version vector entries to merge into the lineage record.
    pub version_vector: GroupVersionVector,
    /// The new ownership, if it changes.
    pub ownership: Option<Ownership>,
    /// The new intent, if it changes.
    pub intent: Option<Option<Intent>>,
    /// The new tracking, if it changes.
    pub tracking: Option<Tracking>,
    /// The new write log, if it may have changed.
    pub writes: Option<WriteLog>,
}

impl Evaluation {
    /// Returns an evaluation that only completes `op`.
    pub fn no_change(op: OpId, ended: RegisterOutcome) -> Self {
        Self { results: [(op, ended)].into(), ..Self::default() }
    }

    /// Records this evaluation in the lineage record of the new value.
    pub fn record_in(self, lineage: &mut Lineage, value: &Value) {
        lineage.add_idempotency_records(self.idempotency_records);
        lineage.merge_version_vector(&self.version_vector);
        lineage.record_change(value, self.ownership);
        if let Some(intent) = self.intent {
            lineage.set_intent(intent);
        }
        if let Some(tracking) = self.tracking {
            lineage.set_tracking(tracking);
        }
        if let Some(writes) = self.writes {
            lineage.set_writes(writes);
        }
    }

    /// Returns the write log after the changes so far.
    pub fn writes_mut(&mut self, lineage: &Lineage) -> &mut WriteLog {
        self.writes.get_or_insert_with(|| lineage.writes().clone())
    }

    /// Returns the outcome of a change whose idempotency key was seen before: the original outcome,
    /// or a refusal if the request differs.
    fn replayed_outcome(
        &self,
        key: IdempotencyKey,
        change: &Change,
        lineage: &Lineage,
    ) -> Option<RegisterOutcome> {
        let here = self
            .idempotency_records
            .iter()
            .find(|record| record.key.id_hash() == key.id_hash())
            .copied();
        let IdempotencyRecord { key: known, version, effect } =
            here.or_else(|| lineage.find(key))?;
        if known != key.digest {
            let first = version.map(hlc::to_wall).unwrap_or_default();
            return Some(RegisterOutcome::Refused(WriteRefusal::IdempotencyKeyReused { first }));
        }
        let outcome = effect.outcome(version.filter(|_| !change.is_delete()));
        Some(match (change, outcome) {
            (
                Change::Moves(moves),
                RegisterOutcome::Written { version: Some(version), created },
            ) => RegisterOutcome::Moved(moves.replayed(Written::Stored { version, created })),
            (_, outcome) => outcome,
        })
    }
}

/// Returns whether a tombstone whose latest idempotency record has this time must stay (rule 6).
pub(crate) fn awaits_resends(last_recorded_at: Option<UnixMs>, now: Now) -> bool {
    last_recorded_at.is_some_and(|at| {
        now.clock == ClockStatus::Unchecked || Resend::is_expected(at, now.wall, now.skew)
    })
}

/// The parts of a shard that a task reads or changes, besides its register.
pub(super) struct ChangeFunction<'a> {
    group: &'a GroupName,
    rules: OwnershipRules<'a>,
    reconfiguration: &'a Reconfiguration,
    operations: &'a PendingOps,
    counters: &'a mut ReservedCounters,
    counts: &'a mut ShardStats,
    faults: PlantedBugs,
}

impl Registers {
    pub(super) fn change_function(&mut self) -> ChangeFunction<'_> {
        ChangeFunction {
            group: &self.owner.group,
            rules: self.acceptor.rules(),
            reconfiguration: &self.reconfiguration,
            operations: &self.operations,
            counters: &mut self.counters,
            counts: &mut self.counts,
            faults: self.options.planted_bugs(),
        }
    }

    /// Returns the tombstone for an object that has expired by `clock`. It has the object's own
    /// version, so a newer fast write in flight (rule 12) wins over it, but the object itself does
    /// not. A locked object does not expire: see [`may_expire`](OwnershipRules::may_expire).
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
}

impl ChangeFunction<'_> {
    /// Applies a task. The caller has already replaced an expired object with its
    /// [`expiry_tombstone`](Registers::expiry_tombstone).
    pub(super) fn evaluate(
        &mut self,
        (step, time): (StepContext<'_>, TaskTime),
        id: &ObjectId,
        task: &RoundTask,
        (found, lineage): (&Value, &Lineage),
    ) -> Evaluation {
        let mut update = TrackingUpdate::new((step, time), id, (found, lineage));
        let mut evaluation = self.apply_task((time, &mut update), id, task, (found, lineage));
        if let (RoundTask::Step(..) | RoundTask::Salvage(..), Some(mut value)) =
            (task, evaluation.value.clone())
        {
            evaluation.writes_mut(lineage).record(found, &mut value);
            evaluation.value = Some(value);
        }
        match (task, &evaluation.value) {
            (RoundTask::Changes(_), _) if !self.faults.get().triggers.coalesces_visits => {}
            (RoundTask::ChangeOwnership(..) | RoundTask::Salvage(..), _) | (_, None) => {}
            (_, Some(value)) => {
                update.observe(found, value, ChangeTimes::default());
                update.record_change(found, value);
            }
        }
        let is_ahead = |it: &IdempotencyRecord| it.effect == RecordedEffect::ReportedAhead;
        let is_created =
            found.object().is_none() && evaluation.value.as_ref().and_then(Value::object).is_some();
        if is_created && lineage.idempotency_records().iter().any(is_ahead) {
            // The new object may have another device (trigger rule 8).
            evaluation
                .idempotency_records
                .insert(0, IdempotencyRecord::of_report_ahead(Version::default()));
        }
        let records = &mut evaluation.idempotency_records;
        if matches!(task, RoundTask::Step(..))
            && found.object().is_none_or(|object| object.expires_at.is_some())
            && !records.is_empty()
            && records.iter().all(|it| it.time().is_none())
        {
            // The transaction stores no value, so its records may end on a tombstone with an old version.
            records.push(IdempotencyRecord::of_time(time.now));
        }
        self.mark_if_forced(&mut evaluation, id, task, (found, lineage));
        self.counts.dropped_events += update.dropped;
        self.counts.dropped_samples += update.dropped_samples;
        evaluation.tracking = Some(update.tracking).filter(|it| it != lineage.tracking());
        evaluation.writes.take_if(|writes| writes == lineage.writes());
        evaluation
    }

    fn create_epoch(&self, op: OpId) -> Option<HomeEpoch> {
        self.rules.create_epoch(self.operations.get(op))
    }

    /// Returns the version that a round's write must exceed.
    fn last_write(&self, value: &Value, writes: &WriteLog) -> Option<Version> {
        value.clock_version().max(value.object().and_then(|it| writes.clock_rank(it)))
    }

    /// Marks the value that a forced change takes over, or else the first one written afterwards (rule 28).
    fn mark_if_forced(
        &self,
        evaluation: &mut Evaluation,
        id: &ObjectId,
        task: &RoundTask,
        (found, lineage): (&Value, &Lineage),
    ) {
        let group = self.group;
        if !self.reconfiguration.has_forced(id) || lineage.version_vector().is_forced(group) {
            return;
        }
        if matches!((task, found), (RoundTask::Rescan, Value::Live(_) | Value::Tombstone(_))) {
            evaluation.value = Some(found.clone());
        }
        if let Some(version) = evaluation.value.as_ref().and_then(Value::version) {
            evaluation.version_vector.mark_forced(group, version);
        }
    }

    fn apply_task(
        &mut self,
        (time, update): (TaskTime, &mut TrackingUpdate<'_>),
        id: &ObjectId,
        task: &RoundTask,
        (found, lineage): (&Value, &Lineage),
    ) -> Evaluation {
        // Reads can keep a round running after its operation was reported as not done.
        if let RoundTask::Merge(op, ..)
        | RoundTask::Salvage(op, _)
        | RoundTask::Step(op, _)
        | RoundTask::ChangeOwnership(op, _) = task
            && self.operations.get(*op).is_none()
        {
            return Evaluation::default();
        }
        if let RoundTask::Merge(op, ..)
        | RoundTask::Salvage(op, _)
        | RoundTask::Step(op, _)
        | RoundTask::Trigger(op, _) = task
            && let Some(ownership) =
                self.rules.ownership_if_not_home(id, (found, lineage), self.create_epoch(*op))
        {
            return Evaluation::no_change(*op, RegisterOutcome::NotHome(Box::new(ownership)));
        }
        match task {
            RoundTask::Changes(changes) => {
                self.evaluate_changes((time, update), id, changes, (found, lineage))
            }
            RoundTask::Trigger(op, step) => update.step(*op, step, (found, lineage)),
            RoundTask::Step(op, step) => {
                self.evaluate_step(time, (*op, id), step, (found, lineage))
            }
            RoundTask::Merge(op, ..) | RoundTask::Salvage(op, _)
                if self.blocking_intent(lineage).is_some() =>
            {
                Evaluation::no_change(*op, RegisterOutcome::Blocked)
            }
            RoundTask::Merge(op, value, replaced) => {
                // The unrecoverable value itself may still be in an outbox.
                let is_unrecoverable_one =
                    matches!(found, Value::Unrecoverable(_)) && value.version() == found.version();
                let mut writes = lineage.writes().clone();
                let merged = match value.clone() {
                    value if is_unrecoverable_one => value,
                    value => writes.merge(found, value, *replaced),
                };
                let ownership =
                    self.rules.ownership_on_create((found, lineage), self.create_epoch(*op));
                let value =
                    (merged.differs_from(found) || writes != *lineage.writes()).then_some(merged);
                Evaluation { value, ownership, writes: Some(writes), ..Evaluation::default() }
            }
            RoundTask::Salvage(op, salvaged) => {
                self.evaluate_salvage(time, update, *op, salvaged, (found, lineage))
            }
            RoundTask::ChangeOwnership(op, step) => {
                self.evaluate_ownership_change((*op, update), step, (found, lineage))
            }
            RoundTask::Expire
            | RoundTask::Identity
            | RoundTask::PurgeTombstone(_)
            | RoundTask::Repair { .. }
            | RoundTask::Rescan => Evaluation::default(),
        }
    }

    /// Applies a batch of changes in order. No read observes the intermediate values, as if none
    /// had arrived between them.
    fn evaluate_changes(
        &mut self,
        (time, update): (TaskTime, &mut TrackingUpdate<'_>),
        id: &ObjectId,
        changes: &[(OpId, Change)],
        (found, lineage): (&Value, &Lineage),
    ) -> Evaluation {
        let TaskTime { now, skew, earliest } = time;
        let mut evaluation = Evaluation::default();
        for (op, change) in changes {
            let create_epoch = self.create_epoch(*op);
            if evaluation.value.is_none()
                && let Some(ownership) =
                    self.rules.ownership_if_not_home(id, (found, lineage), create_epoch)
            {
                evaluation.results.push((*op, RegisterOutcome::NotHome(Box::new(ownership))));
                continue;
            }
            let key = self.operations.get(*op).and_then(PendingOp::idempotency_key);
            if let Some(ended) =
                key.and_then(|key| evaluation.replayed_outcome(key, change, lineage))
            {
                evaluation.results.push((*op, ended));
                continue;
            }
            let intent = self.blocking_intent(lineage);
            let blocked = intent.and_then(|it| update.meet_intent(change, found, it));
            if let Some(ended) = blocked.or_else(|| update.decline_if_full(change)) {
                evaluation.results.push((*op, ended));
                continue;
            }
            let value = evaluation.value.as_ref().unwrap_or(found);
            // An earlier change in this batch may have been queued for longer than its ttl.
            let current = match &evaluation.value {
                Some(moved) if intent.is_some() => moved.object(),
                Some(written) => written.live(earliest),
                None => found.object(),
            };
            // An unrecoverable value can be overwritten or deleted, but no condition can be checked
            // against it.
            let is_unrecoverable = matches!(value, Value::Unrecoverable(_));
            if is_unrecoverable && change.reads_value() {
                evaluation.results.push((*op, RegisterOutcome::Unrecoverable));
                continue;
            }
            if let Change::Moves(moves) = change {
                let (value, exists) = (value.clone(), current.is_some());
                let target = MoveTarget {
                    op: *op,
                    id,
                    key,
                    value,
                    exists,
                    lineage,
                    speed: moves.speed.as_deref(),
                    last_delete: moves.last_delete,
                };
                let ended = self.evaluate_moves(time, update, target, moves, &mut evaluation);
                evaluation.results.push((*op, ended));
                continue;
            }
            if let Err(refusal) = change.check_fully(current)
                && !is_unrecoverable
            {
                evaluation.results.push((*op, RegisterOutcome::Refused(refusal)));
                continue;
            }
            let resolved = match change {
                Change::MergeSegment(merge) => {
                    let stored =
                        current.filter(|_| !self.faults.get().triggers.merge_ignores_segment);
                    Segment::resolve_merge(id, stored, merge).map(|write| (write, None))
                }
                _ => change.resolve(current),
            };
            let (resolved, number) = match resolved {
                Ok(resolved) => resolved,
                Err(refusal) => {
                    evaluation.results.push((*op, RegisterOutcome::Refused(refusal)));
                    continue;
                }
            };
            if key.is_some_and(|key| {
                lineage.may_have_evicted(key, RecordedEffect::new(false, number), now, skew)
            }) {
                evaluation.results.push((*op, RegisterOutcome::Refused(WriteRefusal::LateResend)));
                continue;
            }
            // A new home's versions must be above those of the previous home, and above its own
            // home epoch.
            let new_ownership = self.rules.ownership_on_create((value, lineage), create_epoch);
            let writes = evaluation.writes.get_or_insert_with(|| lineage.writes().clone());
            let least = self
                .last_write(value, writes)
                .max(new_ownership.as_ref().map(|ownership| ownership.epoch.0));
            let version = self.counters.next_version(now, least, skew);
            evaluation.ownership = evaluation.ownership.or(new_ownership);
            let (mut next, written, created) =
                match resolved.apply(id, current, now.secs(), version) {
                    WriteDecision::Store { object, created } => {
                        let is_recreated = created && *value != Value::Absent;
                        let object = if is_recreated { object.begun_anew() } else { object };
                        (Value::Live(object), Some(version), created && !is_unrecoverable)
                    }
                    WriteDecision::Remove => (Value::Tombstone(Tombstone { version }), None, false),
                };
            writes.record(value, &mut next);
            match change {
                Change::Restore(restored) => update.restore(&restored.tracking, &next),
                _ => {
                    self.observe_change(update, value, &next, ChangeTimes::default());
                    update.record_change(value, &next);
                }
            }
            evaluation.value = Some(next);
            let effect = self.recorded_effect(key, created, number);
            let record = key.map(|key| IdempotencyRecord {
                key: key.digest,
                version: Some(version),
                effect,
            });
            evaluation.idempotency_records.extend(record);
            evaluation.results.push((*op, effect.outcome(written)));
        }
        evaluation
    }

    /// Adds the events of one change in a batch.
    fn observe_change(
        &self,
        update: &mut TrackingUpdate<'_>,
        before: &Value,
        after: &Value,
        times: ChangeTimes,
    ) {
        let faults = self.faults.get().triggers;
        if !faults.events_apart && !faults.coalesces_visits {
            update.observe(before, after, times);
        }
    }

    fn recorded_effect(
        &self,
        key: Option<IdempotencyKey>,
        created: bool,
        number: Option<i64>,
    ) -> RecordedEffect {
        let is_resent = key.is_some_and(|key| key.resend.is_some());
        match is_resent {
            true => RecordedEffect::Resent { created, number },
            false => RecordedEffect::new(created, number),
        }
    }
}
