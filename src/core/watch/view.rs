//! What one client has of a watch, and the events that bring it up to date.
//!
//! A watch has no queue of events. It compares the followed objects with the versions that it has
//! sent, so a client that falls behind gets only the newest state.

use std::{collections::BTreeSet, sync::Arc};

use rustc_hash::FxHashMap;

use super::{
    ExitCause, ObjectEventKind, Selector, WatchEvent, WatchSpec, WatchedObject,
    objects::{FollowedObject, Slot},
};
use crate::{
    feed::ScopeId,
    model::{
        object::{ObjectId, Version},
        time::MonotonicUs,
    },
    state_machine::Ticket,
    world::{Area, Circle, Position},
};

/// The size of an event beside its id, value and detail, as counted against `limits.watchBytes`.
const MOVE_BYTES: usize = 48;
const OBJECT_BYTES: usize = 160;
/// Charged for an object that is not reported, to limit the work in one tick.
const SILENT_BYTES: usize = 4;

/// The ticks for which a watch around an object delays an `enter` and an `exit`. Objects that move
/// together are reported one by one, and the first report alone would separate them.
const AROUND_ENTER_TICKS: u64 = 1;
const AROUND_EXIT_TICKS: u64 = 4;

/// The events for one connection in one tick.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub events: Vec<(u32, WatchEvent)>,
    pub bytes: usize,
}

/// How objects that match are reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reporting {
    /// Not at all: the client has them, or does not want them.
    Silent,
    Snapshot,
    Changes,
}

/// The result of comparing one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    Done,
    /// There may be an event at a later tick, even if the object does not change.
    Deferred,
    /// The object must be read before it is shown.
    Unverified,
    /// The store has an older value than the client.
    RolledBack,
}

#[derive(Debug)]
struct Sent {
    /// `None` if it is unknown whether the client has the object, and in which state.
    versions: Option<(Version, Version)>,
    at: MonotonicUs,
}

#[derive(Debug)]
pub(super) struct ClientView {
    /// The client's number for the watch.
    pub number: u32,
    pub spec: WatchSpec,
    /// The current area, for a watch that has one and once it is known.
    pub area: Option<Area>,
    /// The object at the centre.
    pub centre: Option<Slot>,
    /// The scopes that contain its objects, sorted.
    pub scopes: Vec<ScopeId>,
    sent: FxHashMap<Slot, Sent>,
    /// The objects that wait out the dwell time, and since when. Like an entry of `sent`, each counts in
    /// [`FollowedObject::watches`], so that its slot is not reused.
    crossing: FxHashMap<Slot, MonotonicUs>,
    tick_us: u64,
    /// An object is first shown only after a read that started later than this, so that a client
    /// which comes from another node gets nothing older than it has.
    pub not_before: Ticket,
    /// While a watch resumes: the objects whose state the client has got on this connection.
    pub confirmed: Option<BTreeSet<ObjectId>>,
}

impl ClientView {
    pub fn new(number: u32, spec: WatchSpec, not_before: Ticket, tick_us: u64) -> Self {
        let (scopes, sent, crossing) = Default::default();
        Self {
            number,
            spec,
            area: None,
            centre: None,
            scopes,
            sent,
            crossing,
            tick_us,
            not_before,
            confirmed: None,
        }
    }

    /// Returns the objects that the client has.
    pub fn members(&self) -> impl Iterator<Item = Slot> {
        self.sent.keys().copied()
    }

    pub fn has(&self, slot: Slot) -> bool {
        self.sent.contains_key(&slot)
    }

    /// Returns the objects that may cause an event although they are outside the area.
    pub fn tracked(&self) -> impl Iterator<Item = Slot> {
        self.members().chain(self.crossing.keys().copied())
    }

    /// Forgets all objects, and returns each as often as it counts in [`FollowedObject::watches`].
    pub fn clear(&mut self) -> Vec<Slot> {
        let slots = self.tracked().collect();
        (self.sent, self.crossing, self.confirmed) = Default::default();
        slots
    }

    /// Has an object's state sent, whatever the client is assumed to have.
    pub fn invalidate(&mut self, slot: Slot, object: &mut FollowedObject) {
        let unknown = Sent { versions: None, at: MonotonicUs(0) };
        object.watches += usize::from(self.sent.insert(slot, unknown).is_none());
    }

    /// Returns whether an object is in the area, with the margin if `is_member`.
    pub fn covers(&self, at: Option<Position>, is_member: bool) -> bool {
        let (Some(area), Some(at)) = (&self.area, at) else { return !self.spec.is_spatial() };
        match area.circle().filter(|_| is_member) {
            Some(Circle { centre, radius }) => {
                Circle { centre, radius: radius * (1.0 + self.spec.margin) }
                    .contains(area.geometry(), at)
            }
            None => area.contains(at),
        }
    }

