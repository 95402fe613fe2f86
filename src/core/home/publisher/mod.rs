//! Publisher: schedules what a node sends to holders (home rule 15).
//!
//! It publishes its group's changes, periodically republishes all objects, and as a holder hands
//! records off to new holders. All three share one bandwidth limit. A draining group transfers its
//! objects instead of publishing them (home rule 19).
//!
//! Invariants: at most one publication per object is in flight, and a change during it is published
//! again. A standalone group publishes nothing.

mod backlog;
mod queue;
mod record;

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

pub use self::{
    backlog::Backlog,
    record::{DrainTask, PublishOutcome, build_record},
};
use self::{backlog::BacklogSearch, queue::PublishQueue};
use super::{holder::RECORD_TTL_MS, known_peers::KnownPeers};
use crate::{
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs, trace::Traceable},
    state_machine::{Now, StateMachine},
};

/// Maximum number of concurrent publications and handoffs.
const IN_FLIGHT_MAX: usize = 32;
/// Interval at which all objects are republished.
const SWEEP_US: u64 = RECORD_TTL_MS * 1_000 / 3;
/// The next page is read once fewer items than this are queued.
const PAGE_LOW: usize = 64;
/// How long the known peers must be stable before a handoff starts.
const PEERS_STABLE_US: u64 = 1_000_000;
/// Time after startup in which a node only discovers its peers.
const WARMUP_US: u64 = 10_000_000;
/// Interval at which a holder drops expired records.
const CLEANUP_INTERVAL_US: u64 = 3_600_000_000;
/// Lag at which a warning is reported, and below which it is re-armed.
const LAG_US: u64 = 60_000_000;
const LAG_RECOVERED_US: u64 = 5_000_000;
/// Attempts per handoff. Few suffice: an unreachable node is soon replaced as a holder.
const HANDOFF_ATTEMPTS_MAX: u32 = 3;

/// How much of its group's objects a node publishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OverlayMode {
    /// Complete copies of all objects up to the size limit.
    #[default]
    Full,
    /// Only each object's location.
    Pointer,
    /// Nothing: other groups query this group for every object.
    Off,
}

/// State of a node's group once it is federated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FederatedGroup {
    /// The epoch of the group configuration.
    pub epoch: u64,
    /// Whether all its objects have been published at least once.
    pub is_published: bool,
    /// Whether the group is transferring its objects away in order to end.
    pub is_draining: bool,
}

/// Input of the [`Publisher`].
#[derive(Debug, Clone, PartialEq)]
pub enum PublisherEvent {
    /// The group's state; `None` if it is standalone or the node has no group.
    Group(Option<FederatedGroup>),
    /// This node has changed an object.
    Changed(ObjectId),
    /// The members that are present, including this node.
    Members(Vec<NodeId>),
    /// One page of a [`PublisherEffect::Search`].
    Searched {
        ids: Vec<ObjectId>,
        /// Cursor of the next page; `None` on the last one.
        next: Option<ObjectId>,
    },
    /// A page of the search could not be read.
    SearchFailed,
    /// One page of a [`PublisherEffect::List`].
    Listed {
        sweep: u64,
        ids: Vec<ObjectId>,
        /// Cursor of the next page; `None` on the last one.
        next: Option<ObjectId>,
    },
    /// A page of the sweep could not be read.
    ListFailed {
        sweep: u64,
    },
    /// Completion of [`PublisherEffect::Publish`].
    Published {
        id: ObjectId,
        bytes: u64,
        /// Whether a quorum of holders has the record, or this group is not the home.
        is_done: bool,
    },
    /// Other traffic that counts against the bandwidth limit.
    BytesSent {
        bytes: u64,
    },
    /// The current known peers.
    Nodes(Arc<KnownPeers>),
    /// One page of a [`PublisherEffect::HolderScan`].
    HolderScanned {
        handoffs: Vec<HandoffRecord>,
        /// Cursor of the next page; `None` on the last one.
        next: Option<ObjectId>,
    },
    /// Completion of [`PublisherEffect::Handoff`].
    HandoffDone {
        /// The handoff, with only the nodes that it failed to reach left in `to`.
        handoff: HandoffRecord,
        bytes: u64,
    },
    Tick,
}

