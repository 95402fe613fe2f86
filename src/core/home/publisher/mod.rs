//! What a node sends to the holders of objects, and when (home rule 15): what has changed in its group, all of the group's objects again
//! and again, and, as a holder, what it has of an object to nodes that have become holders. All of it within one number of bytes per second.
//! When the group ends, an object is not published but given away (home rule 19).
//!
//! Invariants: of one object one publication is under way; what has changed while it was is published again. A group that is alone
//! publishes nothing.

mod backlog;
mod copy;
mod queue;

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

pub use self::{
    backlog::Backlog,
    copy::{Farewell, PublicationEnd, record_of},
};
use self::{backlog::BacklogSearch, queue::PublishQueue};
use super::{holder::RECORD_MS, roster::Roster};
use crate::{
    machine::{Core, Now},
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs},
};

/// The most objects that are sent at the same time.
const ACTIVE_MAX: usize = 32;
/// How often all objects are published again.
const SWEEP_US: u64 = RECORD_MS * 1_000 / 3;
/// Below so many objects of a page, the next page is read.
const PAGE_LOW: usize = 64;
/// How long the other nodes have to be the same before a holder hands over to the new ones.
const SETTLED_US: u64 = 1_000_000;
/// How long a node that has just started only learns who is there.
const LEARNING_US: u64 = 10_000_000;
/// How often a holder looks what it need not keep any more.
const TIDY_US: u64 = 3_600_000_000;
/// From when on it is said that publishing does not keep up, and from when on that it does again.
const LAG_US: u64 = 60_000_000;
const LAG_OVER_US: u64 = 5_000_000;
/// How often a handing over is tried. One that stays silent is no holder for long.
const TRIES: u32 = 3;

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
pub struct OpenGroup {
    /// The epoch of its configuration.
    pub epoch: u64,
    /// Whether all that it has was published once.
    pub is_published: bool,
    /// Whether it ends.
    pub is_closing: bool,
}

/// What happened.
#[derive(Debug, Clone, PartialEq)]
pub enum PublisherEvent {
    /// The group stands so; `None` = it is alone, or there is none.
    Group(Option<OpenGroup>),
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
    Spent {
        /// How many.
        bytes: u64,
    },
    /// These nodes are there.
    Nodes(Arc<Roster>),
    /// A part of a [`PublisherEffect::Walk`]. Without `next` it is the last one.
    Walked {
        /// What is to be handed over.
        legacies: Vec<Legacy>,
        /// Where it goes on.
        next: Option<ObjectId>,
    },
    /// A [`PublisherEffect::HandOver`] has ended.
    HandedOver {
        /// What was handed over. To the nodes that are still in it, it was not.
        legacy: Legacy,
        /// How many bytes it took.
        bytes: u64,
    },
    /// Time has passed.
    Tick,
}

/// What a holder hands over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Legacy {
    /// The object.
    pub id: ObjectId,
    /// The nodes that have become holders of it.
    pub to: Vec<NodeId>,
    /// Whether the record goes along. One of the old holders sends it; all of them send the entries.
    pub with_record: bool,
    /// How often that was tried.
    pub tries: u32,
}