    fn matches(&self, slot: Slot, object: &FollowedObject, is_member: bool) -> bool {
        let Some(shown) = object.shown.as_ref().filter(|_| self.covers(object.at(), is_member))
        else {
            return false;
        };
        let is_high = match (self.spec.heights, shown.spot.as_ref().and_then(|spot| spot.z)) {
            ((None, None), _) => true,
            ((min, max), z) => {
                z.is_some_and(|z| min.is_none_or(|min| z >= min) && max.is_none_or(|max| z <= max))
            }
        };
        let is_selected = match self.spec.selector {
            Selector::Ids(_) => {
                object.scopes.iter().any(|id| self.scopes.binary_search(id).is_ok())
            }
            _ => is_member || object.id.as_str().starts_with(&self.spec.prefix),
        };
        let is_readable = is_member || self.spec.may_read(&object.id);
        is_high && is_selected && is_readable && self.centre != Some(slot)
    }

    /// Compares an object with what the client has, and adds the event for any difference.
    pub fn compare(
        &mut self,
        now: MonotonicUs,
        (slot, object): (Slot, &mut FollowedObject),
        reporting: Reporting,
        batch: &mut Batch,
    ) -> Comparison {
        let sent = self.sent.get(&slot).map(|sent| (sent.versions, sent.at));
        let known = sent.and_then(|(versions, at)| Some((versions?, at)));
        let is_selected = self.matches(slot, object, known.is_some());
        let verdict =
            self.spec.filter.as_ref().filter(|_| is_selected).map(|it| object.verdict(it));
        // The read of a value that is not at hand marks the object as changed.
        let Some(matches) = verdict.unwrap_or(Some(is_selected)) else { return Comparison::Done };
        if sent.is_some() && object.shown.is_none() && object.gone.is_none() {
            // Its first read is pending.
            return Comparison::Deferred;
        }
        let shown = object.shown.as_ref().filter(|_| matches);
        if shown.is_some() && known.is_none() && object.verified < self.not_before {
            return Comparison::Unverified;
        }
        if self.spec.with_values
            && shown.is_some_and(|it| {
                it.lacks_value() && known.is_none_or(|((it_was, _), _)| it_was != it.version)
            })
        {
            // The read of the value marks the object as changed.
            return Comparison::Done;
        }
        let is_crossing = matches != sent.is_some();
        let may_dwell = is_crossing && reporting == Reporting::Changes && object.shown.is_some();
        let dwell_us = if may_dwell { self.dwell_us(matches) } else { 0 };
        if self.is_dwelling(now, (slot, &mut object.watches), dwell_us) {
            return Comparison::Deferred;
        }
        match (shown, known) {
            (None, _) if sent.is_none() => {}
            (None, _) => {
                let has_moved = object.shown.as_ref().is_some_and(|shown| {
                    known.is_none_or(|((_, moved), _)| moved != shown.position_version)
                });
                let cause = if has_moved { ExitCause::Moved } else { ExitCause::Area };
                self.sent.remove(&slot);
                object.watches -= 1;
                let cause = (!is_selected).then(|| object.gone.unwrap_or(cause));
                self.report_removal(&object.id, cause, batch);
            }
            (Some(shown), Some((versions, _))) if versions == shown.versions() => {}
            (Some(shown), Some(((version, _), _))) if shown.version < version => {
                return Comparison::RolledBack;
            }
            (Some(shown), Some((_, at))) if now.since(at) < self.interval_us(shown) => {
                return Comparison::Deferred;
            }
            (Some(shown), known) => {
                self.sent.insert(slot, Sent { versions: Some(shown.versions()), at: now });
                match known {
                    Some((versions, _)) => self.report_change(shown, versions, batch),
                    None => self.report_arrival(shown, reporting, batch),
                }
                object.watches += usize::from(sent.is_none());
            }
        }
        Comparison::Done
    }

    /// Returns how long an object must stay on the other side of the border.
    fn dwell_us(&self, is_entering: bool) -> u64 {
        let ticks = match self.spec.selector {
            Selector::Around { .. } if is_entering => AROUND_ENTER_TICKS,
            Selector::Around { .. } => AROUND_EXIT_TICKS,
            _ => 0,
        };
        (self.spec.dwell.as_micros() as u64).max(ticks * self.tick_us)
    }

    /// Returns whether an object has been on the other side for less than `dwell_us`.
    fn is_dwelling(
        &mut self,
        now: MonotonicUs,
        (slot, watches): (Slot, &mut usize),
        dwell_us: u64,
    ) -> bool {
        if dwell_us > 0 {
            let since = self.crossing.entry(slot).or_insert_with(|| {
                *watches += 1;
                now
            });
            if now.since(*since) < dwell_us {
                return true;
            }
        }
        *watches -= usize::from(self.crossing.remove(&slot).is_some());
        false
    }

