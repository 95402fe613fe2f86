//! The events of a trigger, and their ids.

use std::{fmt, str::FromStr};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr, VariantArray};

use super::{EventFields, TriggerError, encoding::event::EncodedEvent};
use crate::{
    history::TimeRange,
    model::{hex, object::ObjectId, position::Spot, time::UnixMs, truncate::truncate},
};

/// The kind of a trigger's event.
// Variant order is part of the format.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    EnumString,
    IntoStaticStr,
    VariantArray,
)]
#[strum(serialize_all = "lowercase")]
#[non_exhaustive]
pub enum EventKind {
    /// The subject has entered a fence, or has begun to match an alert.
    Enter,
    /// It has left a fence, or has ceased to match.
    Exit,
    /// It has stayed in a fence for the dwell time.
    Dwell,
    /// Events of the subject may be missing or repeated here.
    Gap,
    /// Events of the subject were dropped at a limit.
    Dropped,
    /// The subject has had no new position for the trigger's time.
    Silent,
    /// A silent subject has a new position.
    Resumed,
    /// The subject has sent a report. A trigger has this kind only if it names it.
    Report,
}

impl EventKind {
    /// Returns whether every trigger reports this kind.
    pub fn is_notice(self) -> bool {
        matches!(self, Self::Gap | Self::Dropped)
    }

    /// Returns the names of the kinds that a trigger can select.
    #[doc(hidden)]
    pub fn selectable_names() -> Vec<&'static str> {
        Self::VARIANTS.iter().filter(|kind| !kind.is_notice()).map(Into::into).collect()
    }

    /// Returns those names as an enumeration in a sentence.
    #[doc(hidden)]
    pub fn selectable_text() -> String {
        let mut names = Self::selectable_names();
        let last = names.pop().unwrap_or_default();
        format!("{} and {last}", names.join(", "))
    }

    pub(super) fn is_of_silence(self) -> bool {
        matches!(self, Self::Silent | Self::Resumed)
    }
}

/// The cause of a trigger's event.
// Variant order is part of the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
#[non_exhaustive]
pub enum Cause {
    /// The subject's position has changed.
    Moved,
    /// Its value has started or stopped to match.
    Filter,
    /// The fence or the trigger has changed.
    Area,
    /// The subject was deleted.
    Deleted,
    /// The subject has expired.
    Expired,
    /// The dwell time has passed.
    Stayed,
    /// The subject was restored from a copy, after the loss of its group.
    Adopted,
    /// The subject came from a group that has ended.
    Merged,
    /// The subject had too many events.
    Limit,
    /// The events were too old.
    Retention,
    /// The subject is in too many fences.
    Overlap,
    /// No report has come in time.
    Timeout,
    /// A report has come. It may be late, or a heartbeat.
    Reported,
}

/// An event as its subject's register stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "EncodedEvent", into = "EncodedEvent")]
pub struct Event {
    /// Random, so that no id is used again after a purge or an adoption. That of a report with a time is a hash of the report.
    pub key: u64,
    /// Counts the subject's events from 1. A `dropped` event has that of the last one that it replaces.
    pub sequence: u64,
    pub kind: EventKind,
    pub cause: Cause,
    pub fence: Option<ObjectId>,
    pub spot: Option<Spot>,
    /// When it happened; for a move, the time of the position's version.
    pub time: UnixMs,
    /// When it was written. Retention counts from then.
    pub stored_at: UnixMs,
    /// For a `dropped` event, how many were; else 0.
    pub count: u64,
    /// Set if the trigger has fields, and the subject exists.
    pub fields: Option<EventFields>,
    /// For a `dropped` event, the times of the reports among those.
    pub range: Option<TimeRange>,
}

impl Event {
    /// Like the key, but it differs between a report's event and that of a resend after its acknowledgement.
    pub(super) fn mark(&self) -> u64 {
        if self.kind == EventKind::Report { self.key ^ self.sequence } else { self.key }
    }

    /// Returns an upper bound on the encoded size.
    pub(super) fn size_bytes(&self) -> usize {
        let fence = self.fence.as_ref().map_or(0, |fence| fence.as_str().len());
        let fields = self.fields.as_ref().map_or(0, |fields| 4 + fields.json.len());
        80 + fence + fields + self.spot.as_ref().map_or(0, |spot| spot.detail.len())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectEvent {
    pub subject: ObjectId,
    pub event: Event,
}

impl SubjectEvent {
    /// Returns an entry that only names a subject.
    pub(super) fn naming(subject: &ObjectId) -> Self {
        let event = Event {
            key: 0,
            sequence: 0,
            kind: EventKind::Gap,
            cause: Cause::Deleted,
            fence: None,
            spot: None,
            time: UnixMs(0),
            stored_at: UnixMs(0),
            count: 0,
            range: None,
            fields: None,
        };
        Self { subject: subject.clone(), event }
    }

    pub fn id(&self) -> EventId {
        EventId { subject: self.subject.clone(), key: self.event.key }
    }
}

/// Names an event. It includes the subject, so that any node can route an acknowledgement.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EventId {
    pub subject: ObjectId,
    pub key: u64,
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.key, URL_SAFE_NO_PAD.encode(self.subject.as_str()))
    }
}

impl FromStr for EventId {
    type Err = TriggerError;

    fn from_str(text: &str) -> Result<Self, TriggerError> {
        let parsed = text.split_once('-').and_then(|(key, subject)| {
            let subject = ObjectId::parse_bytes(&URL_SAFE_NO_PAD.decode(subject).ok()?).ok()?;
            Some(Self { subject, key: hex::parse(key, 16)? as u64 })
        });
        parsed.ok_or_else(|| {
            let text = truncate(text, 80);
            TriggerError::invalid("ids", format!("has {text:?}, which is not the id of an event"))
        })
    }
}
