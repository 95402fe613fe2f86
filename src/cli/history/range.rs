//! The flags that name a range of times.

use clap::Args;
use jiff::{civil::Date, tz::TimeZone};

use super::time::{Time, date, date_of, month, short_time, start_of};
use crate::{error::CliError, files::time_zone, output::format::print_status};
use nomad_core::{history_jobs::search::Period, model::time::UnixMs};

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

/// Lets `--from` of a command say that it has no limit by default.
pub(super) fn from_the_oldest(arg: clap::Arg) -> clap::Arg {
    arg.help("The start of the range [default: the time of the oldest position]")
}

impl RangeArgs {
    fn is_absent(&self) -> bool {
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

    /// Like [`of_search`](Self::of_search). Without a flag, totals by a period cover the present one.
    pub fn of_totals(&self, now_ms: u64, period: Option<Period>) -> Result<Range, CliError> {
        let zone = &self.time_zone;
        let today = date_of(now_ms, zone);
        let range = match period.filter(|_| self.is_absent()) {
            Some(Period::Month) => {
                Range::of_days(today.first_of_month(), today.last_of_month(), zone)
            }
            Some(_) => Range::of_days(today, today, zone),
            None => self.of_search(now_ms)?,
        };
        match range.from.filter(|from| *from > now_ms + DAY_MS) {
            Some(from) => {
                let reason = format!(
                    "is on {}, which is in the future; give an earlier day",
                    date_of(from, zone)
                );
                Err(CliError::BadFlag { flag: "--from", reason })
            }
            None => Ok(range),
        }
    }

    /// Returns the zone as a node takes it.
    pub fn zone_name(&self) -> String {
        let offset =
            || self.time_zone.to_fixed_offset().map(|it| it.to_string()).unwrap_or_default();
        self.time_zone.iana_name().map_or_else(offset, str::to_owned)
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

    fn ms(time: &str) -> Option<u64> {
        parse_unix_ms(time).map(|time| time.0)
    }

    #[test]
    fn day_follows_the_clocks_of_its_zone() {
        for (zone, flags, start, hours) in [
            ("Europe/Berlin", "--day 2026-10-25", "2026-10-24T22:00:00Z", 25),
            // Havana skips midnight in March.
            ("America/Havana", "--day 2023-03-12", "2023-03-12T05:00:00Z", 23),
            ("UTC+2", "--month 2024-02", "2024-01-31T22:00:00Z", 24 * 29),
            ("UTC", "--from 30h", "2026-12-31T06:00:00Z", 30),
            ("-05:00", "--to 2026-12-24T18:00", "2026-12-23T23:00:00Z", 24),
        ] {
            let range = parse(flags, zone).unwrap().of_search(NOW_MS).unwrap();
            let to = ms(start).map(|start| start + hours * 3_600_000);
            assert_eq!(range, Range { from: ms(start), to }, "{zone} {flags}");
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
        for (flags, reason) in [
            ("--from 2026-10-02 --to 2026-10-01", "swap them"),
            ("--from 2026-10-02 --to 2026-10-02", "give --day"),
            ("--from 1798804800", "is 1798804800,"),
            ("--from 18446744073709551615", "future"),
        ] {
            let error = parse(flags, "Europe/Berlin")
                .unwrap()
                .of_totals(NOW_MS, None)
                .unwrap_err()
                .to_string();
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
