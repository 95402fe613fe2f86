//! Progress of a command that handles many objects or waits, on standard error.

use std::time::Duration;

use tokio::time::Instant;

use super::format::{duration, one_line, print_status};
use crate::bench::clock::now;

/// The interval between lines. A command that ends sooner prints none.
const INTERVAL: Duration = Duration::from_secs(1);
const WAITING_INTERVAL: Duration = Duration::from_secs(10);

/// Counts objects and reports the count periodically.
pub(crate) struct Progress {
    /// What has happened to the objects, as in "12 objects saved".
    verb: &'static str,
    noun: &'static str,
    total: Option<usize>,
    count: usize,
    reported_at: Instant,
}

impl Progress {
    pub(crate) fn new(verb: &'static str, total: Option<usize>) -> Self {
        Self { verb, noun: "objects", total, count: 0, reported_at: now() }
    }

    pub(crate) fn counting(self, noun: &'static str) -> Self {
        Self { noun, ..self }
    }

    pub(crate) fn add(&mut self, count: usize) {
        if let Some(line) = self.advance(count) {
            print_status(&line);
        }
    }

    /// Counts objects, and returns a line if one is due.
    fn advance(&mut self, count: usize) -> Option<String> {
        self.count += count;
        if now() - self.reported_at < INTERVAL {
            return None;
        }
        self.reported_at = now();
        let total = self.total.map(|total| format!(" of {total}")).unwrap_or_default();
        Some(format!("{}{total} {} {} so far", self.count, self.noun, self.verb))
    }
}

/// Reports what a command waits for: when that changes, and again every [`WAITING_INTERVAL`].
pub(crate) struct Waiting {
    started_at: Instant,
    reported_at: Instant,
    reason: String,
}

impl Waiting {
    pub(crate) fn new() -> Self {
        Self { started_at: now(), reported_at: now(), reason: String::new() }
    }

    pub(crate) fn show(&mut self, reason: String) {
        if reason != self.reason {
            print_status(&one_line(&reason));
        } else if now() - self.reported_at >= WAITING_INTERVAL {
            let waited = duration((now() - self.started_at).as_secs());
            print_status(&one_line(&format!("{reason} ({waited} so far)")));
        } else {
            return;
        }
        (self.reason, self.reported_at) = (reason, now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn progress_is_reported_once_per_interval() {
        let mut progress = Progress::new("deleted", Some(9));
        assert_eq!(progress.advance(2), None);
        tokio::time::advance(INTERVAL).await;
        assert_eq!(progress.advance(1).unwrap(), "3 of 9 objects deleted so far");
        assert_eq!(progress.advance(1), None);
    }
}
