//! Progress as one line that is redrawn on a terminal, and as periodic lines elsewhere.

use std::{
    io::{IsTerminal as _, stderr},
    sync::LazyLock,
};

use indicatif::{MultiProgress, ProgressBar, ProgressFinish, ProgressStyle};

use crate::output::progress::Progress;

/// The bars on the terminal. An import has two.
static BARS: LazyLock<MultiProgress> = LazyLock::new(MultiProgress::new);

pub(crate) struct Bar {
    /// `None` on a terminal.
    lines: Option<Progress>,
    bar: ProgressBar,
}

fn style(has_total: bool) -> ProgressStyle {
    let total = if has_total { "[{bar:24}] {percent:>3} % " } else { "" };
    ProgressStyle::with_template(&format!("{total}{{pos}} {{prefix}}, {{per_sec:0}}"))
        .unwrap_or_else(|_| ProgressStyle::default_bar())
        .progress_chars("#-")
}

impl Bar {
    pub fn new(verb: &'static str) -> Self {
        Self::counting("objects", verb)
    }

    pub fn of_rows(verb: &'static str) -> Self {
        Self::counting("rows", verb)
    }

    fn counting(items: &'static str, verb: &'static str) -> Self {
        let lines = (!stderr().is_terminal()).then(|| Progress::new(verb, None).counting(items));
        let bar = BARS.add(ProgressBar::no_length()).with_finish(ProgressFinish::AndClear);
        Self { lines, bar: bar.with_style(style(false)).with_prefix(format!("{items} {verb}")) }
    }

    pub fn count(&self) -> usize {
        self.bar.position() as usize
    }

    /// Counts objects. `fraction` is the part of the work that is done, if known.
    pub fn add(&mut self, count: usize, fraction: Option<f64>) {
        if let Some(lines) = &mut self.lines {
            lines.add(count);
        } else if let Some(fraction) = fraction.filter(|it| *it > 0.0) {
            if self.bar.length().is_none() {
                self.bar.set_style(style(true));
            }
            self.bar.set_length(((self.count() + count) as f64 / fraction) as u64);
        }
        self.bar.inc(count as u64);
    }
}
