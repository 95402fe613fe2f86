//! The part of the change function that applies moves (trigger rules 8, 10 and 20).

use bytes::Bytes;

use super::{
    ChangeFunction, Evaluation, TaskTime,
    tracking::{ChangeTimes, TrackingUpdate},
};
use crate::{
    model::{
        change::{Applied, Change, Condition, Content, WriteDecision, WriteRefusal, Written},
        edit::{Edit, device::Alarm},
        hlc,
        moves::{AHEAD_MS_MAX, Move, Moves, Placement},
        object::{Object, ObjectId, Version},
        position::ObjectPosition,
        speed::{SpeedCheck, Waypoint},
        time::UnixMs,
        trace::IdempotencyKey,
    },
    register::{
        IdempotencyRecord, Lineage, OpId, RecordedEffect, RegisterOutcome, Value, WriteLog,
        acceptor::requests::is_future_version,
    },
    trigger::OwnReport,
};

/// The register that moves are applied to.
pub(super) struct MoveTarget<'a> {
    pub op: OpId,
    pub id: &'a ObjectId,
    pub key: Option<IdempotencyKey>,
    /// The value after the earlier changes of the round.
    pub value: Value,
    /// Whether that value is an object that has not expired.
    pub exists: bool,
    pub lineage: &'a Lineage,
    pub speed: Option<&'a SpeedCheck>,
    /// See [`Moves::last_delete`].
    pub last_delete: Option<Version>,
}

struct State {
    value: Value,
    times: ChangeTimes,
}

/// The effects of the moves so far. They count only if no move is refused.
#[derive(Default)]
struct Progress {
    /// The result of each move that has changed the object.
    states: Vec<State>,
    results: Vec<Written>,
    written_value: Option<Written>,
    records: Vec<IdempotencyRecord>,
    writes: WriteLog,
    /// Whether a move has found neither its object nor a later delete.
    has_missing: bool,
    /// The time of the last heartbeat that was not late.
    heartbeat: Option<UnixMs>,
}

impl Progress {
    fn push(&mut self, object: Object) {
        let times =
            ChangeTimes { position: self.writes.position_time(&object), ..ChangeTimes::default() };
        self.states.push(State { value: Value::Live(object), times });
    }

    fn value<'a>(states: &'a [State], target: &'a MoveTarget<'_>) -> &'a Value {
        states.last().map_or(&target.value, |state| &state.value)
    }

    /// Returns the object after the moves so far, unless it is absent or has expired.
    fn object<'a>(states: &'a [State], target: &'a MoveTarget<'_>) -> Option<&'a Object> {
        Self::value(states, target).object().filter(|_| target.exists || !states.is_empty())
    }
}