impl Traceable for PublisherEvent {
    fn kind(&self) -> &'static str {
        match self {
            Self::Published { .. } => "Published",
            Self::HolderScanned { .. } => "HolderScanned",
            Self::HandoffDone { .. } => "HandoffDone",
            Self::Searched { .. } | Self::SearchFailed => "Searched",
            _ => "Listed",
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Published { id, .. } => Some(id),
            Self::HandoffDone { handoff, .. } => Some(&handoff.id),
            _ => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Published { bytes, is_done, .. } => format!("{bytes} bytes, done: {is_done}"),
            Self::HandoffDone { handoff, bytes } => {
                format!("{bytes} bytes, {} nodes have not responded", handoff.to.len())
            }
            _ => self.kind().to_owned(),
        }
    }
}

/// A pending handoff of one object's location record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HandoffRecord {
    pub id: ObjectId,
    /// The new holders.
    pub to: Vec<NodeId>,
    /// Whether to include the published record. One old holder sends it; all of them send the
    /// claims.
    pub with_record: bool,
    /// Attempts so far.
    pub attempts: u32,
}

impl HandoffRecord {
    /// Returns the handoff that `me` must perform for an object after the known peers changed, if
    /// any.
    pub fn compute(
        id: &ObjectId,
        me: NodeId,
        before: &KnownPeers,
        now: &KnownPeers,
    ) -> Option<Self> {
        let was = before.holders(id);
        let to: Vec<_> = now.holders(id).into_iter().filter(|node| !was.contains(node)).collect();
        let first = was.iter().find(|node| now.contains(**node));
        (was.contains(&me) && !to.is_empty()).then(|| Self {
            id: id.clone(),
            to,
            with_record: first == Some(&me),
            attempts: 0,
        })
    }
}

/// Output of the [`Publisher`].
#[derive(Debug, Clone, PartialEq)]
pub enum PublisherEffect {
    /// Publish an object's current state, or transfer it if the group is draining. Completes with
    /// [`PublisherEvent::Published`].
    Publish(ObjectId),
    /// List the objects that this node publishes: those for which it is the first replica, or any
    /// replica if the group is draining. Completes with [`PublisherEvent::Listed`].
    List {
        sweep: u64,
        /// Exclusive cursor.
        after: Option<ObjectId>,
    },
    /// Scan this node's replicas for a departed member's unpublished changes. Completes with
    /// [`PublisherEvent::Searched`].
    Search {
        backlog: Backlog,
        /// Exclusive cursor.
        after: Option<ObjectId>,
    },
    /// Scan this node's location records: drop expired records and find the handoffs
    /// ([`HandoffRecord::compute`]). Completes with [`PublisherEvent::HolderScanned`].
    HolderScan {
        /// Exclusive cursor.
        after: Option<ObjectId>,
        /// The known peers at the last scan.
        before: Arc<KnownPeers>,
        /// The current known peers.
        now: Arc<KnownPeers>,
    },
    /// Send a location record to new holders. Completes with [`PublisherEvent::HandoffDone`].
    Handoff(HandoffRecord),
    /// Report that this node has published all its objects since this epoch began.
    AllPublished { epoch: u64 },
    /// Report that publishing is falling behind.
    Lagging {
        /// Age of the oldest pending change.
        behind_us: u64,
        /// Number of pending objects.
        waiting: usize,
    },
}

/// Counters and backlog of a publisher.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PublisherStats {
    /// Objects with unpublished changes.
    pub waiting: u64,
    /// Time of the oldest unpublished change.
    pub oldest: Option<MonotonicUs>,
    /// Publications that reached a quorum of holders.
    pub published: u64,
    /// Publications that failed and are retried.
    pub failed: u64,
    /// Completed handoffs to new holders.
    pub handoffs: u64,
    /// Total bytes sent.
    pub bytes: u64,
}

/// One pass over all objects that this node publishes.
#[derive(Debug, Default)]
struct Sweep {
    /// Sequence number, to discard pages read for an earlier sweep.
    number: u64,
    /// The group epoch in which the sweep began.
    epoch: u64,
    ids: VecDeque<ObjectId>,
    /// Cursor of the next page, set when a page arrives.
    next: Option<ObjectId>,
    is_listing: bool,
    /// Listed objects that are not published yet.
    unpublished: BTreeSet<ObjectId>,
    /// Objects whose publication was in flight when the sweep began. They are published again,
    /// since the group may be draining or the object changed by now.
    in_flight_at_start: BTreeSet<ObjectId>,
}

