//! Finds a timeline's stays in areas, as a trigger does.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    Analysis, Areas, Cuts, Divisible, Item, ItemKey, SearchFences, SubjectItems, TripKind,
    timeline::{Noise, Scales, Timeline, Waypoint},
};
use crate::{
    history::TimeRange,
    model::{object::ObjectId, position::Position, time::UnixMs},
    trigger::{EXIT_BUFFER_MAX, TriggerError, default_exit_buffer},
    world::{Area, Geometry, StepBudget},
};

/// The areas whose visits are searched.
#[derive(Debug, Clone, PartialEq)]
pub enum VisitAreas {
    /// The fences with this prefix, as they are now.
    Fences(String),
    /// One fence.
    Fence(ObjectId),
    /// An area. Its visits name no fence.
    Area(Area),
}

/// An object's stay in an area.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Visit {
    /// The object.
    pub id: ObjectId,
    /// The fence; `None` for [`VisitAreas::Area`].
    pub fence: Option<ObjectId>,
    /// The time of the first position inside, or else the start of the range.
    pub start: UnixMs,
    /// The time of the first position outside after that, unless the visit is cut.
    pub end: UnixMs,
    /// Whether the visit may have begun earlier: before the range, before the track, or in a gap.
    pub is_cut_at_start: bool,
    /// Whether the visit may have ended later: after the range, after the track, or in a gap.
    pub is_cut_at_end: bool,
    /// How far the object has moved between the start and the end. On Earth, in metres.
    pub distance: f64,
}

// A distance is a number.
impl Eq for Visit {}

#[derive(Debug)]
struct OpenVisit {
    fence: Option<ObjectId>,
    start: UnixMs,
    is_cut_at_start: bool,
    /// By period.
    distances: Vec<f64>,
}

impl OpenVisit {
    fn add_distance(&mut self, period: usize, distance: f64) {
        self.distances.resize(period + 1, 0.0);
        self.distances.last_mut().into_iter().for_each(|sum| *sum += distance);
    }
}

impl Item for Visit {
    fn key(&self) -> ItemKey {
        ItemKey { start: self.start, fence: self.fence.clone() }
    }
}

#[derive(Debug)]
pub struct Visits {
    fences: SearchFences,
    exit_buffer: f64,
    scales: Scales,
    cuts: Cuts,
}

#[derive(Debug, Default)]
pub struct VisitState {
    /// By fence.
    open: BTreeMap<ObjectId, OpenVisit>,
    /// The fences that the object is near to, and may have entered before the first waypoint.
    undecided: BTreeSet<ObjectId>,
    last: Option<UnixMs>,
    noise: Noise,
}

impl Visits {
    /// Returns the given buffer if it is valid, or the default.
    pub fn exit_buffer(given: Option<f64>, geometry: Geometry) -> Result<f64, TriggerError> {
        let exit_buffer = given.unwrap_or(default_exit_buffer(geometry));
        let reason = || format!("is {exit_buffer}; give 0 to {EXIT_BUFFER_MAX}");
        (0.0..=EXIT_BUFFER_MAX)
            .contains(&exit_buffer)
            .then_some(exit_buffer)
            .ok_or_else(|| TriggerError::invalid("exitBuffer", reason()))
    }

    pub fn new(fences: SearchFences, exit_buffer: f64) -> Self {
        Self { scales: Scales::of(fences.geometry), fences, exit_buffer, cuts: Cuts::default() }
    }

    /// Returns how far from its fence a sample of a visit may be.
    fn reach(&self) -> f64 {
        self.exit_buffer + self.scales.drift_max()
    }

    /// Adds the parts of a visit that lie in the range.
    fn add_items(
        &self,
        visit: OpenVisit,
        end: UnixMs,
        is_cut_at_end: bool,
        items: &mut SubjectItems<Visit>,
    ) {
        let start = visit.start;
        let TimeRange { from, to } = items.range;
        // A visit of no length at the end of a range belongs to the next range.
        let counts = start < to && end > from
            || start == end && (start == from || (from..to).contains(&start));
        let parts = self.cuts.split(TimeRange { from: start.max(from), to: end.min(to) });
        for part in parts.filter(|_| counts) {
            let distance = visit.distances.get(self.cuts.period_of(part.from));
            items.add(Visit {
                id: items.id.clone(),
                fence: visit.fence.clone(),
                start: part.from,
                end: part.to,
                is_cut_at_start: visit.is_cut_at_start || start < part.from,
                is_cut_at_end: is_cut_at_end || end > part.to,
                distance: distance.map_or(0.0, |it| it.max(0.0)),
            });
        }
    }
}

