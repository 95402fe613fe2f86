//! Write semantics: the single definition of create, replace, delete and their preconditions.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::model::{
    conditional_change::ConditionalChange,
    edit::{Edit, EditRefusal, ValueEdit},
    moves::{Move, Moves},
    object::{Object, ObjectId, Version, plain_bytes},
    position::{ObjectPosition, Spot},
    time::{Expiry, UnixMs, UnixSecs},
    wire::Retired,
};

/// The precondition of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// No precondition: create or replace the object.
    Any,
    /// The object must not exist (`put`; `If-None-Match: *`).
    Absent,
    /// The object must exist (`update`; `If-Match: *`).
    Present,
    /// The object must exist at this version (`If-Match`).
    Version(Version),
}

/// The value and metadata that a client supplies in a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// The object's value.
    #[serde(with = "plain_bytes")]
    pub value: Bytes,
    /// The creation time; `None` uses the node's time. Ignored when an object is replaced.
    pub creation_time: Option<UnixSecs>,
    /// The time from which the object counts as absent; `None` means never.
    pub expires_at: Option<Expiry>,
    /// The media type of the value.
    pub content_type: Option<Arc<str>>,
    /// The object's new position; `None` leaves an existing position unchanged.
    pub spot: Option<Spot>,
}

impl Content {
    /// Returns a value without metadata.
    pub fn of(value: Bytes) -> Self {
        Self { value, creation_time: None, expires_at: None, content_type: None, spot: None }
    }
}

/// A write as requested by a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Store content if the precondition holds.
    Write {
        /// The content to store.
        content: Content,
        /// The precondition.
        condition: Condition,
    },
    /// Delete the object if the precondition holds. With [`Condition::Absent`], a delete never has
    /// an effect.
    Delete {
        /// The precondition.
        condition: Condition,
    },
    #[doc(hidden)]
    Move(Retired),
    /// Compute the new content from the current object. Only a round can do that.
    Edit(Box<Edit>),
    #[doc(hidden)]
    CreateAt(Retired),
    /// Apply moves in order.
    Moves(Moves),
    /// Create an absent object as a snapshot has it.
    Restore(Box<Restored>),
    /// Apply a change if the object's value matches a filter, and the object passes some guards.
    If(Box<ConditionalChange>),
    /// Add samples to a segment of history, or create it. Only a round can do that.
    MergeSegment(Box<SegmentMerge>),
}

/// The samples of one subject and hour that a flush stores (history rule 2).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentMerge {
    /// An encoded segment without markers.
    #[serde(with = "plain_bytes")]
    pub samples: Bytes,
    /// The length of the thinning's intervals.
    pub min_interval_ms: u64,
    /// The segment's expiry, unless it has a later one.
    pub expires_at: Expiry,
}

/// An object of a snapshot (trigger rule 12).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// `None` for a deleted object whose events were waiting.
    pub content: Option<Content>,
    /// The time of its position; `None` = now.
    pub position_time: Option<UnixMs>,
    /// Its visits and events, encoded.
    #[serde(with = "plain_bytes")]
    pub tracking: Bytes,
}

/// The effect of a write whose precondition holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteDecision {
    /// Store this object.
    Store {
        /// The complete object.
        object: Object,
        /// `false` if it replaces an existing object.
        created: bool,
    },
    /// Delete the object.
    Remove,
}

/// The result of a successful write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Written {
    /// The object was stored.
    Stored {
        /// The object's new version.
        version: Version,
        /// `false` if it replaced an existing object.
        created: bool,
    },
    /// The object was deleted.
    Removed,
    /// An increment was stored.
    Incremented {
        /// The object's new version.
        version: Version,
        /// Whether the object did not exist before.
        created: bool,
        /// The integer after the increment.
        number: i64,
    },
    /// A move has changed nothing, because the position has this newer version.
    Late(Version),
}

/// The results of a change that has succeeded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// One for each move, with the version of the position; one for any other change.
    pub results: Vec<Written>,
    /// The last change of the value, if there is one.
    pub value: Option<Written>,
}

impl From<Written> for Applied {
    fn from(written: Written) -> Self {
        Self { results: vec![written], value: Some(written) }
    }
}

