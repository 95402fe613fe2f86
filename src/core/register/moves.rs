//! The part of the change function that applies moves (trigger rules 8 and 10).

use bytes::Bytes;

use super::{
    History, IdempotencyRecord, OpId, RecordedEffect, RegisterOutcome, Registers, Value,
    change_function::{Evaluation, TaskTime},
    tracker::Tracker,
};
use crate::model::{
    change::{Applied, Change, Condition, Content, WriteDecision, WriteRefusal, Written},
    hlc,
    moves::{AHEAD_MS_MAX, Move, Moves, Placement},
    object::{Object, ObjectId, Version},
    position::ObjectPosition,
    speed::{SpeedCheck, Waypoint},
    time::UnixMs,
    trace::IdempotencyKey,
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
    pub history: &'a History,
    pub speed: Option<&'a SpeedCheck>,
}

/// The effects of the moves so far. They count only if no move is refused.
#[derive(Default)]
struct Progress {
    /// The value after each move that has changed it.
    states: Vec<Value>,
    results: Vec<Written>,
    written_value: Option<Written>,
    records: Vec<IdempotencyRecord>,
    /// Whether a move has found neither its object nor a later delete.
    has_missing: bool,
}

impl Registers {
    /// Applies moves to `evaluation`, and returns their outcome. Each move is compared with the fences by
    /// itself, together with its edit.
    pub(super) fn evaluate_moves(
        &mut self,
        time: TaskTime,
        tracker: &mut Tracker<'_>,
        target: MoveTarget<'_>,
        moves: &Moves,
        evaluation: &mut Evaluation,
    ) -> RegisterOutcome {
        let here = target.value.latest_version();
        let is_future = |moved: &Move| {
            let tolerance_ms = if moved.accepted.is_some() { 0 } else { AHEAD_MS_MAX };
            let (clock, given) = (time.now.0.saturating_add(tolerance_ms), moved.given_version());
            self.is_future_version(UnixMs(clock), time.skew, given.max(moved.accepted), here)
        };
        if moves.list.iter().any(is_future) {
            self.counts.future_versions += 1;
            return RegisterOutcome::FutureVersion { here };
        }
        let ownership =
            self.ownership_on_create((&target.value, target.history), self.create_epoch(target.op));
        // A new home's versions must be above its home epoch.
        let floor = ownership.as_ref().map(|ownership| ownership.epoch.0);
        // A live position from which a move starts must not replace that move later.
        let floor = floor.max(target.speed.and_then(|check| Some(check.known.as_ref()?.version)));
        let mut progress = Progress::default();
        for moved in &moves.list {
            match self.apply_move(time, &target, floor, moved, evaluation, &mut progress) {
                Ok(result) => progress.results.push(result),
                Err(refusal) => return RegisterOutcome::Refused(refusal),
            }
        }
        let Progress { states, results, written_value, records, has_missing } = progress;
        let Some(last) = states.last() else {
            if has_missing {
                return RegisterOutcome::Refused(WriteRefusal::Missing);
            }
            record_moves(tracker, moves, &results);
            if tracker.tracking != *target.history.tracking() {
                evaluation.value = Some(target.value);
            }
            return RegisterOutcome::Moved(Applied { results, value: None });
        };
        if let Some(key) = target.key {
            if target.history.may_have_evicted(key, RecordedEffect::Changed) {
                return RegisterOutcome::Refused(WriteRefusal::LateResend);
            }
            let effect = self.recorded_effect(target.key, !target.exists, None);
            let version = last.position_version();
            let record = IdempotencyRecord { key: key.digest, version, effect };
            evaluation.idempotency_records.push(record);
        }
        evaluation.idempotency_records.extend(records);
        evaluation.ownership = evaluation.ownership.take().or(ownership);
        record_moves(tracker, moves, &results);
        let mut before = target.value;
        for after in states {
            self.observe_change(tracker, &before, &after);
            before = after;
        }
        evaluation.value = Some(before);
        RegisterOutcome::Moved(Applied { results, value: written_value })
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
        let value = progress.states.last().unwrap_or(&target.value);
        let current = value.object().filter(|_| target.exists || !progress.states.is_empty());
        if current.is_none() {
            let is_deleted_later = moved.accepted.is_some_and(|it| value.version() > Some(it));
            if is_deleted_later || !moved.creates {
                progress.has_missing |= !is_deleted_later;
                return Ok(Written::Late(value.version().unwrap_or_default()));
            }
        }
        let held = current.and_then(|object| object.position.as_ref()).map(|it| it.version);
        let records = || {
            let earlier = target.history.idempotency_records().iter();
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
                if target.exists { 0 } else { target.history.idempotency_records().len() };
            let own = records().skip(of_former_object);
            own.filter(|it| it.effect == RecordedEffect::ReportedAhead).last()?.version
        });
        let compared = held.map(|held| held.max(ahead.unwrap_or_default()));
        let shown = |version| held.filter(|_| compared != held).unwrap_or(version);
        let (mut placement, mut added) = (moved.place(compared, is_known), Vec::new());
        match placement {
            Some(Placement::Late(newer)) => {
                self.counts.late_moves += 1;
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
                self.counters.next_version(time.now, value.latest_version().max(floor), time.skew)
            }
            None => Version::default(),
        };
        let mut object = match current.filter(|_| !writes_value) {
            Some(object) => object.clone(),
            None => edited(target.id, current, moved, time, issued)?,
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
        if !matches!(placement, Some(Placement::Repeat(_))) {
            let position = ObjectPosition::new(target.id, moved.spot().cloned(), version);
            object.position = Some(Box::new(position));
        }
        if writes_value {
            progress.written_value = Some(Written::Stored { version: issued, created });
        }
        progress.records.extend(added);
        progress
            .records
            .extend(reached_at_ns.map(|at_ns| IdempotencyRecord::of_limited_move(version, at_ns)));
        progress.states.push(Value::Live(object));
        Ok(Written::Stored { version, created })
    }
}

/// Adds moves to the history, the late ones too (history rule 1).
fn record_moves(tracker: &mut Tracker<'_>, moves: &Moves, results: &[Written]) {
    for (moved, result) in moves.list.iter().zip(results) {
        let issued = moved.accepted.or(result.version().filter(|_| !result.is_late()));
        if let Some((spot, time)) =
            moved.spot().zip(moved.recorded_at().or(issued.map(hlc::to_wall)))
        {
            tracker.record(spot, time);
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
    moved: &Move,
    time: TaskTime,
    version: Version,
) -> Result<Object, WriteRefusal> {
    let content = match &moved.edit {
        Some(edit) => edit.evaluate(current)?.0,
        None => Content::of(Bytes::new()),
    };
    let write = Change::Write { content, condition: Condition::Any };
    match write.apply(id, current, time.now.secs(), version) {
        WriteDecision::Store { object, .. } => Ok(object),
        WriteDecision::Remove => unreachable!("a write stores its object"),
    }
}
