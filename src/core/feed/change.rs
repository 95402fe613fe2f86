//! The changes that enter the feed, and their form in its buffer.

use std::sync::Arc;

use super::{FeedItem, ScopeIndex, WatchedObject};
use crate::{
    live::LiveMove,
    model::{hlc, object::ObjectId, time::UnixMs},
    register::{PriorState, Value},
    world::Position,
};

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
        let is_moving = |version| hlc::is_live_since(version, moving_since);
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
        if !scopes.may_match(self.id()) {
            return None;
        }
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