impl Divisible for Visits {
    fn set_cuts(&mut self, cuts: Cuts) {
        self.cuts = cuts;
    }
}

impl Analysis for Visits {
    type Item = Visit;
    type State = VisitState;

    fn scales(&self) -> Scales {
        self.scales
    }

    fn areas(&self) -> Option<Areas> {
        let [selected, near] = [0.0, self.reach()].map(|it| self.fences.set.rectangles_within(it));
        Some(Areas { selected, near })
    }

    fn selects(&self, at: Position, steps: &mut StepBudget) -> bool {
        !self.fences.containing(at, None, steps).is_empty()
    }

    fn is_near(&self, at: Position) -> bool {
        self.fences.set.around(at, self.reach()).next().is_some()
    }

    fn is_idle(&self, state: &VisitState) -> bool {
        state.open.is_empty() && self.is_settled(state)
    }

    fn is_settled(&self, state: &VisitState) -> bool {
        state.undecided.is_empty()
    }

    fn add(
        &self,
        state: &mut VisitState,
        timeline: &Timeline,
        index: usize,
        items: &mut SubjectItems<Visit>,
        steps: &mut StepBudget,
    ) {
        let Some(&Waypoint { time, at, kind, .. }) = timeline.points.get(index) else { return };
        let previous = state.last.replace(time);
        if time >= items.range.from {
            state.undecided.clear();
        } else if previous.is_none() && index > 0 {
            let near = self.fences.set.around(at, self.reach());
            state.undecided = near.map(|fence| fence.id.clone()).collect();
        }
        let inside = self.fences.containing(at, Some(&items.id), steps);
        let is_inside = |id: &ObjectId| inside.binary_search_by(|it| it.id.cmp(id)).is_ok();
        // During a stop, its place must confirm a fix, so that jitter neither begins nor ends a visit.
        let rest = LazyCell::new(|| timeline.rest_at(index));
        let mut has_left = |id: &ObjectId| {
            !is_inside(id)
                && self.fences.set.get(id).is_none_or(|fence| {
                    steps.spend(fence.steps_max());
                    !(self.exit_buffer > 0.0 && fence.is_near(at, self.exit_buffer)
                        || rest.is_some_and(|(place, uncertainty)| {
                            fence.is_near(place, self.exit_buffer + uncertainty)
                        }))
                })
        };
        let gap_start = previous.filter(|_| kind == Some(TripKind::Gap));
        let mut left =
            Vec::from_iter(state.open.extract_if(.., |id, _| has_left(id)).map(|(_, it)| it));
        if let Some(step) =
            timeline.step(index).filter(|_| matches!(kind, Some(TripKind::Trip | TripKind::Gap)))
            && !(state.open.is_empty() && left.is_empty())
        {
            let length = timeline.length(index, &mut state.noise);
            for (range, share) in self.cuts.shares(step, items.range) {
                let leaving = left.iter_mut().filter(|_| gap_start.is_none());
                for visit in state.open.values_mut().chain(leaving) {
                    visit.add_distance(self.cuts.period_of(range.from), share * length);
                }
            }
        }
        for visit in left {
            self.add_items(visit, gap_start.unwrap_or(time), gap_start.is_some(), items);
        }
        state.undecided.retain(|id| !has_left(id));
        for fence in &inside {
            if state.open.contains_key(&fence.id)
                || rest.is_some_and(|(place, _)| place != at && !fence.is_near(place, 0.0))
            {
                continue;
            }
            state.undecided.remove(&fence.id);
            let visit = OpenVisit {
                fence: Some(fence.id.clone()).filter(|it| !it.is_hidden()),
                start: time,
                is_cut_at_start: index == 0 || kind == Some(TripKind::Gap),
                distances: Vec::new(),
            };
            state.open.insert(fence.id.clone(), visit);
        }
    }

    fn finish(&self, state: VisitState, items: &mut SubjectItems<Visit>) {
        for visit in state.open.into_values() {
            let end = state.last.unwrap_or(visit.start);
            self.add_items(visit, end, true, items);
        }
    }
}

#[cfg(test)]
impl Visits {
    pub(super) fn of_fences(
        geometry: Geometry,
        records: Vec<crate::trigger::FenceRecord>,
        exit_buffer: f64,
    ) -> Self {
        Self::new(SearchFences::of_records(geometry, records), exit_buffer)
    }

    pub(super) fn of_area(fence: Option<ObjectId>, area: Area, exit_buffer: f64) -> Self {
        Self::new(SearchFences::of_area(fence, area), exit_buffer)
    }
}
