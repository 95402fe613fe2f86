//! Checks the events that the consumer has received against the acknowledged changes. It shares no code
//! with the evaluation.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{FENCES, World};
use crate::{
    model::{
        hlc,
        object::{ObjectId, Version},
        position::Position,
        time::UnixMs,
    },
    register::RegisterOutcome,
    sim::kernel::MS,
    trigger::{Cause, Event, EventKind, FenceRecord, Rule},
    world::Bounds,
};

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct FenceState {
    pub version: Version,
    /// `None` if it is deleted.
    pub area: Option<Bounds>,
}

impl FenceState {
    pub fn to_record(self, id: &ObjectId) -> Option<FenceRecord> {
        let corners = self.area?.corners().into_iter().cycle().take(5);
        let ring: Vec<_> = corners.map(|Position { x, y }| [x, y]).collect();
        let value = format!(r#"{{"type":"Polygon","coordinates":[{ring:?}]}}"#);
        Some(FenceRecord {
            id: id.clone(),
            version: self.version,
            content_type: None,
            value: value.into(),
        })
    }
}

/// A client's change. Its index is the detail of its position.
#[derive(Debug)]
pub struct Operation {
    subject: ObjectId,
    at: Option<Position>,
    /// For a write, whether its value matches the filter.
    is_busy: Option<bool>,
    began: u64,
    ended: Option<u64>,
    /// Its version, if it was acknowledged.
    version: Option<Version>,
    is_unknown: bool,
}

impl Operation {
    pub fn new(
        subject: &ObjectId,
        (at, is_busy): (Option<Position>, Option<bool>),
        began: u64,
    ) -> Self {
        Self {
            subject: subject.clone(),
            at,
            is_busy,
            began,
            ended: None,
            version: None,
            is_unknown: false,
        }
    }

    pub fn end(&mut self, now: u64, outcome: &RegisterOutcome) {
        (self.ended, self.is_unknown) = (Some(now), *outcome == RegisterOutcome::Unknown);
        if let Ok(Ok(applied)) = outcome.clone().applied() {
            self.version = applied.results[0].version();
        }
    }
}

#[derive(Debug, Default)]
pub struct Oracle {
    pub operations: Vec<Operation>,
    /// Each subject's events without duplicates, in the order of their arrival.
    received: BTreeMap<ObjectId, Vec<Event>>,
    /// When the admin was told that the trigger is ready.
    pub ready_at: Option<u64>,
    /// The confirmed changes of rules.
    pub rules: Vec<Arc<Rule>>,
    /// The ended periods in which no node was allowed to go by another area of a fence.
    settled: Vec<(ObjectId, Option<Bounds>, u64, u64)>,
    /// The starts of the present ones.
    settled_since: BTreeMap<ObjectId, u64>,
}

fn index_of(event: &Event) -> Option<usize> {
    Some(str::from_utf8(&event.spot.as_ref()?.detail).unwrap().parse().unwrap())
}

/// Returns the fences that a subject is in after these events.
fn visits<'a>(events: impl Iterator<Item = &'a Event>) -> BTreeSet<&'a ObjectId> {
    let mut inside = BTreeSet::new();
    for event in events {
        let fence = event.fence.as_ref().unwrap();
        let alternates = if event.kind == EventKind::Enter {
            inside.insert(fence)
        } else {
            inside.remove(fence)
        };
        assert!(alternates, "entries and exits do not alternate at {event:?}");
    }
    inside
}

impl Oracle {
    pub fn is_idle(&self, id: &ObjectId, now: u64) -> bool {
        let mut own = self.operations.iter().filter(|it| it.subject == *id);
        own.all(|it| it.ended.is_some_and(|ended| ended + 2 * MS <= now))
    }

    /// Returns whether the event is new.
    pub fn receive(&mut self, id: &ObjectId, event: &Event) -> bool {
        let received = self.received.entry(id.clone()).or_default();
        if let Some(first) = received.iter().find(|it| it.key == event.key) {
            assert_eq!(first, event, "two events have one id");
            return false;
        }
        // A purge restarts the sequence.
        let next = received.last().map_or(1, |last| last.sequence + 1);
        assert!(
            [1, next].contains(&event.sequence),
            "{id} is out of order: {event:?} instead of {next}"
        );
        received.push(event.clone());
        true
    }
}