impl ChangeFunction<'_> {
    /// Applies moves to `evaluation`, and returns their outcome. Each move is compared with the fences by
    /// itself, together with its edit.
    pub(super) fn evaluate_moves(
        &mut self,
        time: TaskTime,
        update: &mut TrackingUpdate<'_>,
        target: MoveTarget<'_>,
        moves: &Moves,
        evaluation: &mut Evaluation,
    ) -> RegisterOutcome {
        let here = target.value.latest_version();
        let is_future = |moved: &Move| {
            let tolerance_ms = if moved.accepted.is_some() { 0 } else { AHEAD_MS_MAX };
            let (clock, given) = (time.now.0.saturating_add(tolerance_ms), moved.given_version());
            is_future_version(
                self.faults,
                UnixMs(clock),
                time.skew,
                given.max(moved.accepted),
                here,
            )
        };
        if moves.list.iter().any(is_future) {
            self.counts.future_versions += 1;
            return RegisterOutcome::FutureVersion { here };
        }
        let ownership = self
            .rules
            .ownership_on_create((&target.value, target.lineage), self.create_epoch(target.op));
        // A new home's versions must be above its home epoch.
        let floor = ownership.as_ref().map(|ownership| ownership.epoch.0);
        // A live position from which a move starts must not replace that move later.
        let known = target.speed.and_then(|check| check.known.as_ref());
        let is_stored = |version: &Version| Some(*version) <= target.value.position_version();
        let floor = floor.max(known.map(|known| known.version).filter(|it| !is_stored(it)));
        let mut progress = Progress {
            writes: evaluation.writes_mut(target.lineage).clone(),
            ..Progress::default()
        };
        for moved in &moves.list {
            let earlier_states = progress.states.len();
            let applied = match moved.edit.as_ref().and_then(|edit| edit.alarm()) {
                Some(alarm) => self.apply_alarm(
                    time,
                    &target,
                    floor,
                    (moved, alarm),
                    evaluation,
                    &mut progress,
                ),
                None => self.apply_move(time, &target, floor, moved, evaluation, &mut progress),
            };
            match applied {
                Ok(result) => progress.results.push(result),
                Err(refusal) => return RegisterOutcome::Refused(refusal),
            }
            for state in progress.states.iter_mut().skip(earlier_states) {
                state.times.report = moved.recorded_at();
            }
        }
        let Progress {
            states,
            results,
            written_value,
            mut records,
            writes,
            has_missing,
            heartbeat,
        } = progress;
        records.extend(heartbeat.map(IdempotencyRecord::of_heartbeat));
        let Some(last) = states.last() else {
            if has_missing {
                return RegisterOutcome::Refused(WriteRefusal::Missing);
            }
            record_moves(update, &target.value, moves, &results, &states, time.now);
            evaluation.idempotency_records.extend(records);
            let is_logged = writes != *target.lineage.writes();
            evaluation.writes = Some(writes);
            if update.tracking != *target.lineage.tracking() || is_logged || heartbeat.is_some() {
                let stored = target.lineage.version_vector();
                stored.mark_as_moved(&target.value, &mut evaluation.version_vector);
                evaluation.value = Some(target.value);
            }
            return RegisterOutcome::Moved(Applied { results, value: None });
        };
        if let Some(key) = target.key {
            if target.lineage.may_have_evicted(key, RecordedEffect::Changed, time.now, time.skew) {
                return RegisterOutcome::Refused(WriteRefusal::LateResend);
            }
            let effect = self.recorded_effect(target.key, !target.exists, None);
            // The version dates the record, and the position of a resting device is old.
            let version = match moves.list.iter().all(|moved| moved.heartbeat.is_some()) {
                true => last.value.version(),
                false => Some(last.value.position_version().unwrap_or_default()),
            };
            let record = IdempotencyRecord { key: key.digest, version, effect };
            evaluation.idempotency_records.push(record);
        }
        evaluation.idempotency_records.extend(records);
        evaluation.writes = Some(writes);
        evaluation.ownership = evaluation.ownership.take().or(ownership);
        record_moves(update, &target.value, moves, &results, &states, time.now);
        let mut before = target.value;
        for State { value: after, times } in states {
            self.observe_change(update, &before, &after, times);
            before = after;
        }
        evaluation.value = Some(before);
        RegisterOutcome::Moved(Applied { results, value: written_value })
    }

    /// Applies a report so that the value begins to have its alarm, whatever the value has had and however late the report is.
    fn apply_alarm(
        &mut self,
        time: TaskTime,
        target: &MoveTarget<'_>,
        floor: Option<Version>,
        (moved, alarm): (&Move, Alarm<'_>),
        evaluation: &Evaluation,
        progress: &mut Progress,
    ) -> Result<Written, WriteRefusal> {
        let earlier_states = progress.states.len();
        let current = Progress::object(&progress.states, target);
        if let Some(clearing) = current.and_then(|object| alarm.clearing(&object.value)) {
            self.edit_alarm(time, target, floor, &clearing, progress)?;
        }
        let result = self.apply_move(time, target, floor, moved, evaluation, progress)?;
        if result.is_late() && Progress::object(&progress.states, target).is_some() {
            self.edit_alarm(time, target, floor, &alarm.raising(), progress)?;
        }
        for state in progress.states.iter_mut().skip(earlier_states) {
            state.times.value = moved.recorded_at().map(|at| at.min(time.now));
        }
        Ok(result)
    }

    fn edit_alarm(
        &mut self,
        time: TaskTime,
        target: &MoveTarget<'_>,
        floor: Option<Version>,
        edit: &Edit,
        progress: &mut Progress,
    ) -> Result<(), WriteRefusal> {
        self.edit_value(time, target, floor, Some(edit), progress)?;
        progress.states.last_mut().into_iter().for_each(|state| state.times.is_only_alarm = true);
        Ok(())
    }

    fn apply_move(
        &mut self,
        time: TaskTime,
        target: &MoveTarget<'_>,
        floor: Option<Version>,
        moved: &Move,
        evaluation: &Evaluation,
        progress: &mut Progress,
    ) -> Result<Written, WriteRefusal> {
        let value = Progress::value(&progress.states, target);
        let current = Progress::object(&progress.states, target);
        if current.is_none() {
            let is_deleted_later = moved.accepted.is_some_and(|it| value.version() > Some(it));
            if is_deleted_later || !moved.creates {
                progress.has_missing |= !is_deleted_later;
                return Ok(Written::Late(value.version().unwrap_or_default()));
            }
        }
        if moved.heartbeat.is_some() {
            return self.apply_heartbeat(time, target, floor, moved, evaluation, progress);
        }
        let held = current.and_then(|object| object.position.as_ref()).map(|it| it.version);
        if let Some((object, accepted)) = current.zip(moved.accepted)
            && is_ordered_by_rank(&progress.writes, object, moved, accepted)
        {
            let object = object.clone();
            return Ok(self.merge_by_rank(object, moved, accepted, progress));
        }
        let records = || {
            let earlier = target.lineage.idempotency_records().iter();
            earlier.chain(&evaluation.idempotency_records).chain(&progress.records)
        };
        let reached_at_ns = target
            .speed
            .map(|check| check_speed(check, current, moved, records(), time.now))
            .transpose()?;
        let is_known = |version| records().any(|it| *it == IdempotencyRecord::of_report(version));
        // Only reports with a time are compared with that of a device whose clock is ahead.
        let ahead = moved.recorded_at().and_then(|_| {
            let of_former_object =
                if target.exists { 0 } else { target.lineage.idempotency_records().len() };
            let own = records().skip(of_former_object);
            own.filter(|it| it.effect == RecordedEffect::ReportedAhead).last()?.version
        });
        // An object that was created again has an empty position, with which no report is compared.
        let placed = current.filter(|object| {
            !(moved.recorded_at().is_some() && progress.writes.is_unplaced(object))
        });
        let position_time = placed.and_then(|object| progress.writes.position_time(object));
        let compared = position_time.map(|held| held.max(ahead.unwrap_or_default()));
        let shown = |version| held.filter(|_| compared != held).unwrap_or(version);
        let (mut placement, mut added) = (moved.place(compared, is_known), Vec::new());
        match placement {
            Some(Placement::Late(newer)) => {
                self.counts.late_moves += 1;
                // It still keeps an earlier delete from ending the object.
                if let Some((object, accepted)) =
                    current.zip(moved.accepted).filter(|_| moved.creates)
                {
                    progress.writes.record_late_upsert(object, accepted);
                }
                return Ok(Written::Late(shown(newer)));
            }
            Some(Placement::Repeat(version)) if moved.edit.is_none() => {
                return Ok(Written::Stored { version: shown(version), created: false });
            }
            Some(Placement::Repeat(version)) => placement = Some(Placement::Repeat(shown(version))),
            Some(Placement::Tie(version)) => {
                let ties = compared.filter(|it| !is_known(*it)).into_iter().chain([version]);
                added.extend(ties.map(IdempotencyRecord::of_report));
            }
            _ => {}
        }
        // A version in the future would make the object ignore other writers until then.
        if let Some(Placement::Newer(version) | Placement::Tie(version)) = placement
            && moved.accepted.is_none()
            && hlc::to_wall(version) > time.skew.after(time.now, 1)
        {
            added.push(IdempotencyRecord::of_report_ahead(version));
            placement = None;
        }

        let created = current.is_none();
        let writes_value = created || moved.edit.is_some();
        // The empty value must lose against every write that follows the acknowledged move.
        let issued = match moved.accepted.filter(|_| created) {
            Some(accepted) => accepted,
            None if writes_value || placement.is_none() => {
                let last = self.last_write(value, &progress.writes);
                self.counters.next_version(time.now, last.max(floor), time.skew)
            }
            None => Version::default(),
        };
        let mut object = match current.filter(|_| !writes_value) {
            Some(object) => object.clone(),
            None => edited(target.id, current, moved.edit.as_deref(), time, issued)?,
        };
        let version = match placement {
            None => issued,
            Some(
                Placement::Newer(it)
                | Placement::Tie(it)
                | Placement::Repeat(it)
                | Placement::Late(it),
            ) => it,
        };
        let writes = &mut progress.writes;
        if writes_value {
            // Only the value is new so far.
            writes.record_value(value, issued);
        }
        if created && moved.patch_bytes().is_none() {
            writes.record_empty_value(issued, value.version().max(target.last_delete));
        }
        let mut version = version;
        if !matches!(placement, Some(Placement::Repeat(_))) {
            let now = Version { time: hlc::from_wall(time.now), node: 0 }.max(issued);
            let acknowledged = moved
                .accepted
                .unwrap_or(now.max(self.last_write(value, writes).unwrap_or_default()));
            writes.place(&mut object, moved.spot().cloned(), version, acknowledged.min(version));
            if moved.creates {
                writes.record_upsert(&mut object, acknowledged);
            }
            version = object.position.as_ref().map_or(version, |position| position.version);
        }
        if writes_value {
            progress.written_value = Some(Written::Stored { version: issued, created });
        }
        progress.records.extend(added);
        progress
            .records
            .extend(reached_at_ns.map(|at_ns| IdempotencyRecord::of_limited_move(version, at_ns)));
        progress.push(object);
        Ok(Written::Stored { version, created })
    }

    /// Applies a heartbeat's edit, unless a later report is known (trigger rule 16). Its result has the version of the position.
    fn apply_heartbeat(
        &mut self,
        time: TaskTime,
        target: &MoveTarget<'_>,
        floor: Option<Version>,
        moved: &Move,
        evaluation: &Evaluation,
        progress: &mut Progress,
    ) -> Result<Written, WriteRefusal> {
        let current = Progress::object(&progress.states, target);
        let created = current.is_none();
        let position = current.and_then(|object| object.position.as_ref());
        let version = position.map(|it| it.version).unwrap_or_default();
        let last_report = current.and_then(|object| {
            let records =
                target.lineage.idempotency_records().iter().chain(&evaluation.idempotency_records);
            let recorded = records.filter_map(IdempotencyRecord::heartbeat_time).next_back();
            let placed = object.spot().and(progress.writes.position_time(object));
            progress.heartbeat.or(recorded).max(placed.map(hlc::to_wall))
        });
        if moved.recorded_at().is_some_and(|at| Some(at) < last_report) {
            self.counts.late_moves += 1;
            return Ok(Written::Late(version));
        }
        // A time in the future would make other heartbeats late until then.
        progress.heartbeat = Some(moved.recorded_at().unwrap_or(time.now).min(time.now));
        if created || moved.edit.is_some() {
            self.edit_value(time, target, floor, moved.edit.as_deref(), progress)?;
        }
        Ok(Written::Stored { version, created })
    }

    /// Edits or creates the value, and leaves the position alone.
    fn edit_value(
        &mut self,
        time: TaskTime,
        target: &MoveTarget<'_>,
        floor: Option<Version>,
        edit: Option<&Edit>,
        progress: &mut Progress,
    ) -> Result<(), WriteRefusal> {
        let value = Progress::value(&progress.states, target);
        let current = Progress::object(&progress.states, target);
        let created = current.is_none();
        let last = self.last_write(value, &progress.writes);
        let issued = self.counters.next_version(time.now, last.max(floor), time.skew);
        let object = edited(target.id, current, edit, time, issued)?;
        let is_recreated = created && *value != Value::Absent;
        let mut next = Value::Live(if is_recreated { object.begun_anew() } else { object });
        progress.writes.record(value, &mut next);
        progress.written_value = Some(Written::Stored { version: issued, created });
        progress.states.push(State { value: next, times: ChangeTimes::default() });
        Ok(())
    }

    /// Applies an acknowledged move in the order of acknowledgement (rule 29).
    fn merge_by_rank(
        &mut self,
        mut object: Object,
        moved: &Move,
        accepted: Version,
        progress: &mut Progress,
    ) -> Written {
        let (before, writes) = (object.position.clone(), &mut progress.writes);
        if moved.creates && !writes.is_deleted_after(accepted) {
            writes.record_upsert(&mut object, accepted);
        }
        writes.merge_move(
            &mut object,
            moved.spot().cloned(),
            moved.given_version().unwrap_or(accepted),
            accepted,
        );
        let version = object.position.as_ref().map_or(accepted, |position| position.version);
        let is_placed =
            writes.position_rank(&object) == Some(accepted) || object.position != before;
        if object.position != before {
            progress.push(object);
        }
        self.counts.late_moves += u64::from(!is_placed);
        if is_placed { Written::Stored { version, created: false } } else { Written::Late(version) }
    }
}

