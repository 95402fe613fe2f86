//! Counts the group's objects, their replicas and the under-replicated ones.
//!
//! The super-peer walks over the ledger, but only after a change, and with pauses that grow with its
//! size. The other members report whether they have written, and get the last count in return.

use std::collections::BTreeSet;

use super::{LedgerCount, LedgerPage, LedgerRequest, LedgerResponse, UnderReplication};
use crate::{
    group::view::{Liveness, View},
    history::SegmentPrefixes,
    model::{hlc, node_id::NodeId, object::ObjectId, time::MonotonicUs, trace::Traceable},
    state_machine::{NoResponse, Now, StateMachine, Ticket},
};

/// Interval at which a member looks for writes in its store, and the shortest pause between counts.
const CHECK_INTERVAL_US: u64 = 2_000_000;
/// The pause after a count for each entry read, up to the configured interval.
const ENTRY_PAUSE_US: u64 = 5_000;
/// The same without a limit, so that counting takes a few percent of a core at any size.
const ENTRY_PAUSE_US_MIN: u64 = 100;
/// Time that a write has to reach its replicas before it counts as under-replicated.
const REPLICATION_GRACE_MS: u64 = 5_000;
/// Time for which members may be missing, as during a restart, before their replicas count as lost.
const SILENCE_GRACE_US: u64 = 30_000_000;
/// Maximum number of under-replicated objects listed in the status.
const SAMPLE_MAX: usize = 16;

/// The parts of the view that the ledger depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LedgerScope {
    pub group: String,
    pub members: BTreeSet<NodeId>,
    /// The members that the failure detector considers alive, and this node.
    pub alive: BTreeSet<NodeId>,
    /// The member that counts: the super-peer or, without one, the first that is alive.
    pub counter: NodeId,
    /// Number of replicas per object.
    pub replicas: usize,
}

impl LedgerScope {
    /// Returns `None` if the node has no group.
    pub fn from_view(view: &View) -> Option<Self> {
        let table = view.group()?;
        let members: BTreeSet<_> = table.entries.keys().copied().collect();
        let is_alive = |node: &NodeId| view.observation(node).liveness == Liveness::Alive;
        let alive: BTreeSet<_> =
            members.iter().copied().filter(is_alive).chain([view.this.node]).collect();
        Some(Self {
            group: table.name.clone(),
            counter: view.super_peer.or(alive.first().copied())?,
            replicas: (view.settings().replication_factor as usize).min(members.len()),
            alive,
            members,
        })
    }
}

/// What the counter reads from its node at each step.
#[derive(Debug, Clone)]
pub struct LedgerEnv {
    /// The local store's number of writes.
    pub writes: u64,
    pub segment_prefixes: SegmentPrefixes,
}

#[derive(Debug, Clone, PartialEq)]
pub enum LedgerEvent {
    ViewChanged(Option<LedgerScope>),
    /// Completion of [`LedgerEffect::ReadPage`].
    Page(Ticket, Result<LedgerPage, NoResponse>),
    /// Completion of [`LedgerEffect::Ask`].
    Response(Ticket, Result<LedgerResponse, NoResponse>),
    Tick,
}

