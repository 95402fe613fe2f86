//! Recorded positions, ranges of time, and thinning.

use serde::{Deserialize, Serialize};

use super::HistorySpec;
use crate::{
    model::{object::Version, position::Spot, time::UnixMs},
    trigger::TriggerError,
};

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

impl Sample {
    /// Identifies the sample, and orders those with the same time.
    pub(crate) fn key(&self) -> Version {
        self.spot.recorded_version(self.time)
    }
}

/// Sorts samples, and retains the first of each interval.
pub(crate) fn thin(samples: &mut Vec<Sample>, spec: &HistorySpec) {
    samples.sort_by(|a, b| a.time.cmp(&b.time).then_with(|| a.key().cmp(&b.key())));
    samples.dedup_by_key(|sample| spec.interval_of(sample.time));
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