/// Returns whether an acknowledged move is ordered by when that happened. A report with a time is so only if it precedes a
/// delete, the object's creation, or a position without a time.
fn is_ordered_by_rank(writes: &WriteLog, object: &Object, moved: &Move, accepted: Version) -> bool {
    let precedes_untimed =
        object.position.as_ref().is_some_and(|it| match writes.is_unplaced(object) {
            true => accepted < it.version,
            false => !it.is_timed() && Some(accepted) < writes.position_rank(object),
        });
    moved.edit.is_none()
        && (moved.recorded_at().is_none() || precedes_untimed || writes.is_deleted_after(accepted))
}

/// Adds moves to the history, the late ones too (history rule 1), and their heartbeats and reports to the triggers' logs.
fn record_moves(
    update: &mut TrackingUpdate<'_>,
    before: &Value,
    moves: &Moves,
    results: &[Written],
    states: &[State],
    now: UnixMs,
) {
    for (moved, result) in moves.list.iter().zip(results) {
        if moved.heartbeat.is_some() && !result.is_late() {
            update.add_heartbeat(before);
        }
        let issued = moved.accepted.or(result.version().filter(|_| !result.is_late()));
        let recorded_at = moved.recorded_at();
        let time = recorded_at.or(moved.heartbeat.map(|_| now)).or(issued.map(hlc::to_wall));
        let Some(time) = time else { continue };
        update.record_move(moved, time, || {
            // Before a repeat, the states of other changes have its position too.
            let mut own = states
                .iter()
                .filter(|it| it.times.report == recorded_at && !it.times.is_only_alarm);
            let own = own.find(|it| issued.is_some() && it.value.position_version() == issued)?;
            Some(&*own.value.object()?.value)
        });
        if moved.accepted.is_none() && (moved.report.is_some() || moved.heartbeat.is_some()) {
            update.add_report(
                OwnReport { spot: moved.spot(), recorded_at, fields: moved.patch() },
                time,
            );
        }
    }
}