/// One pass over this node's location records.
#[derive(Debug)]
struct HolderScan {
    before: Arc<KnownPeers>,
    now: Arc<KnownPeers>,
    next: Option<ObjectId>,
    is_reading: bool,
}

#[derive(Debug)]
pub struct Publisher {
    bandwidth: u64,
    is_off: bool,
    group: Option<FederatedGroup>,
    queue: PublishQueue,
    search: BacklogSearch,
    sweep: Option<Sweep>,
    sweeps: u64,
    /// Start time of the next sweep.
    sweep_at: Option<MonotonicUs>,
    started: Option<MonotonicUs>,
    /// The known peers and the time of their last change.
    nodes: Option<(Arc<KnownPeers>, MonotonicUs)>,
    /// The known peers at the last holder scan.
    scanned_peers: Option<Arc<KnownPeers>>,
    scan: Option<HolderScan>,
    cleanup_at: MonotonicUs,
    handoffs: VecDeque<HandoffRecord>,
    handoffs_in_flight: usize,
    /// Token bucket, in bytes; negative after overspending.
    budget: i64,
    refilled: MonotonicUs,
    /// Alternates between handoffs and publications.
    is_handoff_turn: bool,
    is_lagging: bool,
    stats: PublisherStats,
    out: Vec<PublisherEffect>,
}

impl StateMachine for Publisher {
    type Event = PublisherEvent;
    type Effect = PublisherEffect;
    type Env<'a> = ();

    fn step(&mut self, now: Now, event: PublisherEvent, (): &()) -> Vec<PublisherEffect> {
        let at = now.monotonic;
        self.started.get_or_insert(at);
        self.refill(at);
        self.handle_event(now, event);
        if let Some(backlog) = self.search.begin(at) {
            self.out.push(PublisherEffect::Search { backlog, after: None });
        }
        self.begin_sweep(at);
        self.begin_scan(at);
        self.send(at);
        self.report_lag(at);
        std::mem::take(&mut self.out)
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        let wanted = self.queue.next_due();
        let has_more = !self.handoffs.is_empty()
            || self.sweep.as_ref().is_some_and(|sweep| !sweep.ids.is_empty());
        let wanted = if has_more { Some(self.refilled) } else { wanted };
        // With all slots in use, the next completion triggers a step.
        let wanted = wanted
            .filter(|_| self.in_flight() < IN_FLIGHT_MAX)
            .map(|at| at.max(self.budget_ready_at()));
        let sweep = self.sweep_at.filter(|_| self.sweep.is_none());
        let scan = self.scan_at().filter(|_| self.scan.is_none());
        wanted.into_iter().chain(sweep).chain(scan).chain(self.search.next_due()).min()
    }
}

impl Publisher {
    /// Creates a publisher limited to `bandwidth` bytes per second.
    pub fn new(mode: OverlayMode, bandwidth: u64) -> Self {
        Self {
            bandwidth: bandwidth.max(1),
            is_off: mode == OverlayMode::Off,
            group: None,
            queue: PublishQueue::default(),
            search: BacklogSearch::default(),
            sweep: None,
            sweeps: 0,
            sweep_at: None,
            started: None,
            nodes: None,
            scanned_peers: None,
            scan: None,
            cleanup_at: MonotonicUs(0),
            handoffs: VecDeque::new(),
            handoffs_in_flight: 0,
            budget: 0,
            refilled: MonotonicUs(0),
            is_handoff_turn: false,
            is_lagging: false,
            stats: PublisherStats::default(),
            out: Vec::new(),
        }
    }

    pub fn stats(&self) -> PublisherStats {
        let (waiting, oldest) = (self.queue.len() as u64, self.queue.oldest());
        PublisherStats { waiting, oldest, ..self.stats }
    }

