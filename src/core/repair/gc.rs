//! Expiry and tombstone garbage collection. One round replaces an expired object with a tombstone
//! (rule 10). Another purges the tombstone once every member's watermark has passed it (rule 12).
//! Tombstones stay while any member is unreachable, or a request that they record may be resent (rule 6).

use std::collections::BTreeMap;

use super::{
    Expired, GcCandidate, NoResponse, Now, RegisterCursor, RegisterScan, RepairEffect,
    RepairRequest, RepairResponse, Sweeper, Ticket,
    scheduler::{Reason, RepairTask},
};
use crate::{
    model::{node_id::NodeId, object::Version, time::MonotonicUs},
    register::{RegisterOp, awaits_resends},
};

/// Maximum number of expired objects handled per page.
pub const EXPIRED_MAX: usize = 512;
/// This long after an expiry, any replica writes the tombstone, not only the responsible one.
const ANY_REPLICA_AFTER_S: u64 = 600;
/// The pause between two scans for tombstones is at least this multiple of their duration.
const SCAN_PAUSE_FACTOR: u64 = 4;

/// The periodic scan for expired objects.
#[derive(Debug)]
pub(super) struct ExpiryScan {
    due: MonotonicUs,
    in_flight: Option<Ticket>,
    after: Option<Expired>,
}

impl ExpiryScan {
    pub fn new(due: MonotonicUs) -> Self {
        Self { due, in_flight: None, after: None }
    }

    pub fn expedite(&mut self, due: MonotonicUs) {
        self.due = self.due.min(due);
    }

    pub fn reset(&mut self, due: MonotonicUs) {
        *self = Self::new(due.min(self.due));
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        self.in_flight.is_none().then_some(self.due)
    }
}

/// State of tombstone garbage collection.
#[derive(Debug)]
pub(super) struct TombstoneGc {
    due: MonotonicUs,
    stage: Stage,
    /// Where the pass continues, if the last scan has filled its list. So a pass reads each register at most twice,
    /// and tombstones that must stay hide no others.
    next: Option<RegisterCursor>,
    /// The tombstones that the pass has retained so far.
    retained: u64,
}

#[derive(Debug)]
enum Stage {
    Idle,
    Scanning {
        ticket: Ticket,
        /// The start of a whole scan; `None` for a resumed one.
        since: Option<MonotonicUs>,
    },
    /// Waiting for members' watermarks. `watermark` is the minimum so far.
    AwaitingWatermarks {
        waiting: BTreeMap<Ticket, NodeId>,
        watermark: Version,
        candidates: Vec<GcCandidate>,
        next: Option<RegisterCursor>,
    },
}

impl TombstoneGc {
    pub fn new(due: MonotonicUs) -> Self {
        Self { due, stage: Stage::Idle, next: None, retained: 0 }
    }

    /// Only a whole scan finds the interrupted transfers, so a pass that is under way starts again.
    pub fn expedite(&mut self, due: MonotonicUs) {
        (self.next, self.retained) = (None, 0);
        self.due = self.due.min(due);
    }

    pub fn reset(&mut self, due: MonotonicUs) {
        *self = Self::new(due.min(self.due));
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        matches!(self.stage, Stage::Idle).then_some(self.due)
    }
}

impl Sweeper {
    /// Returns when the next expiry scan is due. The previous scan's rounds finish first.
    pub(super) fn expire_due(&self) -> Option<MonotonicUs> {
        self.expiry.next_due().filter(|_| !self.scheduler.has(Reason::Expired))
    }

    pub(super) fn poll_expiry(&mut self, now: Now) {
        if self.expire_due().is_none_or(|due| now.monotonic < due) {
            return;
        }
        if !now.clock.is_confirmed() {
            // A node with an unconfirmed clock expires nothing (rule 22).
            self.expiry.due = now.monotonic.plus_us(self.options.expiry_interval_us);
            return;
        }
        let ticket = self.ticket();
        self.expiry.in_flight = Some(ticket);
        self.out.push(RepairEffect::ListExpired { ticket, after: self.expiry.after.clone() });
    }

    pub(super) fn on_expired_listed(
        &mut self,
        now: Now,
        ticket: Ticket,
        found: Result<Vec<Expired>, NoResponse>,
    ) {
        if self.expiry.in_flight != Some(ticket) {
            return;
        }
        self.expiry.in_flight = None;
        let Some(scope) = &self.scope else { return };
        let found = found.unwrap_or_default();
        self.expiry.after = found.last().cloned();
        let has_more = !found.is_empty();
        for Expired { id, expires_at, .. } in found.into_iter().take(EXPIRED_MAX) {
            let is_old = expires_at.0.saturating_add(ANY_REPLICA_AFTER_S) <= now.wall.secs().0;
            let is_ours = scope.is_responsible_for(&id, &self.alive);
            let is_ours = is_ours || is_old && scope.replicas(&id).contains(&scope.this);
            if is_ours && self.scheduler.capacity() > 0 {
                let (operation, reason, since) = (RegisterOp::Expire, Reason::Expired, now.wall);
                self.scheduler.enqueue(RepairTask::new(id, operation, reason, since));
            }
        }
        let delay_us = if has_more { 0 } else { self.options.expiry_interval_us };
        self.expiry.due = now.monotonic.plus_us(delay_us);
    }

    /// Returns when the next tombstone scan is due. The previous scan's rounds finish first.
    pub(super) fn gc_due(&self) -> Option<MonotonicUs> {
        self.gc.next_due().filter(|_| !self.scheduler.has(Reason::Tombstone))
    }

