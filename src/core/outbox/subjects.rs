//! Fast writes of the subjects of triggers, which lose no visit by being coalesced (trigger rule 4).
//!
//! The entry of a move retains, as its value, the moves that cross a border. The entry of a value has no
//! such queue, so a change that a trigger could tell from it waits until it is replicated.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Outbox, OutboxEnv, OutboxRefusal};
use crate::{
    model::{
        change::Change,
        object::{Object, ObjectId, Version},
        position::{ObjectPosition, Spot},
    },
    register::Value,
    trigger::Catalog,
};

/// Maximum number of queued crossings of one subject. Each takes a round within one merge.
const CROSSINGS_MAX: usize = 64;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Crossing {
    spot: Option<Spot>,
    version: Version,
    /// The version of the entry that first had it.
    queued: Version,
}

fn crossings(entry: &Value) -> Vec<Crossing> {
    let encoded = entry.object().map(|object| &object.value).filter(|value| !value.is_empty());
    encoded.and_then(|value| postcard::from_bytes(value).ok()).unwrap_or_default()
}

/// Returns the moves that must be merged before that of this entry, oldest first.
pub fn earlier_moves(entry: &Value) -> Vec<Change> {
    let earlier =
        crossings(entry).into_iter().filter(|it| Some(it.version) < entry.position_version());
    earlier.map(|it| Change::Move { spot: it.spot, version: Some(it.version) }).collect()
}

/// A subject's state at this node, with what is not replicated yet.
pub(super) struct Unreplicated<'a> {
    catalog: &'a Catalog,
    id: &'a ObjectId,
    current: Option<Object>,
    has_write: bool,
    last_move: Option<Crossing>,
    crossings: Vec<Crossing>,
}

impl Outbox {
    /// Returns `None` unless the object is a subject.
    pub(super) fn unreplicated<'a>(
        &self,
        (id, current): (&'a ObjectId, Option<&Object>),
        env: &'a dyn OutboxEnv,
    ) -> Result<Option<Unreplicated<'a>>, OutboxRefusal> {
        let Some(catalog) = env.catalog().filter(|it| it.is_subject(id)) else { return Ok(None) };
        let entry = self.newest(&id.of_move(), Value::Absent, env)?;
        let merged = self.entries.get(&id.of_move()).and_then(|entry| entry.merged);
        let moved =
            entry.object().and_then(|object| Some((object.position.clone()?, object.version)));
        let current = current.cloned().map(|object| {
            let position = ObjectPosition::newer(object.position, moved.clone().map(|it| it.0));
            Object { position, ..object }
        });
        let last_move =
            moved.map(|(it, queued)| Crossing { spot: it.spot, version: it.version, queued });
        let is_pending = |crossing: &Crossing| Some(crossing.queued) > merged;
        Ok(Some(Unreplicated {
            catalog,
            id,
            current,
            has_write: self.entries.contains_key(id),
            last_move: last_move.filter(is_pending),
            crossings: crossings(&entry).into_iter().filter(is_pending).collect(),
        }))
    }
}

impl Unreplicated<'_> {
    /// Returns the value of the entry for a new move, which has the version `queued`.
    pub fn after_move(
        mut self,
        (spot, version): (Option<Spot>, Version),
        queued: Version,
    ) -> Result<Bytes, OutboxRefusal> {
        let from = self.current.as_ref().and_then(Object::spot).map(|spot| spot.at);
        if !self.catalog.is_same_place(self.id, from, spot.as_ref().map(|spot| spot.at)) {
            if self.has_write || self.crossings.len() >= CROSSINGS_MAX {
                return Err(OutboxRefusal::Unordered);
            }
            // It may be a crossing too: this node's copy of the position before it can lag.
            let last_move = self.last_move.filter(|_| self.crossings.is_empty());
            self.crossings.extend(last_move.into_iter().chain([Crossing {
                spot,
                version,
                queued,
            }]));
        }
        // Encoding cannot fail.
        let encoded =
            (!self.crossings.is_empty()).then(|| postcard::to_stdvec(&self.crossings).ok());
        Ok(encoded.flatten().unwrap_or_default().into())
    }

    /// Checks that a write or a delete may replace or overtake what is not replicated yet.
    pub fn check_write(self, next: &Value, has_spot: bool) -> Result<(), OutboxRefusal> {
        let mut next = next.object().cloned();
        if let Some((next, current)) =
            next.as_mut().zip(self.current.as_ref()).filter(|_| !has_spot)
        {
            next.position.clone_from(&current.position);
        }
        let is_pending = self.has_write || self.last_move.is_some();
        let is_same = || self.catalog.is_same_state(self.id, self.current.as_ref(), next.as_ref());
        let is_safe = !is_pending || self.crossings.is_empty() && is_same();
        is_safe.then_some(()).ok_or(OutboxRefusal::Unordered)
    }
}
