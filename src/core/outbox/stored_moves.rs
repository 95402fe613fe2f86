//! The moves that a release up to 0.5.0 has left in the outbox. They have an entry of their own, under a derived key.
//!
//! That entry is an object whose position is the newest one. Its value is empty for a single move without a time
//! that creates nothing. Otherwise it is, in postcard, a list of [`Crossing`]s followed by [`Runs`].
//!
//! Of a subject's two entries, the one with the lower version is merged first (trigger rule 4).

use serde::{Deserialize, Serialize};

use super::{Outbox, OutboxEnv};
use crate::{
    model::{
        moves::{Move, Moves},
        object::{Object, ObjectId, Version},
        position::Spot,
        time::MonotonicUs,
    },
    order::Runs,
    register::Value,
};

/// A move as release 0.3.0 has retained it. 0.4.0 and 0.5.0 have written an empty list of these.
#[derive(Debug, Serialize, Deserialize)]
struct Crossing {
    spot: Option<Spot>,
    version: Version,
    queued: Version,
}

/// Returns the entry that 0.5.0 has written for accepted moves.
#[cfg(test)]
pub(crate) fn entry_of_moves(id: &ObjectId, moves: &[Move]) -> Value {
    use crate::model::{position::ObjectPosition, time::UnixSecs};
    let (key, mut runs) = (id.of_move(), Runs::default());
    moves.iter().for_each(|moved| runs.push(moved.clone(), moved.accepted.unwrap(), false));
    let last = moves.last().unwrap();
    let version = last.accepted.unwrap();
    let position = Some(Box::new(ObjectPosition::new(&key, last.spot().cloned(), version)));
    let value = postcard::to_vec(&(Vec::<Crossing>::new(), runs)).unwrap();
    Value::Live(Object { position, ..Object::plain(key, value.into(), version, UnixSecs(1)) })
}

/// Returns the moves of an entry; none if there is no entry.
fn decode(entry: &Value) -> Runs {
    let Some(Object { value, position: Some(position), version, .. }) = entry.object() else {
        return Runs::default();
    };
    let (crossings, rest) = postcard::take_from_bytes::<Vec<Crossing>>(value).unwrap_or_default();
    let mut runs: Runs = postcard::from_bytes(rest).unwrap_or_default();
    // Moves with versions from a wrong clock are given up, and the last has a new one (rule 23).
    let (len, creates) = (runs.len(), runs.moves().any(|moved| moved.creates));
    runs.remove_after(*version);
    if len > 0 && runs.len() == len {
        return runs;
    }
    for Crossing { spot, version, queued } in crossings {
        if version < position.version {
            runs.push(Move::accepted(spot, version), queued, false);
        }
    }
    let last = Move { creates, ..Move::accepted(position.spot.clone(), position.version) };
    runs.push(last, *version, false);
    runs
}

pub(super) fn last_upsert(entry: &Value) -> Option<Version> {
    decode(entry).moves().rfind(|moved| moved.creates)?.accepted
}

/// Decodes an entry as the moves of an object; `None` = it is a write of a value.
pub fn as_moves(key: &ObjectId, entry: &Value) -> Option<(ObjectId, Moves)> {
    Some((key.moved()?, decode(entry).into_moves().into()))
}

/// Returns the key of an object's other entry.
fn other_key(key: &ObjectId) -> ObjectId {
    key.moved().unwrap_or_else(|| key.of_move())
}

impl Outbox {
    /// Returns the version of an entry that later writes must not overtake. Moves whose object is missing hold nothing up.
    fn pending_version(&self, key: &ObjectId) -> Option<Version> {
        let entry = self.entries.get(key).filter(|entry| entry.missing_since.is_none())?;
        entry.unmerged()
    }