    fn gc_pause_us(&self) -> u64 {
        self.options.gc_interval_us.max(SCAN_PAUSE_FACTOR * self.scan_us)
    }

    pub(super) fn poll_gc(&mut self, now: Now) {
        let is_due = self.gc_due().is_some_and(|due| now.monotonic >= due);
        let Some(scope) = self.scope.clone().filter(|_| is_due) else { return };
        let ticket = self.ticket();
        self.gc.stage =
            Stage::Scanning { ticket, since: self.gc.next.is_none().then_some(now.monotonic) };
        let alive = self.alive.clone();
        self.out.push(match self.gc.next.take() {
            Some(from) => RepairEffect::ResumeScan { ticket, scope, alive, from },
            None => RepairEffect::Scan { ticket, scope, alive },
        });
    }

    /// Consumes a scan that garbage collection requested. Returns any other scan to the caller.
    pub(super) fn on_gc_scan(
        &mut self,
        now: Now,
        ticket: Ticket,
        scan: Result<RegisterScan, NoResponse>,
    ) -> Option<Result<RegisterScan, NoResponse>> {
        let since = match self.gc.stage {
            Stage::Scanning { ticket: of, since } if of == ticket => since,
            _ => return Some(scan),
        };
        self.scan_us = since.map_or(self.scan_us, |since| now.monotonic.since(since));
        let retained = self.gc.retained;
        self.gc = TombstoneGc::new(now.monotonic.plus_us(self.gc_pause_us()));
        let (Ok(scan), Some(scope)) = (scan, self.scope.clone()) else { return None };
        if !scan.pending_transfers.is_empty() {
            self.out.push(RepairEffect::ResumeTransfers(scan.pending_transfers));
        }
        let (of_nothing, tombstones): (Vec<_>, Vec<_>) = scan
            .gc_candidates
            .into_iter()
            .partition(|candidate| candidate.version == Version::default());
        self.status.retained_tombstones = retained + tombstones.len() as u64;
        let silent = |node: &&NodeId| **node != scope.this && !self.alive.contains(node);
        self.status.gc_blocked_by = scope.members.iter().find(silent).copied();
        if self.status.gc_blocked_by.is_some() {
            return None;
        }
        self.purge_tombstones(now, of_nothing);
        if tombstones.is_empty() {
            self.continue_pass(now, scan.gc_next);
            return None;
        }
        let mut waiting = BTreeMap::new();
        for node in &scope.members {
            let ticket = self.ticket();
            waiting.insert(ticket, *node);
            if *node == scope.this {
                self.out.push(RepairEffect::Watermark { ticket });
            } else {
                let (group, epoch) = (scope.group.clone(), scope.epoch);
                let request = RepairRequest::Watermark { group, epoch };
                self.out.push(RepairEffect::Ask { ticket, to: *node, request });
            }
        }
        let watermark = Version { time: u64::MAX, node: u64::MAX };
        let next = scan.gc_next;
        self.gc.stage =
            Stage::AwaitingWatermarks { waiting, watermark, candidates: tombstones, next };
        None
    }

    pub(super) fn on_own_watermark(
        &mut self,
        now: Now,
        ticket: Ticket,
        watermark: Result<Version, NoResponse>,
    ) {
        self.on_watermark(now, ticket, watermark.map(RepairResponse::Watermark));
    }

    /// Consumes a member's watermark. Returns any other response to the caller.
    pub(super) fn on_watermark(
        &mut self,
        now: Now,
        ticket: Ticket,
        response: Result<RepairResponse, NoResponse>,
    ) -> Option<Result<RepairResponse, NoResponse>> {
        let Stage::AwaitingWatermarks { waiting, watermark, .. } = &mut self.gc.stage else {
            return Some(response);
        };
        let Some(node) = waiting.remove(&ticket) else { return Some(response) };
        let Ok(RepairResponse::Watermark(promised)) = response else {
            // The member may hold any older write, so purge nothing without its watermark.
            self.status.gc_blocked_by = Some(node);
            self.gc = TombstoneGc::new(now.monotonic.plus_us(self.gc_pause_us()));
            return None;
        };
        *watermark = promised.min(*watermark);
        if !waiting.is_empty() {
            return None;
        }
        let again = now.monotonic.plus_us(self.gc_pause_us());
        let asked = std::mem::replace(&mut self.gc, TombstoneGc::new(again));
        if let Stage::AwaitingWatermarks { watermark, mut candidates, next, .. } = asked.stage {
            candidates
                .retain(|it| it.version <= watermark && !awaits_resends(it.last_recorded_at, now));
            self.status.retained_tombstones -= candidates.len() as u64;
            self.purge_tombstones(now, candidates);
            self.continue_pass(now, next);
        }
        None
    }

    /// Schedules the rest of a pass, which starts once the queued purges have ended.
    fn continue_pass(&mut self, now: Now, next: Option<RegisterCursor>) {
        if next.is_some() {
            let retained = self.status.retained_tombstones;
            self.gc = TombstoneGc { next, retained, ..TombstoneGc::new(now.monotonic) };
        }
    }

    fn purge_tombstones(&mut self, now: Now, candidates: Vec<GcCandidate>) {
        let epoch = self.scope.as_ref().map(|scope| scope.epoch);
        let capacity = self.scheduler.capacity();
        for GcCandidate { id, version, .. } in candidates.into_iter().take(capacity) {
            let (operation, reason) = (RegisterOp::PurgeTombstone(version), Reason::Tombstone);
            let since = now.wall;
            self.scheduler
                .enqueue(RepairTask { epoch, ..RepairTask::new(id, operation, reason, since) });
        }
    }
}
