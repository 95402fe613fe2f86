//! Finds a clean track's stays in areas, as a trigger does.

use std::collections::BTreeMap;

use super::{Analysis, Item, ItemKey, SubjectItems, cleaning::Waypoint};
use crate::{
    model::{object::ObjectId, position::Position, time::UnixMs},
    trigger::{EXIT_BUFFER_MAX, Fence, FenceRecord, FenceSet, TriggerError},
    world::{Area, Bounds, Geometry, StepBudget},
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
    /// The time of the first sample inside.
    pub start: UnixMs,
    /// The time of the first sample outside after that, or else of the range's last sample.
    pub end: UnixMs,
    /// Whether the range has no earlier sample, so that the visit may have begun before.
    pub is_cut_at_start: bool,
    /// Whether the object is still inside at the range's last sample.
    pub is_cut_at_end: bool,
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
}

#[derive(Debug, Default)]
pub struct VisitState {
    /// By fence.
    open: BTreeMap<ObjectId, Visit>,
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
        Self { fences, exit_buffer }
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

    fn areas(&self) -> Option<Vec<Bounds>> {
        Some(self.fences.rectangles())
    }

    fn selects(&self, at: Position, steps: &mut StepBudget) -> bool {
        !self.containing(at, None, steps).is_empty()
    }

    fn is_idle(&self, state: &VisitState) -> bool {
        state.open.is_empty()
    }

    fn add(
        &self,
        state: &mut VisitState,
        sample: &Waypoint,
        items: &mut SubjectItems<Visit>,
        steps: &mut StepBudget,
    ) {
        let Waypoint { time, at, .. } = *sample;
        let is_first = state.last.replace(time).is_none();
        let inside = self.containing(at, Some(&items.id), steps);
        let has_left = |id: &ObjectId, _: &mut Visit| {
            inside.binary_search_by(|fence| fence.id.cmp(id)).is_err()
                && (self.exit_buffer == 0.0
                    || self.fences.get(id).is_none_or(|it| {
                        steps.spend(it.steps_max());
                        !it.is_near(at, self.exit_buffer)
                    }))
        };
        for (_, visit) in state.open.extract_if(.., has_left) {
            items.add(Visit { end: time, ..visit });
        }
        for Fence { id: fence, .. } in inside {
            state.open.entry(fence.clone()).or_insert_with(|| Visit {
                id: items.id.clone(),
                fence: Some(fence.clone()).filter(|it| !it.is_hidden()),
                start: time,
                end: time,
                is_cut_at_start: is_first,
                is_cut_at_end: false,
            });
        }
    }

    fn finish(&self, state: VisitState, items: &mut SubjectItems<Visit>) {
        for visit in state.open.into_values() {
            items.add(Visit {
                end: state.last.unwrap_or(visit.start),
                is_cut_at_end: true,
                ..visit
            });
        }
    }
}
