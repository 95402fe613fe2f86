//! Reads dates and times as RFC 3339 has them, and as databases and spreadsheets write them.

use time::{Date, Month};
use winnow::{
    Parser as _, Result,
    combinator::{alt, opt, preceded},
    token::{one_of, take_while},
};

use super::time::UnixMs;

const NANOS_PER_SEC: i128 = 1_000_000_000;
const NANOS_PER_DAY: i128 = 86_400 * NANOS_PER_SEC;
/// The Julian day of 1970-01-01.
const UNIX_EPOCH_DAY: i32 = 2_440_588;

/// A date, with or without a time of day and an offset. What is missing counts as midnight and as UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DateTime {
    /// Since 1970.
    pub nanos: i128,
    pub has_time: bool,
    pub has_offset: bool,
}

impl DateTime {
    pub fn parse(text: &str) -> Option<Self> {
        date_time.parse(text).ok()
    }

    /// Returns the number of the day in UTC, since 1970.
    pub fn day(self) -> i128 {
        self.nanos.div_euclid(NANOS_PER_DAY)
    }
}

/// Parses Unix milliseconds, which may have a fraction, or a time with `Z` or an offset. A date stands for its start in UTC.
pub fn parse_unix_ms(text: &str) -> Option<UnixMs> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    if [whole, fraction].iter().all(|digits| digits.bytes().all(|it| it.is_ascii_digit())) {
        return whole.parse().ok().map(UnixMs);
    }
    let parsed = DateTime::parse(text).filter(|it| it.has_offset || !it.has_time)?;
    parsed.nanos.div_euclid(1_000_000).try_into().ok().map(UnixMs)
}

fn date_time(input: &mut &str) -> Result<DateTime> {
    let days = date.parse_next(input)?;
    let rest = opt((one_of(['T', 't', ' ']), time_of_day, opt(offset_secs))).parse_next(input)?;
    let (nanos, offset) = rest.map_or((0, None), |(_, nanos, offset)| (nanos, offset));
    Ok(DateTime {
        nanos: days * NANOS_PER_DAY + nanos - offset.unwrap_or_default() * NANOS_PER_SEC,
        has_time: rest.is_some(),
        has_offset: offset.is_some(),
    })
}

/// Returns the days since 1970.
fn date(input: &mut &str) -> Result<i128> {
    let days = |(year, _, month, _, day): (u16, char, u16, char, u16)| {
        let month = Month::try_from(month as u8).ok()?;
        let date = Date::from_calendar_date(year.into(), month, day as u8).ok()?;
        Some(i128::from(date.to_julian_day() - UNIX_EPOCH_DAY))
    };
    (number::<4, 9_999>, '-', number::<2, 12>, '-', number::<2, 31>)
        .verify_map(days)
        .parse_next(input)
}

/// Returns the nanoseconds since midnight. A leap second counts as the one before it.
fn time_of_day(input: &mut &str) -> Result<i128> {
    let (hours, _, minutes, _, seconds) =
        (number::<2, 23>, ':', number::<2, 59>, ':', number::<2, 60>).parse_next(input)?;
    let fraction = opt(preceded('.', take_while(1..=64, '0'..='9'))).parse_next(input)?;
    let digits = fraction.unwrap_or_default().bytes().chain(std::iter::repeat(b'0')).take(9);
    let nanos = digits.fold(0, |sum, digit| sum * 10 + i128::from(digit - b'0'));
    let seconds = i128::from(hours * 60 + minutes) * 60 + i128::from(seconds.min(59));
    Ok(seconds * NANOS_PER_SEC + nanos)
}

fn offset_secs(input: &mut &str) -> Result<i128> {
    let sign = alt(('+'.value(1), '-'.value(-1)));
    let offset = (sign, number::<2, 23>, opt(preceded(opt(':'), number::<2, 59>))).map(
        |(sign, hours, minutes)| sign * 60 * i128::from(hours * 60 + minutes.unwrap_or_default()),
    );
    preceded(opt(' '), alt((alt(("Z", "z", "UTC")).value(0), offset))).parse_next(input)
}

fn number<const DIGITS: usize, const MAX: u16>(input: &mut &str) -> Result<u16> {
    take_while(DIGITS, '0'..='9').parse_to().verify(|number| *number <= MAX).parse_next(input)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;

    #[test]
    fn times_are_read_as_people_and_programs_write_them() {
        for text in [
            "1779010200120",
            "1779010200120.906",
            "2026-05-17T09:30:00.12Z",
            "2026-05-17t09:30:00.120906z",
            "2026-05-17 09:30:00.120+00:00",
            "2026-05-17T11:30:00.120+0200",
            "2026-05-17 11:30:00.120+02",
            "2026-05-17 04:00:00.120 -05:30",
            "2026-05-17 09:30:00.120 UTC",
        ] {
            assert_eq!(parse_unix_ms(text), Some(UnixMs(1_779_010_200_120)), "{text}");
        }
        assert_eq!(parse_unix_ms("2026-05-17"), parse_unix_ms("2026-05-17T00:00:00Z"));
    }

    #[test]
    fn time_without_an_offset_and_an_impossible_one_are_refused() {
        for text in [
            "",
            ".5",
            "-1",
            "1.2.3",
            "2026-05",
            "2026-05-17T09:30:00",
            "2026-02-29T09:30:00Z",
            "2026-05-17T24:00:00Z",
            "2026-05-17T09:30:00+24:00",
            "2026-05-17T09:30:00+02:",
            "1969-12-31T23:59:59.9999Z",
        ] {
            assert_eq!(parse_unix_ms(text), None, "{text}");
        }
        assert_eq!(DateTime::parse("1969-12-31T23:59:59").map(DateTime::day), Some(-1));
    }

    #[test]
    fn formatted_times_are_read_back_and_damaged_ones_cause_no_panic() {
        let mut rng = SmallRng::seed_from_u64(1);
        for _ in 0..10_000 {
            let ms = rng.random_range(0..253_402_300_800_000);
            let time = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms));
            let mut text = time.to_string();
            assert_eq!(parse_unix_ms(&text), Some(UnixMs(ms)));
            text.insert(rng.random_range(0..text.len()), 'é');
            assert_eq!(parse_unix_ms(&text), None);
        }
    }
}
