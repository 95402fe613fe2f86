//! Reads and prints the times and dates of the command line, in a time zone.

use std::time::Duration;

use jiff::{
    civil::{Date, DateTime},
    tz::TimeZone,
};

use crate::{args::duration, output::format};
use nomad_core::model::{date_time::parse_unix_ms, time::UnixMs, time_zone};
use nomad_ports::{Clock as _, SystemClock};

const DATE_LEN: usize = "2026-05-17".len();

#[derive(Debug, Clone, Copy)]
pub(super) enum Time {
    At(UnixMs),
    /// Without an offset. A date is its midnight.
    Local(DateTime),
    Ago(Duration),
}

pub(super) fn now_ms() -> u64 {
    SystemClock::new().wall().0
}

impl Time {
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let time = without_offset(text).map(Self::Local);
        time.or_else(|| parse_unix_ms(text).map(Self::At))
            .or_else(|| duration(text).ok().map(Self::Ago))
            .ok_or(
                "give a time such as 2026-05-17T09:30:00Z, a date, Unix milliseconds, or an age such as 90m",
            )
    }

    pub fn resolve(self, now_ms: u64, zone: &TimeZone) -> u64 {
        match self {
            Self::At(time) => time.0,
            Self::Local(time) => time_zone::first_instant(time, zone).0,
            Self::Ago(age) => now_ms.saturating_sub(age.as_millis().try_into().unwrap_or(u64::MAX)),
        }
    }
}

/// Parses a date from 1970 on, with or without a time of day. Returns `None` if the text has an offset.
pub(crate) fn without_offset(text: &str) -> Option<DateTime> {
    let (date, rest) = text.split_at_checked(DATE_LEN)?;
    // The parser would ignore an offset, and take digits for a date.
    let is_local = date.matches('-').count() == 2 && !rest.contains(['+', '-', 'Z', 'z', '[']);
    text.parse().ok().filter(|time: &DateTime| is_local && time.year() >= 1970)
}

pub(super) fn date(text: &str) -> Result<Date, &'static str> {
    let midnight = without_offset(text).filter(|_| text.len() == DATE_LEN);
    midnight.map(|time| time.date()).ok_or("give a date such as 2026-05-17")
}

/// Returns the month's first day.
pub(super) fn month(text: &str) -> Result<Date, &'static str> {
    date(&format!("{text}-01")).map_err(|_| "give a month such as 2026-05")
}

pub(super) fn date_of(ms: u64, zone: &TimeZone) -> Date {
    time_zone::local(UnixMs(ms), zone).date()
}

/// Where the clocks skip or repeat midnight, this is the day's first instant.
pub(super) fn start_of(date: Date, zone: &TimeZone) -> u64 {
    time_zone::first_instant(date.at(0, 0, 0, 0), zone).0
}

/// Formats a time in RFC 3339, with the zone's offset at that time.
pub(super) fn local_time(ms: u64, zone: &TimeZone) -> String {
    let time = time_zone::timestamp(UnixMs(ms));
    match zone.to_offset(time) {
        offset if offset.seconds() == 0 => format::time(&time.as_millisecond().into()),
        offset => format!("{:.3}", time.display_with_offset(offset)),
    }
}

/// Like [`local_time`], but without the fraction of a whole second.
pub(super) fn short_time(ms: u64, zone: &TimeZone) -> String {
    local_time(ms, zone).replacen(".000", "", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zone_applies_only_to_a_time_without_an_offset() {
        let zone = TimeZone::get("Europe/Berlin").unwrap();
        let read = |text| Time::parse(text).map(|time| short_time(time.resolve(0, &zone), &zone));
        for (text, time) in [
            ("2026-05-17", "2026-05-17T00:00:00+02:00"),
            ("2026-05-17 09:30", "2026-05-17T09:30:00+02:00"),
            ("2026-01-17T09:30:00.250", "2026-01-17T09:30:00.250+01:00"),
            ("2026-05-17T09:30:00Z", "2026-05-17T11:30:00+02:00"),
            ("2026-05-17T09:30:00-01:00", "2026-05-17T12:30:00+02:00"),
            ("1798804800000", "2027-01-01T13:00:00+01:00"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(time), "{text}");
        }
        for text in ["", "1969-12-31", "2026-05-17T09:30[Asia/Tokyo]", "2026-05-1é"] {
            assert!(read(text).is_err(), "{text}");
        }
    }
}
