//! The objects that this node follows, shared by all its watches.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use slab::Slab;

use super::{ExitCause, WatchedObject};
use crate::{
    feed::ScopeId,
    filter::Filter,
    home::{GroupName, queues::HomeQueues},
    model::{
        object::{ObjectId, Version},
        position::Spot,
        time::MonotonicUs,
    },
    state_machine::Ticket,
    world::Position,
};

/// Maximum number of filters whose verdicts an object retains.
const VERDICTS_MAX: usize = 16;

/// An object's key in [`Objects`]. Reused after the object is dropped.
pub(super) type Slot = usize;

/// A scope that waits for a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Waiter {
    /// Its snapshot needs the result.
    Sync(ScopeId),
    /// Its bookmarks do.
    Change(ScopeId),
}

#[derive(Debug)]
pub(super) struct FollowedObject {
    pub id: ObjectId,
    /// What watches show: `chosen`, at the live position if there is one. Updated once per tick.
    pub shown: Option<Arc<WatchedObject>>,
    /// The newest chosen value; `None` if the object is absent or not known.
    pub chosen: Option<Arc<WatchedObject>>,
    /// A live position that is newer than the chosen one.
    pub live: Option<LivePosition>,
    /// Why the object is absent, if it is known to be.
    pub gone: Option<ExitCause>,
    /// Before its first read, the group that has reported it.
    pub home: Option<GroupName>,
    /// The start of the last read or query that has confirmed the object (watch rule 4).
    pub verified: Ticket,
    /// The scopes that contain it, sorted.
    pub scopes: Vec<ScopeId>,
    /// The number of watches that have it, plus those for which it waits out a dwell time.
    pub watches: usize,
    pub read: ReadState,
    /// The scopes that count it as unreadable.
    pub unreadable_in: Vec<ScopeId>,
    /// The value of a version, if that is too large for an event. Retained only for filters.
    pub large_value: Option<Box<(Version, Bytes)>>,
    /// The results of the last filters, each for a version. So a move evaluates none.
    verdicts: Vec<(Filter, Version, bool)>,
    /// Its weight in [`Objects::weight`].
    weight: usize,
    is_changed: bool,
    timer: Option<MonotonicUs>,
}

#[derive(Debug)]
pub(super) struct LivePosition {
    pub spot: Spot,
    pub version: Version,
    /// The period of the feed that reported it, or the read that found it.
    pub period: Ticket,
    pub received_at: MonotonicUs,
}

#[derive(Debug, Default)]
pub(super) struct ReadState {
    /// Whether a read that starts from now on is needed, and for which scopes.
    pub is_needed: bool,
    pub waiters: BTreeSet<Waiter>,
    pub is_running: bool,
    /// Whether a report has changed the object during the running read.
    pub is_overtaken: bool,
    /// The version of a live position that is dropped unless the next read finds it persisted.
    pub rewinds: Option<Version>,
}

impl FollowedObject {
    /// Returns whether a read is queued or running.
    pub fn is_being_read(&self) -> bool {
        self.read.is_needed || self.read.is_running
    }

    /// Returns the positions by which the object belongs to regions. The chosen one counts as well
    /// as the live one, which may be rewound.
    pub fn positions(&self) -> [Option<Position>; 2] {
        let Some(chosen) = &self.chosen else { return [None; 2] };
        [chosen.spot.as_ref().map(|spot| spot.at), self.live.as_ref().map(|live| live.spot.at)]
    }

    /// Replaces the chosen value. The value's bytes stay if its version does.
    pub fn set_chosen(&mut self, mut new: Arc<WatchedObject>) {
        if let Some(old) = self.chosen.as_ref().filter(|old| old.version == new.version)
            && new.value.is_none()
            && old.value.is_some()
        {
            WatchedObject::make_mut(&mut new).value.clone_from(&old.value);
        }
        self.live.take_if(|live| live.version <= new.position_version);
        (self.chosen, self.gone) = (Some(new), None);
    }

    pub fn set_gone(&mut self, cause: ExitCause) {
        (self.chosen, self.live, self.gone, self.home) = (None, None, Some(cause), None);
    }

    /// Returns the bytes of a state's value, if they are at hand.
    pub fn value_of<'a>(&'a self, state: &'a WatchedObject) -> Option<&'a Bytes> {
        let large = self.large_value.as_ref().filter(|it| it.0 == state.version);
        state.value.as_ref().or(large.map(|it| &it.1))
    }

    /// Returns whether the shown value matches a filter; `None` until it has been read.
    pub fn verdict(&mut self, filter: &Filter) -> Option<bool> {
        let shown = self.shown.as_ref()?;
        self.verdicts.retain(|(_, version, _)| *version == shown.version);
        if let Some((.., verdict)) = self.verdicts.iter().find(|(known, ..)| known == filter) {
            return Some(*verdict);
        }
        let verdict = filter.matches(self.value_of(shown)?);
        self.verdicts.truncate(VERDICTS_MAX - 1);
        self.verdicts.insert(0, (filter.clone(), shown.version, verdict));
        Some(verdict)
    }

    /// Returns the position that watches show.
    pub fn at(&self) -> Option<Position> {
        Some(self.shown.as_ref()?.spot.as_ref()?.at)
    }
}

/// The reads in flight for one home fall to this number while they are delayed by more than that. Clients
/// wait for them, so they get more of an overloaded home than persists do.
const READS_MIN: usize = 8;
const QUEUEING_DELAY_MAX_US: u64 = 800_000;

