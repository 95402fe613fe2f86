//! The changes that enter the feed, and their form in its buffer.

use std::sync::Arc;

use super::{FeedItem, ScopeIndex};
use crate::{
    live::{self, LiveMove},
    model::{
        hlc,
        object::{ObjectId, Version},
        time::UnixMs,
    },
    register::Value,
    watch::WatchedObject,
    world::Position,
};

/// The end of a round that this node has proposed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisterChange {
    pub id: ObjectId,
    /// The chosen value; `None` if the round was given up after a proposal, which may still be
    /// chosen.
    pub chosen: Option<Value>,
    /// The chosen value that the round started from; `None` if the replicas differed.
    pub prior: Option<PriorState>,
    /// Whether the round may have changed more than the position.
    pub is_write: bool,
    /// The version that a write has decided, if it identifies the register's content.
    pub committed: Option<Version>,
}

impl RegisterChange {
    /// Returns the change for a round with an unknown outcome.
    pub fn unknown(id: ObjectId, is_write: bool) -> Self {
        Self { id, chosen: None, prior: None, is_write, committed: None }
    }

    /// Returns the versions of the value and of the position, if the round may have moved the object.
    pub fn as_move(&self) -> Option<(Version, Version)> {
        let object = self.chosen.as_ref()?.object()?;
        let version = object.position.as_ref()?.version;
        let is_new = self.prior.is_none_or(|prior| prior.position_version != Some(version));
        (is_new && version != object.version).then_some((object.version, version))
    }
}

/// The versions and the position of a value that a round has replaced.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct PriorState {
    version: Option<Version>,
    at: Option<Position>,
    position_version: Option<Version>,
}

// Stored positions are finite.
impl Eq for PriorState {}

impl PriorState {
    pub fn of(value: &Value) -> Self {
        let position = value.object().and_then(|object| object.position.as_deref());
        Self {
            version: value.version(),
            at: position.and_then(|position| position.spot.as_ref()).map(|spot| spot.at),
            position_version: position.map(|position| position.version),
        }
    }
}

/// A change in the buffer, with what decides whom it concerns.
#[derive(Debug)]
pub(super) struct BufferEntry {
    item: FeedItem,
    /// The new position, and those at which a subscriber may have the object.
    positions: [Option<Position>; 3],
    /// Whether a subscriber may have the object at any other position too.
    is_anywhere: bool,
}

impl BufferEntry {
    /// Builds the entry for a chosen value; `None` if that is not readable. An object whose live
    /// move was persisted after `moving_since` may still be moving.
    pub fn chosen(
        id: ObjectId,
        value: Value,
        prior: Option<PriorState>,
        moving_since: UnixMs,
    ) -> Option<Self> {
        let is_same_value =
            value.object().is_some() && prior.is_some_and(|it| it.version == value.version());
        let is_moving = |version| live::is_live(version) && hlc::to_wall(version) >= moving_since;
        let is_anywhere = prior
            .is_none_or(|prior| !is_same_value && prior.position_version.is_some_and(is_moving));
        let positions = [PriorState::of(&value).at, prior.and_then(|prior| prior.at), None];
        let item = match value {
            Value::Live(object) => {
                FeedItem::Object(Arc::new(WatchedObject::of(object, !is_same_value)))
            }
            Value::Tombstone(tombstone) => FeedItem::Gone { id, version: tombstone.version },
            Value::Absent => FeedItem::Left { id },
            Value::Unrecoverable(_) | Value::Damaged(_) => return None,
        };
        Some(Self { item, positions, is_anywhere })
    }

    pub fn live(LiveMove { id, spot, version, previous, persisted }: LiveMove) -> Self {
        let positions = [Some(spot.at), previous, persisted];
        Self { item: FeedItem::Live { id, spot, version }, positions, is_anywhere: false }
    }

    pub fn id(&self) -> &ObjectId {
        self.item.id()
    }

    /// Returns an estimate of the size, in memory and in a message.
    pub fn size_bytes(&self) -> usize {
        self.item.size_bytes()
    }

    /// Returns `Some` if the change concerns one of the scopes: `true` if it is to have its value.
    pub fn concerns(&self, scopes: &ScopeIndex) -> Option<bool> {
        let anywhere = self.is_anywhere.then(|| scopes.any_region(self.id())).flatten();
        let matches = scopes.of_object(self.id(), &self.positions).map(|found| found.with_values);
        let mut matches = anywhere.into_iter().chain(matches).peekable();
        matches.peek()?;
        let has_value = matches!(&self.item, FeedItem::Object(object) if object.value.is_some());
        Some(has_value && matches.any(|with_values| with_values))
    }

    /// Returns the item for a subscriber.
    pub fn item(&self, with_value: bool) -> FeedItem {
        match &self.item {
            FeedItem::Object(object) if !with_value => {
                FeedItem::Object(WatchedObject::without_value(object))
            }
            item => item.clone(),
        }
    }
}
