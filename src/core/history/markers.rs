//! The markers that erasures leave in a segment (history rule 5).

use std::collections::BTreeSet;

use super::{StoredSample, TimeRange};
use crate::model::time::UnixMs;

/// Maximum number of a segment's markers.
pub(crate) const MARKERS_MAX: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Marker {
    pub range: TimeRange,
    /// Samples of later generations are not erased.
    pub generation: u32,
}

impl From<TimeRange> for Marker {
    fn from(range: TimeRange) -> Self {
        Self { range, generation: 0 }
    }
}

impl Marker {
    pub fn erases(&self, sample: &StoredSample) -> bool {
        self.range.contains(sample.time) && sample.generation <= self.generation
    }
}

/// Returns the fewest markers, in order and without overlaps, that erase what these do.
pub(super) fn normalized(markers: &[Marker]) -> Vec<Marker> {
    let bounds = markers.iter().flat_map(|it| [it.range.from.0, it.range.to.0.saturating_add(1)]);
    let bounds = BTreeSet::from_iter(bounds);
    let parts = bounds.iter().zip(bounds.iter().skip(1)).filter_map(|(start, end)| {
        let range = TimeRange { from: UnixMs(*start), to: UnixMs(end - 1) };
        let covering = markers.iter().filter(|it| it.range.contains(range.from));
        Some(Marker { range, generation: covering.map(|it| it.generation).max()? })
    });
    let mut parts = Vec::from_iter(parts);
    parts.dedup_by(|later, earlier| {
        let is_joined =
            later.generation == earlier.generation && later.range.from.0 == earlier.range.to.0 + 1;
        if is_joined {
            earlier.range.to = later.range.to;
        }
        is_joined
    });
    parts
}

/// Returns the marker that covers two neighbours: if possible two whose join erases no sample, and of those the closest.
pub(super) fn closest_join(markers: &[Marker], samples: &[StoredSample]) -> Option<Marker> {
    let joins = markers.iter().zip(markers.iter().skip(1)).map(|(earlier, later)| {
        let range = TimeRange { from: earlier.range.from, to: later.range.to };
        let join = Marker { range, generation: earlier.generation.max(later.generation) };
        let erases_samples = samples.iter().any(|sample| join.erases(sample));
        ((erases_samples, later.range.from.0 - earlier.range.to.0), join)
    });
    joins.min_by_key(|(cost, _)| *cost).map(|(_, join)| join)
}
