//! The one model of a request on an object. Every interface translates to an [`Op`].

mod clock_offset;
mod device_time;
mod fallback;
mod lookup;
mod move_sequence;
mod plan;
mod track;

use std::sync::Arc;

use bytes::Bytes;

pub use self::{
    clock_offset::ClockOffset,
    device_time::{DeviceClock, DeviceTime, SECONDS_MAX},
    fallback::{Fallback, FastCircumstances, FastEnd},
    lookup::{Confirmation, LookupFailure, ValueLookup},
    move_sequence::{MoveOutcome, MoveSequence},
    plan::{OpMode, Plan, WriteDefaults},
    track::{TrackRound, track_rounds},
};
use crate::{
    filter::Filter,
    model::{
        change::{Change, Condition, Content},
        conditional_change::ConditionalChange,
        edit::{Edit, Increment, ValueEdit},
        moves::{Heartbeat, Move, Report},
        near::Near,
        time::{Expiry, UnixMs, UnixSecs},
    },
};

/// An operation on an object: alone, or in a batch or a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Reads the object, if the condition holds.
    Get(Condition),
    /// Only checks the condition.
    Check(Condition),
    /// Like `Get`, with further conditions. Only a transaction has this and the next.
    GetIf(Condition, Requirements),
    CheckIf(Condition, Requirements),
    Write(Write),
}

/// The conditions of an operation on its object's value and position.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Requirements {
    pub filter: Option<Filter>,
    pub near: Option<Box<Near>>,
}

impl Requirements {
    pub fn is_empty(&self) -> bool {
        self.filter.is_none() && self.near.is_none()
    }

    fn or(self, other: Self) -> Self {
        Self { filter: self.filter.or(other.filter), near: self.near.or(other.near) }
    }
}

impl From<Filter> for Requirements {
    fn from(filter: Filter) -> Self {
        Self { filter: Some(filter), near: None }
    }
}

impl From<Near> for Requirements {
    fn from(near: Near) -> Self {
        Self { filter: None, near: Some(Box::new(near)) }
    }
}

