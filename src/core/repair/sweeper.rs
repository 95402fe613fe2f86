//! The repair state machine: schedules scans, comparisons and repair rounds.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    RegisterCursor, RegisterScan, RepairRequest, RepairResponse, RepairScope, RepairStatus,
    ReplicaHead, SharedPart,
    anti_entropy::Comparison,
    corruption::CorruptionScan,
    gc::{ExpiryScan, TombstoneGc},
    merge_join::Walk,
    scheduler::{Reason, RepairScheduler},
};
use crate::{
    history::SegmentPrefixes,
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixSecs},
    },
    register::{RegisterOp, RegisterOutcome},
    repair::digest::BucketSet,
    state_machine::{NoResponse, Now, StateMachine, Ticket},
};

/// Extra delay for the second member of a pair, so that both do not repair the same objects at
/// once.
const STAGGER_US: u64 = 30_000_000;

/// Maximum age of a scan that is reused despite writes. This is safe because each difference is
/// rechecked before its repair, and a change of the members' liveness ends the reuse.
pub const SCAN_AGE_US_MAX: u64 = 5_000_000;

/// A comparison waits this long for each of the two scans.
pub const SLOW_SCAN_US: u64 = 20_000_000;

/// Intervals and limits of repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RepairOptions {
    /// Interval between comparisons with each other member.
    pub interval_us: u64,
    /// Delay of the first comparison after a membership change, or after a member returns.
    pub soon_us: u64,
    /// Interval between expiry scans.
    pub expiry_interval_us: u64,
    /// Interval between tombstone scans.
    pub gc_interval_us: u64,
    /// Maximum number of rounds in flight.
    pub rounds_max: usize,
    /// Rate limit for the value bytes that repairs transfer.
    pub bytes_per_s: u64,
}

/// An expired replicated object. Only a round may replace it with a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expired {
    pub id: ObjectId,
    pub version: Version,
    pub expires_at: UnixSecs,
}

#[derive(Debug, Clone, PartialEq, strum::IntoStaticStr)]
pub enum RepairEvent {
    /// The scope and its live members; `None` = no group, or a joint configuration.
    ViewChanged(Option<(RepairScope, BTreeSet<NodeId>)>),
    /// Completion of [`RepairEffect::Scan`].
    Scanned(Ticket, Result<RegisterScan, NoResponse>),
    /// Completion of [`RepairEffect::Ask`].
    Response(Ticket, Result<RepairResponse, NoResponse>),
    /// Another member's comparison with this node found no difference. Holds the time of its
    /// request.
    Matched(NodeId, MonotonicUs),
    /// The local replica may have missed a write of this object.
    Missed {
        id: ObjectId,
        value_bytes: u64,
    },
    /// Completion of [`RepairEffect::Walk`].
    Walked(Ticket, Result<SharedPart, NoResponse>),
    /// Completion of [`RepairEffect::ReadHeads`].
    HeadsRead(Ticket, Result<Vec<Option<ReplicaHead>>, NoResponse>),
    /// Completion of [`RepairEffect::ListExpired`], oldest first.
    ExpiredListed(Ticket, Result<Vec<Expired>, NoResponse>),
    /// Completion of [`RepairEffect::ListDamaged`].
    DamagedListed(Ticket, Result<Vec<ObjectId>, NoResponse>),
    /// Completion of [`RepairEffect::Watermark`].
    Watermark(Ticket, Result<Version, NoResponse>),
    /// Completion of [`RepairEffect::Run`].
    Ended(Ticket, RegisterOutcome),
    Tick,
}

/// Effects of the sweeper. Each one with a ticket completes with one event, unless its comparison
/// was abandoned meanwhile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepairEffect {
    /// Scan this node's registers.
    Scan {
        ticket: Ticket,
        scope: RepairScope,
        /// The live members.
        alive: BTreeSet<NodeId>,
    },
    /// Search the registers after `from` for further garbage. Completes like [`Scan`](Self::Scan).
    ResumeScan { ticket: Ticket, scope: RepairScope, alive: BTreeSet<NodeId>, from: RegisterCursor },
    /// Send a request to another member.
    Ask { ticket: Ticket, to: NodeId, request: RepairRequest },
    /// Read a page of the registers shared with another member.
    Walk {
        ticket: Ticket,
        scope: RepairScope,
        other: NodeId,
        buckets: BucketSet,
        /// Exclusive cursor.
        from: RegisterCursor,
    },
    /// Read the metadata of some local registers.
    ReadHeads { ticket: Ticket, ids: Vec<ObjectId> },
    /// List expired objects.
    ListExpired {
        ticket: Ticket,
        /// Exclusive cursor.
        after: Option<Expired>,
    },
    /// List the corrupt local copies.
    ListDamaged { ticket: Ticket },
    /// Get the local outbox's watermark.
    Watermark { ticket: Ticket },
    /// Resume the unfinished cross-group operations on these objects. The node that ran them may be
    /// gone.
    ResumeTransfers(Vec<ObjectId>),
    /// Run a round.
    Run { ticket: Ticket, id: ObjectId, operation: RegisterOp },
}