impl World {
    pub(super) fn note_settled_fences(&mut self) {
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            let set = process.catalog.fences(FENCES);
            process.may_lag.retain(|id| {
                let FenceState { version, area } = self.fences[id];
                set.is_some_and(|set| set.get(id).map(|it| it.version) != area.map(|_| version))
            });
        }
        for id in Vec::from_iter(self.fences.keys().cloned()) {
            let mut processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
            match processes.any(|process| process.may_lag.contains(&id)) {
                true => self.note_change(&id),
                false => drop(self.oracle.settled_since.entry(id).or_insert(self.now)),
            }
        }
    }

    /// A node that cannot reach the fences goes by the last ones that it knows, also after a restart.
    pub(super) fn excuse_stored_fences(&mut self, n: usize) {
        if self.nodes[n].has_all_fences {
            self.process(n).may_lag = self.fences.keys().cloned().collect();
            self.note_settled_fences();
        }
    }

    pub(super) fn note_change(&mut self, fence: &ObjectId) {
        if let Some(since) = self.oracle.settled_since.remove(fence) {
            self.oracle.settled.push((fence.clone(), self.fences[fence].area, since, self.now));
        }
    }

    pub(super) fn check(&mut self, id: &ObjectId) {
        self.note_settled_fences();
        Vec::from_iter(self.fences.keys().cloned())
            .iter()
            .for_each(|fence| self.note_change(fence));
        let events = self.oracle.received.get(id).cloned().unwrap_or_default();
        self.check_at_rest(id, &visits(events.iter()));
        for event in events.iter().filter(|event| event.cause == Cause::Moved) {
            let operation = &self.oracle.operations[index_of(event).unwrap()];
            let may_have_run = operation.version.is_some() || operation.is_unknown;
            assert!(may_have_run && operation.subject == *id, "{event:?} is of no change of {id}");
        }
        // `None` after a write with an unknown outcome.
        let (mut is_busy, has_filter, mut checked) = (None, self.rule.spec.filter.is_some(), 0);
        for (index, operation) in
            self.oracle.operations.iter().enumerate().filter(|(_, it)| it.subject == *id)
        {
            if operation.is_busy.is_some() && (operation.is_unknown || operation.version.is_some())
            {
                is_busy = operation.is_busy.filter(|_| !operation.is_unknown);
            }
            let matches = if has_filter { is_busy } else { Some(true) };
            if let (Some(version), Some(matches)) = (operation.version, matches) {
                checked += self.check_change(&events, (index, hlc::to_wall(version)), matches);
            }
        }
        *self.counts.entry("checked visits").or_default() += checked;
    }

    /// Compares the visits after an acknowledged change with the fences that were settled during it. Returns
    /// their number.
    fn check_change(&self, events: &[Event], (index, time): (usize, UnixMs), matches: bool) -> u64 {
        let Operation { subject, at, began, ended, .. } = &self.oracle.operations[index];
        let is_earlier = |event: &Event| (event.time, index_of(event)) <= (time, Some(index));
        // An exit is dated no earlier than its entry, so an expiry after the change can have the change's time.
        let first_own =
            events.iter().position(|it| index_of(it) == Some(index)).unwrap_or(usize::MAX);
        let precedes = |(at, event): (usize, &Event)| {
            is_earlier(event) && (event.spot.is_some() || at < first_own)
        };
        let len = events.iter().enumerate().rposition(precedes).map_or(0, |last| last + 1);
        let (inside, mut checked) = (visits(events[..len].iter()), 0);
        for (fence, area, since, until) in &self.oracle.settled {
            if since.max(&self.oracle.ready_at.unwrap()) < began && ended.unwrap() + MS < *until {
                // A node that has never known a deleted fence ends a visit to it only after a read.
                let Some(area) = area else {
                    let is_entry = |event: &Event| {
                        (event.kind, event.cause) == (EventKind::Enter, Cause::Moved)
                            && event.fence.as_ref() == Some(fence)
                            && index_of(event) == Some(index)
                    };
                    assert!(
                        !events.iter().any(is_entry),
                        "change {index} enters the deleted {fence}"
                    );
                    continue;
                };
                let expected = matches && area.contains(at.unwrap());
                assert_eq!(
                    inside.contains(fence),
                    expected,
                    "the events differ from change {index} of {subject} for {fence}"
                );
                checked += 1;
            }
        }
        checked
    }

    fn check_at_rest(&self, id: &ObjectId, inside: &BTreeSet<&ObjectId>) {
        let replicas = self.nodes.iter().filter(|node| node.group == self.homes[id]);
        let newest =
            replicas.filter_map(|node| node.registers.get(id)).max_by_key(|it| it.accepted);
        assert!(
            !newest.is_some_and(|it| it.lineage.tracking().has_events()),
            "{id} has undelivered events"
        );
        let object = newest.and_then(|register| register.value.live(self.wall()));
        let object =
            object.filter(|it| self.rule.spec.filter.is_none() || it.value.ends_with(b"true}"));
        let at = object.and_then(|object| Some(object.spot()?.at));
        let contains =
            |state: &FenceState| state.area.zip(at).is_some_and(|(area, at)| area.contains(at));
        let expected =
            self.fences.iter().filter(|(_, state)| contains(state)).map(|(fence, _)| fence);
        assert_eq!(*inside, expected.collect(), "the events differ from the state of {id} at rest");
    }
}
