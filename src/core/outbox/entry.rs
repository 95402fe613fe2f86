//! One entry: the newest fast write of an object, and how far it has come.

use std::collections::VecDeque;

use crate::{
    model::{object::Version, time::MonotonicUs, trace::TraceContext},
    register::Value,
};

/// An entry of the outbox.
#[derive(Debug)]
pub struct OutboxEntry {
    /// What it counts for.
    pub bytes: u64,
    /// The version that is kept; the oldest that may be, while that is unsure. `None` = nothing is.
    pub persisted: Option<Version>,
    /// Whether a put has ended with an unknown outcome.
    pub is_outcome_unknown: bool,
    /// What may still be kept although something with a lower version takes its place: a wrong clock gave it (rule 23).
    pub stale: Option<Version>,
    /// The version that no register has taken, as it is from the future, and that of what was there (rule 23).
    pub future_version: Option<(Version, Option<Version>)>,
    /// What is being kept, oldest first.
    pub pending: VecDeque<Value>,
    /// The version that is being merged.
    pub merging: Option<Version>,
    /// When that merge began.
    pub merge_started_at: MonotonicUs,
    /// Whether it is done, and about to be removed.
    pub is_removing: bool,
    /// Of a move: whether a write of its object's value waited here too when the merge that runs began.
    pub is_behind: bool,
    /// Of a move: since when its object is not there.
    pub missing_since: Option<MonotonicUs>,
    /// The request that has written it, until a merge of it begins.
    pub trace: Option<TraceContext>,
    /// How many merges have failed in a row.
    pub attempts: u32,
    /// Its place among those that wait.
    pub due: Option<MonotonicUs>,
    /// Its place by its oldest version.
    pub indexed: Option<Version>,
}

impl OutboxEntry {
    /// Makes one that holds nothing yet.
    pub fn empty() -> Self {
        Self {
            bytes: 0,
            persisted: None,
            is_outcome_unknown: false,
            stale: None,
            future_version: None,
            pending: VecDeque::new(),
            merging: None,
            merge_started_at: MonotonicUs(0),
            is_removing: false,
            is_behind: false,
            missing_since: None,
            trace: None,
            attempts: 0,
            due: None,
            indexed: None,
        }
    }

    /// Makes one that an earlier life has kept.
    pub fn persisted(version: Version, bytes: u64) -> Self {
        Self { bytes, persisted: Some(version), indexed: Some(version), ..Self::empty() }
    }

    /// Tells whether it has to wait for something that is not finished.
    pub fn is_busy(&self) -> bool {
        self.merging.is_some() || self.is_removing
    }

    /// Returns the oldest version of it that could still be submitted.
    pub fn oldest(&self) -> Option<Version> {
        let pending = self.pending.front().and_then(Value::version);
        [self.persisted, self.merging, pending].into_iter().flatten().min()
    }
}