#[derive(Debug)]
pub(super) struct Objects {
    slots: BTreeMap<ObjectId, Slot>,
    all: Slab<FollowedObject>,
    /// The shown position of each slot. A scan reads only these, which fit into the processor's cache.
    positions: Vec<Option<Position>>,
    /// One for each object, and one for each KiB of a value.
    weight: usize,
    changed: Vec<Slot>,
    timers: BTreeSet<(MonotonicUs, Slot)>,
    /// The objects that need a read and have none running.
    pub unread: HomeQueues<Slot>,
}

impl Default for Objects {
    fn default() -> Self {
        Self {
            slots: BTreeMap::new(),
            all: Slab::new(),
            positions: Vec::new(),
            weight: 0,
            changed: Vec::new(),
            timers: BTreeSet::new(),
            unread: HomeQueues::new(READS_MIN, QUEUEING_DELAY_MAX_US),
        }
    }
}

impl Objects {
    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn weight(&self) -> usize {
        self.weight
    }

    pub fn get(&self, slot: Slot) -> Option<&FollowedObject> {
        self.all.get(slot)
    }

    pub fn get_mut(&mut self, slot: Slot) -> Option<&mut FollowedObject> {
        self.all.get_mut(slot)
    }

    /// Returns the position that watches show of an object.
    pub fn position(&self, slot: Slot) -> Option<Position> {
        *self.positions.get(slot)?
    }

    /// Updates what watches show of an object.
    pub fn publish(&mut self, slot: Slot) {
        let Some(object) = self.all.get_mut(slot) else { return };
        object.shown = object.chosen.clone();
        if let (Some(shown), Some(live)) = (&mut object.shown, &object.live) {
            let shown = WatchedObject::make_mut(shown);
            (shown.spot, shown.position_version) = (Some(live.spot.clone()), live.version);
        }
        let at = object.at();
        self.set_position(slot, at);
    }

    fn set_position(&mut self, slot: Slot, at: Option<Position>) {
        self.positions.resize(self.positions.len().max(slot + 1), None);
        self.positions.get_mut(slot).into_iter().for_each(|position| *position = at);
    }

    pub fn find(&self, id: &ObjectId) -> Option<Slot> {
        self.slots.get(id).copied()
    }

    pub fn slots(&self) -> Vec<Slot> {
        self.all.iter().map(|(slot, _)| slot).collect()
    }

    pub fn is_absent(&self, id: &ObjectId) -> bool {
        self.find(id).and_then(|slot| self.get(slot)).is_some_and(|object| object.gone.is_some())
    }

    /// Returns an object's slot, and adds the object as unknown if needed.
    pub fn slot_of(&mut self, id: &ObjectId) -> Slot {
        if let Some(slot) = self.find(id) {
            return slot;
        }
        let slot = self.all.insert(FollowedObject {
            id: id.clone(),
            shown: None,
            chosen: None,
            live: None,
            gone: None,
            home: None,
            verified: Ticket::default(),
            scopes: Vec::new(),
            watches: 0,
            read: ReadState::default(),
            unreadable_in: Vec::new(),
            large_value: None,
            verdicts: Vec::new(),
            weight: 1,
            is_changed: false,
            timer: None,
        });
        self.weight += 1;
        self.slots.insert(id.clone(), slot);
        slot
    }

    pub fn remove(&mut self, slot: Slot) {
        let Some(object) = self.all.try_remove(slot) else { return };
        self.slots.remove(&object.id);
        self.set_position(slot, None);
        self.weight -= object.weight;
        if let Some(at) = object.timer {
            self.timers.remove(&(at, slot));
        }
    }

    pub fn update_weight(&mut self, slot: Slot) {
        let Some(object) = self.all.get_mut(slot) else { return };
        let value = object.chosen.as_ref().and_then(|chosen| object.value_of(chosen));
        let weight = 1 + value.map_or(0, |value| value.len() >> 10);
        self.weight = self.weight + weight - std::mem::replace(&mut object.weight, weight);
    }

    /// Has an object examined at the next tick.
    pub fn mark_changed(&mut self, slot: Slot) {
        if self.all.get_mut(slot).is_some_and(|it| !std::mem::replace(&mut it.is_changed, true)) {
            self.changed.push(slot);
        }
    }

    pub fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    pub fn take_changed(&mut self) -> Vec<Slot> {
        let mut changed = std::mem::take(&mut self.changed);
        let all = &mut self.all;
        changed
            .retain(|slot| all.get_mut(*slot).is_some_and(|it| std::mem::take(&mut it.is_changed)));
        changed
    }

    /// Sets an object's timer, unless it fires sooner. So a moving object rarely changes it.
    pub fn wake_at(&mut self, slot: Slot, at: MonotonicUs) {
        let Some(object) = self.all.get_mut(slot) else { return };
        if object.timer.is_none_or(|timer| at < timer) {
            object.timer.replace(at).map(|old| self.timers.remove(&(old, slot)));
            self.timers.insert((at, slot));
        }
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.timers.first().map(|(at, _)| *at)
    }

    pub fn pop_due(&mut self, now: MonotonicUs) -> Option<Slot> {
        self.next_due().filter(|at| *at <= now)?;
        let (_, slot) = self.timers.pop_first()?;
        self.all.get_mut(slot)?.timer = None;
        Some(slot)
    }
}
