//! The times at which a search divides its items, such as the midnights of a range.

use super::timeline::Waypoint;
use crate::{history::TimeRange, model::time::UnixMs};

/// In order. They divide the range into *periods*; without any, the range is one period.
#[derive(Debug, Clone, Default)]
pub struct Cuts(pub(super) Vec<UnixMs>);

impl Cuts {
    /// Returns the index of the period that has the moment after a time.
    pub(super) fn period_of(&self, time: UnixMs) -> usize {
        self.0.partition_point(|cut| *cut <= time)
    }

    /// Returns a range's part in each period.
    #[inline]
    pub(super) fn split(
        &self,
        TimeRange { from, to }: TimeRange,
    ) -> impl Iterator<Item = TimeRange> {
        let mut cuts = self.0.get(self.period_of(from)..).unwrap_or_default().iter();
        let mut next = Some(from);
        std::iter::from_fn(move || {
            let from = next?;
            next = cuts.next().copied().filter(|cut| *cut < to);
            Some(TimeRange { from, to: next.unwrap_or(to) })
        })
    }

    /// Returns the parts of a step that lie in a range, each with its share of the step's time.
    #[inline]
    pub(super) fn shares(
        &self,
        [from, to]: &[Waypoint; 2],
        range: TimeRange,
    ) -> impl Iterator<Item = (TimeRange, f64)> {
        let step_ms = (to.time.0 - from.time.0) as f64;
        let common = TimeRange { from: from.time.max(range.from), to: to.time.min(range.to) };
        let parts = self.split(common).filter(|part| part.from < part.to);
        parts.map(move |part| (part, (part.to.0 - part.from.0) as f64 / step_ms))
    }
}