impl Written {
    /// Returns the object's new version; `None` if it was deleted.
    pub fn version(self) -> Option<Version> {
        match self {
            Self::Stored { version, .. }
            | Self::Incremented { version, .. }
            | Self::Late(version) => Some(version),
            Self::Removed => None,
        }
    }

    /// Returns whether a move has changed nothing.
    pub fn is_late(self) -> bool {
        matches!(self, Self::Late(_))
    }

    /// Returns whether the write has created the object.
    pub fn is_created(self) -> bool {
        matches!(self, Self::Stored { created: true, .. } | Self::Incremented { created: true, .. })
    }
}

/// Reason why a write was refused. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum WriteRefusal {
    /// The write was a create, but the object exists.
    #[error("an object with this id exists, at version {version}")]
    Exists {
        /// The current version.
        version: Version,
    },
    /// The write requires an existing object, but there is none.
    #[error("there is no object with this id")]
    Missing,
    /// The object's version differs from the one in the precondition.
    #[error(
        "the object is at version {current}, not at the version {wanted} that the condition names"
    )]
    VersionMismatch {
        /// The current version.
        current: Version,
        /// The version that the precondition requires.
        wanted: Version,
    },
    /// The idempotency key was already used for a different request.
    #[error(
        "this request id belongs to another request, which came at {first} with different \
         content. Use a new id for each request, and the same id only to retry it"
    )]
    IdempotencyKeyReused {
        /// When the key was first used.
        first: UnixMs,
    },
    /// The edit does not apply to the object's value.
    #[error(transparent)]
    Edit(#[from] EditRefusal),
    /// The object may have forgotten the first attempt of a resent write.
    #[error(
        "the first attempt is too old, or too many writes ago, to tell whether it was executed, so \
         it was not executed again; read the object to find out"
    )]
    LateResend,
    /// The move exceeds its caller's speed limit.
    #[error(
        "the move is too far for the token's speed limit; the object stays at {position}, so continue from there"
    )]
    TooFar {
        /// The position that the object has, without its detail.
        position: Box<Spot>,
    },
    /// A caller with a speed limit has moved an object that has no position.
    #[error(
        "the object has no position, and a token with a speed limit cannot give it one; place it with another token"
    )]
    Unplaced,
    /// The object does not match the filter that the operation has as its condition.
    #[error("the condition in if does not hold: {}", if *.exists { "the value does not match" } else { "there is no object with this id" })]
    Unmatched {
        /// Whether there is an object.
        exists: bool,
    },
    /// The object is not as near as the operation's condition, or its caller's reach, requires.
    #[error("{reason}")]
    NotNear {
        /// Names the distance, and from where it is measured.
        reason: String,
    },
    /// A hold cannot begin or continue.
    #[error(
        "a later hold of the object has replaced this one; hold it again with a new random number to take it over"
    )]
    HeldElsewhere,
}

/// Reason why content is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ContentError {
    /// The value exceeds the size limit.
    #[error("the value has {len_bytes} bytes; node.storage.maxObjectBytes allows {max_bytes}")]
    TooLarge {
        /// The size of the rejected value.
        len_bytes: u64,
        /// The size limit.
        max_bytes: u64,
    },
    /// The expiry time has already passed.
    #[error(
        "the ttl {expires_at} lies in the past (now is {now}): a ttl is the Unix time in seconds at which the object \
         expires, not a number of seconds from now; 0 = never"
    )]
    ExpiryPassed {
        /// The rejected expiry time.
        expires_at: UnixSecs,
        /// The node's time.
        now: UnixSecs,
    },
}

impl Condition {
    /// Checks the condition against the `current` object.
    ///
    /// # Errors
    /// Fails if the condition does not hold.
    #[doc(hidden)]
    pub fn check(self, current: Option<&Object>) -> Result<(), WriteRefusal> {
        match (self, current) {
            (Self::Absent, Some(object)) => Err(WriteRefusal::Exists { version: object.version }),
            (Self::Present | Self::Version(_), None) => Err(WriteRefusal::Missing),
            (Self::Version(wanted), Some(object)) if object.version != wanted => {
                Err(WriteRefusal::VersionMismatch { current: object.version, wanted })
            }
            _ => Ok(()),
        }
    }
}

