//! Fast moves in the outbox. A move is an entry of its own beside the one for the object's value, under a name of its own: so it is
//! small however large the object is, and neither waits for the other.
//!
//! Of an object that moves all the time the last position alone matters. So its moves wait a little for the next ones: the longer, the
//! longer merges take. Where there is much to do, fewer of them are merged; where there is little, nobody sees the difference.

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

/// How many times as long as a merge takes a move waits before its own, and the most.
const DELAY_FACTOR: u64 = 4;
const DELAY_MAX_US: u64 = 500_000;

/// Makes the entry of a move: an object without a value.
pub(super) fn entry(
    entry_id: &ObjectId,
    spot: Option<Spot>,
    version: Version,
    now: UnixSecs,
) -> Value {
    let object = Object {
        id: entry_id.clone(),
        value: Bytes::new(),
        creation_time: now,
        expires_at: None,
        last_modified: now,
        version,
        content_type: None,
        checksum: None,
        position: Some(Box::new(ObjectPosition::new(entry_id, spot, version))),
    };
    Value::Live(object.with_checksum())
}

/// Returns the object that an entry moves, and how; `None` = it is a write of a value.
pub fn as_move(entry_id: &ObjectId, value: &Value) -> Option<(ObjectId, Change)> {
    let id = entry_id.moved()?;
    let position = value.object().and_then(|object| object.position.as_ref());
    let spot = position.and_then(|position| position.spot.clone());
    Some((id, Change::Move { spot, version: value.version() }))
}

impl Outbox {
    /// Returns when the merge of an entry may begin that is kept by now.
    pub(super) fn earliest_merge_at(&self, entry_id: &ObjectId, now: MonotonicUs) -> MonotonicUs {
        let is_move = entry_id.moved().is_some();
        now.plus_us(if is_move { (DELAY_FACTOR * self.merge_us).min(DELAY_MAX_US) } else { 0 })
    }

    /// Tells whether the object that an entry moves may not be there yet because the write that creates it waits here too.
    pub(super) fn is_behind_its_object(&self, entry_id: &ObjectId) -> bool {
        entry_id.moved().is_some_and(|id| self.entries.contains_key(&id))
    }
}
