//! The backlogs of groups that do not respond. Each has its own queue and its own merges in flight, and
//! together they get half of the outbox, so that the writes to other homes are not affected (rule 12).

use std::collections::BTreeSet;

use super::{Outbox, OutboxEnv, OutboxRefusal};
use crate::{
    home::GroupName,
    model::{object::ObjectId, time::MonotonicUs},
    state_machine::Now,
};

/// Maximum number of merges in flight for one backlog.
pub(crate) const BACKLOG_IN_FLIGHT_MAX: usize = 16;
/// Minimum interval at which a successful merge ends the backoff of a whole backlog.
const WAKE_INTERVAL_US: u64 = 5_000_000;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    pub due: BTreeSet<(MonotonicUs, ObjectId)>,
    pub in_flight: usize,
    pub entries: u64,
    pub bytes: u64,
    wake_at: MonotonicUs,
}

impl Backlog {
    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.due.first().filter(|_| self.in_flight < BACKLOG_IN_FLIGHT_MAX).map(|(at, _)| *at)
    }
}

impl Outbox {
    /// Moves an entry that is neither queued nor being merged into a group's backlog, or out of it.
    pub(super) fn set_backlog(&mut self, id: &ObjectId, group: Option<GroupName>) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        if let Some(group) = &group {
            let backlog = self.backlogs.entry(group.clone()).or_default();
            (backlog.entries, backlog.bytes) = (backlog.entries + 1, backlog.bytes + entry.bytes);
        }
        if let Some(before) = std::mem::replace(&mut entry.backlog, group)
            && let Some(backlog) = self.backlogs.get_mut(&before)
        {
            (backlog.entries, backlog.bytes) = (backlog.entries - 1, backlog.bytes - entry.bytes);
            if backlog.entries == 0 {
                self.backlogs.remove(&before);
            }
        }
    }

    /// Sets the size that is charged for an entry.
    pub(super) fn set_bytes(&mut self, id: &ObjectId, bytes: u64) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let before = std::mem::replace(&mut entry.bytes, bytes);
        self.bytes = self.bytes - before + bytes;
        if let Some(backlog) = entry.backlog.as_ref().and_then(|it| self.backlogs.get_mut(it)) {
            backlog.bytes = backlog.bytes - before + bytes;
        }
    }

    /// Refuses further entries and bytes for a group that does not respond, if the backlogs have used their share.
    pub(super) fn check_backlogs(
        &self,
        group: &GroupName,
        (added, bytes): (u64, u64),
    ) -> Result<(), OutboxRefusal> {
        let entries: u64 = self.backlogs.values().map(|backlog| backlog.entries).sum();
        let used: u64 = self.backlogs.values().map(|backlog| backlog.bytes).sum();
        let fits = (added == 0 || entries < self.limits.entries / 2)
            && used + bytes <= self.limits.bytes / 2;
        if fits || entries == 0 {
            return Ok(());
        }
        Err(OutboxRefusal::BacklogFull { group: group.clone(), entries, bytes: used })
    }

    pub(super) fn begin_backlog_merges(&mut self, now: Now, env: &dyn OutboxEnv) {
        let is_due = |it: &&mut Backlog| it.next_due().is_some_and(|at| at <= now.monotonic);
        while let Some((_, id)) =
            self.backlogs.values_mut().find(is_due).and_then(|backlog| backlog.due.pop_first())
        {
            let merge = self.begin_merge(now, id, env);
            self.out.extend(merge);
        }
    }

    /// Ends the backoff of a backlog of which a merge has succeeded.
    pub(super) fn wake_backlog(&mut self, now: MonotonicUs, group: &GroupName) {
        let Some(backlog) = self.backlogs.get_mut(group).filter(|it| it.wake_at <= now) else {
            return;
        };
        backlog.wake_at = now.plus_us(WAKE_INTERVAL_US);
        let waiting = std::mem::take(&mut backlog.due);
        self.retry(now, waiting);
    }
}
