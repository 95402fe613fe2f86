//! Fast moves in the outbox. A move has its own entry under a derived id, separate from the entry
//! for the object's value. So it stays small however large the object is, and neither entry waits
//! for the other.
//!
//! Only the last position of a constantly moving object matters, so moves are coalesced: each waits
//! for a time proportional to the merge latency. Under load, fewer moves are merged; without load,
//! the delay is negligible.

use bytes::Bytes;

use super::Outbox;
use crate::{
    model::{
        change::Change,
        object::{Object, ObjectId, Version},
        position::{ObjectPosition, Spot},
        time::{MonotonicUs, UnixSecs},
    },
    register::Value,
};

/// A move's delay as a multiple of the merge latency, and its upper limit.
const DELAY_FACTOR: u64 = 4;
const DELAY_MAX_US: u64 = 500_000;

/// Encodes a move as an entry: an object whose value is empty, unless it has `crossings`. The entry's
/// version is always a new one, although a recorded move's is not.
pub(super) fn entry(
    id: &ObjectId,
    (spot, moved): (Option<Spot>, Version),
    crossings: Bytes,
    (version, now): (Version, UnixSecs),
) -> Value {
    let entry_id = id.of_move();
    let position = Some(Box::new(ObjectPosition::new(&entry_id, spot, moved)));
    let object = Object { position, ..Object::plain(entry_id, crossings, version, now) };
    Value::Live(object.with_checksum())
}

/// Decodes an entry as a move; `None` = it is a write of a value.
pub fn as_move(entry_id: &ObjectId, value: &Value) -> Option<(ObjectId, Change)> {
    let id = entry_id.moved()?;
    let position = value.object().and_then(|object| object.position.as_ref());
    let spot = position.and_then(|position| position.spot.clone());
    Some((id, Change::Move { spot, version: value.position_version().or(value.version()) }))
}

impl Outbox {
    /// Returns the earliest merge time for an entry that is durable at `now`.
    pub(super) fn earliest_merge_at(&self, entry_id: &ObjectId, now: MonotonicUs) -> MonotonicUs {
        let is_move = entry_id.moved().is_some();
        now.plus_us(if is_move { (DELAY_FACTOR * self.merge_us).min(DELAY_MAX_US) } else { 0 })
    }

    /// Returns whether this entry is a move whose object also has a write in the outbox, and so may
    /// not exist yet.
    pub(super) fn is_behind_its_object(&self, entry_id: &ObjectId) -> bool {
        entry_id.moved().is_some_and(|id| self.entries.contains_key(&id))
    }
}
