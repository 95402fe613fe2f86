//! Anti-entropy: compares the registers that this node shares with one other member. It compares
//! root sums, then bucket sums, then the registers of the differing buckets, page by page. A
//! differing register is rechecked before its repair, because a write may just have been in flight.
//!
//! The sums need a scan of all registers on both members. If that is slow, the comparison walks all buckets instead, so that no
//! timeout covers more than a page.

use super::{
    HEADS_MAX, NoResponse, Now, PART_MAX, RegisterScan, RepairEffect, RepairRequest,
    RepairResponse, RepairScope, ReplicaHead, SharedPart, Sweeper, Ticket,
    merge_join::{Recheck, Walk},
    scheduler::{Reason, RepairTask},
    sweeper::{PeerSchedule, SLOW_SCAN_US},
};
use crate::{
    history::SegmentPrefixes,
    model::{backoff, node_id::NodeId, object::ObjectId, time::MonotonicUs},
    register::RegisterOp,
    repair::digest::{BucketSet, Digest},
};

/// Initial backoff after an interrupted comparison.
const RETRY_US: u64 = 5_000_000;
/// A walk that has run for longer than a request's timeout has made progress.
const PROGRESS_US: u64 = 60_000_000;
/// The pause after a walk without sums is at least this multiple of its duration.
const WALK_PAUSE_FACTOR: u64 = 2;

#[derive(Debug)]
enum Stage {
    Scanning(Ticket),
    Comparing(Ticket, Box<Digest>),
    Walking(Box<Walk>),
}

/// A comparison in flight.
#[derive(Debug)]
pub(super) struct Comparison {
    pub with: NodeId,
    stage: Stage,
    /// The start of the stage.
    since: MonotonicUs,
    /// Whether a scan was too slow, so that all buckets are walked.
    pub is_slow: bool,
}

impl Comparison {
    fn new(with: NodeId, stage: Stage, now: Now) -> Self {
        Self { with, stage, since: now.monotonic, is_slow: false }
    }

    /// Returns when it stops waiting for a scan.
    pub fn next_due(&self) -> Option<MonotonicUs> {
        (!matches!(self.stage, Stage::Walking(_))).then(|| self.since.plus_us(SLOW_SCAN_US))
    }

    /// Returns the number of differing registers that await a recheck.
    pub fn candidates(&self) -> usize {
        match &self.stage {
            Stage::Walking(walk) => {
                walk.candidates.len() + walk.recheck.as_ref().map_or(0, |recheck| recheck.ids.len())
            }
            _ => 0,
        }
    }
}

enum ComparisonOutcome {
    Equal,
    Walked,
    Interrupted,
}

impl Sweeper {
    /// Advances the comparison in flight, or starts one that is due.
    pub(super) fn poll_comparison(&mut self, now: Now) {
        if let Some(comparison) = &self.comparison {
            return match comparison.next_due().is_some_and(|due| due <= now.monotonic) {
                true => self.walk_all_buckets(now, comparison.with),
                false => self.advance_walk(now),
            };
        }
        let reachable = self.due.iter().filter(|(node, _)| self.alive.contains(node));
        let Some((with, due)) = reachable.min_by_key(|(_, due)| due.at).map(|(n, d)| (*n, *d))
        else {
            return;
        };
        let Some(scope) = self.scope.clone().filter(|_| due.at <= now.monotonic) else { return };
        if self.scan_us >= SLOW_SCAN_US || self.suspended.contains_key(&with) {
            return self.walk_all_buckets(now, with);
        }
        let ticket = self.ticket();
        self.comparison = Some(Comparison::new(with, Stage::Scanning(ticket), now));
        self.out.push(RepairEffect::Scan { ticket, scope, alive: self.alive.clone() });
    }

    /// Starts or resumes a comparison without sums.
    fn walk_all_buckets(&mut self, now: Now, with: NodeId) {
        let seed = self.scope.as_ref().map_or(0, |scope| scope.this.tag());
        let new = || Box::new(Walk::new(BucketSet::all(), self.segment_prefixes.clone(), seed));
        let stage = Stage::Walking(self.suspended.remove(&with).unwrap_or_else(new));
        self.comparison = Some(Comparison { is_slow: true, ..Comparison::new(with, stage, now) });
        self.advance_walk(now);
    }

    pub(super) fn on_scanned(
        &mut self,
        now: Now,
        ticket: Ticket,
        scan: Result<RegisterScan, NoResponse>,
    ) {
        let Some(scan) = self.on_gc_scan(now, ticket, scan) else { return };
        let Some(Comparison { with, stage: Stage::Scanning(of), .. }) = self.comparison else {
            return;
        };
        if of != ticket {
            return;
        }
        let digest = scan.ok().and_then(|mut scan| scan.shared.remove(&with));
        let (Some(digest), Some(scope)) = (digest, self.scope.clone()) else {
            return self.end_comparison(now, ComparisonOutcome::Interrupted);
        };
        let RepairScope { group, epoch, .. } = scope;
        let request = RepairRequest::Compare { group, epoch, root: digest.root() };
        let ticket = self.ticket();
        self.comparison =
            Some(Comparison::new(with, Stage::Comparing(ticket, Box::new(digest)), now));
        self.out.push(RepairEffect::Ask { ticket, to: with, request });
    }