impl Content {
    /// Validates the content, independently of the stored object.
    ///
    /// # Errors
    /// Fails if the value exceeds `max_bytes` or has already expired at `now`.
    pub fn check(&self, now: UnixMs, max_bytes: u64) -> Result<(), ContentError> {
        let len_bytes = self.value.len() as u64;
        if len_bytes > max_bytes {
            return Err(ContentError::TooLarge { len_bytes, max_bytes });
        }
        ContentError::check_expiry(self.expires_at, now)
    }
}

impl ContentError {
    /// Fails if an expiry has passed at `now`.
    #[doc(hidden)]
    pub fn check_expiry(expires_at: Option<Expiry>, now: UnixMs) -> Result<(), Self> {
        match expires_at {
            Some(expires_at) if expires_at.is_over(now) => {
                let (expires_at, now) = (expires_at.whole(), now.secs());
                Err(Self::ExpiryPassed { expires_at, now })
            }
            _ => Ok(()),
        }
    }
}

impl From<Move> for Change {
    fn from(moved: Move) -> Self {
        Self::Moves(vec![moved].into())
    }
}

impl Change {
    /// Returns the change without its filter and its guards.
    pub fn unguarded(&self) -> &Self {
        if let Self::If(conditional) = self { &conditional.change } else { self }
    }

    /// Returns whether the change is a delete.
    pub fn is_delete(&self) -> bool {
        matches!(self.unguarded(), Self::Delete { .. })
    }

    /// Returns the expiry time that the change sets, if any.
    pub fn expires_at(&self) -> Option<Expiry> {
        match self {
            Self::Write { content, .. } => content.expires_at,
            Self::Edit(edit) => edit.expiry.flatten(),
            Self::Restore(restored) => restored.content.as_ref()?.expires_at,
            Self::Moves(moves) => {
                moves.list.iter().filter_map(|it| it.edit.as_ref()?.expiry?).next_back()
            }
            Self::If(conditional) => conditional.change.expires_at(),
            Self::MergeSegment(merge) => Some(merge.expires_at),
            Self::Delete { .. } => None,
            Self::Move(retired) | Self::CreateAt(retired) => match *retired {},
        }
    }

    /// Returns the change's precondition.
    pub fn condition(&self) -> Condition {
        match self {
            Self::Write { condition, .. } | Self::Delete { condition } => *condition,
            Self::Moves(moves) if moves.creates() => Condition::Any,
            Self::MergeSegment(_) => Condition::Any,
            Self::Moves(_) => Condition::Present,
            Self::Restore(_) => Condition::Absent,
            Self::Move(retired) | Self::CreateAt(retired) => match *retired {},
            Self::Edit(edit) => edit.condition,
            Self::If(conditional) => match conditional.change.condition() {
                Condition::Any if conditional.filter.is_some() => Condition::Present,
                given => given,
            },
        }
    }

    /// Returns the position that the change sets, if any.
    pub fn spot(&self) -> Option<&Spot> {
        match self {
            Self::Write { content, .. } => content.spot.as_ref(),
            Self::Move(retired) | Self::CreateAt(retired) => match *retired {},
            Self::Restore(restored) => restored.content.as_ref()?.spot.as_ref(),
            Self::Moves(moves) => moves.last_with_position()?.spot(),
            Self::If(conditional) => conditional.change.spot(),
            Self::Delete { .. } | Self::Edit(_) | Self::MergeSegment(_) => None,
        }
    }

    /// Returns whether the outcome depends on the current value or version.
    pub fn reads_value(&self) -> bool {
        self.condition() != Condition::Any
            || matches!(self, Self::Edit(_) | Self::If(_) | Self::Moves(_) | Self::MergeSegment(_))
    }

    /// Returns whether the change consists of moves.
    pub fn is_move(&self) -> bool {
        matches!(self, Self::Moves(_))
    }

    /// Returns whether one of the change's moves is a heartbeat.
    pub fn has_heartbeat(&self) -> bool {
        matches!(self, Self::Moves(moves) if moves.list.iter().any(|it| it.heartbeat.is_some()))
    }

    /// Returns whether applying the change twice is harmless.
    pub fn is_repeatable(&self) -> bool {
        matches!(self, Self::MergeSegment(_))
            || matches!(self, Self::Moves(moves) if moves.is_repeatable())
    }

