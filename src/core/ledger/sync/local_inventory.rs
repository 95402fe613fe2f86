//! This node's own inventory: scanned from its store page by page, then updated from its shards'
//! change reports.

use super::{LedgerEffect, LedgerSync, NOTIFICATION_DELAY_US, NoResponse, Now, Ticket};
use crate::{
    ledger::{ENTRIES_MAX, HeldObject, LedgerChange, LedgerNotification},
    model::{object::ObjectId, time::MonotonicUs},
    register::SHARDS,
    repair::digest::BUCKETS_PER_SHARD,
};

/// Delay before a failed store read is retried.
const RETRY_US: u64 = 200_000;
/// Maximum number of changes buffered while a page is read. With more, the page is read again.
const CONCURRENT_CHANGES_MAX: usize = 50_000;

/// State of the store scan.
#[derive(Debug)]
pub(super) struct Scan {
    /// Shard and cursor; `None` = finished.
    at: Option<(u8, Option<ObjectId>)>,
    /// The page read in flight.
    reading: Option<Ticket>,
    /// When the next page is read.
    due: MonotonicUs,
    /// Changes since the page read began. The page may or may not include them.
    concurrent_changes: Vec<LedgerChange>,
    /// Whether a scan has ever finished.
    completed_once: bool,
    /// Whether this scan has changed the ledger.
    has_changes: bool,
}

impl Scan {
    pub fn new(now: MonotonicUs) -> Self {
        let (at, concurrent_changes) = (Some((0, None)), Vec::new());
        Self {
            at,
            reading: None,
            due: now,
            concurrent_changes,
            completed_once: false,
            has_changes: false,
        }
    }

    pub fn restart(&mut self, now: MonotonicUs) {
        *self = Self { completed_once: self.completed_once, ..Self::new(now) };
    }

    pub fn due(&self) -> Option<MonotonicUs> {
        (self.at.is_some() && self.reading.is_none()).then_some(self.due)
    }

    /// Returns whether the local inventory is known.
    pub fn is_complete(&self) -> bool {
        self.completed_once
    }
}

impl LedgerSync {
    /// Requests the next page if it is due.
    pub(super) fn poll_scan(&mut self, now: MonotonicUs) {
        if self.scan.due().is_none_or(|due| now < due) {
            return;
        }
        let Some((shard, after)) = self.scan.at.clone() else { return };
        let ticket = self.ticket();
        self.scan.reading = Some(ticket);
        self.scan.concurrent_changes.clear();
        self.out.push(LedgerEffect::Scan { ticket, shard, after });
    }

    pub(super) fn on_scanned(
        &mut self,
        now: Now,
        ticket: Ticket,
        part: Result<(Vec<HeldObject>, Option<ObjectId>), NoResponse>,
    ) {
        if self.scan.reading != Some(ticket) {
            return;
        }
        self.scan.reading = None;
        let (Ok((entries, until)), Some((shard, after))) = (part, self.scan.at.take()) else {
            self.scan.at.get_or_insert((0, None));
            self.scan.due = now.monotonic.plus_us(RETRY_US);
            return;
        };
        let first = u16::from(shard) * BUCKETS_PER_SHARD;
        let buckets = first..first + BUCKETS_PER_SHARD;
        let (after, last) = (after.as_ref(), until.as_ref());
        let changed = self.ledger.reconcile(self.this, buckets, after, last, entries);
        self.scan.has_changes |= changed > 0;
        for change in std::mem::take(&mut self.scan.concurrent_changes) {
            self.apply_change(self.this, change);
        }
        self.changed_at = now.monotonic;
        self.scan.due = now.monotonic;
        self.scan.at = match until {
            Some(until) => Some((shard, Some(until))),
            None if shard + 1 < SHARDS => Some((shard + 1, None)),
            None => None,
        };
        if self.scan.at.is_none() {
            let is_first = !std::mem::replace(&mut self.scan.completed_once, true);
            if is_first || self.scan.has_changes {
                self.request_reconciliation();
            }
        }
    }

    /// Skips a sequence number, so that the other ledgers soon reconcile with this node.
    fn request_reconciliation(&mut self) {
        self.flush();
        self.seq += 1;
        self.notify(Vec::new());
    }

    pub(super) fn on_changed(&mut self, now: Now, changes: Vec<LedgerChange>) {
        if changes.is_empty() {
            return;
        }
        if self.scan.reading.is_some() {
            if self.scan.concurrent_changes.len() + changes.len() > CONCURRENT_CHANGES_MAX {
                self.scan.reading = None;
                self.scan.concurrent_changes.clear();
                self.scan.due = now.monotonic.plus_us(RETRY_US);
            } else {
                self.scan.concurrent_changes.extend(changes.iter().cloned());
            }
        }
        self.changed_at = now.monotonic;
        let has_listeners = self.listeners().next().is_some();
        for change in changes {
            self.apply_change(self.this, change.clone());
            if has_listeners {
                self.pending.push(change);
                if self.pending.len() >= ENTRIES_MAX {
                    self.flush();
                }
            }
        }
        if !self.pending.is_empty() && self.flush_due.is_none() {
            self.flush_due = Some(now.monotonic.plus_us(NOTIFICATION_DELAY_US));
        }
    }

    /// Returns the other members that maintain the full ledger.
    fn listeners(&self) -> impl Iterator<Item = super::NodeId> {
        let full_ledger_nodes =
            self.scope.iter().flat_map(|scope| &scope.full_ledger_nodes).copied();
        full_ledger_nodes.filter(|node| *node != self.this)
    }

    /// Sends the changes since the last notification.
    pub(super) fn flush(&mut self) {
        self.flush_due = None;
        let changes = std::mem::take(&mut self.pending);
        if !changes.is_empty() {
            self.notify(changes);
        }
    }

    fn notify(&mut self, changes: Vec<LedgerChange>) {
        let Some(scope) = &self.scope else { return };
        self.seq += 1;
        let (group, generation, seq) = (scope.group.clone(), self.generation, self.seq);
        let notification = LedgerNotification::Changed { group, generation, seq, changes };
        let tell = |to| LedgerEffect::Tell { to, notification: notification.clone() };
        let effects: Vec<_> = self.listeners().map(tell).collect();
        self.out.extend(effects);
    }
}