    pub(super) fn on_response(
        &mut self,
        now: Now,
        ticket: Ticket,
        response: Result<RepairResponse, NoResponse>,
    ) {
        let Some(response) = self.on_watermark(now, ticket, response) else { return };
        let Some(comparison) = &mut self.comparison else { return };
        let end = match &mut comparison.stage {
            Stage::Comparing(of, digest) if *of == ticket => match response {
                Ok(RepairResponse::Equal) => Some(ComparisonOutcome::Equal),
                Ok(RepairResponse::Buckets(buckets)) => match digest.differing(&buckets) {
                    None => Some(ComparisonOutcome::Interrupted),
                    Some(differing) if differing.is_empty() => Some(ComparisonOutcome::Equal),
                    Some(differing) => {
                        let seed = self.scope.as_ref().map_or(0, |scope| scope.this.tag());
                        let skipped = match digest.root().count > PART_MAX as u64 {
                            true => self.segment_prefixes.clone(),
                            false => SegmentPrefixes::default(),
                        };
                        comparison.stage =
                            Stage::Walking(Box::new(Walk::new(differing, skipped, seed)));
                        None
                    }
                },
                _ => Some(ComparisonOutcome::Interrupted),
            },
            Stage::Walking(walk) if walk.other.asked == Some(ticket) => {
                walk.other.asked = None;
                let Ok(RepairResponse::Part(part)) = response else {
                    return self.end_comparison(now, ComparisonOutcome::Interrupted);
                };
                walk.other.take(part, &walk.skipped).err().map(|_| ComparisonOutcome::Interrupted)
            }
            Stage::Walking(walk) => {
                let Some(recheck) =
                    walk.recheck.as_mut().filter(|recheck| recheck.other_ticket == ticket)
                else {
                    return;
                };
                match response {
                    Ok(RepairResponse::Heads(heads)) if heads.len() == recheck.ids.len() => {
                        recheck.other = Some(heads);
                        None
                    }
                    _ => Some(ComparisonOutcome::Interrupted),
                }
            }
            _ => return,
        };
        match end {
            Some(end) => self.end_comparison(now, end),
            None => self.advance_walk(now),
        }
    }

    pub(super) fn on_walked(
        &mut self,
        now: Now,
        ticket: Ticket,
        part: Result<SharedPart, NoResponse>,
    ) {
        let Some(Comparison { stage: Stage::Walking(walk), .. }) = &mut self.comparison else {
            return;
        };
        if walk.own.asked != Some(ticket) {
            return;
        }
        walk.own.asked = None;
        match part.and_then(|part| walk.own.take(part, &walk.skipped)) {
            Ok(()) => self.advance_walk(now),
            Err(NoResponse) => self.end_comparison(now, ComparisonOutcome::Interrupted),
        }
    }

    pub(super) fn on_heads_read(
        &mut self,
        now: Now,
        ticket: Ticket,
        heads: Result<Vec<Option<ReplicaHead>>, NoResponse>,
    ) {
        let Some(Comparison { stage: Stage::Walking(walk), .. }) = &mut self.comparison else {
            return;
        };
        let Some(recheck) = walk.recheck.as_mut().filter(|recheck| recheck.own_ticket == ticket)
        else {
            return;
        };
        match heads {
            Ok(heads) if heads.len() == recheck.ids.len() => recheck.own = Some(heads),
            _ => self.end_comparison(now, ComparisonOutcome::Interrupted),
        }
    }

