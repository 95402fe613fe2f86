//! The order between the two entries of a trigger's subject (trigger rule 4).
//!
//! The entry with the lower version is merged first. A write that joins the older entry therefore moves that
//! entry behind the other, and is refused unless no trigger can tell.

use super::{Outbox, OutboxEnv, OutboxRefusal, position_update};
use crate::{
    model::{
        object::{Object, ObjectId, Version},
        time::MonotonicUs,
    },
    register::Value,
};

/// What is known of the writes in the entry of a subject's value. After a restart, nothing is.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ValueOrder {
    /// Whether no trigger can tell when they happen among the subject's moves.
    is_neutral: bool,
    /// Whether the entry's position comes from one of them, and not from what this node believes to be stored.
    has_position: bool,
}

/// Returns the key of an object's other entry.
fn other_key(key: &ObjectId) -> ObjectId {
    key.moved().unwrap_or_else(|| key.of_move())
}

impl Outbox {
    /// Returns the version of an entry that later writes must not overtake. Moves whose object is missing,
    /// and a value that belongs in the lost-and-found, hold nothing up.
    fn pending_version(&self, key: &ObjectId) -> Option<Version> {
        let entry = self.entries.get(key).filter(|entry| entry.missing_since.is_none())?;
        entry.unmerged().filter(|_| !self.retained.contains(key))
    }

    fn value_order(&self, id: &ObjectId) -> ValueOrder {
        self.entries.get(id).map(|entry| entry.order).unwrap_or_default()
    }

    /// Checks that a subject's moves may join its entry.
    pub(super) fn check_move_order(&self, id: &ObjectId) -> Result<(), OutboxRefusal> {
        match (self.pending_version(&id.of_move()), self.pending_version(id)) {
            (Some(moves), Some(value)) if moves < value && !self.value_order(id).is_neutral => {
                Err(OutboxRefusal::Unordered)
            }
            _ => Ok(()),
        }
    }

    /// Checks that a put or a delete, from `current` to `next`, may join its object's entry. Returns what is
    /// known of the entry then.
    pub(super) fn check_value_order(
        &self,
        id: &ObjectId,
        current: Option<&Object>,
        next: Option<&Object>,
        has_spot: bool,
        env: &dyn OutboxEnv,
    ) -> Result<ValueOrder, OutboxRefusal> {
        let Some(catalog) = env.catalog().filter(|it| it.is_subject(id)) else {
            return Ok(ValueOrder::default());
        };
        // A later write may replace the position before a round records it (history rule 1).
        if has_spot && catalog.history_of(id).is_some() {
            return Err(OutboxRefusal::Unordered);
        }
        let key = id.of_move();
        let moves = self.unmerged_moves(&key, &self.newest(&key, Value::Absent, env)?);
        // A node caches the objects of other groups without their values.
        let is_comparable =
            current.is_none_or(|object| !object.value.is_empty()) || !catalog.has_filter(id);
        // The value carries the newest position, which must not overtake a crossing.
        let is_neutral = !has_spot
            && current.is_some()
            && next.is_some()
            && moves.run_count() <= 1
            && is_comparable
            && catalog.matches_alike(id, current, next);
        let own = ValueOrder {
            is_neutral,
            has_position: has_spot || current.is_none() || next.is_none(),
        };
        let Some(value) = self.pending_version(id) else { return Ok(own) };
        let queued = self.value_order(id);
        let joined = ValueOrder {
            is_neutral: own.is_neutral && queued.is_neutral,
            has_position: own.has_position || queued.has_position,
        };
        let may_join = match self.pending_version(&key) {
            Some(moves) if value < moves => joined.is_neutral,
            _ if queued.is_neutral => true,
            _ if !is_comparable => false,
            _ if own.has_position => {
                queued.has_position
                    && current.is_some() == next.is_some()
                    && catalog.is_same_state(id, current, next)
            }
            _ => catalog.matches_alike(id, current, next),
        };
        may_join.then_some(joined).ok_or(OutboxRefusal::Unordered)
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
            position_update::decode(&entry).moves().any(|moved| moved.creates)
        };
        env.catalog().is_some_and(|catalog| catalog.is_subject(id.as_ref().unwrap_or(key)))
            || id.is_some() && creates()
    }

    /// Returns the value that an entry's merge proposes. A put carries the newest position of the queued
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
        let leads_moves = self.pending_version(&moves_key).is_some()
            && (self.value_order(key).is_neutral || is_from_moves());
        match leads_moves {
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
}
