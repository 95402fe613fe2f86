//! Time zones, from the IANA database in the binary.

use jiff::{Timestamp, civil::DateTime, fmt::temporal::DateTimeParser, tz::TimeZone};

use super::{time::UnixMs, trigger_error::TriggerError, truncate::truncate};

/// Parses a name of the IANA database, or an offset such as `+02:00` or `UTC+2`, whose plus is east.
/// It refuses the rules of POSIX, such as `CET+1`, whose plus is west.
pub fn parse(text: &str) -> Result<TimeZone, &'static str> {
    let upper = text.to_ascii_uppercase();
    let offset = upper.strip_prefix("UTC").or(upper.strip_prefix("GMT")).unwrap_or(&upper);
    let zone = match offset.split_at_checked(1) {
        Some((sign @ ("+" | "-"), rest)) => {
            let padding = "0".repeat(rest.bytes().take_while(u8::is_ascii_digit).count() % 2);
            DateTimeParser::new().parse_time_zone(format!("{sign}{padding}{rest}"))
        }
        _ => TimeZone::get(text),
    };
    zone.map_err(|_| "give a name such as Europe/Berlin or UTC, or an offset such as +02:00")
}

/// Like [`parse`], for the field `timeZone` of a request.
pub(crate) fn of_request(text: &str) -> Result<TimeZone, TriggerError> {
    parse(text).map_err(|remedy| {
        TriggerError::invalid("timeZone", format!("is {:?}; {remedy}", truncate(text, 80)))
    })
}

pub fn timestamp(time: UnixMs) -> Timestamp {
    let time = i64::try_from(time.0).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX)
}

/// Returns what the zone's clocks show at a time.
pub fn local(time: UnixMs, zone: &TimeZone) -> DateTime {
    zone.to_datetime(timestamp(time))
}

/// Returns when the zone's clocks first show a time. If they skip it, the result is as much later.
pub fn first_instant(time: DateTime, zone: &TimeZone) -> UnixMs {
    let instant = zone.to_ambiguous_timestamp(time).compatible().unwrap_or(Timestamp::MAX);
    UnixMs(u64::try_from(instant.as_millisecond()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plus_in_an_offset_is_east() {
        for (text, minutes) in [
            ("UTC+2", 120),
            ("gmt+2", 120),
            ("+2", 120),
            ("UTC+02:00", 120),
            ("GMT+0530", 330),
            ("UTC+5:30", 330),
            ("UTC-11", -660),
            ("-03:30", -210),
            ("GMT", 0),
        ] {
            let offset = parse(text).unwrap().to_offset(Timestamp::UNIX_EPOCH);
            assert_eq!(offset.seconds(), minutes * 60, "{text}");
        }
        for text in ["", "UTC+", "UTC2", "UTC+99", "UTC+2x", "CET+1", "UT+2", "<+02>-2"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
