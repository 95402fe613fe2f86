//! The hours of the week in which an alert applies, such as `outside Mon-Fri 06:00-19:00` (trigger rule 22).

use jiff::tz::TimeZone;

use super::TriggerError;
use crate::model::{time::UnixMs, time_zone, truncate::truncate};

const TEXT_BYTES_MAX: usize = 256;
const DAY_MINUTES: u32 = 24 * 60;
const WEEK_MINUTES: u32 = 7 * DAY_MINUTES;
const DAYS: [&str; 7] =
    ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

#[derive(Debug, Clone, PartialEq)]
pub struct Hours {
    text: String,
    zone_name: String,
    zone: TimeZone,
    windows: Vec<Window>,
    is_outside: bool,
}

/// In minutes of the local clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Window {
    /// Since Monday's midnight.
    start: u32,
    length: u32,
}

impl Hours {
    pub fn parse(text: &str, zone_name: &str) -> Result<Self, TriggerError> {
        let lower = text.trim().to_ascii_lowercase();
        let inside = lower.strip_prefix("outside ");
        let parts = inside.unwrap_or(&lower).split(';').map(windows);
        let windows = parts.collect::<Option<Vec<_>>>().filter(|_| text.len() <= TEXT_BYTES_MAX);
        let invalid = || {
            let reason = format!(
                "is {:?}; give days, times or both, as in \"Mon-Fri 06:00-19:00; Sat 08:00-12:00\" or \"outside Sat,Sun\", in at most {TEXT_BYTES_MAX} bytes",
                truncate(text, 80)
            );
            TriggerError::invalid("hours", reason)
        };
        Ok(Self {
            windows: windows.ok_or_else(invalid)?.concat(),
            is_outside: inside.is_some(),
            zone: time_zone::of_request(zone_name)?,
            text: text.to_owned(),
            zone_name: zone_name.to_owned(),
        })
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn zone_name(&self) -> &str {
        &self.zone_name
    }

    pub(super) fn contains(&self, time: UnixMs) -> bool {
        let local = time_zone::local(time, &self.zone);
        let day = local.weekday().to_monday_zero_offset() as u32;
        let minute = day * DAY_MINUTES + local.hour() as u32 * 60 + local.minute() as u32;
        let has_minute =
            |it: &Window| (minute + WEEK_MINUTES - it.start) % WEEK_MINUTES < it.length;
        self.windows.iter().any(has_minute) != self.is_outside
    }
}

/// Parses a list of days and a list of times. Either may be absent.
fn windows(text: &str) -> Option<Vec<Window>> {
    let text = Some(text.trim()).filter(|it| !it.is_empty())?;
    let (days, times) =
        text.split_at(text.find(|c: char| c.is_ascii_digit()).unwrap_or(text.len()));
    let days = if days.is_empty() { "mon-sun" } else { days };
    let times = if times.is_empty() { "00:00-24:00" } else { times };
    let mut all = Vec::new();
    for days in days.split(',') {
        let (first, last) = days.split_once('-').unwrap_or((days, days));
        let first = day(first)?;
        let count = (day(last)? + 7 - first) % 7 + 1;
        for times in times.split(',') {
            let Window { start, length } = window(times)?;
            let of_day = |day| Window { start: day % 7 * DAY_MINUTES + start, length };
            all.extend((first..first + count).map(of_day));
        }
    }
    Some(all)
}

fn day(text: &str) -> Option<u32> {
    let text = Some(text.trim()).filter(|it| it.len() >= 3)?;
    (0..).zip(DAYS).find_map(|(number, name)| name.starts_with(text).then_some(number))
}

/// An end before the start lies on the next day.
fn window(text: &str) -> Option<Window> {
    let (start, end) = text.split_once('-')?;
    let start = minute(start).filter(|it| *it < DAY_MINUTES)?;
    let end = minute(end).filter(|it| *it != start)?;
    Some(Window {
        start,
        length: if end > start { end - start } else { end + DAY_MINUTES - start },
    })
}

fn minute(text: &str) -> Option<u32> {
    let (hour, minute) = text.trim().split_once(':').filter(|(_, minute)| minute.len() == 2)?;
    let [hour, minute] = [hour, minute].map(|it| it.parse::<u8>().ok().map(u32::from));
    Some(hour? * 60 + minute.filter(|it| *it < 60)?).filter(|it| *it <= DAY_MINUTES)
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;
    use crate::model::date_time::parse_unix_ms;

    #[test]
    fn hours_follow_the_local_clock_and_exclude_their_end() {
        // 2026-03-27 is a Friday, and summer time begins on that Sunday.
        for (text, time, is_within) in [
            ("outside Mon-Fri 06:00-19:00", "2026-03-27T04:59:59Z", true),
            ("outside Mon-Fri 06:00-19:00", "2026-03-27T05:00:00Z", false),
            ("outside Mon-Fri 06:00-19:00", "2026-03-27T17:59:59Z", false),
            ("outside Mon-Fri 06:00-19:00", "2026-03-27T18:00:00Z", true),
            ("outside Mon-Fri 06:00-19:00", "2026-03-28T12:00:00Z", true),
            ("outside Mon-Fri 06:00-19:00", "2026-03-30T04:00:00Z", false),
            ("Sunday 22:00-6:00", "2026-03-30T03:59:00Z", true),
            ("Sunday 22:00-6:00", "2026-03-29T03:00:00Z", false),
            ("fri-mon", "2026-03-30T21:59:00Z", true),
            ("fri-mon", "2026-03-30T22:00:00Z", false),
            ("Tue, Thu; Sat 08:00-09:00, 12:00-24:00", "2026-03-28T22:59:00Z", true),
            ("Tue, Thu; Sat 08:00-09:00, 12:00-24:00", "2026-03-28T09:00:00Z", false),
            ("12:00-13:00", "2026-03-29T10:30:00Z", true),
        ] {
            let hours = Hours::parse(text, "Europe/Berlin").unwrap();
            assert_eq!(hours.contains(parse_unix_ms(time).unwrap()), is_within, "{text} {time}");
        }
    }

    #[test]
    fn unclear_hours_are_refused() {
        let long = "Mon;".repeat(64) + "Mon";
        for text in [
            "",
            "outside",
            "Mo",
            "Mon-",
            "Mon;",
            "6-19",
            "06:00",
            "06:00-06:00",
            "24:00-01:00",
            "06:60-07:00",
            "06:00-24:01",
            "6:0-7:0",
            "06:00-19:00 Mon",
            "Mon 06:00-07:00, Tue",
            &long,
        ] {
            let error = Hours::parse(text, "UTC").unwrap_err().to_string();
            assert!(error.starts_with("hours is"), "{text}: {error}");
        }
        assert!(Hours::parse("Mon", "Berlin").unwrap_err().to_string().starts_with("timeZone is"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn window_and_its_reverse_divide_each_day(a in 0..DAY_MINUTES, b in 0..DAY_MINUTES, ms in 0..1_u64 << 42) {
            prop_assume!(a != b);
            let [a, b] = [a, b].map(|it| format!("{}:{:02}", it / 60, it % 60));
            let has = |text: String| Hours::parse(&text, "America/Havana").unwrap().contains(UnixMs(ms));
            prop_assert_ne!(has(format!("{a}-{b}")), has(format!("{b}-{a}")));
            prop_assert_eq!(has(format!("outside Wed-Tue {a}-{b}")), has(format!("{b}-{a}")));
        }

        #[test]
        fn any_text_is_refused_or_has_windows_within_a_week(text in "(mon|sun|outside |[-,; :é]|[0-9]{1,3}){0,12}") {
            let windows = Hours::parse(&text, "UTC").map(|it| it.windows).unwrap_or_default();
            prop_assert!(windows.iter().all(|it| it.start < WEEK_MINUTES && it.length <= DAY_MINUTES));
        }
    }
}
