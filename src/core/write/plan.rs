//! Decides what a write needs, and in which mode it runs.

use super::{ExpiryChange, Op, PositionChange, ValueChange, Write};
use crate::{
    access::{Access, Denied, Verb},
    group::StorageMode,
    model::{change::Condition, object::ObjectId, wire::Feature},
};

/// From where a write is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteMode {
    /// The memory of the receiving node.
    Live,
    /// Its disk.
    Fast,
    /// The disks of a quorum.
    Safe,
}

impl From<StorageMode> for WriteMode {
    fn from(mode: StorageMode) -> Self {
        match mode {
            StorageMode::Fast => Self::Fast,
            StorageMode::Safe => Self::Safe,
        }
    }
}

impl WriteMode {
    /// Returns the mode of several operations. They are live only if all can be, so that they keep their order.
    pub fn of_batch<'a>(self, mut ops: impl Iterator<Item = &'a Op>) -> Self {
        let can_be_live = |op: &Op| op.as_write().is_some_and(Write::can_be_live);
        if self == Self::Live && !ops.all(can_be_live) { Self::Fast } else { self }
    }
}

/// The settings that apply to a request without a mode.
#[derive(Debug, Clone, Copy)]
pub struct WriteDefaults {
    pub mode: StorageMode,
    /// Whether a condition makes a write safe. In mode fast, several writers could all find it to hold.
    pub has_safe_conditions: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Plan {
    /// The grants that the caller needs. A move that creates its object also needs [`Verb::Write`], but only
    /// if the object is absent.
    pub grants: &'static [Verb],
    /// What all nodes must understand.
    pub feature: Option<Feature>,
    pub mode: WriteMode,
}

impl Write {
    pub fn plan(&self, requested: Option<WriteMode>, defaults: WriteDefaults) -> Plan {
        let is_edit = match self.value {
            ValueChange::Keep => !self.is_move() || self.expiry != ExpiryChange::Keep,
            ValueChange::Patch(_)
            | ValueChange::ReplacingPatch { .. }
            | ValueChange::Increment(_) => true,
            ValueChange::Set(_) | ValueChange::Delete => false,
        };
        let has_filter = self.filter.is_some();
        let grants: &[Verb] = match self.value {
            // An expiry can delete the object.
            _ if self.is_move() && is_edit => &[Verb::Move, Verb::Write],
            _ if self.is_move() => &[Verb::Move],
            // The result of a filter, and that of an increment, show the value.
            ValueChange::Delete if has_filter => &[Verb::Delete, Verb::Read],
            ValueChange::Delete => &[Verb::Delete],
            _ if has_filter => &[Verb::Write, Verb::Read],
            ValueChange::Increment(_) => &[Verb::Write, Verb::Read],
            _ => &[Verb::Write],
        };
        let is_heartbeat = matches!(self.position, PositionChange::Heartbeat(_));
        let feature = match self.value {
            _ if has_filter => Some(Feature::ValueConditions),
            ValueChange::ReplacingPatch { .. } => Some(Feature::ReplacingPatches),
            _ if is_heartbeat => Some(Feature::Heartbeats),
            ValueChange::Patch(_) if self.is_move() => Some(Feature::Moves),
            _ => self.recorded_at().map(|_| Feature::RecordedMoves),
        };
        let is_conditional = self.condition != Condition::Any && !self.is_condition_implied;
        let mode = match requested {
            _ if is_edit || is_heartbeat || has_filter => WriteMode::Safe,
            Some(WriteMode::Live) if !self.can_be_live() => WriteMode::Fast,
            Some(mode) => mode,
            None if is_conditional && defaults.has_safe_conditions => WriteMode::Safe,
            None => defaults.mode.into(),
        };
        Plan { grants, feature, mode }
    }

    /// Returns the plan for a caller who may have a speed limit (watch rule 10).
    pub fn restrict(&self, plan: Plan, id: &ObjectId, access: &Access) -> Result<Plan, Denied> {
        if access.speed().is_none() {
            return Ok(plan);
        }
        let ends_object =
            self.value == ValueChange::Delete || matches!(self.expiry, ExpiryChange::Set(_));
        let evasion = match &self.position {
            PositionChange::Remove => "remove a position",
            PositionChange::Report(_) if !self.is_move() => "put an object with a position",
            PositionChange::Report(report) if !report.is_plain() => "give recordedAt",
            _ if ends_object && access.ids(Verb::Move).contains(id.as_str()) => {
                "delete an object that it may move, or set its expiry"
            }
            PositionChange::Keep | PositionChange::Heartbeat(_) => return Ok(plan),
            // The outbox cannot check the limit.
            PositionChange::Report(_) => {
                let mode = if plan.mode == WriteMode::Fast { WriteMode::Safe } else { plan.mode };
                return Ok(Plan { feature: Some(Feature::SpeedLimits), mode, ..plan });
            }
        };
        access.check_unlimited(evasion).map(|()| plan)
    }