    /// Returns the size of the value in the change, or 0 if it has none.
    pub fn value_bytes(&self) -> usize {
        match self {
            Self::Write { content, .. } => content.value.len(),
            Self::Edit(edit) => match &edit.value {
                ValueEdit::Patch(patch) | ValueEdit::DevicePatch { patch, .. } => patch.len(),
                ValueEdit::Keep | ValueEdit::Increment(_) => 0,
            },
            Self::Moves(moves) => moves.list.iter().filter_map(Move::patch_bytes).sum(),
            Self::Restore(restored) => {
                restored.content.as_ref().map_or(0, |it| it.value.len()) + restored.tracking.len()
            }
            Self::If(conditional) => {
                conditional.filter.as_deref().map_or(0, str::len) + conditional.change.value_bytes()
            }
            Self::MergeSegment(merge) => merge.samples.len(),
            Self::Delete { .. } => 0,
            Self::Move(retired) | Self::CreateAt(retired) => match *retired {},
        }
    }

    /// Checks the precondition against the `current` object. Of a filter, it checks only that there is an object,
    /// and it ignores guards.
    ///
    /// # Errors
    /// Fails if the precondition does not hold, or if a delete finds no object.
    pub fn check(&self, current: Option<&Object>) -> Result<(), WriteRefusal> {
        if matches!(self, Self::If(it) if it.filter.is_some()) && current.is_none() {
            return Err(WriteRefusal::Unmatched { exists: false });
        }
        self.condition().check(current)?;
        let needs_object =
            self.is_delete() || matches!(self.unguarded(), Self::Edit(edit) if !edit.may_create());
        if needs_object && current.is_none() { Err(WriteRefusal::Missing) } else { Ok(()) }
    }

    /// Turns an edit into the write that it amounts to, with the result of an increment. Any other
    /// change stays as it is.
    ///
    /// # Errors
    /// Fails if the edit does not apply to the `current` object.
    pub fn resolve(&self, current: Option<&Object>) -> Result<(Self, Option<i64>), WriteRefusal> {
        let change = self.unguarded();
        if matches!(change, Self::MergeSegment(_)) {
            // Its round resolves it, and it is no part of a transaction or of another change.
            return Err(WriteRefusal::Unmatched { exists: current.is_some() });
        }
        let Self::Edit(edit) = change else { return Ok((change.clone(), None)) };
        let (mut content, number) = edit.evaluate(current)?;
        if matches!(self, Self::If(conditional) if conditional.extends_hold()) {
            content.expires_at = content.expires_at.map(|expiry| expiry.extending(current));
        }
        Ok((Self::Write { content, condition: edit.condition }, number))
    }

