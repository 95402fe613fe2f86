//! Decides what a write needs, and in which mode it runs.

use super::{ExpiryChange, Op, PositionChange, ValueChange, Write};
use crate::{
    access::{Access, Denied, Verb},
    group::StorageMode,
    model::{change::Condition, object::ObjectId},
};

/// The mode of an [`Op`](super::Op): from where a write is acknowledged. A read is `safe` in mode safe, and otherwise `fast`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpMode {
    /// The memory of the receiving node.
    Live,
    /// Its disk.
    Fast,
    /// The disks of a quorum.
    Safe,
}

impl From<StorageMode> for OpMode {
    fn from(mode: StorageMode) -> Self {
        match mode {
            StorageMode::Fast => Self::Fast,
            StorageMode::Safe => Self::Safe,
        }
    }
}

impl OpMode {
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
    pub mode: OpMode,
    /// Whether the write runs as a safe one, although it has asked for another mode.
    pub is_promoted: bool,
}

impl Write {
    /// `is_covered` tells whether a trigger or a history rule covers the object (trigger rule 4), or the caller's reach does.
    pub fn plan(
        &self,
        requested: Option<OpMode>,
        defaults: WriteDefaults,
        is_covered: impl Fn() -> bool,
    ) -> Plan {
        let is_edit = match self.value {
            ValueChange::Keep => !self.is_move() || self.expiry != ExpiryChange::Keep,
            ValueChange::Patch(_) | ValueChange::DevicePatch { .. } | ValueChange::Increment(_) => {
                true
            }
            ValueChange::Set(_) | ValueChange::Delete => false,
        };
        let has_filter = self.requirements.filter.is_some();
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
        let is_conditional = self.condition != Condition::Any && !self.is_condition_implied;
        let asked = match requested {
            Some(mode) => mode,
            None if is_conditional && defaults.has_safe_conditions => OpMode::Safe,
            None => defaults.mode.into(),
        };
        let needs_round =
            is_edit || !self.requirements.is_empty() || self.position != PositionChange::Keep;
        let mode = match asked {
            OpMode::Live if self.can_be_live() => OpMode::Live,
            OpMode::Live | OpMode::Fast if !needs_round && !is_covered() => OpMode::Fast,
            _ => OpMode::Safe,
        };
        Plan { grants, mode, is_promoted: mode == OpMode::Safe && asked != mode }
    }

    /// Refuses a write with which a caller could evade its speed limit (watch rule 10) or its reach (watch rule 11).
    pub fn check_evasion(&self, id: &ObjectId, access: &Access) -> Result<(), Denied> {
        if self.is_move() {
            access.check_unreached(id, "move it")?;
        }
        if access.speed().is_none() {
            return Ok(());
        }
        let ends_object =
            self.value == ValueChange::Delete || matches!(self.expiry, ExpiryChange::Set(_));
        let evasion = match &self.position {
            PositionChange::Remove => "remove a position",
            PositionChange::Report(_) if !self.is_move() && !access.may_place(id) => {
                "put an object with a position, unless its grant reach has a pattern for that object and not for its own"
            }
            PositionChange::Report(report) if !report.is_plain() => "give recordedAt",
            _ if ends_object && access.ids(Verb::Move).contains(id.as_str()) => {
                "delete an object that it may move, or set its expiry"
            }
            _ => return Ok(()),
        };
        access.check_unlimited(evasion)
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
            (ValueChange::Patch(_) | ValueChange::DevicePatch { .. }, _) => Some("apply a patch"),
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
        OpMode::{Fast, Live, Safe},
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
    fn each_write_has_its_grants_and_its_mode() {
        use ExpiryChange::{Keep, Remove};
        use Verb::{Delete, Move, Read};
        let spot = Spot::of(Position::default());
        let report = |at| Some(Report { recorded_at: at, ..Report::now(spot.clone()) });
        let (now, timed, patch) = (report(None), report(Some(UnixMs(1))), Some(Bytes::new()));
        let put = |condition| Write::put(Content::of(Bytes::new()), condition);
        let placed = Content { spot: Some(spot.clone()), ..Content::of(Bytes::new()) };
        let edit = |value| Write::edit(value, Remove, Condition::Any);
        // The modes are those for a request without a mode, in mode live, fast and safe.
        let table: [(_, &[Verb], _); 15] = [
            (Write::heartbeat(None, None, Keep, true), &[Move], [Safe; 4]),
            (
                Write::heartbeat(Some(UnixMs(1)), patch.clone(), Keep, false),
                &[Move, Verb::Write],
                [Safe; 4],
            ),
            (put(Condition::Any), &[Verb::Write], [Fast, Fast, Fast, Safe]),
            (put(Condition::Absent), &[Verb::Write], [Safe, Fast, Fast, Safe]),
            (
                put(Condition::Absent).with_implied_condition(true),
                &[Verb::Write],
                [Fast, Fast, Fast, Safe],
            ),
            (Write::put(placed, Condition::Any), &[Verb::Write], [Safe; 4]),
            (Write::delete(Condition::Any), &[Delete], [Fast, Fast, Fast, Safe]),
            (edit(ValueEdit::Keep), &[Verb::Write], [Safe; 4]),
            (edit(ValueEdit::Increment(Increment::by(1))), &[Verb::Write, Read], [Safe; 4]),
            (Write::move_to(now.clone(), None, Keep, true), &[Move], [Safe, Live, Safe, Safe]),
            (Write::move_to(None, None, Keep, false), &[Move], [Safe; 4]),
            (Write::move_to(timed.clone(), None, Keep, false), &[Move], [Safe; 4]),
            (Write::move_to(now.clone(), None, Remove, false), &[Move, Verb::Write], [Safe; 4]),
            (Write::move_to(now, patch.clone(), Keep, false), &[Move, Verb::Write], [Safe; 4]),
            (Write::move_to(timed, patch, Remove, true), &[Move, Verb::Write], [Safe; 4]),
        ];
        let defaults = WriteDefaults { mode: StorageMode::Fast, has_safe_conditions: true };
        for (write, grants, modes) in table {
            for (requested, mode) in
                [None, Some(Live), Some(Fast), Some(Safe)].into_iter().zip(modes)
            {
                let plan = write.plan(requested, defaults, || false);
                assert_eq!((plan.grants, plan.mode), (grants, mode), "{write:?} in {requested:?}");
                assert!(mode != Live || write.clone().into_report().is_some(), "{write:?}");
                let of_subject = write.plan(requested, defaults, || true);
                assert_eq!(of_subject.mode, if mode == Live { Live } else { Safe }, "{write:?}");
                if let Some(requested) = requested {
                    assert_eq!(plan.is_promoted, mode == Safe && requested != Safe, "{write:?}");
                }
            }
        }
        assert!(!put(Condition::Absent).plan(None, defaults, || true).is_promoted);
        assert!(put(Condition::Any).plan(None, defaults, || true).is_promoted);
        let lenient = WriteDefaults { has_safe_conditions: false, ..defaults };
        assert_eq!(put(Condition::Absent).plan(None, lenient, || false).mode, Fast);
    }
}
