//! How objects from an earlier group get into the outbox: unchanged, and with what their lines have in them.

use super::{Outbox, OutboxEffect, OutboxEnv, OutboxRefusal, entry_bytes};
use crate::{
    model::{
        change::{WriteRefusal, Written},
        object::ObjectId,
    },
    register::{GroupVersionVector, OpId, Value},
};

impl Outbox {
    /// Takes a value over. It is on this disk already, so that no limit keeps it out.
    pub(super) fn salvage(
        &mut self,
        op: OpId,
        id: ObjectId,
        (value, version_vector): (Value, GroupVersionVector),
        env: &dyn OutboxEnv,
    ) -> Result<OutboxEffect, OutboxRefusal> {
        let held = self.newest(&id, Value::Absent, env)?;
        // What is here and newer was written in the same group: it goes on in its place.
        let value = held.merged(value);
        let version = value.version().ok_or(WriteRefusal::Missing)?;
        self.clock.observe(version);
        let written = match value {
            Value::Live(_) => Written::Stored { version, created: false },
            _ => Written::Removed,
        };
        let bytes = entry_bytes(&id, value.len_bytes());
        Ok(self.persist(Some((op, written)), id, (value, version_vector), (version, bytes)))
    }
}
