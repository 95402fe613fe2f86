//! The flags that name a range of times, and the days of a range.

use clap::Args;
use jiff::{civil::Date, tz::TimeZone};

use super::time::{Time, date, date_of, month, short_time, start_of};
use crate::{error::CliError, files::time_zone, output::format::print_status};
use nomad_core::model::time::UnixMs;

pub(super) const DAY_MS: u64 = 86_400_000;
/// The longest range that a node searches.
pub(super) const RANGE_MS_MAX: u64 = 32 * DAY_MS;
/// 1973. An earlier time other than 0 is probably in seconds.
const PLAUSIBLE_MS_MIN: u64 = 94_694_400_000;

#[derive(Debug, Args)]
pub(super) struct RangeArgs {
    /// The start of the range [default: 24 hours before its end]
    #[arg(long, value_name = "TIME", value_parser = Time::parse)]
    from: Option<Time>,
    /// The end of the range; a date is the start of its day [default: now]
    #[arg(long, value_name = "TIME", value_parser = Time::parse)]
    to: Option<Time>,
    /// This whole day instead, such as 2026-05-17
    #[arg(long, value_name = "DATE", value_parser = date, conflicts_with_all = ["from", "to"])]
    day: Option<Date>,
    /// This whole month instead, such as 2026-05
    #[arg(long, value_name = "MONTH", value_parser = month, conflicts_with_all = ["from", "to", "day"])]
    month: Option<Date>,
    /// The zone of dates, days and printed times, such as Europe/Berlin or +02:00
    #[arg(long, value_name = "ZONE", default_value = "UTC", value_parser = time_zone, allow_hyphen_values = true)]
    pub time_zone: TimeZone,
}

/// The ids of the flags that name a range.
pub(super) const RANGE_FLAGS: [&str; 4] = ["from", "to", "day", "month"];

/// In Unix milliseconds. An absent end has the node's default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Range {
    pub from: Option<u64>,
    pub to: Option<u64>,
}

/// The part of a range that lies in one day of a time zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Day {
    pub date: Date,
    pub range: Range,
}

/// Lets `--from` of a command say that it has no limit by default.
pub(super) fn from_the_oldest(arg: clap::Arg) -> clap::Arg {
    arg.help("The start of the range [default: the time of the oldest position]")
}

impl RangeArgs {
    pub fn is_absent(&self) -> bool {
        self.from.is_none() && self.to.is_none() && self.day.is_none() && self.month.is_none()
    }

    /// Returns the range of `--day` or `--month`, which ends at the next midnight.
    fn period(&self) -> Option<Range> {
        let first = self.day.or(self.month)?;
        let last = self.day.unwrap_or(first.last_of_month());
        Some(Range::of_days(first, last, &self.time_zone))
    }

    /// Returns the range of the positions to read or erase. It includes both ends, so a day or a month
    /// ends before the next midnight.
    pub fn of_positions(&self, now_ms: u64) -> Range {
        let resolve = |time: Option<Time>| time.map(|time| time.resolve(now_ms, &self.time_zone));
        match self.period() {
            Some(Range { from, to }) => Range { from, to: to.map(|to| to.saturating_sub(1)) },
            None => Range { from: resolve(self.from), to: resolve(self.to) },
        }
    }

    /// Returns the range at whose ends a search cuts its items.
    pub fn of_search(&self, now_ms: u64) -> Result<Range, CliError> {
        let mut range = self.period().unwrap_or_else(|| self.of_positions(now_ms));
        // An age is measured on this machine's clock, so the end is too. Otherwise 32d would be too long.
        if matches!(self.from, Some(Time::Ago(_))) {
            range.to = range.to.or(Some(now_ms));
        }
        match range.checked()? {
            Range { from: Some(from), to: Some(to) } if from == to => Err(CliError::BadFlag {
                flag: "--from",
                reason: format!(
                    "is {}, as is --to, so the range is empty; for a whole day, give --day",
                    short_time(from, &self.time_zone)
                ),
            }),
            range => Ok(range.or_last_24_hours(now_ms)),
        }
    }
}

impl Range {
    pub fn of_days(first: Date, last: Date, zone: &TimeZone) -> Self {
        let end = start_of(last.tomorrow().unwrap_or(last), zone);
        Self { from: Some(start_of(first, zone)), to: Some(end) }
    }

    /// Refuses times in seconds, and swapped ends.
    pub fn checked(self) -> Result<Self, CliError> {
        for (flag, time) in [("--from", self.from), ("--to", self.to)] {
            if let Some(ms @ 1..PLAUSIBLE_MS_MIN) = time {
                let reason = format!(
                    "is {ms}, which as Unix milliseconds is {}; give milliseconds and not seconds",
                    UnixMs(ms)
                );
                return Err(CliError::BadFlag { flag, reason });
            }
        }
        match self {
            Self { from: Some(from), to: Some(to) } if from > to => Err(CliError::BadFlag {
                flag: "--from",
                reason: format!("is {}, after --to, {}; swap them", UnixMs(from), UnixMs(to)),
            }),
            _ => Ok(self),
        }
    }

    /// Gives an absent start the default of a read.
    pub fn or_last_24_hours(self, now_ms: u64) -> Self {
        let end = self.to.unwrap_or(now_ms).min(now_ms);
        Self { from: self.from.or(Some(end.saturating_sub(DAY_MS))), ..self }
    }