    /// Returns whether an entry's merge must wait for that of the object's other entry. Moves that may
    /// create their object wait for its value too.
    pub(super) fn must_wait_for_other_entry(&self, key: &ObjectId, env: &dyn OutboxEnv) -> bool {
        let (own, other) = (self.pending_version(key), self.pending_version(&other_key(key)));
        if other.is_none() || own <= other {
            return false;
        }
        let id = key.moved();
        let creates = || {
            let entry = self.newest(key, Value::Absent, env).unwrap_or_default();
            decode(&entry).moves().any(|moved| moved.creates)
        };
        env.catalog().is_some_and(|catalog| catalog.is_subject(id.as_ref().unwrap_or(key)))
            || id.is_some() && creates()
    }

    /// Returns the value that an entry's merge proposes. A put may carry the newest position of the queued
    /// moves. Ahead of them, that position would replace the first in the events, or lose a tie with it.
    pub(super) fn without_later_position(
        &self,
        key: &ObjectId,
        value: Value,
        env: &dyn OutboxEnv,
    ) -> Value {
        let Value::Live(object) = &value else { return value };
        let moves_key = key.of_move();
        let is_from_moves = || {
            let moves = self.newest(&moves_key, Value::Absent, env).unwrap_or_default();
            moves.position_version() == value.position_version()
        };
        match self.pending_version(&moves_key).is_some() && is_from_moves() {
            true => Value::Live(Object { position: None, ..object.clone() }),
            false => value,
        }
    }

    /// Queues the object's other entry, if that waits for this one.
    pub(super) fn wake_other_entry(&mut self, key: &ObjectId) {
        let other = other_key(key);
        let entry = self.entries.get(&other);
        if entry.is_some_and(|entry| entry.is_waiting && entry.due.is_none() && !entry.is_busy()) {
            self.schedule(&other, MonotonicUs(0));
        }
    }

    /// Returns whether this entry has moves whose object may not exist yet, because a write of its value is
    /// still to be merged first.
    pub(super) fn is_behind_its_object(&self, key: &ObjectId) -> bool {
        key.moved().and_then(|id| self.entries.get(&id)).is_some_and(|entry| !entry.is_waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures::id,
        model::{
            position::{ObjectPosition, Position},
            time::UnixSecs,
        },
    };

    fn version(time: u64) -> Version {
        Version { time, node: 1 }
    }

    fn spot(x: f64) -> Option<Spot> {
        Some(Spot::of(Position { x, y: 5.0 }))
    }

    fn entry(value: Vec<u8>, time: u64) -> Value {
        let key = id("a").of_move();
        let position = Some(Box::new(ObjectPosition::new(&key, spot(3.0), version(time))));
        Value::Live(Object {
            position,
            ..Object::plain(key, value.into(), version(time), UnixSecs(1))
        })
    }

    #[test]
    fn entry_of_release_0_3_0_has_its_crossings_and_its_position() {
        let crossing =
            |x, time| Crossing { spot: spot(x), version: version(time), queued: version(time) };
        let value = postcard::to_vec(&vec![crossing(1.0, 5), crossing(3.0, 7)]).unwrap();
        let expected =
            [Move::accepted(spot(1.0), version(5)), Move::accepted(spot(3.0), version(7))];
        assert_eq!(decode(&entry(value, 7)).into_moves(), expected);
        assert_eq!(decode(&entry(Vec::new(), 7)).into_moves(), expected[1..]);
    }

    #[test]
    fn entry_with_a_new_version_gives_up_the_moves_of_a_wrong_clock() {
        let moves =
            [(1.0, 5), (2.0, 90), (3.0, 91)].map(|(x, at)| Move::accepted(spot(x), version(at)));
        let stored = entry_of_moves(&id("a"), &moves);
        assert_eq!(decode(&stored).into_moves(), moves);
        let expected =
            [Move::accepted(spot(1.0), version(5)), Move::accepted(spot(3.0), version(7))];
        assert_eq!(decode(&stored.with_version(version(7))).into_moves(), expected);
    }
}
