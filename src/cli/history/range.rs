//! The times that `--from` and `--to` name, and the days between them.

use std::time::Duration;

use jiff::{Timestamp, civil::Date, tz::TimeZone};

use crate::{args::duration, error::CliError, output::format};
use nomad_core::model::{date_time::parse_unix_ms, time::UnixMs};
use nomad_ports::{Clock as _, SystemClock};

pub(super) const DAY_MS: u64 = 86_400_000;
/// The longest range that a node searches.
pub(super) const RANGE_MS_MAX: u64 = 32 * DAY_MS;
/// 1973. An earlier time other than 0 is probably in seconds.
const PLAUSIBLE_MS_MIN: u64 = 94_694_400_000;

#[derive(Debug, Clone, Copy)]
pub(super) enum Time {
    At(UnixMs),
    Date(Date),
    Ago(Duration),
}

/// The ends that the flags give, in Unix milliseconds. Both are part of the range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Range {
    pub from: Option<u64>,
    pub to: Option<u64>,
}

/// A day in a time zone. Its end is the start of the next day.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Day {
    pub date: Date,
    pub start: u64,
    pub end: u64,
}

pub(super) fn now_ms() -> u64 {
    SystemClock::new().wall().0
}

impl Time {
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let is_date = text.contains('-') && !text.contains(':');
        let time = match parse_unix_ms(text) {
            Some(time) if is_date => Some(Self::Date(date_of(time.0, &TimeZone::UTC))),
            Some(time) => Some(Self::At(time)),
            None => duration(text).ok().map(Self::Ago),
        };
        time.ok_or(
            "give a time such as 2026-05-17T09:30:00Z, a date, Unix milliseconds, or an age such as 90m",
        )
    }

    pub fn unix_ms(self) -> String {
        self.resolve(now_ms(), &TimeZone::UTC).to_string()
    }

    fn resolve(self, now_ms: u64, zone: &TimeZone) -> u64 {
        match self {
            Self::At(time) => time.0,
            Self::Date(date) => start_of(date, zone),
            Self::Ago(age) => now_ms.saturating_sub(age.as_millis().try_into().unwrap_or(u64::MAX)),
        }
    }
}

impl Range {
    /// A date stands for its start in `zone`.
    pub fn new(
        from: Option<Time>,
        to: Option<Time>,
        now_ms: u64,
        zone: &TimeZone,
    ) -> Result<Self, CliError> {
        let resolve = |flag, time: Option<Time>| match time {
            Some(Time::At(UnixMs(ms @ 1..PLAUSIBLE_MS_MIN))) => Err(CliError::BadFlag {
                flag,
                reason: format!(
                    "is {ms}, which as Unix milliseconds is {}; give milliseconds and not seconds",
                    UnixMs(ms)
                ),
            }),
            _ => Ok(time.map(|time| time.resolve(now_ms, zone))),
        };
        match (resolve("--from", from)?, resolve("--to", to)?) {
            (Some(from), Some(to)) if from > to => Err(CliError::BadFlag {
                flag: "--from",
                reason: format!("is {}, after --to, {}; swap them", UnixMs(from), UnixMs(to)),
            }),
            (from, to) => Ok(Self { from, to }),
        }
    }

    /// Returns the whole days that the range touches, up to tomorrow. Without `from`, that is one day.
    pub fn days(self, now_ms: u64, zone: &TimeZone) -> Result<Vec<Day>, CliError> {
        let last = date_of(self.to.unwrap_or(now_ms).min(now_ms + DAY_MS), zone);
        let first = self.from.map_or(last, |from| date_of(from, zone));
        let day = |date: Date| Day {
            date,
            start: start_of(date, zone),
            end: start_of(date.tomorrow().unwrap_or(date), zone),
        };
        let refuse = |reason| Err(CliError::BadFlag { flag: "--from", reason });
        if first > last {
            return refuse(format!("is on {first}, which is in the future; give an earlier day"));
        }
        if day(last).end.min(now_ms).saturating_sub(day(first).start) > RANGE_MS_MAX {
            return refuse(format!(
                "is on {first}, so the days until {last} last over 32 days; total each month with a command of its own"
            ));
        }
        let dates = std::iter::successors(Some(first), |date| date.tomorrow().ok());
        Ok(dates.take_while(|date| *date <= last).map(day).collect())
    }
}

