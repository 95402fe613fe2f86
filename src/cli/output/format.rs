//! Human-readable formatting of numbers, times, tables and untrusted text.

use std::{
    io::{Write as _, stderr},
    time::{Duration, UNIX_EPOCH},
};

use bytesize::ByteSize;
use serde_json::Value;

/// Microseconds in a unit that keeps the number short.
pub(crate) fn micros(us: u64) -> String {
    match us {
        0..10_000 => format!("{us} µs"),
        10_000..10_000_000 => format!("{:.1} ms", us as f64 / 1e3),
        _ => format!("{:.1} s", us as f64 / 1e6),
    }
}

/// Bytes in a unit that keeps the number short.
pub(crate) fn bytes(count: u64) -> String {
    ByteSize(count).display().iec().to_string()
}

/// Formats a count with its noun, adding "s" unless the count is 1.
pub(crate) fn pluralize(count: u64, thing: &str) -> String {
    format!("{count} {thing}{}", if count == 1 { "" } else { "s" })
}

/// Seconds as days, hours, minutes and seconds.
pub(crate) fn duration(seconds: u64) -> String {
    humantime::format_duration(Duration::from_secs(seconds)).to_string()
}

/// Formats a timestamp from a node's JSON: a string, or Unix time in milliseconds.
pub(crate) fn time(at: &Value) -> String {
    match at {
        Value::String(text) => one_line(text),
        Value::Number(ms) => {
            let ms = Duration::from_millis(ms.as_u64().unwrap_or_default());
            let at = UNIX_EPOCH.checked_add(ms).unwrap_or(UNIX_EPOCH);
            humantime::format_rfc3339_millis(at).to_string()
        }
        _ => String::new(),
    }
}

/// Prints a status line on standard error.
pub(crate) fn print_status(text: &str) {
    // A closed standard error is not a failure.
    let _ = writeln!(stderr(), "nomad: {text}");
}

/// Replaces control characters in untrusted text, which could otherwise drive the terminal.
pub(crate) fn one_line(text: &str) -> String {
    text.replace(|letter: char| letter.is_control(), " ")
}

/// Lays out rows in columns as wide as their widest cell, two spaces apart. The first `texts`
/// columns are left-aligned; the rest are numbers and right-aligned.
pub(crate) fn columns<R: AsRef<[String]>>(rows: &[R], texts: usize) -> Vec<String> {
    let mut widths = Vec::new();
    for row in rows {
        widths.resize(widths.len().max(row.as_ref().len()), 0);
        for (width, cell) in widths.iter_mut().zip(row.as_ref()) {
            *width = cell.chars().count().max(*width);
        }
    }
    let line = |row: &R| {
        let cells = row.as_ref().iter().zip(&widths).enumerate();
        let cells = cells.map(|(index, (cell, &width))| match index < texts {
            true => format!("{cell:<width$}"),
            false => format!("{cell:>width$}"),
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_formatted_compactly() {
        assert_eq!(
            [0, 9_999, 10_000, 12_345_678].map(micros),
            ["0 µs", "9999 µs", "10.0 ms", "12.3 s"]
        );
        assert_eq!(
            [0, 1023, 1024, 1_572_864, 1 << 50].map(bytes),
            ["0 B", "1023 B", "1.0 KiB", "1.5 MiB", "1.0 PiB"]
        );
        assert_eq!(bytes(u64::MAX), "16.0 EiB");
        assert_eq!(duration(0), "0s");
        assert_eq!(
            [0, 1, 2].map(|count| pluralize(count, "node")),
            ["0 nodes", "1 node", "2 nodes"]
        );
    }

    #[test]
    fn time_accepts_text_or_milliseconds() {
        assert_eq!(time(&1_700_000_000_123u64.into()), "2023-11-14T22:13:20.123Z");
        assert_eq!(time(&"2023-11-14T22:13:20Z".into()), "2023-11-14T22:13:20Z");
        assert_eq!(time(&Value::Null), "");
    }

    #[test]
    fn columns_fit_widest_cell() {
        let row = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
        let text = columns(&[row(["a", "wide", "c"]), row(["", "µ", ""])], 3).concat();
        assert_eq!(text, "a  wide  c\n   µ\n");
    }

    #[test]
    fn one_line_replaces_control_characters() {
        assert_eq!(one_line("a\nb\u{1b}[2Jc"), "a b [2Jc");
    }
}
