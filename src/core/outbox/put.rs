//! Accepts a fast write, and makes its entry.

use super::{
    FastWrite, Outbox, OutboxEffect, OutboxEntry, OutboxEnv, OutboxRefusal, entry_bytes,
    subjects::ValueOrder,
};
use crate::{
    home::GroupName,
    model::{
        change::{Applied, Change, WriteDecision, WriteRefusal, Written},
        object::{ObjectId, Version},
    },
    register::{GroupVersionVector, OpId, Tombstone, Value},
    state_machine::Now,
};

/// The entry that a write gives, and the write's results.
pub(super) struct NewEntry {
    pub value: Value,
    pub version: Version,
    pub applied: Applied,
    pub order: ValueOrder,
    /// See [`OutboxEntry::upsert`].
    pub upsert: Option<Version>,
}

impl Outbox {
    pub(super) fn put(
        &mut self,
        now: Now,
        op: OpId,
        id: ObjectId,
        write: FastWrite,
        env: &dyn OutboxEnv,
    ) -> Result<OutboxEffect, OutboxRefusal> {
        let FastWrite { change, seen, unreachable_home, has_write_logs } = write;
        if now.monotonic < self.closed_until {
            return Err(OutboxRefusal::Closed);
        }
        if change.expires_at().is_some() && !now.clock.is_confirmed() {
            return Err(OutboxRefusal::Clock);
        }
        self.queue_from_overflow(now, &id, env)?;
        let base = self.newest(&id, seen, env)?;
        change.check(base.live(now.wall))?;
        // Only a round may create an object with an empty value.
        if change.is_move() && base.live(now.wall).is_none() {
            return Err(WriteRefusal::Missing.into());
        }
        let key = if change.is_move() { id.of_move() } else { id.clone() };
        let new_backlog = unreachable_home.filter(|_| !self.entries.contains_key(&key));
        self.check_room(&key, entry_bytes(&id, change.value_bytes()), new_backlog.as_ref())?;

        self.clock.observe(env.latest_version());
        self.correct_clock(now);
        let mut replaced = self.entries.get(&key).map(OutboxEntry::writes).unwrap_or_default();
        replaced.deleted =
            replaced.deleted.max(base.version().filter(|_| base.live(now.wall).is_none()));
        let last_write = if has_write_logs { base.clock_version() } else { base.latest_version() };
        let NewEntry { value, version, applied, order, upsert } = match change {
            Change::Moves(moves) => {
                self.entry_of_moves(now, &id, &base, moves, has_write_logs, env)?
            }
            change => self.entry_of_value(now, &id, &base, change, last_write, env)?,
        };
        if new_backlog.is_some() {
            self.entries.insert(key.clone(), OutboxEntry::default());
            self.set_backlog(&key, new_backlog);
        }
        let bytes = entry_bytes(&id, value.len_bytes());
        let entry = (value, GroupVersionVector::default());
        let effect = self.persist(Some((op, applied)), key.clone(), entry, (version, bytes));
        self.entries.entry(key.clone()).and_modify(|entry| {
            entry.upsert = upsert;
            entry.order = order;
            entry.replaced = Some(replaced);
        });
        self.window.remove(&key);
        self.reindex(&key);
        Ok(effect)
    }

    /// Returns the entry of a put or a delete. `base` is the object's newest value.
    fn entry_of_value(
        &mut self,
        now: Now,
        id: &ObjectId,
        base: &Value,
        change: Change,
        last_write: Option<Version>,
        env: &dyn OutboxEnv,
    ) -> Result<NewEntry, OutboxRefusal> {
        debug_assert!(matches!(change, Change::Write { .. } | Change::Delete { .. }), "{change:?}");
        let version = self.clock.tick_above(now.wall, last_write, now.skew);
        let (current, has_spot) = (base.live(now.wall), change.spot().is_some());
        let (value, written) = match change.apply(id, current, now.wall.secs(), version) {
            WriteDecision::Store { object, created } => {
                let is_recreated = created && *base != Value::Absent;
                let object = if is_recreated { object.begun_anew() } else { object };
                (Value::Live(object), Written::Stored { version, created })
            }
            WriteDecision::Remove => (Value::Tombstone(Tombstone { version }), Written::Removed),
        };
        let order = self.check_value_order(id, current, value.object(), has_spot, env)?;
        Ok(NewEntry { value, version, applied: written.into(), order, upsert: None })
    }

    /// Checks the limits for an entry of `bytes`, which may be the first in a backlog.
    fn check_room(
        &self,
        key: &ObjectId,
        bytes: u64,
        new_backlog: Option<&GroupName>,
    ) -> Result<(), OutboxRefusal> {
        let entry = self.entries.get(key);
        let before = entry.map_or(0, |entry| entry.bytes);
        let entries = (self.entries.len() - self.retained.len()) as u64;
        let has_bytes = bytes <= before || self.bytes - before + bytes <= self.limits.bytes;
        if !has_bytes || entry.is_none() && entries >= self.limits.entries {
            return Err(OutboxRefusal::Full { entries, bytes: self.bytes, limits: self.limits });
        }
        match (new_backlog, entry.and_then(|entry| entry.backlog.as_ref())) {
            (Some(group), _) => self.check_backlogs(group, (1, bytes)),
            (None, Some(group)) if bytes > before => {
                self.check_backlogs(group, (0, bytes - before))
            }
            (None, _) => Ok(()),
        }
    }
}
