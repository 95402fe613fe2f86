//! An outbox entry: the newest fast write of an object, and its progress.

use std::collections::VecDeque;

use crate::{
    home::GroupName,
    model::{object::Version, time::MonotonicUs, trace::TraceContext},
    register::{ReplacedWrites, Value},
};

#[derive(Debug, Default)]
pub struct OutboxEntry {
    /// Size charged against the byte limit.
    pub bytes: u64,
    /// The persisted version; after an unknown outcome, the oldest that may be persisted. `None` =
    /// nothing is.
    pub persisted: Option<Version>,
    /// Whether a put ended with an unknown outcome.
    pub is_outcome_unknown: bool,
    /// A version from a wrong clock that may still be on disk, although a lower version replaces it
    /// (rule 23).
    pub stale: Option<Version>,
    /// A version that the register rejected as being in the future, and the register's own version
    /// (rule 23).
    pub future_version: Option<(Version, Option<Version>)>,
    /// Values being persisted, oldest first.
    pub pending: VecDeque<Value>,
    /// The version of the merge in flight.
    pub merging: Option<Version>,
    /// The version of the last merge that has succeeded.
    pub merged: Option<Version>,
    /// Whether the entry is finished and awaits removal.
    pub is_removing: bool,
    /// Whether the object's other entry must be merged first.
    pub is_waiting: bool,
    /// Puts only: the writes that the newest one has replaced. `None` after a restart.
    pub replaced: Option<ReplacedWrites>,
    /// Moves only: the version of the last upsert, which later moves may follow.
    pub upsert: Option<Version>,
    /// Whether the newest write is a delete.
    pub is_delete: bool,
    /// Moves only: whether a write of the object's value was also in the outbox when the current
    /// merge began.
    pub is_behind: bool,
    /// Moves only: when the object was first found missing.
    pub missing_since: Option<MonotonicUs>,
    /// Trace context of the request that wrote the entry; consumed by the first merge.
    pub trace: Option<TraceContext>,
    /// Consecutive failed merges.
    pub attempts: u32,
    /// The group in whose backlog it is.
    pub backlog: Option<GroupName>,
    /// Its key in the merge queue.
    pub due: Option<MonotonicUs>,
    /// Its key in the index by oldest version.
    pub indexed: Option<Version>,
}

impl OutboxEntry {
    /// Creates an entry recovered from disk.
    pub fn persisted(version: Version, bytes: u64) -> Self {
        Self { bytes, persisted: Some(version), indexed: Some(version), ..Self::default() }
    }

    /// Returns whether a merge or removal is in flight.
    pub fn is_busy(&self) -> bool {
        self.merging.is_some() || self.is_removing
    }

    /// Returns whether the entry is not queued, and the disk has all that is known of it.
    pub fn is_idle(&self) -> bool {
        !self.is_busy()
            && !self.is_outcome_unknown
            && self.pending.is_empty()
            && self.due.is_none()
            && self.stale.is_none()
            && self.future_version.is_none()
    }

    /// Returns the newest version, unless a quorum has it.
    pub fn unmerged(&self) -> Option<Version> {
        let newest = self.pending.back().and_then(Value::version).or(self.persisted);
        newest.filter(|newest| Some(*newest) != self.merged)
    }

    /// Returns the writes that a further put would replace.
    pub fn writes(&self) -> ReplacedWrites {
        let Some(newest) = self.pending.back().and_then(Value::version).or(self.persisted) else {
            return ReplacedWrites::default();
        };
        match self.replaced {
            _ if self.is_outcome_unknown => ReplacedWrites::unknown(newest).with_put(newest),
            _ if self.is_delete => ReplacedWrites { deleted: Some(newest), puts: None },
            replaced => replaced.unwrap_or(ReplacedWrites::unknown(newest)).with_put(newest),
        }
    }

    /// Returns the oldest version that could still be submitted.
    pub fn oldest(&self) -> Option<Version> {
        let pending = self.pending.front().and_then(Value::version);
        let oldest = [self.persisted, self.merging, pending].into_iter().flatten().min()?;
        Some(self.upsert.map_or(oldest, |upsert| upsert.min(oldest)))
    }
}
