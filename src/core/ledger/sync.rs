//! Decides how nodes learn who holds what: what this node reports, what it accepts from others, and which members it asks
//! again because a notice may be lost.
//!
//! A member numbers its notices. A node that has all notices up to a number has the same digest as the member had then. So a
//! comparison finds what was lost and nothing else, also while objects change all the time. A node reads what it holds itself
//! from its store once, and then follows the changes of its registers.

mod local_inventory;
mod reconcile;
mod request_handler;

use std::collections::{BTreeMap, BTreeSet};

pub use self::request_handler::ReferralVerdict;
use self::{local_inventory::Scan, reconcile::Reconciliation};
use super::{
    ENTRIES_MAX, HeldObject, Ledger, LedgerChange, LedgerNotification, LedgerRequest,
    LedgerResponse, LedgerTotals,
};
use crate::{
    group::view::{Liveness, View},
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs, UnixSecs},
        trace::Traceable,
    },
    repair::digest::BUCKETS,
    state_machine::{NoResponse, Now, StateMachine, Ticket},
};

/// How long a change may wait for others to go with it in one notice.
const NOTIFICATION_DELAY_US: u64 = 200_000;
/// The most objects of one member that are kept; more of a single one would be more than a node holds.
const HELD_MAX: u64 = 10_000_000;
/// How many buckets a chore takes at a time.
const MAINTENANCE_BUCKETS: u16 = 32;
/// How often the objects are counted, when something has changed.
const COUNT_INTERVAL_US: u64 = 2_000_000;
/// A write is on its way to its replicas for so long before it counts as missing there.
const REPLICATION_GRACE_MS: u64 = 5_000;
/// For so long a member that does not look alive may still say what it holds, before it counts as holding nothing: when a node
/// has just started, all look so.
const SILENCE_GRACE_US: u64 = 30_000_000;
/// Expired entries are not shown. They are removed when the members say so, and in any case after this time.
const EXPIRED_RETENTION_S: u64 = 600;
/// The most objects that are named as under-replicated.
const LISTED_MAX: usize = 16;

/// A node's group, as its view says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LedgerScope {
    /// Its name.
    pub group: String,
    /// Its members, this node included.
    pub members: BTreeSet<NodeId>,
    /// Those that keep a ledger of all: the super-peer, and the redundant ones.
    pub full_ledger_nodes: BTreeSet<NodeId>,
    /// The super-peer.
    pub super_peer: Option<NodeId>,
    /// The members that answer.
    pub alive: BTreeSet<NodeId>,
    /// How many members hold each object.
    pub replicas: usize,
}

impl LedgerScope {
    /// Reads it from a view; `None` without a group.
    pub fn from_view(view: &View) -> Option<Self> {
        let table = view.group()?;
        let members: BTreeSet<_> = table.entries.keys().copied().collect();
        let super_peer = view.super_peer.filter(|node| members.contains(node));
        let full_ledger_nodes = view.voters.iter().copied().chain(super_peer);
        let alive = |node: &&NodeId| view.observation(node).liveness == Liveness::Alive;
        Some(Self {
            group: table.name.clone(),
            full_ledger_nodes: full_ledger_nodes.filter(|node| members.contains(node)).collect(),
            super_peer,
            alive: members.iter().filter(alive).copied().collect(),
            replicas: (view.settings().replication_factor as usize).min(members.len()),
            members,
        })
    }
}

/// What happened.
#[derive(Debug, Clone, PartialEq)]
pub enum LedgerEvent {
    /// The view has changed.
    ViewChanged(Option<LedgerScope>),
    /// What this node holds has changed, durably; oldest first.
    Changed(Vec<LedgerChange>),
    /// What this node holds is to be read from its store again.
    Recount,
    /// A part of the store was read, as [`LedgerEffect::Scan`] wanted it.
    Scanned {
        /// Names the effect.
        ticket: Ticket,
        /// The live objects, sorted by id, and up to which id they were read; `None` = to the end of the shard. Or it failed.
        part: Result<(Vec<HeldObject>, Option<ObjectId>), NoResponse>,
    },
    /// Another member says something.
    Notification {
        /// Who.
        from: NodeId,
        /// What.
        notification: LedgerNotification,
    },
    /// What a question has brought.
    Response {
        /// Names the question.
        ticket: Ticket,
        /// The answer.
        response: Result<LedgerResponse, NoResponse>,
    },
    /// A member has said that it holds an object, when asked because a caller says so.
    Referred {
        /// The member.
        member: NodeId,
        /// What it holds.
        held: HeldObject,
    },
    /// Time has passed.
    Tick,
}

impl Traceable for LedgerEvent {
    fn kind(&self) -> &'static str {
        match self {
            Self::Scanned { .. } => "Scanned",
            _ => "Response",
        }
    }
}

