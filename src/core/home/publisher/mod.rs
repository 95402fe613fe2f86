//! What a node sends to the holders of objects, and when (home rule 15): what has changed in its group, all of the group's objects again
//! and again, and, as a holder, what it has of an object to nodes that have become holders. All of it within one number of bytes per second.
//! When the group ends, an object is not published but given away (home rule 19).
//!
//! Invariants: of one object one publication is under way; what has changed while it was is published again. A group that is alone
//! publishes nothing.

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

/// The most objects that are sent at the same time.
const IN_FLIGHT_MAX: usize = 32;
/// How often all objects are published again.
const SWEEP_US: u64 = RECORD_TTL_MS * 1_000 / 3;
/// Below so many objects of a page, the next page is read.
const PAGE_LOW: usize = 64;
/// How long the other nodes have to be the same before a holder hands over to the new ones.
const PEERS_STABLE_US: u64 = 1_000_000;
/// How long a node that has just started only learns who is there.
const WARMUP_US: u64 = 10_000_000;
/// How often a holder looks what it need not keep any more.
const CLEANUP_INTERVAL_US: u64 = 3_600_000_000;
/// From when on it is said that publishing does not keep up, and from when on that it does again.
const LAG_US: u64 = 60_000_000;
const LAG_RECOVERED_US: u64 = 5_000_000;
/// How often a handing over is tried. One that stays silent is no holder for long.
const HANDOFF_ATTEMPTS_MAX: u32 = 3;

/// What a node publishes of its group's objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OverlayMode {
    /// Copies of all that are not too long.
    #[default]
    Full,
    /// Where they are.
    Pointer,
    /// Nothing: others ask this group for every object.
    Off,
}

/// How a node's group stands towards others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FederatedGroup {
    /// The epoch of its configuration.
    pub epoch: u64,
    /// Whether all that it has was published once.
    pub is_published: bool,
    /// Whether it ends.
    pub is_draining: bool,
}

/// What happened.
#[derive(Debug, Clone, PartialEq)]
pub enum PublisherEvent {
    /// The group stands so; `None` = it is alone, or there is none.
    Group(Option<FederatedGroup>),
    /// An object has been changed by this node.
    Changed(ObjectId),
    /// These members of the group are there, this node too.
    Members(Vec<NodeId>),
    /// A page of a [`PublisherEffect::Search`]. Without `next` it is the last one.
    Searched {
        /// The objects that were found.
        ids: Vec<ObjectId>,
        /// Where the next page begins.
        next: Option<ObjectId>,
    },
    /// That page could not be read.
    SearchFailed,
    /// A page of the objects that this node publishes. Without `next` it is the last one.
    Listed {
        /// For which sweep.
        sweep: u64,
        /// The objects.
        ids: Vec<ObjectId>,
        /// Where the next page begins.
        next: Option<ObjectId>,
    },
    /// The objects could not be read for this sweep.
    ListFailed {
        /// Which one.
        sweep: u64,
    },
    /// A [`PublisherEffect::Publish`] has ended.
    Published {
        /// The object.
        id: ObjectId,
        /// How many bytes it took.
        bytes: u64,
        /// Whether enough holders have it, or this group is not its home.
        is_done: bool,
    },
    /// So many bytes were sent beside that.
    BytesSent {
        /// How many.
        bytes: u64,
    },
    /// These nodes are there.
    Nodes(Arc<KnownPeers>),
    /// A part of a [`PublisherEffect::HolderScan`]. Without `next` it is the last one.
    HolderScanned {
        /// What is to be handed over.
        handoffs: Vec<HandoffRecord>,
        /// Where it goes on.
        next: Option<ObjectId>,
    },
    /// A [`PublisherEffect::Handoff`] has ended.
    HandoffDone {
        /// What was handed over. To the nodes that are still in it, it was not.
        handoff: HandoffRecord,
        /// How many bytes it took.
        bytes: u64,
    },
    /// Time has passed.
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

/// What a holder hands over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HandoffRecord {
    /// The object.
    pub id: ObjectId,
    /// The nodes that have become holders of it.
    pub to: Vec<NodeId>,
    /// Whether the record goes along. One of the old holders sends it; all of them send the entries.
    pub with_record: bool,
    /// How often that was tried.
    pub attempts: u32,
}