    /// Issues the walk's next requests, or ends it.
    fn advance_walk(&mut self, now: Now) {
        self.finish_recheck(now);
        let Some(Comparison { with, stage: Stage::Walking(walk), .. }) = &mut self.comparison
        else {
            return;
        };
        walk.merge();
        walk.begin_second_pass();
        if walk.is_over() {
            return self.end_comparison(now, ComparisonOutcome::Walked);
        }
        let (with, buckets) = (*with, walk.buckets);
        let (own, other) = (walk.own.next_request(), walk.other.next_request());
        // Recheck only shortly before the rounds would run.
        let is_near = self.scheduler.count(Reason::Differs) < HEADS_MAX;
        let should_recheck =
            walk.recheck.is_none() && is_near && self.scheduler.capacity() >= HEADS_MAX;
        let mut ids = Vec::new();
        while should_recheck && ids.len() < HEADS_MAX {
            let Some((_, id)) = walk.candidates.pop_first() else { break };
            ids.push(id);
        }
        let Some(scope) = self.scope.clone() else { return };
        let (group, epoch) = (scope.group.clone(), scope.epoch);
        let tickets = [self.ticket(), self.ticket(), self.ticket(), self.ticket()];
        let [own_ticket, other_ticket, own_recheck, other_recheck] = tickets;
        let Some(Comparison { stage: Stage::Walking(walk), .. }) = &mut self.comparison else {
            return;
        };
        if let Some(from) = own {
            walk.own.asked = Some(own_ticket);
            self.out.push(RepairEffect::Walk {
                ticket: own_ticket,
                scope,
                other: with,
                buckets,
                from,
            });
        }
        if let Some(from) = other {
            walk.other.asked = Some(other_ticket);
            let request = RepairRequest::Walk { group: group.clone(), epoch, buckets, from };
            self.out.push(RepairEffect::Ask { ticket: other_ticket, to: with, request });
        }
        if !ids.is_empty() {
            self.out.push(RepairEffect::ReadHeads { ticket: own_recheck, ids: ids.clone() });
            let request = RepairRequest::Heads { group, epoch, ids: ids.clone() };
            self.out.push(RepairEffect::Ask { ticket: other_recheck, to: with, request });
            let (own_ticket, other_ticket) = (own_recheck, other_recheck);
            walk.recheck = Some(Recheck { ids, own_ticket, other_ticket, own: None, other: None });
        }
    }

    /// Queues a repair for each register that still differs after the recheck.
    fn finish_recheck(&mut self, now: Now) {
        let Some(Comparison { stage: Stage::Walking(walk), .. }) = &mut self.comparison else {
            return;
        };
        let is_ready = |recheck: &mut Recheck| recheck.own.is_some() && recheck.other.is_some();
        let Some(recheck) = walk.recheck.take_if(is_ready) else { return };
        let (own, other) = (recheck.own.unwrap_or_default(), recheck.other.unwrap_or_default());
        for ((id, own), other) in recheck.ids.into_iter().zip(own).zip(other) {
            let held = |seen: Option<ReplicaHead>| seen.map(|seen| (seen.accepted, seen.checksum));
            if held(own) == held(other) {
                continue;
            }
            let bytes = |seen: Option<ReplicaHead>| seen.map_or(0, |seen| seen.value_bytes);
            self.enqueue_repair(now, id, bytes(own).max(bytes(other)));
        }
    }

    /// Queues the repair of an object whose replicas differ.
    pub(super) fn enqueue_repair(&mut self, now: Now, id: ObjectId, value_bytes: u64) {
        let others = self.scope.as_ref().map_or(0, |scope| {
            u64::from(scope.replication_factor).min(scope.members.len() as u64).saturating_sub(1)
        });
        // Each other replica's promise and accept both include the value.
        let bytes = value_bytes.saturating_mul(2 * others).min(1 << 32);
        self.status.differing += 1;
        let (operation, reason, since) = (RegisterOp::Repair, Reason::Differs, now.wall);
        let task = RepairTask { bytes, ..RepairTask::new(id, operation, reason, since) };
        self.scheduler.enqueue(task);
    }

    fn end_comparison(&mut self, now: Now, end: ComparisonOutcome) {
        let Some(Comparison { with, stage, since, is_slow }) = self.comparison.take() else {
            return;
        };
        let interval = self.options.interval_us;
        let Some(due) = self.due.get_mut(&with) else { return };
        if matches!(end, ComparisonOutcome::Interrupted) {
            self.status.interrupted += 1;
            // A long walk meets occasional failures, which must not add up.
            let has_progressed = is_slow && now.monotonic.since(since) > PROGRESS_US;
            due.failures = if has_progressed { 1 } else { due.failures.saturating_add(1) };
            let backoff_us = backoff::exponential(RETRY_US, due.failures, interval.max(RETRY_US));
            due.at = now.monotonic.plus_us(backoff_us);
            if is_slow && let Stage::Walking(mut walk) = stage {
                walk.suspend();
                self.suspended.insert(with, walk);
            }
            return;
        }
        self.status.compared += 1;
        self.status.equal += u64::from(matches!(end, ComparisonOutcome::Equal));
        self.status.last_compared = Some(now.wall);
        let pause_us = if is_slow { WALK_PAUSE_FACTOR * now.monotonic.since(since) } else { 0 };
        let at = now.monotonic.plus_us(interval.max(pause_us));
        *due = PeerSchedule { at, failures: 0, is_requested: false, is_known: true, ..*due };
    }

    /// Records that another member's comparison with this node found no difference.
    pub(super) fn on_matched(&mut self, with: NodeId, asked: MonotonicUs) {
        if let Some(due) = self.due.get_mut(&with) {
            due.is_known |= asked >= due.since;
        }
    }
}
