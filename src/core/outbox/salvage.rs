//! Salvage: queues the objects of a former group in the outbox, unchanged and with their version
//! vectors.

use super::{Outbox, OutboxEffect, OutboxEnv, OutboxRefusal, entry_bytes};
use crate::{
    model::{
        change::{WriteRefusal, Written},
        object::ObjectId,
    },
    register::{GroupVersionVector, OpId, Value},
};

impl Outbox {
    /// Queues a salvaged value. It is already on this disk, so the outbox limits do not apply.
    pub(super) fn salvage(
        &mut self,
        op: OpId,
        id: ObjectId,
        (value, version_vector): (Value, GroupVersionVector),
        env: &dyn OutboxEnv,
    ) -> Result<OutboxEffect, OutboxRefusal> {
        let held = self.newest(&id, Value::Absent, env)?;
        // A newer entry was written in the same group, and supersedes the value.
        let value = held.merged(value);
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