/// A write. The constructors admit only the combinations that exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    value: ValueChange,
    position: PositionChange,
    expiry: ExpiryChange,
    condition: Condition,
    /// A move has none.
    requirements: Requirements,
    /// Whether the condition comes with the call, as for a create, and the client has not asked for it.
    is_condition_implied: bool,
    /// Whether a move creates an absent object.
    creates: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum ValueChange {
    Keep,
    Set(NewValue),
    Patch(Bytes),
    DevicePatch { attributes: Arc<str>, patch: Bytes },
    Increment(Box<Increment>),
    Delete,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewValue {
    pub bytes: Bytes,
    pub content_type: Option<Arc<str>>,
    creation_time: Option<UnixSecs>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum PositionChange {
    Keep,
    Report(Report),
    /// Like `Keep`, but the write is a report.
    Heartbeat(Heartbeat),
    Remove,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ExpiryChange {
    #[default]
    Keep,
    Set(Expiry),
    Remove,
}

impl ExpiryChange {
    /// Returns the change to an expiry; `None` means never.
    pub fn to(expires_at: Option<Expiry>) -> Self {
        expires_at.map_or(Self::Remove, Self::Set)
    }

    /// Converts a field in Unix seconds: 0 removes the expiry, and `None` retains it.
    pub fn from_secs(secs: Option<u64>) -> Self {
        secs.map_or(Self::Keep, |secs| Self::to((secs > 0).then(|| UnixSecs(secs).into())))
    }

    fn in_edit(self) -> Option<Option<Expiry>> {
        match self {
            Self::Keep => None,
            // A program may pass on the expiry of a held object.
            Self::Set(at) => Some(Some(Expiry { hold: None, ..at })),
            Self::Remove => Some(None),
        }
    }
}

impl Op {
    /// Returns the condition; `None` for a move, which has none of its own.
    pub fn condition_mut(&mut self) -> Option<&mut Condition> {
        match self {
            Self::Get(condition)
            | Self::Check(condition)
            | Self::GetIf(condition, _)
            | Self::CheckIf(condition, _) => Some(condition),
            Self::Write(write) if write.is_move() => None,
            Self::Write(write) => Some(&mut write.condition),
        }
    }

    /// Adds conditions on the value and the position, to any operation but a move.
    #[must_use]
    pub fn requiring(self, added: Requirements) -> Self {
        match self {
            unchanged if added.is_empty() => unchanged,
            Self::Get(condition) => Self::GetIf(condition, added),
            Self::Check(condition) => Self::CheckIf(condition, added),
            Self::GetIf(condition, given) => Self::GetIf(condition, added.or(given)),
            Self::CheckIf(condition, given) => Self::CheckIf(condition, added.or(given)),
            Self::Write(write) => write.requiring(added).into(),
        }
    }

    pub fn as_write(&self) -> Option<&Write> {
        if let Self::Write(write) = self { Some(write) } else { None }
    }
}

impl From<Write> for Op {
    fn from(write: Write) -> Self {
        Self::Write(write)
    }
}

impl Write {
    fn new(value: ValueChange, condition: Condition) -> Self {
        let (position, expiry) = (PositionChange::Keep, ExpiryChange::Keep);
        Self {
            value,
            position,
            expiry,
            condition,
            requirements: Requirements::default(),
            is_condition_implied: false,
            creates: false,
        }
    }

    /// Creates or replaces an object.
    pub fn put(content: Content, condition: Condition) -> Self {
        let Content { value, creation_time, expires_at, content_type, spot } = content;
        let value = ValueChange::Set(NewValue { bytes: value, content_type, creation_time });
        let position =
            spot.map_or(PositionChange::Keep, |it| PositionChange::Report(Report::now(it)));
        Self { position, expiry: ExpiryChange::to(expires_at), ..Self::new(value, condition) }
    }

    pub fn delete(condition: Condition) -> Self {
        Self::new(ValueChange::Delete, condition)
    }

    /// Increments, patches or touches an object.
    pub fn edit(value: ValueEdit, expiry: ExpiryChange, condition: Condition) -> Self {
        let value = match value {
            ValueEdit::Keep => ValueChange::Keep,
            ValueEdit::Increment(increment) => ValueChange::Increment(Box::new(increment)),
            ValueEdit::Patch(patch) => ValueChange::Patch(patch),
            ValueEdit::DevicePatch { attributes, patch } => {
                ValueChange::DevicePatch { attributes, patch }
            }
        };
        Self { expiry, ..Self::new(value, condition) }
    }

    /// Moves an object, or removes its position. `creates` applies only with a report.
    pub fn move_to(
        report: Option<Report>,
        patch: Option<Bytes>,
        expiry: ExpiryChange,
        creates: bool,
    ) -> Self {
        let value = patch.map_or(ValueChange::Keep, ValueChange::Patch);
        Self {
            creates: creates && report.is_some(),
            position: report.map_or(PositionChange::Remove, PositionChange::Report),
            expiry,
            ..Self::new(value, Condition::Any)
        }
    }

    /// Reports that an object's device is alive. The position stays.
    pub fn heartbeat(
        recorded_at: Option<UnixMs>,
        patch: Option<Bytes>,
        expiry: ExpiryChange,
        creates: bool,
    ) -> Self {
        let position = PositionChange::Heartbeat(Heartbeat { recorded_at });
        Self { position, creates, ..Self::move_to(None, patch, expiry, false) }
    }

    /// Makes the write's patch that of a device, whose attributes are in this field.
    #[must_use]
    pub fn of_device(mut self, attributes: Arc<str>) -> Self {
        if let ValueChange::Patch(patch) = self.value {
            self.value = ValueChange::DevicePatch { attributes, patch };
        }
        self
    }

    /// Marks the condition as one that comes with the call. Such a condition makes no write safe.
    #[must_use]
    pub fn with_implied_condition(self, is_condition_implied: bool) -> Self {
        Self { is_condition_implied, ..self }
    }

    /// Adds conditions on the value and the position to a put, a delete or an edit.
    #[must_use]
    pub fn requiring(self, added: Requirements) -> Self {
        assert!(added.is_empty() || !self.is_move(), "a move has no condition");
        Self { requirements: added.or(self.requirements), ..self }
    }

    /// Returns the condition on the position. [`into_change`](Self::into_change) leaves it out, since it needs reads.
    pub fn near(&self) -> Option<&Near> {
        self.requirements.near.as_deref()
    }

    /// Returns whether the write is an increment that stops at its bounds.
    pub fn clamps(&self) -> bool {
        matches!(&self.value, ValueChange::Increment(increment) if increment.clamp)
    }

    pub fn condition(&self) -> Condition {
        self.condition
    }

    /// Returns whether the write is a move. A heartbeat counts as one.
    pub fn is_move(&self) -> bool {
        self.position != PositionChange::Keep && !matches!(self.value, ValueChange::Set(_))
    }

    /// Returns the value of a put.
    pub fn new_value(&self) -> Option<&NewValue> {
        if let ValueChange::Set(value) = &self.value { Some(value) } else { None }
    }

    /// Returns the write's merge patch.
    pub fn merge_patch(&self) -> Option<&Bytes> {
        match &self.value {
            ValueChange::Patch(patch) | ValueChange::DevicePatch { patch, .. } => Some(patch),
            _ => None,
        }
    }

    /// Returns the time of a move's report, if it has one.
    pub fn recorded_at(&self) -> Option<UnixMs> {
        match &self.position {
            PositionChange::Report(Report { recorded_at, .. })
            | PositionChange::Heartbeat(Heartbeat { recorded_at }) => *recorded_at,
            PositionChange::Keep | PositionChange::Remove => None,
        }
    }

    /// Returns whether the write is a move that creates an absent object.
    pub fn creates(&self) -> bool {
        self.creates
    }

    /// Returns the position that the write sets, which is all that a live move has.
    pub fn into_report(self) -> Option<Report> {
        if let PositionChange::Report(report) = self.position { Some(report) } else { None }
    }

    /// Returns the change that a round or the outbox applies.
    pub fn into_change(mut self) -> Change {
        if let Some(filter) = self.requirements.filter.take() {
            let (filter, change) = (Some(filter.as_str().into()), self.into_change());
            return Change::If(Box::new(ConditionalChange { filter, guards: Vec::new(), change }));
        }
        let Self { value, position, expiry, condition, creates, .. } = self;
        let is_move = position != PositionChange::Keep;
        let heartbeat = if let PositionChange::Heartbeat(it) = position { Some(it) } else { None };
        let report = if let PositionChange::Report(it) = position { Some(it) } else { None };
        let value = match value {
            ValueChange::Delete => return Change::Delete { condition },
            ValueChange::Set(NewValue { bytes, content_type, creation_time }) => {
                let (expires_at, spot) = (expiry.in_edit().flatten(), report.map(|it| it.spot));
                let content =
                    Content { value: bytes, creation_time, expires_at, content_type, spot };
                return Change::Write { content, condition };
            }
            ValueChange::Keep => ValueEdit::Keep,
            ValueChange::Patch(patch) => ValueEdit::Patch(patch),
            ValueChange::DevicePatch { attributes, patch } => {
                ValueEdit::DevicePatch { attributes, patch }
            }
            ValueChange::Increment(increment) => ValueEdit::Increment(*increment),
        };
        let has_edit = value != ValueEdit::Keep || expiry != ExpiryChange::Keep;
        let edit = || Box::new(Edit::new(value, expiry.in_edit(), condition));
        match is_move {
            true => Move { report, heartbeat, edit: has_edit.then(edit), creates, accepted: None }
                .into(),
            false => Change::Edit(edit()),
        }
    }
}