    /// Tells the user what the flags have meant, on standard error.
    pub fn print(self, zone: &TimeZone) {
        let text = |time: Option<u64>, absent: &str| {
            time.map_or_else(|| absent.to_owned(), |ms| short_time(ms, zone))
        };
        let from = text(self.from, "the oldest position");
        print_status(&format!("the range is from {from} to {}", text(self.to, "now")));
    }

    /// Divides the range at each midnight, up to tomorrow.
    pub fn days(self, now_ms: u64, zone: &TimeZone) -> Result<Vec<Day>, CliError> {
        let from = self.from.unwrap_or_default();
        let first = date_of(from, zone);
        let last_ms = self.to.map_or(now_ms, |to| to.saturating_sub(1)).min(now_ms + DAY_MS);
        let last = date_of(last_ms, zone);
        let refuse = |reason| Err(CliError::BadFlag { flag: "--by-day", reason });
        if first > last {
            return refuse(format!(
                "begins on {first}, which is in the future; give an earlier day"
            ));
        }
        if self.to.unwrap_or(now_ms).min(now_ms).saturating_sub(from) > RANGE_MS_MAX {
            return refuse(format!(
                "covers {first} to {last}, which is over 32 days; total each --month with a command of its own"
            ));
        }
        let day = |date| {
            let whole = Self::of_days(date, date, zone);
            let to = whole.to.min(self.to.or(whole.to));
            Day { date, range: Self { from: whole.from.max(self.from), to } }
        };
        let dates = std::iter::successors(Some(first), |date| date.tomorrow().ok());
        Ok(dates.take_while(|date| *date <= last).map(day).collect())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use nomad_core::model::date_time::parse_unix_ms;

    /// 2027-01-01T12:00:00Z.
    const NOW_MS: u64 = 1_798_804_800_000;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        range: RangeArgs,
    }

    fn parse(flags: &str, zone: &str) -> Result<RangeArgs, clap::Error> {
        let line = format!("nomad {flags} --time-zone {zone}");
        Command::try_parse_from(line.split_whitespace()).map(|command| command.range)
    }

    fn days(flags: &str, zone: &str) -> Result<Vec<Day>, CliError> {
        let args = parse(flags, zone).unwrap();
        args.of_search(NOW_MS)?.days(NOW_MS, &args.time_zone)
    }

    fn ms(time: &str) -> Option<u64> {
        parse_unix_ms(time).map(|time| time.0)
    }

    #[test]
    fn days_follow_the_clocks_of_their_zone_and_end_with_the_range() {
        for (zone, flags, start, hours) in [
            (
                "Europe/Berlin",
                "--from 2026-03-28 --to 2026-03-31",
                "2026-03-27T23:00:00Z",
                &[24, 23, 24][..],
            ),
            ("Europe/Berlin", "--day 2026-10-25", "2026-10-24T22:00:00Z", &[25]),
            // Havana skips midnight in March, and repeats it in November.
            (
                "America/Havana",
                "--from 2023-03-11 --to 2023-03-13",
                "2023-03-11T05:00:00Z",
                &[24, 23],
            ),
            (
                "America/Havana",
                "--from 2023-11-04 --to 2023-11-06",
                "2023-11-04T04:00:00Z",
                &[24, 25],
            ),
            ("UTC+2", "--month 2024-02", "2024-01-31T22:00:00Z", &[24; 29]),
            ("UTC", "--from 30h", "2026-12-31T06:00:00Z", &[18, 12]),
            ("-05:00", "--to 2026-12-24T18:00", "2026-12-23T23:00:00Z", &[6, 18]),
            ("UTC", "--from 2027-01-01 --to 9999-12-31", "2027-01-01T00:00:00Z", &[24, 24]),
        ] {
            let days = days(flags, zone).unwrap();
            assert_eq!(days[0].range.from, ms(start), "{zone} {flags}");
            let length = |day: &Day| (day.range.to.unwrap() - day.range.from.unwrap()) / 3_600_000;
            assert_eq!(Vec::from_iter(days.iter().map(length)), hours, "{zone} {flags}");
        }
    }

    #[test]
    fn position_at_midnight_belongs_only_to_the_month_that_begins() {
        let args = parse("--month 2026-12", "UTC").unwrap();
        let from = ms("2026-12-01");
        assert_eq!(args.of_search(NOW_MS).unwrap(), Range { from, to: ms("2027-01-01") });
        assert_eq!(args.of_positions(NOW_MS), Range { from, to: ms("2026-12-31T23:59:59.999Z") });
    }

    #[test]
    fn unusable_range_is_refused_with_its_value() {
        assert_eq!(days("--month 2026-10", "Europe/Berlin").unwrap().len(), 31);
        for (flags, reason) in [
            ("--from 2026-10-01 --to 2026-11-02", "over 32 days"),
            ("--from 0", "over 32 days"),
            ("--from 2026-10-02 --to 2026-10-01", "swap them"),
            ("--from 2026-10-02 --to 2026-10-02", "give --day"),
            ("--from 1798804800", "is 1798804800,"),
            ("--from 18446744073709551615", "future"),
        ] {
            let error = days(flags, "Europe/Berlin").unwrap_err().to_string();
            assert!(error.contains(reason), "{flags}: {error}");
        }
        for flags in [
            "--day 2026-02-30",
            "--day 2026-02",
            "--day 2026-02-03T10:00",
            "--month 2026-13",
            "--month 2026-02-01",
            "--day 2026-02-03 --to 1h",
            "--day 2026-02-03 --month 2026-02",
        ] {
            assert!(parse(flags, "UTC").is_err(), "{flags}");
        }
    }
}