/// The comparison schedule for one member.
#[derive(Debug, Clone, Copy)]
pub(super) struct PeerSchedule {
    pub at: MonotonicUs,
    pub failures: u32,
    /// Whether a caller has requested the comparison.
    pub is_requested: bool,
    /// Whether the member has been compared with since it was last unreachable.
    pub is_known: bool,
    /// Since when the member has been alive in the current scope.
    pub since: MonotonicUs,
}

/// The repair state machine of one node.
#[derive(Debug)]
pub struct Sweeper {
    pub(super) options: RepairOptions,
    pub(super) scope: Option<RepairScope>,
    pub(super) alive: BTreeSet<NodeId>,
    pub(super) due: BTreeMap<NodeId, PeerSchedule>,
    pub(super) comparison: Option<Comparison>,
    /// The walks of slow comparisons that were interrupted, by member.
    pub(super) suspended: BTreeMap<NodeId, Box<Walk>>,
    /// The duration of the last whole scan for garbage.
    pub(super) scan_us: u64,
    pub(super) segment_prefixes: SegmentPrefixes,
    pub(super) expiry: ExpiryScan,
    pub(super) corruption: CorruptionScan,
    pub(super) gc: TombstoneGc,
    pub(super) scheduler: RepairScheduler,
    pub(super) status: RepairStatus,
    lease: Option<MonotonicUs>,
    has_lease: bool,
    last_ticket: Ticket,
    pub(super) out: Vec<RepairEffect>,
}

impl StateMachine for Sweeper {
    type Event = RepairEvent;
    type Effect = RepairEffect;
    /// The end of this node's lease; `None` = unlimited.
    type Env<'a> = Option<MonotonicUs>;

    fn step(
        &mut self,
        now: Now,
        event: RepairEvent,
        lease: &Option<MonotonicUs>,
    ) -> Vec<RepairEffect> {
        self.follow_lease(now.monotonic, *lease);
        match event {
            RepairEvent::ViewChanged(view) => self.on_view(now, view),
            RepairEvent::Scanned(ticket, scan) => self.on_scanned(now, ticket, scan),
            RepairEvent::Response(ticket, response) => self.on_response(now, ticket, response),
            RepairEvent::Matched(with, asked) => self.on_matched(with, asked),
            RepairEvent::Missed { id, .. } if self.scheduler.is_repairing(&id) => {}
            RepairEvent::Missed { .. } if self.scheduler.capacity() == 0 => {
                self.forget_comparisons(now.monotonic)
            }
            RepairEvent::Missed { id, value_bytes } => self.enqueue_repair(now, id, value_bytes),
            RepairEvent::Walked(ticket, part) => self.on_walked(now, ticket, part),
            RepairEvent::HeadsRead(ticket, heads) => self.on_heads_read(now, ticket, heads),
            RepairEvent::ExpiredListed(ticket, found) => self.on_expired_listed(now, ticket, found),
            RepairEvent::DamagedListed(ticket, found) => self.on_damaged(now, ticket, found),
            RepairEvent::Watermark(ticket, watermark) => {
                self.on_own_watermark(now, ticket, watermark)
            }
            RepairEvent::Ended(ticket, ended) => {
                let given_up = self.scheduler.on_ended(now, ticket, &ended, &mut self.status);
                if given_up == Some(Reason::Differs) {
                    self.forget_comparisons(now.monotonic);
                }
            }
            RepairEvent::Tick => {}
        }
        self.on_tick(now);
        std::mem::take(&mut self.out)
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        let idle = self.scope.is_some() && self.comparison.is_none();
        let with = self.due.iter().filter(|(node, _)| self.alive.contains(node));
        let compares = with.map(|(_, due)| due.at).min().filter(|_| idle);
        let chores = [self.expire_due(), self.gc_due(), self.corruption_scan_due()];
        let chores = chores.into_iter().flatten().min().filter(|_| self.scope.is_some());
        let slow_scan = self.comparison.as_ref().and_then(Comparison::next_due);
        [compares, slow_scan, chores, self.scheduler.next_due()].into_iter().flatten().min()
    }
}

impl Sweeper {
    /// Creates a sweeper without a group. `before` holds the counters of earlier generations.
    pub fn new(options: RepairOptions, now: MonotonicUs, before: RepairStatus) -> Self {
        Self {
            options,
            scope: None,
            alive: BTreeSet::new(),
            due: BTreeMap::new(),
            comparison: None,
            suspended: BTreeMap::new(),
            scan_us: 0,
            segment_prefixes: SegmentPrefixes::default(),
            expiry: ExpiryScan::new(now.plus_us(options.expiry_interval_us)),
            corruption: CorruptionScan::new(now.plus_us(options.soon_us)),
            gc: TombstoneGc::new(now.plus_us(options.gc_interval_us)),
            scheduler: RepairScheduler::new(options, now),
            status: RepairStatus { retained_tombstones: 0, gc_blocked_by: None, ..before },
            lease: None,
            has_lease: true,
            last_ticket: Ticket::default(),
            out: Vec::new(),
        }
    }