/// Checks a move against the newer of the committed position and the one that its node knows (watch rule 10).
fn check_speed<'a>(
    SpeedCheck { limit, known }: &SpeedCheck,
    current: Option<&Object>,
    moved: &Move,
    mut records: impl Iterator<Item = &'a IdempotencyRecord>,
    now: UnixMs,
) -> Result<u64, WriteRefusal> {
    let position = current.and_then(|object| object.position.as_deref());
    let (Some(ObjectPosition { spot: Some(spot), version, .. }), Some(to)) =
        (position, moved.spot())
    else {
        return Err(WriteRefusal::Unplaced);
    };
    let known = known.clone().filter(|known| known.version >= *version);
    let from = known.unwrap_or_else(|| Waypoint::new(spot.clone(), *version));
    let recorded = records.find_map(|record| record.reached_at_ns(from.version));
    limit.check(&from.with_record(recorded), to.at, now)
}

/// Returns the object after a move's edit, or the one that the move creates.
fn edited(
    id: &ObjectId,
    current: Option<&Object>,
    edit: Option<&Edit>,
    time: TaskTime,
    version: Version,
) -> Result<Object, WriteRefusal> {
    let content = match edit {
        Some(edit) => edit.evaluate(current)?.0,
        None => Content::of(Bytes::new()),
    };
    let write = Change::Write { content, condition: Condition::Any };
    match write.apply(id, current, time.now.secs(), version) {
        WriteDecision::Store { object, .. } => Ok(object),
        WriteDecision::Remove => unreachable!("a write stores its object"),
    }
}