/// What is to be done, in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LedgerEffect {
    /// Tell another member.
    Tell {
        /// Whom.
        to: NodeId,
        /// What.
        notification: LedgerNotification,
    },
    /// Ask another member; then say [`LedgerEvent::Response`].
    Ask {
        /// Names the question.
        ticket: Ticket,
        /// Whom.
        to: NodeId,
        /// What.
        request: LedgerRequest,
    },
    /// Read the store, from a thread that may wait; then say [`LedgerEvent::Scanned`].
    Scan {
        /// Names it.
        ticket: Ticket,
        /// The shard.
        shard: u8,
        /// Behind which object.
        after: Option<ObjectId>,
    },
}

/// Where a part of the ledger is to be had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LedgerLocation {
    /// Here.
    Here,
    /// At another member, over a link.
    At(NodeId),
    /// Nowhere at the moment: the group elects a super-peer.
    Nowhere,
}

/// How the group's objects stand, as the ledger has it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LedgerSyncStatus {
    /// Whether this node keeps the ledger of its group. If not, the rest is of this node alone.
    pub has_full_ledger: bool,
    /// Whether it has heard of all members what they hold.
    pub complete: bool,
    /// The members that it is kept of.
    pub members: usize,
    /// How many objects there are.
    pub objects: u64,
    /// How many replicas of them.
    pub holdings: u64,
    /// The last count, on a node that keeps the ledger of the group.
    pub totals: Option<LedgerTotals>,
    /// Some of the objects that were under-replicated then.
    pub under_replicated: Vec<ObjectId>,
    /// Since when each count has found some; `None` = the last one has not.
    pub under_replicated_since: Option<UnixMs>,
    /// Notices that were taken.
    pub notifications: u64,
    /// Times that a notice was missing.
    pub gaps: u64,
    /// Objects of other members that a comparison of digests has corrected.
    pub corrected: u64,
}

/// What is known of another member's notices.
#[derive(Debug, Default)]
struct LedgerPeer {
    /// Since when the ledger is kept of it.
    since: MonotonicUs,
    generation: Option<u64>,
    seq: u64,
    /// When its digest is to be compared.
    due: MonotonicUs,
    /// How often a comparison came at the wrong moment.
    tries: u32,
    /// By how much the pause between comparisons is longer, because they go on finding differences.
    backoff_factor: u32,
    /// Whether all that it holds was taken once.
    complete: bool,
}

/// A pass over all buckets that is under way.
struct BucketPass {
    next: u16,
    begun: MonotonicUs,
    sweeps: bool,
    totals: LedgerTotals,
    found: Vec<ObjectId>,
}

/// The bookkeeper of one node.
pub struct LedgerSync {
    this: NodeId,
    generation: u64,
    cleanup_us: u64,
    scope: Option<LedgerScope>,
    ledger: Ledger,
    scan: Scan,
    pending: Vec<LedgerChange>,
    flush_due: Option<MonotonicUs>,
    seq: u64,
    peers: BTreeMap<NodeId, LedgerPeer>,
    reconciliation: Option<Reconciliation>,
    last_ticket: Ticket,
    pass: Option<BucketPass>,
    changed_at: MonotonicUs,
    counted_at: MonotonicUs,
    sweep_due: MonotonicUs,
    purges: bool,
    status: LedgerSyncStatus,
    out: Vec<LedgerEffect>,
}

impl StateMachine for LedgerSync {
    type Event = LedgerEvent;
    type Effect = LedgerEffect;
    type Env<'a> = ();

    fn step(&mut self, now: Now, event: LedgerEvent, (): &()) -> Vec<LedgerEffect> {
        match event {
            LedgerEvent::ViewChanged(scope) => self.on_view(now, scope),
            LedgerEvent::Changed(changes) => self.on_changed(now, changes),
            LedgerEvent::Recount => self.scan.restart(now.monotonic),
            LedgerEvent::Scanned { ticket, part } => self.on_scanned(now, ticket, part),
            LedgerEvent::Notification { from, notification } => {
                self.on_notification(now, from, notification)
            }
            LedgerEvent::Response { ticket, response } => {
                self.on_response(now, ticket, response);
            }
            LedgerEvent::Referred { member, held } => {
                if self.has_full_ledger() {
                    self.ledger.add(member, held);
                    self.changed_at = now.monotonic;
                }
            }
            LedgerEvent::Tick => {}
        }
        self.on_tick(now);
        self.take_effects()
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        let peers = self.peers.values().map(|peer| peer.due).min();
        let chore = self.pass.as_ref().map(|pass| pass.begun);
        let purge = self.purges.then_some(MonotonicUs(0));
        let due = [
            self.flush_due,
            peers.filter(|_| self.reconciliation.is_none()),
            self.scan.due(),
            chore.or(purge),
            self.count_due(),
            Some(self.sweep_due),
        ];
        due.into_iter().flatten().min()
    }
}

