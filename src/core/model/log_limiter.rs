//! Rate limiter for log lines that unknown peers can trigger.
//!
//! Each line is written at most once a minute, with its count, and the number of distinct lines is
//! bounded. Otherwise anyone who reaches a port could fill the disk and hide important lines.

use std::collections::BTreeMap;

use super::time::MonotonicUs;

/// Minimum interval between repetitions of a line.
const INTERVAL_US: u64 = 60_000_000;

/// Maximum number of distinct lines per interval.
const LINES_MAX: usize = 64;

/// Tracks the lines of the last minute.
#[derive(Debug, Default)]
pub struct LogLimiter {
    /// When each line was last written, and its occurrences since.
    lines: BTreeMap<String, (MonotonicUs, u64)>, // invariant: at most LINES_MAX
}

impl LogLimiter {
    /// Counts an occurrence of `line`. If it may be written now, returns the number of occurrences
    /// since it last was.
    pub fn admit(&mut self, now: MonotonicUs, line: &str) -> Option<u64> {
        let is_over = |at: MonotonicUs| now.since(at) >= INTERVAL_US;
        if let Some((at, count)) = self.lines.get_mut(line) {
            *count += 1;
            if !is_over(*at) {
                return None;
            }
            *at = now;
            return Some(std::mem::take(count));
        }
        if self.lines.len() >= LINES_MAX {
            self.lines.retain(|_, (at, _)| !is_over(*at));
        }
        (self.lines.len() < LINES_MAX).then(|| {
            self.lines.insert(line.to_owned(), (now, 0));
            1
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_repeats_per_minute_and_distinct_lines() {
        let (mut lines, at) = (LogLimiter::default(), |s: u64| MonotonicUs(s * 1_000_000));
        assert_eq!(lines.admit(at(0), "a"), Some(1));
        assert_eq!((lines.admit(at(1), "a"), lines.admit(at(59), "a")), (None, None));
        assert_eq!(lines.admit(at(59), "b"), Some(1));
        assert_eq!((lines.admit(at(61), "a"), lines.admit(at(61), "b")), (Some(3), None));
        let written = (0..1_000).filter(|n| lines.admit(at(62), &n.to_string()).is_some()).count();
        assert_eq!(written, LINES_MAX - 2);
        assert_eq!(lines.admit(at(200), "c"), Some(1), "expired lines free their slots");
    }
}