impl Legacy {
    /// Says what a holder hands over of an object when other nodes are there than before. `None` = nothing.
    pub fn of(id: &ObjectId, me: NodeId, before: &Roster, now: &Roster) -> Option<Self> {
        let was = before.holders(id);
        let to: Vec<_> = now.holders(id).into_iter().filter(|node| !was.contains(node)).collect();
        let first = was.iter().find(|node| now.has(**node));
        (was.contains(&me) && !to.is_empty()).then(|| Self {
            id: id.clone(),
            to,
            with_record: first == Some(&me),
            tries: 0,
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
    /// Look through what this node keeps as a holder: drop what is too old, and see what is to be handed over ([`Legacy::of`]). Then say
    /// [`PublisherEvent::Walked`].
    Walk {
        /// Behind which object.
        after: Option<ObjectId>,
        /// Which nodes there were.
        before: Arc<Roster>,
        /// Which there are.
        now: Arc<Roster>,
    },
    /// Hand this over, then say [`PublisherEvent::HandedOver`].
    HandOver(Legacy),
    /// Say that all objects that this node publishes have been published since this epoch began.
    AllPublished {
        /// The epoch.
        epoch: u64,
    },
    /// Say that publishing does not keep up.
    Lags {
        /// For how long the first of them waits.
        behind_us: u64,
        /// How many objects wait.
        waiting: usize,
    },
}

/// What a publisher has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PublisherFigures {
    /// Objects whose holders do not have what is new.
    pub waiting: u64,
    /// Since when the first of them waits.
    pub oldest: Option<MonotonicUs>,
    /// Publications that have reached enough holders.
    pub published: u64,
    /// Those that have not, to be tried again.
    pub failed: u64,
    /// Times that something was handed over to new holders.
    pub handed_over: u64,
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
    open: BTreeSet<ObjectId>,
    /// Those that were being published when it began. They are published once more: by now the group may end, or the object be another one.
    early: BTreeSet<ObjectId>,
}

/// A pass over all that this node keeps as a holder.
#[derive(Debug)]
struct Walk {
    before: Arc<Roster>,
    now: Arc<Roster>,
    next: Option<ObjectId>,
    is_reading: bool,
}

/// The publisher of a node.
#[derive(Debug)]
pub struct Publisher {
    bandwidth: u64,
    is_off: bool,
    group: Option<OpenGroup>,
    queue: PublishQueue,
    search: BacklogSearch,
    sweep: Option<Sweep>,
    sweeps: u64,
    /// When the next sweep begins.
    sweep_at: Option<MonotonicUs>,
    started: Option<MonotonicUs>,
    /// Who is there, and since when nothing has changed.
    nodes: Option<(Arc<Roster>, MonotonicUs)>,
    /// Who was there at the last walk.
    walked: Option<Arc<Roster>>,
    walk: Option<Walk>,
    tidy_at: MonotonicUs,
    legacies: VecDeque<Legacy>,
    handing: usize,
    /// How many bytes may be sent now; below 0 after more than that.
    budget: i64,
    refilled: MonotonicUs,
    /// Whose turn it is of those that want to send.
    turn: bool,
    is_late: bool,
    figures: PublisherFigures,
    out: Vec<PublisherEffect>,
}

impl Core for Publisher {
    type Event = PublisherEvent;
    type Effect = PublisherEffect;
    type Shelf<'a> = ();

    fn step(&mut self, now: Now, event: PublisherEvent, (): &()) -> Vec<PublisherEffect> {
        let at = now.monotonic;
        self.started.get_or_insert(at);
        self.refill(at);
        self.take(now, event);
        if let Some(backlog) = self.search.begin(at) {
            self.out.push(PublisherEffect::Search { backlog, after: None });
        }
        self.begin_sweep(at);
        self.begin_walk(at);
        self.send(at);
        self.tell_lag(at);
        std::mem::take(&mut self.out)
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        let wanted = self.queue.next_due();
        let has_more = !self.legacies.is_empty()
            || self.sweep.as_ref().is_some_and(|sweep| !sweep.ids.is_empty());
        let wanted = if has_more { Some(self.refilled) } else { wanted };
        // With all places taken, the next end is an event.
        let wanted = wanted.filter(|_| self.active() < ACTIVE_MAX).map(|at| at.max(self.solvent()));
        let sweep = self.sweep_at.filter(|_| self.sweep.is_none());
        let walk = self.walk_at().filter(|_| self.walk.is_none());
        wanted.into_iter().chain(sweep).chain(walk).chain(self.search.next_due()).min()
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
            walked: None,
            walk: None,
            tidy_at: MonotonicUs(0),
            legacies: VecDeque::new(),
            handing: 0,
            budget: 0,
            refilled: MonotonicUs(0),
            turn: false,
            is_late: false,
            figures: PublisherFigures::default(),
            out: Vec::new(),
        }
    }

    /// Returns what it has done, and what is left.
    pub fn figures(&self) -> PublisherFigures {
        let (waiting, oldest) = (self.queue.len() as u64, self.queue.oldest());
        PublisherFigures { waiting, oldest, ..self.figures }
    }

    fn take(&mut self, now: Now, event: PublisherEvent) {
        let at = now.monotonic;
        match event {
            PublisherEvent::Group(group) => self.on_group(at, group),
            PublisherEvent::Changed(id) => self.on_changed(at, id),
            PublisherEvent::Members(there) if self.group.is_some() => {
                self.search.on_members(at, now.wall, &there);
            }
            PublisherEvent::Searched { ids, next } => {
                ids.into_iter().for_each(|id| self.on_changed(at, id));
                if let Some(backlog) = self.search.on_page(next.as_ref()) {
                    self.out.push(PublisherEffect::Search { backlog, after: next });
                }
            }
            PublisherEvent::SearchFailed => self.search.on_failed(at.plus_us(LEARNING_US)),
            PublisherEvent::Listed { sweep: number, ids, next } => {
                let Some(sweep) = self.sweep.as_mut().filter(|sweep| sweep.number == number) else {
                    return;
                };
                sweep.is_listing = false;
                sweep.open.extend(ids.iter().cloned());
                sweep.ids.extend(ids);
                sweep.next = next;
            }
            PublisherEvent::ListFailed { sweep: number } => {
                if self.sweep.take_if(|sweep| sweep.number == number).is_some() {
                    self.sweep_at = Some(at.plus_us(LEARNING_US));
                }
            }
            PublisherEvent::Published { id, bytes, is_done } => {
                self.spend(bytes);
                self.figures.published += u64::from(is_done);
                self.figures.failed += u64::from(!is_done);
                if let Some(sweep) = &mut self.sweep {
                    if sweep.early.remove(&id) {
                        self.queue.change(at, id.clone());
                    } else if is_done {
                        sweep.open.remove(&id);
                    }
                }
                self.queue.end(at, id, is_done, now.entropy);
            }
            PublisherEvent::Spent { bytes } => self.spend(bytes),
            PublisherEvent::Nodes(nodes) => self.nodes = Some((nodes, at)),
            PublisherEvent::Walked { legacies, next } => self.on_walked(at, legacies, next),
            PublisherEvent::HandedOver { mut legacy, bytes } => {
                self.handing -= 1;
                self.spend(bytes);
                self.figures.handed_over += u64::from(legacy.to.is_empty());
                legacy.tries += 1;
                if !legacy.to.is_empty() && legacy.tries < TRIES {
                    self.legacies.push_back(legacy);
                }
            }
            PublisherEvent::Members(_) | PublisherEvent::Tick => {}
        }
    }

    // ---- what the group has ----

    fn on_changed(&mut self, now: MonotonicUs, id: ObjectId) {
        if self.group.is_some() && !self.queue.change(now, id) {
            self.sweep_at = Some(now);
        }
    }

    fn on_group(&mut self, now: MonotonicUs, group: Option<OpenGroup>) {
        let group = group.filter(|group| !self.is_off || group.is_closing);
        let before = std::mem::replace(&mut self.group, group);
        let Some(group) = group else {
            (self.queue, self.sweep, self.sweep_at) = (PublishQueue::default(), None, None);
            return;
        };
        // Other members, other objects are this node's to publish.
        let is_other = before.is_none_or(|before| before.epoch != group.epoch);
        let is_whole = group.is_published && !group.is_closing;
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
                early: self.queue.begun(),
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
        } else if sweep.next.is_none() && sweep.open.is_empty() {
            self.out.push(PublisherEffect::AllPublished { epoch: sweep.epoch });
            self.sweep = None;
            // A change that has found no place meanwhile may be of an object that this sweep had passed.
            self.sweep_at.get_or_insert(now.plus_us(SWEEP_US));
        }
    }