    pub fn status(&self) -> RepairStatus {
        let left = self.scheduler.left();
        let found = self.comparison.as_ref().map_or(0, Comparison::candidates);
        let requested =
            self.due.iter().filter(|(node, due)| due.is_requested && self.alive.contains(node));
        let is_known = |(node, due): (&NodeId, &PeerSchedule)| {
            self.has_lease && due.is_known && self.alive.contains(node)
        };
        RepairStatus {
            is_current: self.scope.is_some()
                && self.due.iter().all(is_known)
                && self.scheduler.count(Reason::Differs) == 0,
            requested: requested.count() as u64,
            left: (left + found) as u64,
            comparing: self.comparison.as_ref().map(|comparison| comparison.with),
            oldest: self.scheduler.oldest(),
            ..self.status.clone()
        }
    }

    pub fn set_segment_prefixes(&mut self, prefixes: SegmentPrefixes) {
        self.segment_prefixes = prefixes;
    }

    pub(super) fn ticket(&mut self) -> Ticket {
        self.last_ticket.issue()
    }

    /// Makes the comparisons with all live members, the expiry scan and the tombstone scan due now.
    pub fn expedite(&mut self, now: MonotonicUs) {
        for (node, due) in &mut self.due {
            *due = PeerSchedule {
                at: due.at.min(now),
                is_requested: self.alive.contains(node),
                ..*due
            };
        }
        self.expiry.expedite(now);
        self.gc.expedite(now);
    }

    /// Records that a difference remains until a later comparison finds it.
    fn forget_comparisons(&mut self, now: MonotonicUs) {
        for due in self.due.values_mut() {
            *due = PeerSchedule { since: now, is_known: false, ..*due };
        }
    }

    /// Without a lease, a replica drops all writes although every member may be alive (rule 14). So its
    /// comparisons are repeated, once no member reuses a scan from before those writes.
    fn follow_lease(&mut self, now: MonotonicUs, lease: Option<MonotonicUs>) {
        let is_valid = |lease: Option<MonotonicUs>| lease.is_none_or(|until| now < until);
        let has_gap = is_valid(lease) && !is_valid(self.lease);
        (self.lease, self.has_lease) = (lease, is_valid(lease));
        let is_comparing = self.comparison.is_some() || !self.suspended.is_empty();
        if has_gap && (is_comparing || self.due.values().any(|due| due.is_known)) {
            self.comparison = None;
            self.suspended.clear();
            let at = now.plus_us(SCAN_AGE_US_MAX);
            for due in self.due.values_mut() {
                *due = PeerSchedule { at, since: at, is_known: false, ..*due };
            }
        }
    }

    fn on_view(&mut self, now: Now, view: Option<(RepairScope, BTreeSet<NodeId>)>) {
        let (scope, alive) = match view {
            Some((scope, alive)) => (Some(scope), alive),
            None => (None, BTreeSet::new()),
        };
        let soon = now.monotonic.plus_us(self.options.soon_us);
        let since = now.monotonic;
        let soon =
            PeerSchedule { at: soon, failures: 0, is_requested: false, is_known: false, since };
        if scope != self.scope {
            // Work in flight refers to other replica sets or other members.
            self.comparison = None;
            self.suspended.clear();
            self.gc.reset(now.monotonic.plus_us(self.options.soon_us));
            self.expiry.reset(now.monotonic.plus_us(self.options.soon_us));
            let epoch = scope.as_ref().map(|scope| scope.epoch);
            self.scheduler.retain_epoch(epoch);
            let others = scope.iter().flat_map(|scope| {
                scope.members.iter().filter(|node| **node != scope.this).copied()
            });
            self.due = others.map(|node| (node, soon)).collect();
            self.scope = scope;
            self.alive.clear();
        }
        let this = self.scope.as_ref().map(|scope| scope.this);
        if self.alive != alive {
            // A member that failed may have had transfers in progress, and one that returns may
            // complete the majority that they need.
            self.gc.expedite(soon.at);
        }
        for node in alive.difference(&self.alive) {
            // The member may have missed writes behind the walk's cursor.
            self.suspended.remove(node);
            self.comparison.take_if(|it| it.is_slow && it.with == *node);
            if let Some(due) = self.due.get_mut(node) {
                // One member of the pair repairs both. The other verifies that a little later.
                let is_second = this.is_some_and(|this| this > *node);
                let later =
                    if is_second { STAGGER_US.min(self.options.interval_us / 2) } else { 0 };
                let at = soon.at.plus_us(later);
                *due = PeerSchedule { at, failures: 0, is_known: false, since, ..*due };
            }
        }
        self.alive = alive;
    }

    fn on_tick(&mut self, now: Now) {
        if self.scope.is_some() {
            self.poll_expiry(now);
            self.poll_corruption_scan(now);
            self.poll_gc(now);
            self.poll_comparison(now);
        }
        let is_busy = self.comparison.is_some() || self.scheduler.left() > 0;
        match (is_busy, self.status.running_since) {
            (true, None) => self.status.running_since = Some(now.wall),
            (false, Some(_)) => self.status.running_since = None,
            _ => {}
        }
        self.scheduler.run(now, &mut self.last_ticket, &mut self.out);
    }
}

#[cfg(test)]
mod tests;
