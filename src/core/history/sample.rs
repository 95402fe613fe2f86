//! Recorded positions, ranges of time, and thinning.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use super::{HistorySpec, SampleFields};
use crate::model::{object::Version, position::Spot, time::UnixMs, trigger_error::TriggerError};

/// 1973-01-01T00:00:00Z. Unix seconds, a date such as 20270102 and an age without a unit are all lower.
const PLAUSIBLE_TIME_MIN: UnixMs = UnixMs(94_694_400_000);

/// A recorded position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// When a device has recorded the position, or else when a node has taken it.
    pub time: UnixMs,
    /// The position.
    pub spot: Spot,
}

/// A sample with all that a list or a segment has of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredSample {
    pub time: UnixMs,
    pub spot: Spot,
    pub fields: SampleFields,
    /// Markers of earlier generations do not erase the sample (history rule 5).
    pub generation: u32,
}

impl From<Sample> for StoredSample {
    fn from(Sample { time, spot }: Sample) -> Self {
        Self { time, spot, fields: SampleFields::default(), generation: 0 }
    }
}

impl StoredSample {
    /// Identifies the sample, and orders those with the same time.
    pub(crate) fn key(&self) -> Version {
        self.spot.recorded_version(self.time)
    }

    /// A total order by time. Of the repeats of a report, the one with the most fields comes first.
    pub(super) fn order(&self, other: &Self) -> Ordering {
        (self.time.cmp(&other.time))
            .then_with(|| self.key().cmp(&other.key()))
            .then_with(|| other.generation.cmp(&self.generation))
            .then_with(|| other.fields.iter().len().cmp(&self.fields.iter().len()))
            .then_with(|| self.fields.cmp(&other.fields))
    }
}

/// Sorts samples, and retains of each interval the first of its latest generation.
pub(crate) fn thin(samples: &mut Vec<StoredSample>, spec: &HistorySpec) {
    samples.sort_by(StoredSample::order);
    samples.dedup_by(|later, retained| {
        let is_thinned = spec.interval_of(later.time) == spec.interval_of(retained.time);
        if is_thinned && later.generation > retained.generation {
            std::mem::swap(later, retained);
        }
        is_thinned
    });
}

/// Both ends are included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TimeRange {
    pub from: UnixMs,
    pub to: UnixMs,
}

impl TimeRange {
    pub fn contains(self, time: UnixMs) -> bool {
        (self.from..=self.to).contains(&time)
    }

    /// Returns the times that both ranges have.
    pub(crate) fn within(self, other: Self) -> Option<Self> {
        Some(Self { from: self.from.max(other.from), to: self.to.min(other.to) })
            .filter(|it| it.from <= it.to)
    }

    /// Returns the range with this time before and after it.
    pub(crate) fn widened(self, ms: u64) -> Self {
        Self { from: UnixMs(self.from.0.saturating_sub(ms)), to: UnixMs(self.to.0 + ms) }
    }

    /// Checks the ends that a client has given.
    pub(crate) fn check(from: Option<UnixMs>, to: Option<UnixMs>) -> Result<(), TriggerError> {
        match from.zip(to) {
            Some((from, to)) if from > to => Err(TriggerError::invalid(
                "from",
                format!("is {from}, which is after to, {to}; swap them"),
            )),
            _ => Ok(()),
        }
    }

    /// Fails if a client's time is probably not in milliseconds. 0 is the same in every unit.
    pub(crate) fn check_unit(
        field: &'static str,
        time: Option<UnixMs>,
    ) -> Result<(), TriggerError> {
        let Some(time) = time.filter(|time| time.0 != 0 && *time < PLAUSIBLE_TIME_MIN) else {
            return Ok(());
        };
        let reason = format!(
            "is {}, which as Unix milliseconds is {time}; give a time from 1973 on, in milliseconds and \
             not in seconds, or 0 for the earliest time",
            time.0
        );
        Err(TriggerError::invalid(field, reason))
    }
}