    /// A report with a time must be compared with the stored position.
    fn can_be_live(&self) -> bool {
        self.live_obstacle().is_none()
            && matches!(&self.position, PositionChange::Report(report) if report.is_plain())
    }

    /// Returns what the write does that a request in mode live must not ask for.
    pub fn live_obstacle(&self) -> Option<&'static str> {
        match (&self.value, &self.position) {
            _ if !self.is_move() => Some("write a value"),
            _ if self.expiry != ExpiryChange::Keep => Some("set an expiry"),
            (ValueChange::Patch(_) | ValueChange::ReplacingPatch { .. }, _) => {
                Some("apply a patch")
            }
            (_, PositionChange::Remove) => Some("remove a position"),
            (_, PositionChange::Heartbeat(_)) => Some("be a heartbeat"),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{
        Feature::{Heartbeats, Moves, RecordedMoves},
        WriteMode::{Fast, Live, Safe},
        *,
    };
    use crate::model::{
        change::Content,
        edit::{Increment, ValueEdit},
        moves::Report,
        position::{Position, Spot},
        time::UnixMs,
    };

    #[test]
    fn each_write_has_its_grants_its_feature_and_its_mode() {
        use ExpiryChange::{Keep, Remove};
        let report =
            |at| Some(Report { recorded_at: at, ..Report::now(Spot::of(Position::default())) });
        let (now, timed, patch) = (report(None), report(Some(UnixMs(1))), Some(Bytes::new()));
        let put = |condition| Write::put(Content::of(Bytes::new()), condition);
        let edit = |value| Write::edit(value, Remove, Condition::Any);
        // The modes are those for a request without a mode, in mode live, fast and safe.
        let table: [(_, &[Verb], _, _); 14] = [
            (Write::heartbeat(None, None, Keep, true), &[Verb::Move], Some(Heartbeats), [Safe; 4]),
            (
                Write::heartbeat(Some(UnixMs(1)), patch.clone(), Keep, false),
                &[Verb::Move, Verb::Write],
                Some(Heartbeats),
                [Safe; 4],
            ),
            (put(Condition::Any), &[Verb::Write], None, [Fast, Fast, Fast, Safe]),
            (put(Condition::Absent), &[Verb::Write], None, [Safe, Fast, Fast, Safe]),
            (
                put(Condition::Absent).with_implied_condition(true),
                &[Verb::Write],
                None,
                [Fast, Fast, Fast, Safe],
            ),
            (Write::delete(Condition::Any), &[Verb::Delete], None, [Fast, Fast, Fast, Safe]),
            (edit(ValueEdit::Keep), &[Verb::Write], None, [Safe; 4]),
            (
                edit(ValueEdit::Increment(Increment::by(1))),
                &[Verb::Write, Verb::Read],
                None,
                [Safe; 4],
            ),
            (
                Write::move_to(now.clone(), None, Keep, true),
                &[Verb::Move],
                None,
                [Fast, Live, Fast, Safe],
            ),
            (
                Write::move_to(None, None, Keep, false),
                &[Verb::Move],
                None,
                [Fast, Fast, Fast, Safe],
            ),
            (
                Write::move_to(timed.clone(), None, Keep, false),
                &[Verb::Move],
                Some(RecordedMoves),
                [Fast, Fast, Fast, Safe],
            ),
            (
                Write::move_to(now.clone(), None, Remove, false),
                &[Verb::Move, Verb::Write],
                None,
                [Safe; 4],
            ),
            (
                Write::move_to(now, patch.clone(), Keep, false),
                &[Verb::Move, Verb::Write],
                Some(Moves),
                [Safe; 4],
            ),
            (
                Write::move_to(timed, patch, Remove, true),
                &[Verb::Move, Verb::Write],
                Some(Moves),
                [Safe; 4],
            ),
        ];
        let defaults = WriteDefaults { mode: StorageMode::Fast, has_safe_conditions: true };
        for (write, grants, feature, modes) in table {
            for (requested, mode) in
                [None, Some(Live), Some(Fast), Some(Safe)].into_iter().zip(modes)
            {
                let plan = write.plan(requested, defaults);
                assert_eq!(plan, Plan { grants, feature, mode }, "{write:?} in {requested:?}");
                assert!(mode != Live || write.clone().into_report().is_some(), "{write:?}");
            }
        }
        let lenient = WriteDefaults { has_safe_conditions: false, ..defaults };
        assert_eq!(put(Condition::Absent).plan(None, lenient).mode, Fast);
    }
}
