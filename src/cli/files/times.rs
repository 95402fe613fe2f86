//! Reads the times in files, as devices, spreadsheets and GDAL write them.

use jiff::{
    Timestamp,
    tz::{AmbiguousOffset, TimeZone},
};

use nomad_core::{
    model::{
        date_time::{DateTime, parse_unix_ms},
        time::UnixMs,
    },
    write::SECONDS_MAX,
};

const FORMS: &str = "must be Unix seconds or milliseconds, or a time such as 2026-05-17T09:30:00Z";

/// The instants that a time may mean.
pub(super) struct Instants {
    pub first: UnixMs,
    /// Set for a local time that the zone's clocks show twice.
    pub second: Option<UnixMs>,
}

/// `zone` applies to a time without an offset. The error follows "but".
pub(super) fn parse(text: &str, zone: Option<&TimeZone>) -> Result<UnixMs, &'static str> {
    match instants(text, zone)? {
        Instants { first, second: None } => Ok(first),
        _ => Err("occurs twice in that zone, whose clocks change then; give the row an offset"),
    }
}

/// Like [`parse`], and accepts a local time that occurs twice.
pub(super) fn instants(text: &str, zone: Option<&TimeZone>) -> Result<Instants, &'static str> {
    if let Ok(number) = text.parse::<f64>() {
        let first = match (0.0..SECONDS_MAX as f64).contains(&number) {
            true => UnixMs((number * 1e3).round() as u64),
            false => parse_unix_ms(text).ok_or(FORMS)?,
        };
        return Ok(Instants { first, second: None });
    }
    let parsed =
        DateTime::parse(text).or_else(|| DateTime::parse(&normalized(text)?)).ok_or(FORMS)?;
    match zone {
        Some(zone) if !parsed.has_offset => in_zone(parsed.nanos, zone),
        None if parsed.has_time && !parsed.has_offset => {
            Err("has no zone; name it with --time-zone, such as Europe/Berlin or UTC")
        }
        _ => Ok(Instants { first: unix_ms(parsed.nanos)?, second: None }),
    }
}

fn unix_ms(nanos: i128) -> Result<UnixMs, &'static str> {
    u64::try_from(nanos.div_euclid(1_000_000)).map(UnixMs).map_err(|_| "must be from 1970 on")
}

/// Returns the text of a time, if `time` is only a time of day and `date` only a date.
pub(super) fn joined(date: &str, time: &str) -> Option<String> {
    let (hours, rest) = time.trim().split_once(':')?;
    let is_hour = (1..=2).contains(&hours.len()) && hours.bytes().all(|it| it.is_ascii_digit());
    (is_hour && !date.contains(':')).then(|| format!("{} {hours:0>2}:{rest}", date.trim()))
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
fn in_zone(local_nanos: i128, zone: &TimeZone) -> Result<Instants, &'static str> {
    let local =
        TimeZone::UTC.to_datetime(Timestamp::from_nanosecond(local_nanos).map_err(|_| FORMS)?);
    if matches!(zone.to_ambiguous_timestamp(local).offset(), AmbiguousOffset::Gap { .. }) {
        return Err("never occurs in that zone, whose clocks change then; give the row an offset");
    }
    let first = zone.to_ambiguous_timestamp(local).earlier().map_err(|_| FORMS)?;
    let second = zone.to_ambiguous_timestamp(local).later().map_err(|_| FORMS)?;
    Ok(Instants {
        first: unix_ms(first.as_nanosecond())?,
        second: (second != first).then(|| unix_ms(second.as_nanosecond())).transpose()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_core::model::time_zone::parse as zone;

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
