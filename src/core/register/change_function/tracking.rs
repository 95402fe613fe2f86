//! The part of the change function that writes a subject's events and samples with its change (trigger rule 1,
//! history rule 1).

use super::{Evaluation, TaskTime};
use crate::{
    history::{HistorySpec, Pending, SampleFields, StoredSample},
    model::{
        change::Change,
        hlc,
        moves::Move,
        object::{Object, ObjectId, Version},
        position::Spot,
        time::UnixMs,
    },
    register::{
        Contents, Lineage, OpId, RegisterOp, RegisterOutcome, StepContext, Value,
        state::intent::{Intent, LockedObject},
    },
    trigger::{
        Advance, Arrival, Catalog, CatalogWait, Cause, Observation, OwnReport, Tracking,
        TriggerStep, Union,
    },
};

/// The times that date the events of a change in place of its versions.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::register) struct ChangeTimes {
    /// That of the position. It is before its version if the report is older than the object.
    pub position: Option<Version>,
    /// That of a device's alarm.
    pub value: Option<UnixMs>,
    /// That of the report, by which an alert's hours are judged.
    pub report: Option<UnixMs>,
    /// Whether the change only clears or raises an alarm. The other fields are then not those of the report's time.
    pub is_only_alarm: bool,
}

/// A subject's tracking while a task is applied.
pub(in crate::register) struct TrackingUpdate<'a> {
    catalog: Option<&'a Catalog>,
    id: &'a ObjectId,
    pub tracking: Tracking,
    now: UnixMs,
    entropy: u64,
    pub dropped: u64,
    pub dropped_samples: u64,
}

impl<'a> TrackingUpdate<'a> {
    /// Starts from the value that a round has found. If that replaces an expired object, its visits end.
    pub fn new(
        (step, time): (StepContext<'a>, TaskTime),
        id: &'a ObjectId,
        (found, lineage): (&Value, &Lineage),
    ) -> Self {
        let (catalog, tracking) = (step.env.catalog(), lineage.tracking().clone());
        let (now, entropy) = (time.earliest, step.now.entropy);
        let mut update =
            Self { catalog, id, tracking, now, entropy, dropped: 0, dropped_samples: 0 };
        if let Some(union) = catalog.and_then(|it| it.take_over(id, &update.tracking)) {
            update.take(union, found);
        }
        if matches!(found, Value::Tombstone(_)) && update.tracking.has_subject_state() {
            update.apply(found, (Cause::Expired, now), Catalog::advance);
        }
        update
    }

    /// Adds the logs of another register (trigger rule 15). Returns `false` if the pending list has no room.
    pub fn unite(&mut self, brought: &Tracking, arrival: Arrival<'_>, value: &Value) -> bool {
        self.tracking.united(brought, arrival).map(|union| self.take(union, value)).is_some()
    }

    fn seen<'b>(&self, object: Option<&'b Object>, cause: Cause) -> Observation<'b>
    where
        'a: 'b,
    {
        Observation::at(self.id, object, cause, self.now, self.entropy)
    }

    fn take(&mut self, union: Union, value: &Value) {
        let (tracking, dropped) = union.announced(&self.seen(value.object(), Cause::Merged));
        self.tracking = tracking;
        self.dropped += dropped;
    }

    /// Returns the history rule of which the object is a segment, if this node knows it.
    pub fn spec_of_segment(&self) -> Option<&HistorySpec> {
        let (subject, _) = self
            .catalog?
            .histories()
            .iter()
            .find_map(|rule| rule.spec.history.as_ref()?.parse_segment_id(self.id))?;
        self.catalog?.history_of(&subject)?.spec.history.as_ref()
    }

    /// Adds the events of a change.
    pub fn observe(&mut self, before: &Value, after: &Value, times: ChangeTimes) {
        if self.catalog.is_none() {
            return;
        }
        let (cause, version) = match (after.position_version(), after.object()) {
            (_, None) if before.object().is_some() => (Cause::Deleted, after.version()),
            (moved @ Some(_), _) if moved != before.position_version() => {
                (Cause::Moved, times.position.or(moved))
            }
            (_, Some(_)) if after.version() != before.version() => (Cause::Filter, after.version()),
            _ => return,
        };
        let time = times.value.filter(|_| cause == Cause::Filter).or(version.map(hlc::to_wall));
        let time = time.unwrap_or(self.now);
        let reported_at = times.report.or(Some(time));
        let is_only_alarm = times.is_only_alarm;
        let seen =
            Observation { time, reported_at, is_only_alarm, ..self.seen(after.object(), cause) };
        self.apply_seen(after, seen, Catalog::advance);
    }