impl LedgerSync {
    /// Starts the ledger of a node, which begins with reading its store. `generation` is drawn anew each time; digests are compared
    /// and expired entries removed every `cleanup_us`.
    pub fn new(this: NodeId, generation: u64, cleanup_us: u64, now: MonotonicUs) -> Self {
        let mut ledger = Ledger::default();
        ledger.set_members(&BTreeSet::from([this]));
        Self {
            this,
            generation,
            cleanup_us,
            scope: None,
            ledger,
            scan: Scan::new(now),
            pending: Vec::new(),
            flush_due: None,
            seq: 0,
            peers: BTreeMap::new(),
            reconciliation: None,
            last_ticket: Ticket::default(),
            pass: None,
            changed_at: now,
            counted_at: MonotonicUs(0),
            sweep_due: now.plus_us(cleanup_us),
            purges: false,
            status: LedgerSyncStatus::default(),
            out: Vec::new(),
        }
    }

    /// Returns what else is to be done after an answer, in order.
    pub fn take_effects(&mut self) -> Vec<LedgerEffect> {
        std::mem::take(&mut self.out)
    }

    /// Returns the group.
    pub fn scope(&self) -> Option<&LedgerScope> {
        self.scope.as_ref()
    }

    /// Returns how the objects stand.
    pub fn status(&self) -> LedgerSyncStatus {
        LedgerSyncStatus {
            has_full_ledger: self.has_full_ledger(),
            complete: self.is_complete(),
            members: self.ledger.members().count(),
            objects: self.ledger.objects(),
            holdings: self.ledger.holdings(),
            ..self.status.clone()
        }
    }

    /// Tells whether this node keeps the ledger of its group.
    pub fn has_full_ledger(&self) -> bool {
        self.scope.as_ref().is_some_and(|scope| scope.full_ledger_nodes.contains(&self.this))
    }

    fn is_complete(&self) -> bool {
        self.scan.is_complete() && self.peers.values().all(|peer| peer.complete)
    }

    /// Tells whether it is still to be heard what some member holds. Until then its objects look as if replicas were missing.
    fn lacks_members(&self, now: MonotonicUs) -> bool {
        let is_alive =
            |node: &NodeId| self.scope.as_ref().is_some_and(|scope| scope.alive.contains(node));
        let is_lacking = |(node, peer): (&NodeId, &LedgerPeer)| {
            !peer.complete && (is_alive(node) || now < peer.since.plus_us(SILENCE_GRACE_US))
        };
        !self.scan.is_complete() || self.peers.iter().any(is_lacking)
    }

    fn ticket(&mut self) -> Ticket {
        self.last_ticket.issue()
    }

    fn on_view(&mut self, now: Now, scope: Option<LedgerScope>) {
        if scope == self.scope {
            return;
        }
        let group = |scope: &Option<LedgerScope>| scope.as_ref().map(|scope| scope.group.clone());
        if group(&scope) != group(&self.scope) {
            // What members of another group held is nothing to this one.
            self.ledger.set_members(&BTreeSet::from([self.this]));
            self.peers.clear();
            self.reconciliation = None;
        }
        self.scope = scope;
        self.changed_at = now.monotonic;
        self.purges = true;
        let mut tracked = BTreeSet::from([self.this]);
        if let Some(scope) =
            self.scope.as_ref().filter(|scope| scope.full_ledger_nodes.contains(&self.this))
        {
            tracked.extend(&scope.members);
        } else {
            self.status.totals = None;
            self.status.under_replicated.clear();
            self.status.under_replicated_since = None;
        }
        self.ledger.set_members(&tracked);
        self.peers.retain(|node, _| tracked.contains(node));
        for node in tracked.into_iter().filter(|node| *node != self.this) {
            let (since, due) = (now.monotonic, now.monotonic);
            let new = || LedgerPeer { since, due, backoff_factor: 1, ..LedgerPeer::default() };
            self.peers.entry(node).or_insert_with(new);
        }
        if self
            .reconciliation
            .as_ref()
            .is_some_and(|in_flight| !self.peers.contains_key(&in_flight.member))
        {
            self.reconciliation = None;
        }
    }