    // ---- what is held for others ----

    /// When the next walk begins, if none is under way.
    fn walk_at(&self) -> Option<MonotonicUs> {
        let (nodes, since) = self.nodes.as_ref()?;
        let settled = since.plus_us(SETTLED_US);
        match &self.walked {
            None => Some(settled.max(self.started?.plus_us(LEARNING_US))),
            Some(walked) if walked != nodes => Some(settled),
            Some(_) => Some(self.tidy_at),
        }
    }

    fn begin_walk(&mut self, now: MonotonicUs) {
        if self.walk.is_none() && self.walk_at().is_some_and(|at| at <= now) {
            let Some((nodes, _)) = &self.nodes else { return };
            // What has changed before this node started, others have seen.
            let before = Arc::clone(self.walked.as_ref().unwrap_or(nodes));
            let nodes = Arc::clone(nodes);
            self.walk = Some(Walk { before, now: nodes, next: None, is_reading: false });
            self.read_on();
        } else if self.legacies.len() < PAGE_LOW
            && self.walk.as_ref().is_some_and(|walk| !walk.is_reading)
        {
            self.read_on();
        }
    }

    fn read_on(&mut self) {
        let Some(walk) = &mut self.walk else { return };
        walk.is_reading = true;
        let (before, now) = (Arc::clone(&walk.before), Arc::clone(&walk.now));
        self.out.push(PublisherEffect::Walk { after: walk.next.take(), before, now });
    }

