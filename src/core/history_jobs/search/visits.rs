//! Finds a timeline's stays in areas, as a trigger does.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    Analysis, Areas, Item, ItemKey, SubjectItems, TripKind,
    timeline::{Scales, Timeline, Waypoint},
};
use crate::{
    history::TimeRange,
    model::{object::ObjectId, position::Position, time::UnixMs},
    trigger::{EXIT_BUFFER_MAX, Fence, FenceRecord, FenceSet, TriggerError},
    world::{Area, Geometry, StepBudget},
};

/// Maximum number and total size of the fences of a search.
pub const FENCES_MAX: usize = 10_000;
pub const FENCES_BYTES_MAX: usize = 32 << 20;
/// Maximum number of invalid fences that a page names.
const WARNINGS_MAX: usize = 20;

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
#[derive(Debug, Clone, PartialEq, Eq)]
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
}

impl Visit {
    /// Adds the part that lies in the range.
    fn add_to(self, items: &mut SubjectItems<Self>) {
        let Self { start, end, .. } = self;
        let TimeRange { from, to } = items.range;
        // A visit of no length at the end of a range belongs to the next range.
        if start < to && end > from
            || start == end && (start == from || (from..to).contains(&start))
        {
            items.add(Self {
                start: start.max(from),
                end: end.min(to),
                is_cut_at_start: self.is_cut_at_start || start < from,
                is_cut_at_end: self.is_cut_at_end || end > to,
                ..self
            });
        }
    }
}

impl Item for Visit {
    fn key(&self) -> ItemKey {
        ItemKey { start: self.start, fence: self.fence.clone() }
    }
}

#[derive(Debug)]
pub struct Visits {
    fences: FenceSet,
    exit_buffer: f64,
    scales: Scales,
}

#[derive(Debug, Default)]
pub struct VisitState {
    /// By fence.
    open: BTreeMap<ObjectId, Visit>,
    /// The fences that the object is near to, and may have entered before the first waypoint.
    undecided: BTreeSet<ObjectId>,
    last: Option<UnixMs>,
}

impl Visits {
    pub fn check_exit_buffer(exit_buffer: f64) -> Result<(), TriggerError> {
        let reason = || format!("is {exit_buffer}; give 0 to {EXIT_BUFFER_MAX}");
        (0.0..=EXIT_BUFFER_MAX)
            .contains(&exit_buffer)
            .then_some(())
            .ok_or_else(|| TriggerError::invalid("exitBuffer", reason()))
    }

    /// Takes time in proportion to the size of the fences.
    pub fn of_fences(geometry: Geometry, records: Vec<FenceRecord>, exit_buffer: f64) -> Self {
        Self::new(geometry, records.into_iter().map(|record| record.parse(geometry)), exit_buffer)
    }

    pub fn of_area(fence: Option<ObjectId>, area: Area, exit_buffer: f64) -> Self {
        // No fence has a hidden id.
        let id = fence.unwrap_or_else(ObjectId::network_state_end);
        Self::new(area.geometry(), [Fence::of_area(id, area)].into_iter(), exit_buffer)
    }

    fn new(geometry: Geometry, all: impl Iterator<Item = Fence>, exit_buffer: f64) -> Self {
        let mut fences = FenceSet::default();
        all.for_each(|fence| drop(fences.insert(fence)));
        fences.finish_loading(fences.index(geometry));
        Self { fences, exit_buffer, scales: Scales::of(geometry) }
    }

    /// Returns how far from its fence a sample of a visit may be.
    fn reach(&self) -> f64 {
        self.exit_buffer + self.scales.drift_max()
    }

    fn containing(
        &self,
        at: Position,
        except: Option<&ObjectId>,
        steps: &mut StepBudget,
    ) -> Vec<&Fence> {
        self.fences.containing(at, |fence| {
            steps.spend(fence.steps_max());
            Some(&fence.id) != except
        })
    }

    /// Describes the objects that are no areas.
    pub fn warnings(&self) -> Vec<String> {
        let invalid = self.fences.invalid().take(WARNINGS_MAX);
        invalid
            .map(|(id, reason)| format!("{:?} is no valid fence: {reason}", id.as_str()))
            .collect()
    }
}

impl Analysis for Visits {
    type Item = Visit;
    type State = VisitState;

    fn scales(&self) -> Scales {
        self.scales
    }

    fn areas(&self) -> Option<Areas> {
        let [selected, near] = [0.0, self.reach()].map(|it| self.fences.rectangles_within(it));
        Some(Areas { selected, near })
    }

    fn selects(&self, at: Position, steps: &mut StepBudget) -> bool {
        !self.containing(at, None, steps).is_empty()
    }

    fn is_near(&self, at: Position) -> bool {
        self.fences.around(at, self.reach()).next().is_some()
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
            let near = self.fences.around(at, self.reach());
            state.undecided = near.map(|fence| fence.id.clone()).collect();
        }
        let inside = self.containing(at, Some(&items.id), steps);
        let is_inside = |id: &ObjectId| inside.binary_search_by(|it| it.id.cmp(id)).is_ok();
        // During a stop, its place must confirm a fix, so that jitter neither begins nor ends a visit.
        let rest = LazyCell::new(|| timeline.rest_at(index));
        let mut has_left = |id: &ObjectId| {
            !is_inside(id)
                && self.fences.get(id).is_none_or(|fence| {
                    steps.spend(fence.steps_max());
                    !(self.exit_buffer > 0.0 && fence.is_near(at, self.exit_buffer)
                        || rest.is_some_and(|(place, uncertainty)| {
                            fence.is_near(place, self.exit_buffer + uncertainty)
                        }))
                })
        };
        let gap_start = previous.filter(|_| kind == Some(TripKind::Gap));
        for (_, visit) in state.open.extract_if(.., |id, _| has_left(id)) {
            let end = gap_start.unwrap_or(time);
            Visit { end, is_cut_at_end: gap_start.is_some(), ..visit }.add_to(items);
        }
        state.undecided.retain(|id| !has_left(id));
        for fence in &inside {
            if state.open.contains_key(&fence.id)
                || rest.is_some_and(|(place, _)| place != at && !fence.is_near(place, 0.0))
            {
                continue;
            }
            state.undecided.remove(&fence.id);
            let visit = Visit {
                id: items.id.clone(),
                fence: Some(fence.id.clone()).filter(|it| !it.is_hidden()),
                start: time,
                end: time,
                is_cut_at_start: index == 0 || kind == Some(TripKind::Gap),
                is_cut_at_end: false,
            };
            state.open.insert(fence.id.clone(), visit);
        }
    }

    fn finish(&self, state: VisitState, items: &mut SubjectItems<Visit>) {
        for visit in state.open.into_values() {
            let end = state.last.unwrap_or(visit.start);
            Visit { end, is_cut_at_end: true, ..visit }.add_to(items);
        }
    }
}