impl Traceable for LedgerEvent {
    fn kind(&self) -> &'static str {
        match self {
            Self::Page(..) => "Page",
            _ => "Response",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LedgerEffect {
    /// Merge the page after this cursor from the members' inventories.
    ReadPage {
        ticket: Ticket,
        after: Option<ObjectId>,
    },
    Ask {
        ticket: Ticket,
        to: NodeId,
        request: LedgerRequest,
    },
}

/// What a node shows of its group's ledger.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CounterStatus {
    pub has_group: bool,
    /// The last count.
    pub count: LedgerCount,
    /// How many of its objects are segments of history. `None` = not known.
    pub segments: Option<u64>,
    /// Reports of writes that other members have sent to this node.
    pub reports: u64,
    /// Counts of this node that lacked a member.
    pub incomplete_counts: u64,
    /// Counts of this node that differed from the one before.
    pub changed_counts: u64,
}

/// The sums of a count in progress.
#[derive(Debug, Default)]
struct Walk {
    objects: u64,
    segments: u64,
    replicas: u64,
    under_replicated: UnderReplication,
    missing: BTreeSet<NodeId>,
    entries_read: u64,
}

/// The ledger's state machine on one node.
#[derive(Debug)]
pub struct LedgerCounter {
    this: NodeId,
    interval_us: u64,
    scope: Option<LedgerScope>,
    /// The local store's number of writes at the last step.
    writes: u64,
    /// Whether there is a change that is neither counted nor reported.
    has_changed: bool,
    check_due: MonotonicUs,
    /// When the next count may begin here, or the counter is asked even without a change.
    refresh_due: MonotonicUs,
    /// Since when every count has lacked a member.
    incomplete_since: Option<MonotonicUs>,
    walk: Walk,
    in_flight: Option<Ticket>,
    last_ticket: Ticket,
    status: CounterStatus,
}

impl StateMachine for LedgerCounter {
    type Event = LedgerEvent;
    type Effect = LedgerEffect;
    type Env<'a> = LedgerEnv;

    fn step(&mut self, now: Now, event: LedgerEvent, env: &LedgerEnv) -> Vec<LedgerEffect> {
        self.has_changed |= std::mem::replace(&mut self.writes, env.writes) != env.writes;
        let mut completes = |ticket| self.in_flight.take_if(|it| *it == ticket).is_some();
        match event {
            LedgerEvent::ViewChanged(scope) => self.on_view(now, scope),
            LedgerEvent::Page(ticket, page) if completes(ticket) => match page {
                Ok(page) => return self.on_page(now, page, env).into_iter().collect(),
                Err(NoResponse) => self.has_changed = true,
            },
            LedgerEvent::Response(ticket, response) if completes(ticket) => match response {
                Ok(LedgerResponse::CountWithSegments { count, is_current, segments }) => {
                    self.on_count(now, count, is_current);
                    self.status.segments = segments;
                }
                _ => self.has_changed = true,
            },
            _ => {}
        }
        self.check(now.monotonic).into_iter().collect()
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        (self.scope.is_some() && self.in_flight.is_none()).then_some(self.check_due)
    }
}

impl LedgerCounter {
    /// `interval_us` is the longest pause between counts of a changing group, unless it is very large.
    pub fn new(this: NodeId, interval_us: u64) -> Self {
        Self {
            this,
            interval_us,
            scope: None,
            writes: 0,
            has_changed: true,
            check_due: MonotonicUs(0),
            refresh_due: MonotonicUs(0),
            incomplete_since: None,
            walk: Walk::default(),
            in_flight: None,
            last_ticket: Ticket::default(),
            status: CounterStatus::default(),
        }
    }

    pub fn status(&self) -> &CounterStatus {
        &self.status
    }

    /// Serves another member's [`LedgerRequest::Count`].
    pub fn serve_count(&mut self, has_changed: bool) -> LedgerResponse {
        if self.scope.as_ref().is_none_or(|scope| scope.counter != self.this) {
            return LedgerResponse::Unavailable;
        }
        self.has_changed |= has_changed;
        self.status.reports += u64::from(has_changed);
        let is_current = !self.has_changed && self.in_flight.is_none();
        let (count, segments) = (self.status.count.clone(), self.status.segments);
        LedgerResponse::CountWithSegments { count, is_current, segments }
    }

    fn on_count(&mut self, now: Now, count: LedgerCount, is_current: bool) {
        let pause_us = if is_current { self.interval_us } else { 0 };
        self.refresh_due = now.monotonic.plus_us(pause_us);
        (self.status.count, self.status.segments) = (count, None);
    }

    fn on_view(&mut self, now: Now, scope: Option<LedgerScope>) {
        self.has_changed |= scope != self.scope;
        let both = scope.as_ref().zip(self.scope.as_ref());
        let same_group = both.filter(|(new, old)| new.group == old.group);
        if same_group.is_none() {
            (self.status.count, self.status.segments) = (LedgerCount::default(), None);
        }
        if same_group.is_none_or(|(new, old)| new.counter != old.counter) {
            (self.in_flight, self.incomplete_since, self.refresh_due) = (None, None, now.monotonic);
        }
        self.status.has_group = scope.is_some();
        self.scope = scope;
    }

