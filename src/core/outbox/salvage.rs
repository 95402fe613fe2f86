//! Salvage: queues the objects of a former group in the outbox, unchanged and with their version
//! vectors.

use super::{Outbox, OutboxEffect, OutboxEnv, OutboxRefusal, entry_bytes};
use crate::{
    history::Segment,
    model::{
        change::{WriteRefusal, Written},
        object::ObjectId,
    },
    register::{GroupVersionVector, OpId, Value},
    state_machine::Now,
};

impl Outbox {
    /// Queues a salvaged value. It is already on this disk, so the outbox limits do not apply.
    pub(super) fn salvage(
        &mut self,
        now: Now,
        op: OpId,
        id: ObjectId,
        value: Value,
        version_vector: GroupVersionVector,
        env: &dyn OutboxEnv,
    ) -> Result<OutboxEffect, OutboxRefusal> {
        let is_new = !self.entries.contains_key(&id);
        // Not queued, so that it can return to the overflow.
        self.take_from_overflow(&id, env)?;
        let effect = self.persist_salvaged(now, op, id.clone(), value, version_vector, env);
        if effect.is_err() {
            self.schedule_if_idle(&id, now.monotonic);
        } else if is_new {
            self.window.untried.insert(id);
        }
        effect
    }

    fn persist_salvaged(
        &mut self,
        now: Now,
        op: OpId,
        id: ObjectId,
        value: Value,
        version_vector: GroupVersionVector,
        env: &dyn OutboxEnv,
    ) -> Result<OutboxEffect, OutboxRefusal> {
        let held = self.newest(&id, Value::Absent, env)?;
        let value = match held
            .object()
            .zip(value.object())
            .and_then(|(own, other)| Segment::unite(own, other, None))
        {
            // A segment from an earlier group still waits here (history rule 8).
            Some(union) if held != value => {
                let last = held.version().max(value.version());
                let version = self.clock.tick_above(now.wall, last, now.skew);
                Value::Live(union).with_version(version)
            }
            // The version tells when the logs were queued, and differs from that of a merge in flight.
            _ if id.logged().is_some() => {
                value.with_version(self.clock.tick_above(now.wall, held.version(), now.skew))
            }
            // A newer entry was written in the same group, and supersedes the value.
            _ => held.merged(value),
        };
        let version = value.version().ok_or(WriteRefusal::Missing)?;
        self.clock.observe(version);
        let written = match value {
            Value::Live(_) => Written::Stored { version, created: false },
            _ => Written::Removed,
        };
        let bytes = entry_bytes(&id, value.len_bytes());
        Ok(self.persist(Some((op, written.into())), id, (value, version_vector), (version, bytes)))
    }
}