    fn distance(&self, object: &WatchedObject) -> Option<f64> {
        let area = self.area.as_ref()?;
        Some(area.geometry().distance(area.circle()?.centre, object.spot.as_ref()?.at))
    }

    /// Returns the minimum time between two events for an object.
    fn interval_us(&self, object: &WatchedObject) -> u64 {
        let WatchSpec { rings, max_hz, .. } = &self.spec;
        let is_within = |radius| self.distance(object).is_some_and(|distance| distance <= radius);
        let ring = rings.iter().find(|ring| is_within(ring.radius)).or(rings.last());
        let hz = ring.map(|ring| ring.hz).into_iter().chain(*max_hz).reduce(f64::min);
        hz.map_or(0, |hz| (1e6 / hz) as u64)
    }

    fn wants(&self, kind: ObjectEventKind) -> bool {
        let kinds = &self.spec.kinds;
        if kinds.is_empty() { kind != ObjectEventKind::Inside } else { kinds.contains(&kind) }
    }

    fn report_arrival(
        &mut self,
        shown: &Arc<WatchedObject>,
        reporting: Reporting,
        batch: &mut Batch,
    ) {
        use ObjectEventKind::{Enter, Inside, Put};
        let kind = match reporting {
            Reporting::Silent => return batch.bytes += SILENT_BYTES,
            _ if !self.spec.has_entries() => Put,
            Reporting::Snapshot if self.wants(Inside) => Inside,
            Reporting::Snapshot | Reporting::Changes => Enter,
        };
        if self.wants(kind) {
            self.report_object(kind, shown, batch);
        }
    }

    fn report_change(
        &mut self,
        shown: &Arc<WatchedObject>,
        (version, moved): (Version, Version),
        batch: &mut Batch,
    ) {
        let is_rewound = shown.position_version < moved;
        if shown.version != version && self.wants(ObjectEventKind::Put) {
            return self.report_object(ObjectEventKind::Put, shown, batch);
        }
        if shown.position_version != moved
            && self.wants(ObjectEventKind::Move)
            && self.spec.may_locate(&shown.id)
        {
            let detail = shown.spot.as_ref().map_or(0, |spot| spot.detail.len());
            let (object, distance) = (Arc::clone(shown), self.distance(shown));
            batch.bytes += MOVE_BYTES + shown.id.as_str().len() + detail;
            batch.events.push((self.number, WatchEvent::Move { object, distance, is_rewound }));
        }
    }

    fn report_object(
        &mut self,
        kind: ObjectEventKind,
        shown: &Arc<WatchedObject>,
        batch: &mut Batch,
    ) {
        let mut object = match self.spec.with_values {
            true => Arc::clone(shown),
            false => WatchedObject::without_value(shown),
        };
        if !self.spec.may_locate(&object.id) {
            let hidden = WatchedObject::make_mut(&mut object);
            (hidden.spot, hidden.position_version) = Default::default();
        }
        let bytes = OBJECT_BYTES + object.value.as_ref().map_or(0, |value| value.len());
        let distance = self.distance(shown);
        let event = match kind {
            ObjectEventKind::Enter => WatchEvent::Enter { object, distance },
            ObjectEventKind::Inside => WatchEvent::Inside { object, distance },
            _ => WatchEvent::Put { object, distance },
        };
        self.push(&shown.id, event, bytes, batch);
    }

    /// Without a `cause`, the value has stopped matching the filter.
    fn report_removal(&mut self, object: &ObjectId, cause: Option<ExitCause>, batch: &mut Batch) {
        let id = object.clone();
        let (kind, event) = match cause {
            None => (ObjectEventKind::Exit, WatchEvent::Mismatch { id }),
            Some(cause) if self.spec.has_entries() => {
                (ObjectEventKind::Exit, WatchEvent::Exit { id, cause })
            }
            Some(ExitCause::Expired) => (ObjectEventKind::Expire, WatchEvent::Expire { id }),
            _ => (ObjectEventKind::Delete, WatchEvent::Delete { id }),
        };
        if self.wants(kind) {
            self.push(object, event, MOVE_BYTES, batch);
        }
    }

    /// Adds an event that gives the client an object's whole state.
    fn push(&mut self, id: &ObjectId, event: WatchEvent, bytes: usize, batch: &mut Batch) {
        if let Some(confirmed) = &mut self.confirmed {
            confirmed.insert(id.clone());
        }
        batch.bytes += bytes + id.as_str().len();
        batch.events.push((self.number, event));
    }
}