    /// Begins a count, or asks the counter, if that is due.
    fn check(&mut self, now: MonotonicUs) -> Option<LedgerEffect> {
        self.next_due().filter(|due| *due <= now)?;
        self.check_due = now.plus_us(CHECK_INTERVAL_US);
        let (to, is_refresh_due) = (self.scope.as_ref()?.counter, self.refresh_due <= now);
        if to != self.this {
            let has_changed = std::mem::take(&mut self.has_changed);
            let request = LedgerRequest::Count { has_changed };
            return (has_changed || is_refresh_due).then(|| LedgerEffect::Ask {
                ticket: self.ticket(),
                to,
                request,
            });
        }
        (self.has_changed && is_refresh_due).then(|| {
            (self.has_changed, self.walk) = (false, Walk::default());
            LedgerEffect::ReadPage { ticket: self.ticket(), after: None }
        })
    }

    fn ticket(&mut self) -> Ticket {
        *self.in_flight.insert(self.last_ticket.issue())
    }

    fn on_page(&mut self, now: Now, page: LedgerPage, env: &LedgerEnv) -> Option<LedgerEffect> {
        let (scope, walk) = (self.scope.as_ref()?, &mut self.walk);
        for item in page.items {
            walk.objects += 1;
            walk.segments += u64::from(env.segment_prefixes.covers(&item.id));
            walk.replicas += item.replicas.len() as u64;
            let versions = item.replicas.iter().map(|replica| replica.version);
            let newest = versions.clone().max().unwrap_or_default();
            if versions.filter(|version| *version == newest).count() >= scope.replicas {
                continue;
            }
            let age_ms = now.wall.0.saturating_sub(hlc::to_wall(newest).0);
            if age_ms < REPLICATION_GRACE_MS && page.missing.is_empty() {
                self.has_changed = true;
                continue;
            }
            let UnderReplication { objects, sample, .. } = &mut walk.under_replicated;
            *objects += 1;
            sample.extend((sample.len() < SAMPLE_MAX).then_some(item.id));
        }
        // No change of the view will announce that a live member responds again.
        self.has_changed |= !page.missing.is_disjoint(&scope.alive);
        walk.missing.extend(page.missing);
        walk.entries_read += page.entries_read;
        if page.next.is_none() {
            self.finish_walk(now);
        }
        page.next.map(|next| LedgerEffect::ReadPage { ticket: self.ticket(), after: Some(next) })
    }

    fn finish_walk(&mut self, now: Now) {
        let Walk {
            objects,
            segments,
            replicas,
            under_replicated: mut found,
            missing,
            entries_read,
        } = std::mem::take(&mut self.walk);
        let pause_us = (entries_read * ENTRY_PAUSE_US).min(self.interval_us);
        self.refresh_due = now.monotonic.plus_us(pause_us.max(entries_read * ENTRY_PAUSE_US_MIN));
        let is_complete = missing.is_empty();
        self.incomplete_since =
            self.incomplete_since.or(Some(now.monotonic)).filter(|_| !is_complete);
        let is_in_grace =
            self.incomplete_since.is_some_and(|it| now.monotonic.since(it) < SILENCE_GRACE_US);
        self.has_changed |= is_in_grace;
        let before = self.status.count.under_replicated.clone();
        let since = before.as_ref().and_then(|it| it.since).unwrap_or(now.wall);
        found.since = (found.objects > 0).then_some(since);
        let under_replicated = if is_in_grace { before } else { Some(found) };
        let count = LedgerCount { is_complete, objects, replicas, under_replicated };
        self.status.incomplete_counts += u64::from(!is_complete);
        self.status.changed_counts += u64::from(count != self.status.count);
        (self.status.count, self.status.segments) = (count, Some(segments));
    }
}