    /// Adds the events of the kind `report` (trigger rule 23).
    pub fn add_report(&mut self, report: OwnReport<'_>, time: UnixMs) {
        if let Some(catalog) = self.catalog.filter(|it| !it.feeds().is_empty()) {
            let seen = Observation { time, ..self.seen(None, Cause::Reported) };
            self.dropped += catalog.add_report(&mut self.tracking, report, &seen);
        }
    }

    /// Adds the position of a move to the pending list. `result` returns the value that the move has left, unless it is late.
    pub fn record_move<'b>(
        &mut self,
        moved: &'b Move,
        time: UnixMs,
        result: impl FnOnce() -> Option<&'b [u8]>,
    ) {
        let Some(spot) = moved.spot() else { return };
        self.record(spot, time, |spec| {
            // A device's state stays until it is reported again (history rule 18).
            let attributes = moved.attributes_field().filter(|_| spec.has_texts);
            let json = attributes.and_then(|_| result()).or(moved.patch())?;
            Some(SampleFields::of_report(json, &spec.fields, attributes))
        });
    }

    /// Adds a position to the pending list, if a history rule covers the object.
    fn record(
        &mut self,
        spot: &Spot,
        time: UnixMs,
        fields: impl FnOnce(&HistorySpec) -> Option<SampleFields>,
    ) {
        let Some(rule) = self.catalog.and_then(|catalog| catalog.history_of(self.id)) else {
            return;
        };
        let Some(spec) = &rule.spec.history else { return };
        let fields = fields(spec).unwrap_or_default();
        let mut sample = StoredSample { time, spot: spot.clone(), fields, generation: 0 };
        sample.limit_texts(spec);
        let is_recorded = self.tracking.record(rule, self.id, sample, self.now);
        self.dropped_samples += u64::from(!is_recorded);
    }

    /// Records the position that a change other than moves has set. Returns it with its time.
    pub fn record_position<'b>(
        &mut self,
        before: &Value,
        after: &'b Value,
    ) -> Option<(&'b Spot, UnixMs)> {
        let version =
            after.position_version().filter(|it| Some(*it) != before.position_version())?;
        let spot = after.object()?.spot()?;
        self.record(spot, hlc::to_wall(version), |_| None);
        Some((spot, hlc::to_wall(version)))
    }

    /// Like [`record_position`](Self::record_position), for a change that is a new report.
    pub fn record_change(&mut self, before: &Value, after: &Value) {
        if let Some((spot, time)) = self.record_position(before, after) {
            let written = after.object().filter(|_| after.version() != before.version());
            let fields = written.map(|object| &*object.value);
            self.add_report(OwnReport { spot: Some(spot), recorded_at: None, fields }, time);
        }
    }

    /// Returns the outcome of a change whose position the pending list has no room for (history rule 4).
    pub fn decline_if_full(&self, change: &Change) -> Option<RegisterOutcome> {
        let rule = self.catalog?.history_of(self.id)?;
        let is_full = self.tracking.pending(rule.created).is_some_and(Pending::is_full);
        let has_position = match change {
            Change::Moves(moves) => moves.list.iter().any(|moved| moved.spot().is_some()),
            _ => change.spot().is_some(),
        };
        (is_full && has_position).then_some(RegisterOutcome::HistoryFull)
    }

    /// Returns the outcome of a change that cannot pass an intent. Moves pass it if it leaves them their
    /// object, but not unasked if it would change whether a trigger applies (trigger rule 9).
    pub fn meet_intent(
        &self,
        change: &Change,
        found: &Value,
        intent: &Intent,
    ) -> Option<RegisterOutcome> {
        if !change.is_move() || !intent.allows_moves(found) {
            return Some(RegisterOutcome::Blocked);
        }
        let Change::Moves(moves) = change else { return None };
        if moves.has_edit() || moves.creates() && found.object().is_none() {
            return Some(RegisterOutcome::Blocked);
        }
        let next = intent.next.as_ref().filter(|_| moves.passed_lock != Some(intent.lock))?;
        let is_same = self.catalog?.matches_alike(self.id, found.object(), next.object());
        let locked = || LockedObject { value: found.clone(), intent: intent.clone() };
        (!is_same).then(|| RegisterOutcome::Locked(Box::new(locked())))
    }

    /// Takes the logs of a restored subject, and adds the events of what differs from them (trigger rule 12).
    pub fn restore(&mut self, encoded: &[u8], value: &Value) {
        // A delete would have ended the visits.
        let cause = if value.object().is_some() { Cause::Moved } else { Cause::Expired };
        let seen = self.seen(value.object(), cause);
        self.dropped += self.tracking.restore(encoded, &seen);
        self.apply(value, (cause, self.now), Catalog::advance);
    }

    /// Ends or postpones the subject's silences (trigger rule 16).
    pub fn add_heartbeat(&mut self, value: &Value) {
        self.apply(value, (Cause::Moved, self.now), Catalog::add_heartbeat);
    }

    /// Announces that the subject has come without all its events, and evaluates it.
    pub fn add_gap(&mut self, value: &Value, cause: Cause) {
        self.apply(value, (cause, self.now), Catalog::add_gap);
        self.evaluate(value);
    }

    pub fn evaluate(&mut self, value: &Value) {
        let cause = if value.object().is_some() { Cause::Area } else { Cause::Deleted };
        // This node's clock may be behind the one that has dated the position.
        let time = value.position_version().map_or(self.now, hlc::to_wall).max(self.now);
        self.apply(value, (cause, time), Catalog::advance);
    }

    fn apply(
        &mut self,
        value: &Value,
        (cause, time): (Cause, UnixMs),
        update: fn(&Catalog, &Tracking, Observation<'_>) -> Advance,
    ) {
        self.apply_seen(value, Observation { time, ..self.seen(value.object(), cause) }, update);
    }

    fn apply_seen(
        &mut self,
        value: &Value,
        seen: Observation<'_>,
        update: fn(&Catalog, &Tracking, Observation<'_>) -> Advance,
    ) {
        let is_known = matches!(value, Value::Live(_) | Value::Tombstone(_));
        let Some(catalog) = self.catalog.filter(|_| is_known) else { return };
        let Advance { tracking, dropped, .. } = update(catalog, &self.tracking, seen);
        self.dropped += dropped;
        if let Some(tracking) = tracking {
            self.tracking = tracking;
        }
    }

    /// Applies a step. The value is written again only if the tracking changes.
    pub fn step(
        &mut self,
        op: OpId,
        step: &TriggerStep,
        (found, lineage): (&Value, &Lineage),
    ) -> Evaluation {
        // A snapshot has the value and what this step returns (rule 30).
        let Contents {
            idempotency_records: _,
            version_vector: _,
            ownership: _,
            intent,
            tracking: stored,
            writes: _,
        } = lineage.contents();
        let sets_position = |intent: &Intent| {
            intent.next.as_ref().is_some_and(|next| next.position_version() == Some(intent.lock))
        };
        match step {
            TriggerStep::Evaluate => self.evaluate(found),
            // A transaction that was acknowledged has its sample only once its intent is resolved (history rule 3).
            TriggerStep::Read if intent.is_some_and(sets_position) => {
                return Evaluation::no_change(op, RegisterOutcome::Blocked);
            }
            TriggerStep::Read => {}
            TriggerStep::Flushed { rule, keys } => {
                self.tracking.remove_flushed(*rule, keys, self.now)
            }
            TriggerStep::Acknowledge { trigger, keys } => {
                if let Some(rest) = self.tracking.acknowledged(*trigger, keys) {
                    self.tracking = rest;
                }
            }
        }
        let is_changed = self.tracking != *stored && found.is_readable();
        let outcome = RegisterOutcome::Tracked(self.tracking.clone());
        Evaluation {
            value: is_changed.then(|| found.clone()),
            ..Evaluation::no_change(op, outcome)
        }
    }
}

impl RegisterOp {
    /// Returns why the operation must wait for this node's catalog (trigger rule 2).
    pub fn wait(&self, catalog: &Catalog, id: &ObjectId) -> Option<CatalogWait> {
        match self {
            Self::Change(_) | Self::Merge(_) | Self::MergeAfter(..) | Self::Salvage(_) => {
                catalog.wait(id)
            }
            Self::Transaction(step) if step.may_write() => catalog.wait(id),
            Self::Create { operation, .. } | Self::Granted { operation, .. } => {
                operation.wait(catalog, id)
            }
            _ => None,
        }
    }
}

impl From<CatalogWait> for RegisterOutcome {
    fn from(wait: CatalogWait) -> Self {
        match wait {
            CatalogWait::Rules => Self::NotReady,
            wait => Self::Declined { reason: wait.to_string() },
        }
    }
}
