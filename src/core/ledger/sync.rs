//! Ledger synchronization: reports this node's changes, applies those of other members, and
//! reconciles with members whose notifications may have been lost.
//!
//! Each member numbers its notifications. A node that has applied all of them up to some number has
//! the digest that the member had at that point. So a comparison finds exactly the lost changes,
//! even under continuous writes. A node scans its own store once, and then follows the changes of
//! its registers.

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

/// How long a change may wait to be batched into a notification.
const NOTIFICATION_DELAY_US: u64 = 200_000;
/// Maximum number of objects tracked per member; more than any node can hold.
const HELD_MAX: u64 = 10_000_000;
/// Buckets processed per maintenance step.
const MAINTENANCE_BUCKETS: u16 = 32;
/// Interval between object counts while the ledger is changing.
const COUNT_INTERVAL_US: u64 = 2_000_000;
/// Time that a write has to reach its replicas before it counts as under-replicated.
const REPLICATION_GRACE_MS: u64 = 5_000;
/// Time that a member which does not appear alive has to report its inventory, before it counts as
/// holding nothing. Right after a start, no member appears alive.
const SILENCE_GRACE_US: u64 = 30_000_000;
/// Expired entries are hidden. They are removed when their members report it, or at the latest
/// after this time.
const EXPIRED_RETENTION_S: u64 = 600;
/// Maximum number of under-replicated objects listed in the status.
const LISTED_MAX: usize = 16;

/// The parts of the view that the ledger depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LedgerScope {
    pub group: String,
    /// Includes this node.
    pub members: BTreeSet<NodeId>,
    /// The members that maintain the full ledger: the super-peer and the other voters.
    pub full_ledger_nodes: BTreeSet<NodeId>,
    pub super_peer: Option<NodeId>,
    /// The members that the failure detector considers alive.
    pub alive: BTreeSet<NodeId>,
    /// Number of replicas per object.
    pub replicas: usize,
}

impl LedgerScope {
    /// Returns `None` if the node has no group.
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

#[derive(Debug, Clone, PartialEq)]
pub enum LedgerEvent {
    ViewChanged(Option<LedgerScope>),
    /// Durable changes to this node's objects, oldest first.
    Changed(Vec<LedgerChange>),
    /// Requests a new scan of the local store.
    Recount,
    /// Completion of [`LedgerEffect::Scan`].
    Scanned {
        ticket: Ticket,
        /// The live objects sorted by id, and the last id scanned; `None` = the end of the shard.
        part: Result<(Vec<HeldObject>, Option<ObjectId>), NoResponse>,
    },
    /// A notification from another member.
    Notification {
        from: NodeId,
        notification: LedgerNotification,
    },
    /// Completion of [`LedgerEffect::Ask`].
    Response {
        ticket: Ticket,
        response: Result<LedgerResponse, NoResponse>,
    },
    /// A member has confirmed a client's referral: it holds this object.
    Referred {
        member: NodeId,
        held: HeldObject,
    },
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

/// Effects, to be executed in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LedgerEffect {
    /// Send a notification.
    Tell { to: NodeId, notification: LedgerNotification },
    /// Send a request. Completes with [`LedgerEvent::Response`].
    Ask { ticket: Ticket, to: NodeId, request: LedgerRequest },
    /// Read a page of the store on a blocking thread. Completes with [`LedgerEvent::Scanned`].
    Scan {
        ticket: Ticket,
        shard: u8,
        /// Exclusive cursor.
        after: Option<ObjectId>,
    },
}

/// The node that can serve the full ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LedgerLocation {
    Here,
    /// Another member, reached over a link.
    At(NodeId),
    /// None at the moment: the group is electing a super-peer.
    Nowhere,
}

/// Replication status of the group's objects, according to the ledger.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LedgerSyncStatus {
    /// Whether this node maintains the full ledger. If not, the other fields cover this node only.
    pub has_full_ledger: bool,
    /// Whether the inventories of all members are known.
    pub complete: bool,
    /// Number of members tracked.
    pub members: usize,
    pub objects: u64,
    /// Number of replicas over all objects.
    pub holdings: u64,
    /// Result of the last count; only on a node with the full ledger.
    pub totals: Option<LedgerTotals>,
    /// A sample of the objects that were under-replicated in that count.
    pub under_replicated: Vec<ObjectId>,
    /// Start of the current run of counts that found under-replicated objects; `None` = the last
    /// count found none.
    pub under_replicated_since: Option<UnixMs>,
    /// Notifications applied.
    pub notifications: u64,
    /// Gaps detected in notification sequences.
    pub gaps: u64,
    /// Entries of other members corrected by digest comparisons.
    pub corrected: u64,
}

/// Synchronization state for one other member.
#[derive(Debug, Default)]
struct LedgerPeer {
    /// When tracking of this member began.
    since: MonotonicUs,
    generation: Option<u64>,
    seq: u64,
    /// When its digest is compared next.
    due: MonotonicUs,
    /// Comparisons postponed in a row.
    tries: u32,
    /// Multiplier of the comparison interval. It grows while comparisons keep finding differences.
    backoff_factor: u32,
    /// Whether its full inventory has been received at least once.
    complete: bool,
}

/// An incremental pass over all buckets.
struct BucketPass {
    next: u16,
    begun: MonotonicUs,
    sweeps: bool,
    totals: LedgerTotals,
    found: Vec<ObjectId>,
}

/// The ledger state machine of one node.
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
    /// Creates the state machine, which begins by scanning the local store. `generation` must be
    /// drawn anew for each instance. Digests are compared and expired entries removed every
    /// `cleanup_us`.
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

    /// Returns the effects that handling a request has produced, in order.
    pub fn take_effects(&mut self) -> Vec<LedgerEffect> {
        std::mem::take(&mut self.out)
    }

    pub fn scope(&self) -> Option<&LedgerScope> {
        self.scope.as_ref()
    }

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

    /// Returns whether this node maintains the full ledger of its group.
    pub fn has_full_ledger(&self) -> bool {
        self.scope.as_ref().is_some_and(|scope| scope.full_ledger_nodes.contains(&self.this))
    }

    fn is_complete(&self) -> bool {
        self.scan.is_complete() && self.peers.values().all(|peer| peer.complete)
    }

    /// Returns whether some member's inventory is still outstanding. Until it arrives, that
    /// member's objects appear under-replicated.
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
            // Entries of another group's members are irrelevant here.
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

    /// Applies a change that a member reported about itself.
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

    /// Drops a member's entries until it reports again.
    fn forget(&mut self, now: Now, member: NodeId) -> bool {
        let there_was = self.ledger.forget(member);
        self.purges |= there_was;
        self.changed_at = now.monotonic;
        if let Some(peer) = self.peers.get_mut(&member) {
            peer.due = peer.due.max(now.monotonic.plus_us(self.cleanup_us));
        }
        there_was
    }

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

    /// Runs one step of periodic maintenance: purge, expiry sweep or count.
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
            // Schedule another count.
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