    fn handle_event(&mut self, now: Now, event: PublisherEvent) {
        let at = now.monotonic;
        match event {
            PublisherEvent::Group(group) => self.on_group(at, group),
            PublisherEvent::Changed(id) => self.on_changed(at, id),
            PublisherEvent::Members(members) if self.group.is_some() => {
                self.search.on_members(at, now.wall, &members);
            }
            PublisherEvent::Searched { ids, next } => {
                ids.into_iter().for_each(|id| self.on_changed(at, id));
                if let Some(backlog) = self.search.on_page(next.as_ref()) {
                    self.out.push(PublisherEffect::Search { backlog, after: next });
                }
            }
            PublisherEvent::SearchFailed => self.search.on_failed(at.plus_us(WARMUP_US)),
            PublisherEvent::Listed { sweep: number, ids, next } => {
                let Some(sweep) = self.sweep.as_mut().filter(|sweep| sweep.number == number) else {
                    return;
                };
                sweep.is_listing = false;
                sweep.unpublished.extend(ids.iter().cloned());
                sweep.ids.extend(ids);
                sweep.next = next;
            }
            PublisherEvent::ListFailed { sweep: number } => {
                if self.sweep.take_if(|sweep| sweep.number == number).is_some() {
                    self.sweep_at = Some(at.plus_us(WARMUP_US));
                }
            }
            PublisherEvent::Published { id, bytes, is_done } => {
                self.spend(bytes);
                self.stats.published += u64::from(is_done);
                self.stats.failed += u64::from(!is_done);
                if let Some(sweep) = &mut self.sweep {
                    if sweep.in_flight_at_start.remove(&id) {
                        self.queue.mark_changed(at, id.clone());
                    } else if is_done {
                        sweep.unpublished.remove(&id);
                    }
                }
                self.queue.finish(at, id, is_done, now.entropy);
            }
            PublisherEvent::BytesSent { bytes } => self.spend(bytes),
            PublisherEvent::Nodes(nodes) => self.nodes = Some((nodes, at)),
            PublisherEvent::HolderScanned { handoffs, next } => self.on_scanned(at, handoffs, next),
            PublisherEvent::HandoffDone { mut handoff, bytes } => {
                self.handoffs_in_flight -= 1;
                self.spend(bytes);
                self.stats.handoffs += u64::from(handoff.to.is_empty());
                handoff.attempts += 1;
                if !handoff.to.is_empty() && handoff.attempts < HANDOFF_ATTEMPTS_MAX {
                    self.handoffs.push_back(handoff);
                }
            }
            PublisherEvent::Members(_) | PublisherEvent::Tick => {}
        }
    }

    fn on_changed(&mut self, now: MonotonicUs, id: ObjectId) {
        if self.group.is_some() && !self.queue.mark_changed(now, id) {
            self.sweep_at = Some(now);
        }
    }

    fn on_group(&mut self, now: MonotonicUs, group: Option<FederatedGroup>) {
        let group = group.filter(|group| !self.is_off || group.is_draining);
        let before = std::mem::replace(&mut self.group, group);
        let Some(group) = group else {
            (self.queue, self.sweep, self.sweep_at) = (PublishQueue::default(), None, None);
            return;
        };
        // A new epoch means other members, so other objects fall to this node.
        let is_other = before.is_none_or(|before| before.epoch != group.epoch);
        let is_whole = group.is_published && !group.is_draining;
        if before.is_none() || (is_other && !is_whole) {
            (self.sweep, self.sweep_at) = (None, Some(now));
        }
    }

    fn begin_sweep(&mut self, now: MonotonicUs) {
        let Some(group) = self.group else { return };
        if self.sweep.is_none() && self.sweep_at.is_some_and(|at| at <= now) {
            (self.sweeps, self.sweep_at) = (self.sweeps + 1, None);
            self.sweep = Some(Sweep {
                number: self.sweeps,
                epoch: group.epoch,
                is_listing: true,
                in_flight_at_start: self.queue.in_flight_ids(),
                ..Sweep::default()
            });
            self.out.push(PublisherEffect::List { sweep: self.sweeps, after: None });
        }
        let Some(sweep) = &mut self.sweep else { return };
        if sweep.is_listing {
            return;
        }
        if let Some(next) = sweep.next.take_if(|_| sweep.ids.len() < PAGE_LOW) {
            sweep.is_listing = true;
            self.out.push(PublisherEffect::List { sweep: sweep.number, after: Some(next) });
        } else if sweep.next.is_none() && sweep.unpublished.is_empty() {
            self.out.push(PublisherEffect::AllPublished { epoch: sweep.epoch });
            self.sweep = None;
            // Do not postpone a sweep requested by a queue overflow: the dropped change may concern
            // an object that this sweep had passed.
            self.sweep_at.get_or_insert(now.plus_us(SWEEP_US));
        }
    }

    /// Returns when the next holder scan is due, assuming none is running.
    fn scan_at(&self) -> Option<MonotonicUs> {
        let (nodes, since) = self.nodes.as_ref()?;
        let stable_at = since.plus_us(PEERS_STABLE_US);
        match &self.scanned_peers {
            None => Some(stable_at.max(self.started?.plus_us(WARMUP_US))),
            Some(scanned_peers) if scanned_peers != nodes => Some(stable_at),
            Some(_) => Some(self.cleanup_at),
        }
    }