    /// Applies a change that has passed [`check`](Self::check), and is [resolved](Self::resolve).
    /// `current` is the existing, unexpired object; `version` is a new version greater than that of
    /// `current`.
    pub fn apply(
        self,
        id: &ObjectId,
        current: Option<&Object>,
        now: UnixSecs,
        version: Version,
    ) -> WriteDecision {
        let (content, moved) = match self {
            Self::Write { content, .. } => (content, version),
            Self::Restore(restored) => {
                let Some(content) = restored.content else { return WriteDecision::Remove };
                let saved = content.spot.as_ref().zip(restored.position_time);
                // The clock of the saved network may have been ahead.
                let moved =
                    saved.map_or(version, |(spot, at)| spot.recorded_version(at).min(version));
                (content, moved)
            }
            Self::Delete { .. } => return WriteDecision::Remove,
            Self::Edit(_) | Self::If(_) | Self::MergeSegment(_) => {
                unreachable!("such a change is resolved first")
            }
            Self::Moves(_) => unreachable!("moves are applied one by one"),
        };
        let creation_time =
            current.map(|object| object.creation_time).or(content.creation_time).unwrap_or(now);
        let position = match content.spot {
            Some(spot) => Some(Box::new(ObjectPosition::new(id, Some(spot), moved))),
            None => current.and_then(|object| object.position.clone()),
        };
        let object = Object {
            id: id.clone(),
            value: content.value,
            creation_time,
            expires_at: Expiry::after_write(current, content.expires_at),
            last_modified: now,
            version,
            content_type: content.content_type,
            checksum: None,
            position,
        };
        WriteDecision::Store { object: object.with_checksum(), created: current.is_none() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::position::Position;

    const NOW: UnixSecs = UnixSecs(1_000);
    const V1: Version = Version { time: 1, node: 1 };
    const V2: Version = Version { time: 2, node: 1 };

    fn id() -> ObjectId {
        ObjectId::parse("item:1").unwrap()
    }

    fn content(value: &'static str) -> Content {
        Content {
            creation_time: Some(UnixSecs(5)),
            ..Content::of(Bytes::from_static(value.as_bytes()))
        }
    }

    fn write(condition: Condition) -> Change {
        Change::Write { content: content("new"), condition }
    }

    fn existing() -> Object {
        let change = Change::Write { content: content("old"), condition: Condition::Absent };
        match change.apply(&id(), None, UnixSecs(900), V1) {
            WriteDecision::Store { object, created: true } => object,
            other => panic!("{other:?}"),
        }
    }

    /// Tests every precondition against an absent object, a present one and another version, for
    /// writes and deletes.
    #[test]
    fn conditions_match_api_contract() {
        let old = existing();
        let exists = Err(WriteRefusal::Exists { version: V1 });
        let mismatch = Err(WriteRefusal::VersionMismatch { current: V1, wanted: V2 });
        let missing = Err(WriteRefusal::Missing);
        let table = [
            (Condition::Any, Ok(()), Ok(())),
            (Condition::Absent, Ok(()), exists.clone()),
            (Condition::Present, missing.clone(), Ok(())),
            (Condition::Version(V1), missing.clone(), Ok(())),
            (Condition::Version(V2), missing.clone(), mismatch.clone()),
        ];
        for (condition, absent, present) in table {
            assert_eq!(write(condition).check(None), absent, "{condition:?}");
            assert_eq!(write(condition).check(Some(&old)), present, "{condition:?}");
        }
        let delete = |condition| Change::Delete { condition };
        assert_eq!(delete(Condition::Any).check(None), missing);
        assert_eq!(delete(Condition::Any).check(Some(&old)), Ok(()));
        assert_eq!(delete(Condition::Version(V2)).check(Some(&old)), mismatch);
        assert_eq!(delete(Condition::Version(V1)).check(Some(&old)), Ok(()));
    }

    #[test]
    fn update_preserves_creation_time_and_sets_last_modified() {
        let old = existing();
        let decided = write(Condition::Present).apply(&id(), Some(&old), NOW, V2);
        let WriteDecision::Store { object, created } = decided else { panic!("{decided:?}") };
        assert!(!created);
        assert_eq!(object.creation_time, UnixSecs(5));
        assert_eq!(object.last_modified, NOW);
        assert_eq!((object.version, &object.value[..]), (V2, &b"new"[..]));
    }

    #[test]
    fn update_preserves_the_position() {
        let spot = Some(Spot::of(Position { x: 3.0, y: 1.0 }));
        let position = Some(Box::new(ObjectPosition::new(&id(), spot, V1)));
        let placed = Object { position, ..existing() };
        let decision = write(Condition::Any).apply(&id(), Some(&placed), NOW, V2);
        let WriteDecision::Store { object, created: false } = decision else { panic!("refused") };
        assert_eq!(object.position, placed.position);
    }

    #[test]
    fn creation_time_defaults_to_node_time() {
        let change = Change::Write {
            content: Content { creation_time: None, ..content("x") },
            condition: Condition::Absent,
        };
        let WriteDecision::Store { object, .. } = change.apply(&id(), None, NOW, V1) else {
            panic!("refused")
        };
        assert_eq!(object.creation_time, NOW);
    }

    #[test]
    fn expired_or_oversized_content_is_rejected() {
        let now = UnixMs(NOW.0 * 1000);
        let late = Content { expires_at: Some(NOW.into()), ..content("x") };
        let error = late.check(now, 10).unwrap_err().to_string();
        assert!(error.contains("1000") && error.contains("in the past"), "{error}");
        let large = content("12345");
        assert_eq!(large.check(now, 5), Ok(()));
        assert_eq!(large.check(now, 4), Err(ContentError::TooLarge { len_bytes: 5, max_bytes: 4 }));
    }
}
