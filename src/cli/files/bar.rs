//! Progress as one line that is redrawn on a terminal, and as periodic lines elsewhere.

use std::{
    io::{IsTerminal as _, Write as _, stderr},
    time::Duration,
};

use tokio::time::Instant;

use crate::{bench::clock::now, output::progress::Progress};

const INTERVAL: Duration = Duration::from_millis(100);
const WIDTH: usize = 24;
const ERASE_LINE: &str = "\r\x1b[K";

pub(crate) struct Bar {
    /// `None` on a terminal.
    lines: Option<Progress>,
    /// Such as `objects exported`.
    label: String,
    count: usize,
    started_at: Instant,
    drawn_at: Instant,
}

impl Bar {
    pub fn new(verb: &'static str) -> Self {
        let lines = (!stderr().is_terminal()).then(|| Progress::new(verb, None));
        let started_at = now();
        Self { lines, label: format!("objects {verb}"), count: 0, started_at, drawn_at: started_at }
    }

    pub fn of_rows(verb: &'static str) -> Self {
        let mut bar = Self::new(verb);
        bar.label = format!("rows {verb}");
        bar.lines = bar.lines.take().map(|lines| lines.counting("rows"));
        bar
    }

    pub fn count(&self) -> usize {
        self.count
    }

    /// Counts objects. `fraction` is the part of the work that is done, if known.
    pub fn add(&mut self, count: usize, fraction: Option<f64>) {
        self.count += count;
        if let Some(lines) = &mut self.lines {
            lines.add(count);
        } else if now() - self.drawn_at >= INTERVAL {
            self.drawn_at = now();
            let line = render(self.count, &self.label, self.drawn_at - self.started_at, fraction);
            let _ = write!(stderr(), "{ERASE_LINE}{line}");
        }
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        if self.drawn_at != self.started_at {
            let _ = write!(stderr(), "{ERASE_LINE}");
        }
    }
}

fn render(count: usize, label: &str, elapsed: Duration, fraction: Option<f64>) -> String {
    let bar = fraction.map(|fraction| {
        let fraction = fraction.clamp(0.0, 1.0);
        let filled = "#".repeat((fraction * WIDTH as f64) as usize);
        format!("[{filled:-<WIDTH$}] {:3} % ", (fraction * 100.0) as u32)
    });
    let rate = count as f64 / elapsed.as_secs_f64();
    format!("{}{count} {label}, {rate:.0}/s", bar.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bar_is_drawn_only_if_the_total_is_known() {
        let line = |fraction| render(500, "objects imported", Duration::from_secs(2), fraction);
        assert_eq!(
            line(Some(0.25)),
            "[######------------------]  25 % 500 objects imported, 250/s"
        );
        assert_eq!(line(None), "500 objects imported, 250/s");
    }
}
