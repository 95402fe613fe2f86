//! Accepts a fast write, and makes its entry.

use super::{FastWrite, Outbox, OutboxEffect, OutboxEntry, OutboxEnv, OutboxRefusal, entry_bytes};
use crate::{
    home::GroupName,
    model::{
        change::{Change, WriteDecision, Written},
        object::ObjectId,
    },
    register::{GroupVersionVector, OpId, Tombstone, Value},
    state_machine::Now,
};

impl Outbox {
    pub(super) fn put(
        &mut self,
        now: Now,
        op: OpId,
        id: ObjectId,
        write: FastWrite,
        env: &dyn OutboxEnv,
    ) -> Result<OutboxEffect, OutboxRefusal> {
        let FastWrite { change, seen, unreachable_home } = write;
        debug_assert!(matches!(change, Change::Write { .. } | Change::Delete { .. }), "{change:?}");
        if now.monotonic < self.closed_until {
            return Err(OutboxRefusal::Closed);
        }
        if change.expires_at().is_some() && !now.clock.is_confirmed() {
            return Err(OutboxRefusal::Clock);
        }
        self.queue_from_overflow(now, &id, env)?;
        let base = self.newest(&id, seen, env)?;
        let current = base.live(now.wall);
        change.check(current)?;
        let new_backlog = unreachable_home.filter(|_| !self.entries.contains_key(&id));
        self.check_room(&id, entry_bytes(&id, change.value_bytes()), new_backlog.as_ref())?;

        self.clock.observe(env.latest_version());
        self.correct_clock(now);
        let mut replaced = self.entries.get(&id).map(OutboxEntry::writes).unwrap_or_default();
        replaced.deleted = replaced.deleted.max(base.version().filter(|_| current.is_none()));
        let version = self.clock.tick_above(now.wall, base.clock_version(), now.skew);
        let (value, written) = match change.apply(&id, current, now.wall.secs(), version) {
            WriteDecision::Store { object, created } => {
                let is_recreated = created && base != Value::Absent;
                let object = if is_recreated { object.begun_anew() } else { object };
                (Value::Live(object), Written::Stored { version, created })
            }
            WriteDecision::Remove => (Value::Tombstone(Tombstone { version }), Written::Removed),
        };
        if new_backlog.is_some() {
            self.entries.insert(id.clone(), OutboxEntry::default());
            self.set_backlog(&id, new_backlog);
        }
        let bytes = entry_bytes(&id, value.len_bytes());
        let entry = (value, GroupVersionVector::default());
        let effect = self.persist(Some((op, written.into())), id.clone(), entry, (version, bytes));
        self.entries.entry(id.clone()).and_modify(|entry| entry.replaced = Some(replaced));
        self.window.remove(&id);
        Ok(effect)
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
        let entries = self.entries.len() as u64;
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
