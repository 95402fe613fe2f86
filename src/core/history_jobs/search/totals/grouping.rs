//! The keys by which totals are grouped, and the days and months of a range.

use jiff::{civil::Date, tz::TimeZone};
use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use crate::{
    history::TimeRange,
    model::{time::UnixMs, time_zone, truncate::truncate},
    trigger::TriggerError,
};

/// The keys of totals. There is one total for each combination of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Grouping {
    /// Whether each object has its own totals.
    pub by_object: bool,
    /// Whether each fence has its own. This is for visits.
    pub by_fence: bool,
    /// Without a period, a total covers the whole range.
    pub period: Option<Period>,
    /// The zone of the periods: a name such as `Europe/Berlin`, or an offset. By default UTC.
    pub time_zone: Option<String>,
}

/// A unit of the calendar.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
#[non_exhaustive]
pub enum Period {
    /// From one midnight to the next.
    Day,
    /// From the midnight of a month's first day to that of the next month's.
    Month,
}

impl Default for Grouping {
    /// By object.
    fn default() -> Self {
        Self { by_object: true, by_fence: false, period: None, time_zone: None }
    }
}

impl Grouping {
    /// Parses a list of `object`, `fence`, and `day` or `month`, such as `object,day`.
    ///
    /// # Errors
    /// The list has another word, or both periods.
    pub fn parse(keys: &str) -> Result<Self, TriggerError> {
        let mut grouping = Self { by_object: false, ..Self::default() };
        for key in keys.split(',') {
            match key.trim() {
                "object" => grouping.by_object = true,
                "fence" => grouping.by_fence = true,
                "day" if grouping.period.is_none() => grouping.period = Some(Period::Day),
                "month" if grouping.period.is_none() => grouping.period = Some(Period::Month),
                _ => {
                    let keys = truncate(keys, 80);
                    let reason = format!(
                        "is {keys:?}; give some of object, fence, and day or month, as in object,day"
                    );
                    return Err(TriggerError::invalid("by", reason));
                }
            }
        }
        Ok(grouping)
    }

    /// Sets the zone of the periods.
    #[must_use]
    pub fn in_zone(self, time_zone: impl Into<String>) -> Self {
        Self { time_zone: Some(time_zone.into()), ..self }
    }
}

impl Period {
    fn first_day(self, date: Date) -> Date {
        if self == Self::Day { date } else { date.first_of_month() }
    }

    /// Returns the start of the period after the one that has a time.
    pub(super) fn next_start(self, time: UnixMs, zone: &TimeZone) -> Option<UnixMs> {
        let next = |date: &Date| {
            if self == Self::Day { *date } else { date.last_of_month() }.tomorrow().ok()
        };
        let first = self.first_day(time_zone::local(time, zone).date());
        let mut starts = std::iter::successors(next(&first), next)
            .map(|date| time_zone::first_instant(date.at(0, 0, 0, 0), zone));
        // Where the clocks go back across midnight, a date returns after the next one has begun.
        starts.find(|start| *start > time)
    }

    /// Returns the start of each period's part in a range.
    pub(super) fn starts(self, range: TimeRange, zone: &TimeZone) -> Vec<UnixMs> {
        let next = |start: &UnixMs| self.next_start(*start, zone).filter(|next| *next < range.to);
        std::iter::successors(Some(range.from), next).collect()
    }

    /// Returns `2026-05-17` or `2026-05`.
    pub(super) fn name(self, time: UnixMs, zone: &TimeZone) -> String {
        let format = if self == Self::Day { "%Y-%m-%d" } else { "%Y-%m" };
        time_zone::local(time, zone).strftime(format).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::date_time::parse_unix_ms;

    #[test]
    fn periods_follow_the_clocks_of_their_zone() {
        use Period::{Day, Month};
        for (zone, period, from, to, expected) in [
            (
                "Europe/Berlin",
                Day,
                "2026-03-27T23:00:00Z",
                "2026-03-30T22:00:00Z",
                "2026-03-28 24, 2026-03-29 23, 2026-03-30 24",
            ),
            (
                "Europe/Berlin",
                Day,
                "2026-10-24T21:00:00Z",
                "2026-10-25T23:00:00Z",
                "2026-10-24 1, 2026-10-25 25",
            ),
            // Havana skips midnight in March, and repeats it in November.
            (
                "America/Havana",
                Day,
                "2023-03-11T05:00:00Z",
                "2023-03-13T04:00:00Z",
                "2023-03-11 24, 2023-03-12 23",
            ),
            (
                "America/Havana",
                Day,
                "2023-11-04T04:00:00Z",
                "2023-11-06T05:00:00Z",
                "2023-11-04 24, 2023-11-05 25",
            ),
            (
                "UTC+2",
                Month,
                "2024-01-31T21:00:00Z",
                "2024-03-01T00:00:00Z",
                "2024-01 1, 2024-02 696, 2024-03 2",
            ),
        ] {
            let zone = time_zone::parse(zone).unwrap();
            let [from, to] = [from, to].map(|it| parse_unix_ms(it).unwrap());
            let mut ends = period.starts(TimeRange { from, to }, &zone);
            ends.push(to);
            let shown = ends
                .array_windows()
                .map(|[a, b]| format!("{} {}", period.name(*a, &zone), (b.0 - a.0) / 3_600_000));
            assert_eq!(Vec::from_iter(shown).join(", "), expected);
        }
    }
}
