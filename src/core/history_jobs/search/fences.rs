//! The fences of a search.

use crate::{
    model::{object::ObjectId, position::Position},
    trigger::{Fence, FenceRecord, FenceSet},
    world::{Area, Geometry, StepBudget},
};

/// Maximum number and total size of the fences of a search.
pub const FENCES_MAX: usize = 10_000;
pub const FENCES_BYTES_MAX: usize = 32 << 20;
/// Maximum number of invalid fences that a page names.
const WARNINGS_MAX: usize = 20;

#[derive(Debug)]
pub struct SearchFences {
    pub(super) set: FenceSet,
    pub(super) geometry: Geometry,
}

impl SearchFences {
    /// Takes time in proportion to the size of the fences.
    pub fn of_records(geometry: Geometry, records: Vec<FenceRecord>) -> Self {
        Self::new(geometry, records.into_iter().map(|record| record.parse(geometry)))
    }

    pub fn of_area(fence: Option<ObjectId>, area: Area) -> Self {
        // No fence has a hidden id.
        let id = fence.unwrap_or_else(ObjectId::network_state_end);
        Self::new(area.geometry(), [Fence::of_area(id, area)].into_iter())
    }

    fn new(geometry: Geometry, all: impl Iterator<Item = Fence>) -> Self {
        let mut set = FenceSet::default();
        all.for_each(|fence| drop(set.insert(fence)));
        set.finish_loading(set.index(geometry));
        Self { set, geometry }
    }

    /// Returns the fences that contain a position, by id.
    pub(super) fn containing(
        &self,
        at: Position,
        except: Option<&ObjectId>,
        steps: &mut StepBudget,
    ) -> Vec<&Fence> {
        self.set.containing(at, |fence| {
            steps.spend(fence.steps_max());
            Some(&fence.id) != except
        })
    }

    /// Describes the objects that are no areas.
    pub fn warnings(&self) -> Vec<String> {
        let invalid = self.set.invalid().take(WARNINGS_MAX);
        invalid
            .map(|(id, reason)| format!("{:?} is no valid fence: {reason}", id.as_str()))
            .collect()
    }
}
