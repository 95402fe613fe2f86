//! Decides what is read, compared and repaired, and when.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    RegisterCursor, RegisterScan, RepairRequest, RepairResponse, RepairScope, RepairStatus,
    ReplicaHead, SharedPart,
    anti_entropy::Comparison,
    corruption::CorruptionScan,
    gc::{ExpiryScan, TombstoneGc},
    scheduler::{Reason, RepairScheduler},
};
use crate::{
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixSecs},
    },
    register::{RegisterOp, RegisterOutcome},
    repair::digest::BucketSet,
    state_machine::{NoResponse, Now, StateMachine, Ticket},
};

/// How much later the second of two members compares, so that they do not repair the same at the same time.
const STAGGER_US: u64 = 30_000_000;

/// How much, and how often.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RepairOptions {
    /// How often each other member is compared with.
    pub interval_us: u64,
    /// How soon after a change of the group, or after a member is back.
    pub soon_us: u64,
    /// How often expired objects are looked for.
    pub expiry_interval_us: u64,
    /// How often tombstones are.
    pub gc_interval_us: u64,
    /// The most rounds at a time.
    pub rounds_max: usize,
    /// The most bytes of values that repairs move in a second.
    pub bytes_per_s: u64,
}

/// An object of the group whose time has come, and that only a round may make a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expired {
    /// The object.
    pub id: ObjectId,
    /// Its version.
    pub version: Version,
    /// Since when it is absent.
    pub expires_at: UnixSecs,
}

/// What happened.
#[derive(Debug, Clone, PartialEq)]
pub enum RepairEvent {
    /// The group, and which of its members answer; `None` = there is none, or it changes.
    ViewChanged(Option<(RepairScope, BTreeSet<NodeId>)>),
    /// A pass over this node's registers has ended.
    Scanned(Ticket, Result<RegisterScan, NoResponse>),
    /// What a question has brought.
    Response(Ticket, Result<RepairResponse, NoResponse>),
    /// Another member has compared itself with this node, and both have the same. It asked at this time.
    Matched(NodeId, MonotonicUs),
    /// A part of what this node shares with another one.
    Walked(Ticket, Result<SharedPart, NoResponse>),
    /// What this node has of some objects.
    HeadsRead(Ticket, Result<Vec<Option<ReplicaHead>>, NoResponse>),
    /// Objects that have expired, oldest first.
    ExpiredListed(Ticket, Result<Vec<Expired>, NoResponse>),
    /// Objects that do not read back from this node's store.
    DamagedListed(Ticket, Result<Vec<ObjectId>, NoResponse>),
    /// Up to which version this node will submit nothing any more.
    Watermark(Ticket, Result<Version, NoResponse>),
    /// A round has ended.
    Ended(Ticket, RegisterOutcome),
    /// Time has passed.
    Tick,
}

/// What is to be done. Each with a ticket has one event as its answer, unless it is about a comparison that was given up meanwhile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepairEffect {
    /// Pass over this node's registers.
    Scan {
        /// Names it.
        ticket: Ticket,
        /// The replica sets.
        scope: RepairScope,
        /// Which members answer.
        alive: BTreeSet<NodeId>,
    },
    /// Ask another member.
    Ask {
        /// Names it.
        ticket: Ticket,
        /// Whom.
        to: NodeId,
        /// What.
        request: RepairRequest,
    },
    /// Read a part of what this node shares with another one.
    Walk {
        /// Names it.
        ticket: Ticket,
        /// The replica sets.
        scope: RepairScope,
        /// The other one.
        other: NodeId,
        /// In which buckets.
        buckets: BucketSet,
        /// Behind which place.
        from: RegisterCursor,
    },
    /// Look at some registers of this node.
    ReadHeads {
        /// Names it.
        ticket: Ticket,
        /// The objects.
        ids: Vec<ObjectId>,
    },
    /// List objects that have expired.
    ListExpired {
        /// Names it.
        ticket: Ticket,
        /// Behind which one.
        after: Option<Expired>,
    },
    /// List the objects that do not read back.
    ListDamaged {
        /// Names it.
        ticket: Ticket,
    },
    /// Have this node promise to submit nothing old any more.
    Watermark {
        /// Names it.
        ticket: Ticket,
    },
    /// See to these objects: other groups have still to hear of them, and whoever was to tell them may be gone.
    ResumeTransfers(Vec<ObjectId>),
    /// Run a round.
    Run {
        /// Names it.
        ticket: Ticket,
        /// The object.
        id: ObjectId,
        /// What.
        operation: RegisterOp,
    },
}