    fn on_walked(&mut self, now: MonotonicUs, legacies: Vec<Legacy>, next: Option<ObjectId>) {
        let Some(walk) = &mut self.walk else { return };
        self.legacies.extend(legacies);
        walk.is_reading = false;
        walk.next = next;
        if walk.next.is_none() {
            self.walked = self.walk.take().map(|walk| walk.now);
            self.tidy_at = now.plus_us(TIDY_US);
        }
    }

    // ---- the bytes ----

    fn active(&self) -> usize {
        self.queue.active() + self.handing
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
        self.figures.bytes += bytes;
        self.budget = self.budget.saturating_sub(bytes as i64);
    }

    /// Returns when something may be sent.
    fn solvent(&self) -> MonotonicUs {
        let missing = 1_i64.saturating_sub(self.budget).max(0) as u64;
        let pause_us = missing.saturating_mul(1_000_000).div_ceil(self.bandwidth);
        // More than a second is not saved up at once.
        self.refilled.plus_us(pause_us.min(1_000_000))
    }

    fn send(&mut self, now: MonotonicUs) {
        while self.budget > 0 && self.active() < ACTIVE_MAX {
            self.turn = !self.turn;
            let legacy = self.legacies.pop_front_if(|_| self.turn);
            if let Some(legacy) = legacy {
                self.hand_over(legacy);
            } else if let Some(id) = self.queue.next(now).or_else(|| self.next_of_sweep(now)) {
                self.out.push(PublisherEffect::Publish(id));
            } else if let Some(legacy) = self.legacies.pop_front() {
                self.hand_over(legacy);
            } else {
                return;
            }
        }
    }

    fn hand_over(&mut self, legacy: Legacy) {
        self.handing += 1;
        self.out.push(PublisherEffect::HandOver(legacy));
    }

    fn next_of_sweep(&mut self, now: MonotonicUs) -> Option<ObjectId> {
        let sweep = self.sweep.as_mut()?;
        // One that is in the queue is published from there.
        std::iter::from_fn(|| sweep.ids.pop_front()).find(|id| self.queue.begin(now, id))
    }

    fn tell_lag(&mut self, now: MonotonicUs) {
        let behind_us = self.queue.oldest().map_or(0, |oldest| now.since(oldest));
        if !self.is_late && behind_us >= LAG_US {
            self.is_late = true;
            self.out.push(PublisherEffect::Lags { behind_us, waiting: self.queue.len() });
        } else if behind_us < LAG_OVER_US {
            self.is_late = false;
        }
    }
}

#[cfg(test)]
mod tests;