impl HandoffRecord {
    /// Says what a holder hands over of an object when other nodes are there than before. `None` = nothing.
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

/// What is to be done.
#[derive(Debug, Clone, PartialEq)]
pub enum PublisherEffect {
    /// Publish an object as it is now, or give it away, then say [`PublisherEvent::Published`].
    Publish(ObjectId),
    /// Read which objects this node publishes: those of which it keeps the first replica, or where the group ends, any. Then say
    /// [`PublisherEvent::Listed`].
    List {
        /// For which sweep.
        sweep: u64,
        /// Behind which object.
        after: Option<ObjectId>,
    },
    /// Look through this node's replicas for what a member that has gone may have left. Then say [`PublisherEvent::Searched`].
    Search {
        /// What to look for.
        backlog: Backlog,
        /// Behind which object.
        after: Option<ObjectId>,
    },
    /// Look through what this node keeps as a holder: drop what is too old, and see what is to be handed over ([`HandoffRecord::compute`]). Then say
    /// [`PublisherEvent::HolderScanned`].
    HolderScan {
        /// Behind which object.
        after: Option<ObjectId>,
        /// Which nodes there were.
        before: Arc<KnownPeers>,
        /// Which there are.
        now: Arc<KnownPeers>,
    },
    /// Hand this over, then say [`PublisherEvent::HandoffDone`].
    Handoff(HandoffRecord),
    /// Say that all objects that this node publishes have been published since this epoch began.
    AllPublished {
        /// The epoch.
        epoch: u64,
    },
    /// Say that publishing does not keep up.
    Lagging {
        /// For how long the first of them waits.
        behind_us: u64,
        /// How many objects wait.
        waiting: usize,
    },
}

/// What a publisher has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PublisherStats {
    /// Objects whose holders do not have what is new.
    pub waiting: u64,
    /// Since when the first of them waits.
    pub oldest: Option<MonotonicUs>,
    /// Publications that have reached enough holders.
    pub published: u64,
    /// Those that have not, to be tried again.
    pub failed: u64,
    /// Times that something was handed over to new holders.
    pub handoffs: u64,
    /// Bytes sent for all of that.
    pub bytes: u64,
}

/// A pass over all objects that this node publishes.
#[derive(Debug, Default)]
struct Sweep {
    /// Its number: what was read for an earlier one does not count.
    number: u64,
    /// The epoch that it began in.
    epoch: u64,
    ids: VecDeque<ObjectId>,
    /// Where the next page begins, once the last one is here.
    next: Option<ObjectId>,
    is_listing: bool,
    /// Those that are not published yet.
    unpublished: BTreeSet<ObjectId>,
    /// Those that were being published when it began. They are published once more: by now the group may end, or the object be another one.
    in_flight_at_start: BTreeSet<ObjectId>,
}

/// A pass over all that this node keeps as a holder.
#[derive(Debug)]
struct HolderScan {
    before: Arc<KnownPeers>,
    now: Arc<KnownPeers>,
    next: Option<ObjectId>,
    is_reading: bool,
}

/// The publisher of a node.
#[derive(Debug)]
pub struct Publisher {
    bandwidth: u64,
    is_off: bool,
    group: Option<FederatedGroup>,
    queue: PublishQueue,
    search: BacklogSearch,
    sweep: Option<Sweep>,
    sweeps: u64,
    /// When the next sweep begins.
    sweep_at: Option<MonotonicUs>,
    started: Option<MonotonicUs>,
    /// Who is there, and since when nothing has changed.
    nodes: Option<(Arc<KnownPeers>, MonotonicUs)>,
    /// Who was there at the last walk.
    scanned_peers: Option<Arc<KnownPeers>>,
    scan: Option<HolderScan>,
    cleanup_at: MonotonicUs,
    handoffs: VecDeque<HandoffRecord>,
    handoffs_in_flight: usize,
    /// How many bytes may be sent now; below 0 after more than that.
    budget: i64,
    refilled: MonotonicUs,
    /// Whose turn it is of those that want to send.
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
        // With all places taken, the next end is an event.
        let wanted = wanted
            .filter(|_| self.in_flight() < IN_FLIGHT_MAX)
            .map(|at| at.max(self.budget_ready_at()));
        let sweep = self.sweep_at.filter(|_| self.sweep.is_none());
        let scan = self.scan_at().filter(|_| self.scan.is_none());
        wanted.into_iter().chain(sweep).chain(scan).chain(self.search.next_due()).min()
    }
}

impl Publisher {
    /// Makes the publisher of a node that may send so many bytes per second.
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

    /// Returns what it has done, and what is left.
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

    // ---- what the group has ----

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
        // Other members, other objects are this node's to publish.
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
            // A change that has found no place meanwhile may be of an object that this sweep had passed.
            self.sweep_at.get_or_insert(now.plus_us(SWEEP_US));
        }
    }

    // ---- what is held for others ----

    /// When the next walk begins, if none is under way.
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
            // What has changed before this node started, others have seen.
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

    // ---- the bytes ----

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

    /// Returns when something may be sent.
    fn budget_ready_at(&self) -> MonotonicUs {
        let missing = 1_i64.saturating_sub(self.budget).max(0) as u64;
        let delay_us = missing.saturating_mul(1_000_000).div_ceil(self.bandwidth);
        // More than a second is not saved up at once.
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
        // One that is in the queue is published from there.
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
