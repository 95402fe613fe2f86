//! The timers of a shard. The owner of a timer stores its time, and cancels it with that.

use std::collections::BTreeSet;

use super::OpId;
use crate::model::{object::ObjectId, time::MonotonicUs};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// An operation's deadline.
    Deadline(OpId),
    /// A round's resend or restart.
    Round(ObjectId),
    /// A query's resend or fallback.
    Query(ObjectId),
    /// The resend of a bulk copy's requests.
    BulkCopy,
    /// The earliest start of its next batch.
    NextBatch,
    /// The check whether a newer value has followed a refused one.
    RefusedValue(ObjectId),
}

#[derive(Debug, Default)]
pub(super) struct Timers(BTreeSet<(MonotonicUs, Timer)>);

impl Timers {
    pub fn set(&mut self, due: MonotonicUs, timer: Timer) {
        self.0.insert((due, timer));
    }

    /// Returns whether the timer was still set.
    pub fn cancel(&mut self, due: MonotonicUs, timer: Timer) -> bool {
        self.0.remove(&(due, timer))
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.0.first().map(|(due, _)| *due)
    }

    pub fn pop_due(&mut self, now: MonotonicUs) -> Option<Timer> {
        self.next_due().filter(|due| *due <= now)?;
        self.0.pop_first().map(|(_, timer)| timer)
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }
}