fn timestamp(ms: u64) -> Timestamp {
    let time = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX)
}

fn date_of(ms: u64, zone: &TimeZone) -> Date {
    zone.to_datetime(timestamp(ms)).date()
}

/// Where the clocks skip or repeat midnight, this is the day's first instant.
fn start_of(date: Date, zone: &TimeZone) -> u64 {
    let start =
        zone.to_ambiguous_timestamp(date.at(0, 0, 0, 0)).compatible().unwrap_or(Timestamp::MAX);
    u64::try_from(start.as_millisecond()).unwrap_or_default()
}

/// Formats a time in RFC 3339, with the zone's offset at that time.
pub(super) fn local_time(ms: u64, zone: &TimeZone) -> String {
    let time = timestamp(ms);
    match zone.to_offset(time) {
        offset if offset.seconds() == 0 => format::time(&ms.into()),
        offset => format!("{:.3}", time.display_with_offset(offset)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2027-01-01T12:00:00Z.
    const NOW_MS: u64 = 1_798_804_800_000;

    fn days(from: &str, to: &str, zone: &str) -> Result<Vec<Day>, CliError> {
        let zone = TimeZone::get(zone).unwrap();
        Range::new(Time::parse(from).ok(), Time::parse(to).ok(), NOW_MS, &zone)?.days(NOW_MS, &zone)
    }

    #[test]
    fn days_follow_the_clocks_of_their_zone() {
        for (zone, from, to, start, hours) in [
            (
                "Europe/Berlin",
                "2026-03-28",
                "2026-03-30",
                "2026-03-27T23:00:00Z",
                &[24, 23, 24][..],
            ),
            ("Europe/Berlin", "2026-10-25", "2026-10-25", "2026-10-24T22:00:00Z", &[25]),
            // Havana skips midnight in March, and repeats it in November.
            ("America/Havana", "2023-03-11", "2023-03-12", "2023-03-11T05:00:00Z", &[24, 23]),
            ("America/Havana", "2023-11-04", "2023-11-05", "2023-11-04T04:00:00Z", &[24, 25]),
            ("Pacific/Auckland", "", "", "2027-01-01T11:00:00Z", &[24]),
            ("UTC", "36h", "", "2026-12-31T00:00:00Z", &[24, 24]),
            ("UTC", "2027-01-01", "9999-12-31", "2027-01-01T00:00:00Z", &[24, 24]),
        ] {
            let days = days(from, to, zone).unwrap();
            assert_eq!(Some(UnixMs(days[0].start)), parse_unix_ms(start), "{zone} {from}");
            let lengths = Vec::from_iter(days.iter().map(|day| (day.end - day.start) / 3_600_000));
            assert_eq!(lengths, hours, "{zone} {from}");
        }
    }

    #[test]
    fn unusable_range_is_refused_with_its_value() {
        assert_eq!(days("2026-10-01", "2026-10-31", "Europe/Berlin").unwrap().len(), 31);
        for (from, to, reason) in [
            ("2026-10-01", "2026-11-01", "over 32 days"),
            ("0", "", "over 32 days"),
            ("2026-10-02", "2026-10-01", "swap them"),
            ("1798804800", "", "is 1798804800,"),
            ("18446744073709551615", "", "future"),
        ] {
            let error = days(from, to, "Europe/Berlin").unwrap_err().to_string();
            assert!(error.contains(reason), "{from}: {error}");
        }
    }
}