/// When a member is compared with next.
#[derive(Debug, Clone, Copy)]
pub(super) struct PeerSchedule {
    pub at: MonotonicUs,
    pub failures: u32,
    /// Whether somebody waits for it.
    pub is_requested: bool,
    /// Whether it was compared with since it last did not answer.
    pub is_known: bool,
    /// Since when it answers, and the replica sets are as they are.
    pub since: MonotonicUs,
}

/// The sweeper of one node.
#[derive(Debug)]
pub struct Sweeper {
    pub(super) options: RepairOptions,
    pub(super) scope: Option<RepairScope>,
    pub(super) alive: BTreeSet<NodeId>,
    pub(super) due: BTreeMap<NodeId, PeerSchedule>,
    pub(super) comparison: Option<Comparison>,
    pub(super) expiry: ExpiryScan,
    pub(super) corruption: CorruptionScan,
    pub(super) gc: TombstoneGc,
    pub(super) scheduler: RepairScheduler,
    pub(super) status: RepairStatus,
    last_ticket: Ticket,
    pub(super) out: Vec<RepairEffect>,
}

impl StateMachine for Sweeper {
    type Event = RepairEvent;
    type Effect = RepairEffect;
    type Env<'a> = ();

    fn step(&mut self, now: Now, event: RepairEvent, (): &()) -> Vec<RepairEffect> {
        match event {
            RepairEvent::ViewChanged(view) => self.on_view(now, view),
            RepairEvent::Scanned(ticket, scan) => self.on_scanned(now, ticket, scan),
            RepairEvent::Response(ticket, response) => self.on_response(now, ticket, response),
            RepairEvent::Matched(with, asked) => self.on_matched(with, asked),
            RepairEvent::Walked(ticket, part) => self.on_walked(now, ticket, part),
            RepairEvent::HeadsRead(ticket, heads) => self.on_heads_read(now, ticket, heads),
            RepairEvent::ExpiredListed(ticket, found) => self.on_expired_listed(now, ticket, found),
            RepairEvent::DamagedListed(ticket, found) => self.on_damaged(now, ticket, found),
            RepairEvent::Watermark(ticket, watermark) => {
                self.on_own_watermark(now, ticket, watermark)
            }
            RepairEvent::Ended(ticket, ended) => {
                self.scheduler.on_ended(now, ticket, &ended, &mut self.status);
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
        [compares, chores, self.scheduler.next_due()].into_iter().flatten().min()
    }
}

impl Sweeper {
    /// Starts the sweeper of a node that has no group yet. `before` is what earlier ones of the node have done.
    pub fn new(options: RepairOptions, now: MonotonicUs, before: RepairStatus) -> Self {
        Self {
            options,
            scope: None,
            alive: BTreeSet::new(),
            due: BTreeMap::new(),
            comparison: None,
            expiry: ExpiryScan::new(now.plus_us(options.expiry_interval_us)),
            corruption: CorruptionScan::new(now.plus_us(options.soon_us)),
            gc: TombstoneGc::new(now.plus_us(options.gc_interval_us)),
            scheduler: RepairScheduler::new(options, now),
            status: RepairStatus { retained_tombstones: 0, gc_blocked_by: None, ..before },
            last_ticket: Ticket::default(),
            out: Vec::new(),
        }
    }

    /// Returns what has been done and what is left.
    pub fn status(&self) -> RepairStatus {
        let left = self.scheduler.left();
        let found = self.comparison.as_ref().map_or(0, Comparison::candidates);
        let requested =
            self.due.iter().filter(|(node, due)| due.is_requested && self.alive.contains(node));
        let is_known =
            |(node, due): (&NodeId, &PeerSchedule)| due.is_known && self.alive.contains(node);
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

    pub(super) fn ticket(&mut self) -> Ticket {
        self.last_ticket.issue()
    }

    /// Compares with everybody that answers and looks for what can be cleared away, now.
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
            // What was under way is about other replica sets, or other members.
            self.comparison = None;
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
        if !self.alive.is_subset(&alive) {
            // Who has gone may have been about to move objects.
            self.gc.expedite(soon.at);
        }
        for node in alive.difference(&self.alive) {
            if let Some(due) = self.due.get_mut(node) {
                // One of the two repairs both. The other one looks a little later whether it has.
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