    fn on_notification(&mut self, now: Now, from: NodeId, notification: LedgerNotification) {
        let Some(scope) = self.scope.as_ref().filter(|_| self.has_full_ledger()) else { return };
        match notification {
            LedgerNotification::Forget { group, member } => {
                let says_so = scope.super_peer == Some(from) && scope.group == group;
                if says_so && member != self.this && !scope.alive.contains(&member) {
                    self.forget(now, member);
                }
            }
            LedgerNotification::Changed { group, generation, seq, changes } => {
                let Some(peer) = self.peers.get_mut(&from) else { return };
                let is_late = peer.generation == Some(generation) && seq <= peer.seq;
                if group != scope.group || changes.len() > ENTRIES_MAX || is_late {
                    return;
                }
                if peer.generation != Some(generation) || seq != peer.seq.saturating_add(1) {
                    self.status.gaps += u64::from(peer.generation.is_some());
                    peer.due = peer.due.min(now.monotonic.plus_us(NOTIFICATION_DELAY_US));
                    peer.backoff_factor = 1;
                }
                (peer.generation, peer.seq) = (Some(generation), seq);
                self.status.notifications += 1;
                self.changed_at = now.monotonic;
                for change in changes {
                    self.apply_change(from, change);
                }
            }
        }
    }

    /// Takes what a member says of itself.
    fn apply_change(&mut self, node: NodeId, change: LedgerChange) {
        match change {
            LedgerChange::Held(held) => {
                let count = self.ledger.digest(&node).map_or(0, |digest| digest.root().count);
                if count < HELD_MAX || self.ledger.held(node, &held.id).is_some() {
                    self.ledger.set(node, held);
                }
            }
            LedgerChange::Dropped(id) => {
                self.ledger.remove(node, id.as_str());
            }
        }
    }

    /// Forgets what a member holds, until it says something again.
    fn forget(&mut self, now: Now, member: NodeId) -> bool {
        let there_was = self.ledger.forget(member);
        self.purges |= there_was;
        self.changed_at = now.monotonic;
        if let Some(peer) = self.peers.get_mut(&member) {
            peer.due = peer.due.max(now.monotonic.plus_us(self.cleanup_us));
        }
        there_was
    }

    // ---- what time brings ----

    fn on_tick(&mut self, now: Now) {
        if self.flush_due.is_some_and(|due| now.monotonic >= due) {
            self.flush();
        }
        self.poll_scan(now.monotonic);
        self.poll_reconciliation(now.monotonic);
        self.run_maintenance(now);
    }

    fn count_due(&self) -> Option<MonotonicUs> {
        let cutoff = self.changed_at.plus_us(REPLICATION_GRACE_MS * 1_000);
        let wants = self.has_full_ledger() && self.pass.is_none() && self.counted_at <= cutoff;
        wants.then(|| self.counted_at.plus_us(COUNT_INTERVAL_US))
    }

    /// Does a part of what has to be done with all entries now and then.
    fn run_maintenance(&mut self, now: Now) {
        if self.purges {
            self.purges = self.ledger.purge(MAINTENANCE_BUCKETS);
            return;
        }
        let sweeps = now.monotonic >= self.sweep_due;
        if self.pass.is_none()
            && (sweeps || self.count_due().is_some_and(|due| now.monotonic >= due))
        {
            if sweeps {
                self.sweep_due = now.monotonic.plus_us(self.cleanup_us);
            }
            let (begun, totals, found) = (now.monotonic, LedgerTotals::default(), Vec::new());
            self.pass = Some(BucketPass { next: 0, begun, sweeps, totals, found });
        }
        let Some(mut pass) = self.pass.take() else { return };
        let part = pass.next..pass.next.saturating_add(MAINTENANCE_BUCKETS).min(BUCKETS);
        if pass.sweeps {
            let long_ago = UnixSecs(now.wall.secs().0.saturating_sub(EXPIRED_RETENTION_S));
            self.ledger.sweep(part.clone(), long_ago);
        }
        if self.has_full_ledger() {
            let replicas = self.scope.as_ref().map_or(0, |scope| scope.replicas);
            let cutoff_ms = now.wall.0.saturating_sub(REPLICATION_GRACE_MS);
            let cutoff = Version { time: cutoff_ms.saturating_mul(1 << 16), node: u64::MAX };
            let counted = (replicas, cutoff, now.wall.secs());
            let part =
                self.ledger.count_objects(part.clone(), counted, &mut pass.found, LISTED_MAX);
            pass.totals.objects += part.objects;
            pass.totals.under_replicated += part.under_replicated;
        }
        pass.next = part.end;
        if pass.next < BUCKETS {
            self.pass = Some(pass);
            return;
        }
        self.counted_at = pass.begun;
        if self.lacks_members(now.monotonic) {
            // It is counted again.
            self.changed_at = now.monotonic;
        } else if self.has_full_ledger() {
            let since = self.status.under_replicated_since.or(Some(now.wall));
            self.status.under_replicated_since = since.filter(|_| pass.totals.under_replicated > 0);
            self.status.totals = Some(pass.totals);
            self.status.under_replicated = pass.found;
        }
    }
}

#[cfg(test)]
mod tests;
