//! Corruption repair: schedules rounds that rewrite this node's corrupt copies.

use super::{
    NoResponse, Now, RepairEffect, Sweeper, Ticket,
    scheduler::{Reason, RepairTask},
};
use crate::{
    model::{backoff, object::ObjectId, time::MonotonicUs},
    register::RegisterOp,
};

/// The periodic scan for corrupt copies.
#[derive(Debug)]
pub(super) struct CorruptionScan {
    due: MonotonicUs,
    in_flight: Option<Ticket>,
    /// Consecutive scans that found some. Drives the backoff, so that unrecoverable objects are
    /// retried less and less often.
    tries: u32,
}

impl CorruptionScan {
    pub fn new(due: MonotonicUs) -> Self {
        Self { due, in_flight: None, tries: 0 }
    }
}

impl Sweeper {
    /// Returns when the store is next asked for its corrupt copies.
    pub(super) fn corruption_scan_due(&self) -> Option<MonotonicUs> {
        let is_idle = self.corruption.in_flight.is_none() && !self.scheduler.has(Reason::Damaged);
        is_idle.then_some(self.corruption.due)
    }

    pub(super) fn poll_corruption_scan(&mut self, now: Now) {
        if self.corruption_scan_due().is_none_or(|due| now.monotonic < due) {
            return;
        }
        let ticket = self.ticket();
        self.corruption.in_flight = Some(ticket);
        self.out.push(RepairEffect::ListDamaged { ticket });
    }

    pub(super) fn on_damaged(
        &mut self,
        now: Now,
        ticket: Ticket,
        found: Result<Vec<ObjectId>, NoResponse>,
    ) {
        if self.corruption.in_flight != Some(ticket) {
            return;
        }
        let found = found.unwrap_or_default();
        let tries = if found.is_empty() { 0 } else { self.corruption.tries.saturating_add(1) };
        let (soon, latest) = (self.options.soon_us, self.options.interval_us);
        let backoff_us = backoff::exponential(soon, tries, latest.max(soon));
        self.corruption =
            CorruptionScan { due: now.monotonic.plus_us(backoff_us), in_flight: None, tries };
        for id in found.into_iter().take(self.scheduler.capacity()) {
            let (operation, reason, since) = (RegisterOp::Repair, Reason::Damaged, now.wall);
            let task = RepairTask::new(id, operation, reason, since);
            self.scheduler.enqueue(task);
        }
    }
}
