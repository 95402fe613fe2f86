//! Reads the times in files, as devices, spreadsheets and GDAL write them.

use jiff::{Timestamp, fmt::temporal::DateTimeParser, tz::TimeZone};

use nomad_core::{
    model::{
        date_time::{DateTime, parse_unix_ms},
        time::UnixMs,
    },
    write::SECONDS_MAX,
};

const FORMS: &str = "must be Unix seconds or milliseconds, or a time such as 2026-05-17T09:30:00Z";

pub(crate) fn zone(text: &str) -> Result<TimeZone, &'static str> {
    DateTimeParser::new()
        .parse_time_zone(text)
        .map_err(|_| "give a name such as Europe/Berlin or UTC, or an offset such as +02:00")
}

/// `zone` applies to a time without an offset. The error follows "but".
pub(super) fn parse(text: &str, zone: Option<&TimeZone>) -> Result<UnixMs, &'static str> {
    if let Ok(number) = text.parse::<f64>() {
        let is_seconds = (0.0..SECONDS_MAX as f64).contains(&number);
        return if is_seconds {
            Ok(UnixMs((number * 1e3).round() as u64))
        } else {
            parse_unix_ms(text).ok_or(FORMS)
        };
    }
    let parsed =
        DateTime::parse(text).or_else(|| DateTime::parse(&normalized(text)?)).ok_or(FORMS)?;
    let nanos = match zone {
        _ if parsed.has_offset => parsed.nanos,
        Some(zone) => in_zone(parsed.nanos, zone)?,
        None if parsed.has_time => {
            return Err("has no zone; name it with --time-zone, such as Europe/Berlin or UTC");
        }
        None => parsed.nanos,
    };
    u64::try_from(nanos.div_euclid(1_000_000)).map(UnixMs).map_err(|_| "must be from 1970 on")
}

/// Gives a date with slashes its dashes, and a time of day its seconds.
fn normalized(text: &str) -> Option<String> {
    let (date, rest) = text.split_at_checked("2026/05/17".len())?;
    let rest = match rest.split_at_checked(" 09:30".len()) {
        Some((minutes, zone)) if !zone.starts_with(':') => format!("{minutes}:00{zone}"),
        _ => rest.to_owned(),
    };
    Some(date.replace('/', "-") + &rest)
}

/// Converts a local time, given as if it were in UTC.
fn in_zone(local_nanos: i128, zone: &TimeZone) -> Result<i128, &'static str> {
    let local =
        TimeZone::UTC.to_datetime(Timestamp::from_nanosecond(local_nanos).map_err(|_| FORMS)?);
    let instant = zone.to_ambiguous_timestamp(local).unambiguous();
    instant.map(Timestamp::as_nanosecond).map_err(
        |_| "occurs twice or never in that zone, whose clocks change then; give the row an offset",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_gives_the_same_time() {
        let berlin = zone("Europe/Berlin").unwrap();
        for text in [
            "1710592200",
            "1710592200.000",
            "1.7105922e9",
            "1710592200000",
            "2024/03/16 12:30:00+00",
            "2024/03/16 13:30:00.000",
            "2024-03-16 13:30",
            "2024-03-16T14:30+02:00",
        ] {
            assert_eq!(parse(text, Some(&berlin)), Ok(UnixMs(1_710_592_200_000)), "{text}");
        }
        assert_eq!(parse("2024-07-01 02:00:00", Some(&berlin)), parse("2024-07-01", None));
        assert_eq!(
            parse("2024-07-01 02:00:00", zone("+02:00").ok().as_ref()),
            parse("2024/07/01", zone("UTC").ok().as_ref())
        );
        assert!(parse("2024-03-16 13:30:00", None).unwrap_err().contains("--time-zone"));
        assert!(parse("2024-10-27 02:30:00", Some(&berlin)).unwrap_err().contains("twice"));
        for text in ["", "NaN", "-5", "16/03/2024 12:30", "2024-03-1é 12:30", "1960-01-01"] {
            assert!(parse(text, Some(&berlin)).is_err(), "{text}");
        }
    }
}
