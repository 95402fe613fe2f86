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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures::{catalog, id},
        model::time::UnixSecs,
        outbox::position_update,
        trigger::TriggerSpec,
        world::Position,
    };

    fn version(time: u64) -> Version {
        Version { time, node: 1 }
    }

    fn spot(x: f64) -> Option<Spot> {
        Some(Spot::of(Position { x, y: 5.0 }))
    }

    fn object(id: &ObjectId, x: f64) -> Object {
        let position = Some(Box::new(ObjectPosition::new(id, spot(x), version(1))));
        Object { position, ..Object::plain(id.clone(), Bytes::new(), version(1), UnixSecs(1)) }
    }

    /// Queues moves of a subject that starts outside the fence, and returns the x of those that are merged.
    fn merged_moves(track: &[f64]) -> Result<Vec<f64>, OutboxRefusal> {
        let (catalog, id) = (catalog(TriggerSpec::new("s", "f")), id("s1"));
        let (mut entry, mut last_move, mut x_before) = (Value::Absent, None, 20.0);
        for (time, &x) in (2..).zip(track) {
            let (current, crossings) = (Some(object(&id, x_before)), crossings(&entry));
            let subject = Unreplicated {
                catalog: &catalog,
                id: &id,
                current,
                has_write: false,
                last_move,
                crossings,
            };
            let (moved, queued) = ((spot(x), version(time)), version(time));
            let value = subject.after_move(moved.clone(), queued)?;
            entry = position_update::entry(&id, moved, value, (queued, UnixSecs(1)));
            (last_move, x_before) = (Some(Crossing { spot: spot(x), version: queued, queued }), x);
        }
        let last = position_update::as_move(&id.of_move(), &entry).unwrap().1;
        Ok(earlier_moves(&entry)
            .iter()
            .chain([&last])
            .map(|change| change.spot().unwrap().at.x)
            .collect())
    }

    #[test]
    fn only_moves_in_the_same_fences_are_coalesced() {
        assert_eq!(merged_moves(&[19.0, 18.0, 17.0]), Ok(vec![17.0]));
        assert_eq!(merged_moves(&[9.0, 8.0, 7.0, 12.0, 13.0, 14.0]), Ok(vec![9.0, 12.0, 14.0]));
    }

    #[test]
    fn crossing_beyond_the_limit_is_refused() {
        let track: Vec<_> = [5.0, 15.0].into_iter().cycle().take(CROSSINGS_MAX + 1).collect();
        assert_eq!(merged_moves(&track[..CROSSINGS_MAX]).as_deref(), Ok(&track[..CROSSINGS_MAX]));
        assert_eq!(merged_moves(&track), Err(OutboxRefusal::Unordered));
    }

    #[test]
    fn write_replaces_a_queued_one_only_if_no_trigger_can_tell() {
        let (catalog, id) = (catalog(TriggerSpec::new("s", "f")), id("s1"));
        let check = |next: Value| {
            let (current, crossings) = (Some(object(&id, 5.0)), Vec::new());
            Unreplicated {
                catalog: &catalog,
                id: &id,
                current,
                has_write: true,
                last_move: None,
                crossings,
            }
            .check_write(&next, true)
        };
        assert_eq!(check(Value::Live(object(&id, 6.0))), Ok(()));
        assert_eq!(check(Value::Live(object(&id, 16.0))), Err(OutboxRefusal::Unordered));
        assert_eq!(check(Value::Absent), Err(OutboxRefusal::Unordered));
    }
}