    fn begin_scan(&mut self, now: MonotonicUs) {
        if self.scan.is_none() && self.scan_at().is_some_and(|at| at <= now) {
            let Some((nodes, _)) = &self.nodes else { return };
            // Other holders have handled the changes from before this node started.
            let before = Arc::clone(self.scanned_peers.as_ref().unwrap_or(nodes));
            let nodes = Arc::clone(nodes);
            self.scan = Some(HolderScan { before, now: nodes, next: None, is_reading: false });
            self.scan_next_page();
        } else if self.handoffs.len() < PAGE_LOW
            && self.scan.as_ref().is_some_and(|scan| !scan.is_reading)
        {
            self.scan_next_page();
        }
    }

    fn scan_next_page(&mut self) {
        let Some(scan) = &mut self.scan else { return };
        scan.is_reading = true;
        let (before, now) = (Arc::clone(&scan.before), Arc::clone(&scan.now));
        self.out.push(PublisherEffect::HolderScan { after: scan.next.take(), before, now });
    }

    fn on_scanned(
        &mut self,
        now: MonotonicUs,
        handoffs: Vec<HandoffRecord>,
        next: Option<ObjectId>,
    ) {
        let Some(scan) = &mut self.scan else { return };
        self.handoffs.extend(handoffs);
        scan.is_reading = false;
        scan.next = next;
        if scan.next.is_none() {
            self.scanned_peers = self.scan.take().map(|scan| scan.now);
            self.cleanup_at = now.plus_us(CLEANUP_INTERVAL_US);
        }
    }

    fn in_flight(&self) -> usize {
        self.queue.in_flight() + self.handoffs_in_flight
    }

    fn refill(&mut self, now: MonotonicUs) {
        let passed = now.since(self.refilled).min(1_000_000);
        let more = (self.bandwidth as i64).saturating_mul(passed as i64) / 1_000_000;
        if more > 0 {
            self.budget = self.budget.saturating_add(more).min(self.bandwidth as i64);
            self.refilled = now;
        }
    }

    fn spend(&mut self, bytes: u64) {
        self.stats.bytes += bytes;
        self.budget = self.budget.saturating_sub(bytes as i64);
    }

    /// Returns when the budget allows sending again.
    fn budget_ready_at(&self) -> MonotonicUs {
        let missing = 1_i64.saturating_sub(self.budget).max(0) as u64;
        let delay_us = missing.saturating_mul(1_000_000).div_ceil(self.bandwidth);
        // `refill` credits at most one second at a time.
        self.refilled.plus_us(delay_us.min(1_000_000))
    }

    fn send(&mut self, now: MonotonicUs) {
        while self.budget > 0 && self.in_flight() < IN_FLIGHT_MAX {
            self.is_handoff_turn = !self.is_handoff_turn;
            let handoff = self.handoffs.pop_front_if(|_| self.is_handoff_turn);
            if let Some(handoff) = handoff {
                self.start_handoff(handoff);
            } else if let Some(id) = self.queue.next(now).or_else(|| self.next_of_sweep(now)) {
                self.out.push(PublisherEffect::Publish(id));
            } else if let Some(handoff) = self.handoffs.pop_front() {
                self.start_handoff(handoff);
            } else {
                return;
            }
        }
    }

    fn start_handoff(&mut self, handoff: HandoffRecord) {
        self.handoffs_in_flight += 1;
        self.out.push(PublisherEffect::Handoff(handoff));
    }

    fn next_of_sweep(&mut self, now: MonotonicUs) -> Option<ObjectId> {
        let sweep = self.sweep.as_mut()?;
        // Skip objects that are queued already: the queue publishes them.
        std::iter::from_fn(|| sweep.ids.pop_front()).find(|id| self.queue.begin(now, id))
    }

    fn report_lag(&mut self, now: MonotonicUs) {
        let behind_us = self.queue.oldest().map_or(0, |oldest| now.since(oldest));
        if !self.is_lagging && behind_us >= LAG_US {
            self.is_lagging = true;
            self.out.push(PublisherEffect::Lagging { behind_us, waiting: self.queue.len() });
        } else if behind_us < LAG_RECOVERED_US {
            self.is_lagging = false;
        }
    }
}

#[cfg(test)]
mod tests;
