//! Medians, spreads, ratios, and tables of them.

use std::fmt;

use serde::Serialize;

/// Median and range of repeated measurements.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Spread {
    /// For an even count, the mean of the two middle values.
    pub median: f64,
    pub min: f64,
    pub max: f64,
}

impl Spread {
    /// The spread of the ratios of two systems, round by round.
    pub fn of_ratios(runs: &[f64], others: &[f64]) -> Self {
        Self::of(ratios(runs, others))
    }

    /// Formats a ratio with its range.
    pub fn ratio_text(self) -> String {
        format!("{:.2} ({:.2}-{:.2})", self.median, self.min, self.max)
    }

    /// All fields are zero if `values` is empty.
    pub fn of(values: impl IntoIterator<Item = f64>) -> Spread {
        let mut sorted: Vec<f64> = values.into_iter().collect();
        sorted.sort_by(f64::total_cmp);
        let at = |index: usize| sorted.get(index).copied().unwrap_or(0.0);
        let (low, high) = (sorted.len().saturating_sub(1) / 2, sorted.len() / 2);
        Spread {
            median: (at(low) + at(high)) / 2.0,
            min: at(0),
            max: at(sorted.len().saturating_sub(1)),
        }
    }
}

fn ratios(runs: &[f64], others: &[f64]) -> Vec<f64> {
    let ratio = |(run, other): (&f64, &f64)| if *other > 0.0 { run / other } else { 0.0 };
    runs.iter().zip(others).map(ratio).collect()
}

/// The ratios of two systems, round by round, and how precisely their median is known.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Comparison {
    #[serde(flatten)]
    spread: Spread,
    /// The median's 95 % confidence interval, which needs at least six rounds.
    interval: Option<(f64, f64)>,
}

impl Comparison {
    pub fn of(runs: &[f64], others: &[f64]) -> Self {
        let mut sorted = ratios(runs, others);
        sorted.sort_by(f64::total_cmp);
        let interval = outside_interval(sorted.len())
            .and_then(|count| Some((*sorted.get(count)?, *sorted.iter().nth_back(count)?)));
        Self { spread: Spread::of(sorted), interval }
    }

    pub fn median(self) -> f64 {
        self.spread.median
    }

    /// Whether the whole confidence interval misses the target; `None` without an interval.
    pub fn surely_misses(self, target: Target) -> Option<bool> {
        self.interval.map(|(low, high)| !target.is_met(low) && !target.is_met(high))
    }

    /// Formats the median with its interval in brackets, or else with its range in parentheses.
    pub fn text(self) -> String {
        match self.interval {
            Some((low, high)) => format!("{:.2} [{low:.2}, {high:.2}]", self.spread.median),
            None => self.spread.ratio_text(),
        }
    }
}

/// The bound on a ratio.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Target {
    AtLeast(f64),
    AtMost(f64),
}

impl Target {
    pub fn is_met(self, ratio: f64) -> bool {
        match self {
            Self::AtLeast(min) => ratio >= min,
            Self::AtMost(max) => ratio <= max,
        }
    }

    /// Formats the target, and whether `ratio` meets it.
    pub fn cells(self, ratio: f64) -> [String; 2] {
        [self.to_string(), pass_label(self.is_met(ratio)).to_owned()]
    }
}

impl fmt::Display for Target {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtLeast(min) => write!(out, "≥ {min:.2}"),
            Self::AtMost(max) => write!(out, "≤ {max:.2}"),
        }
    }
}

/// Returns how many sorted samples at each end lie outside the median's 95 % confidence interval.
/// The number of samples below the true median is binomial, whatever their distribution.
fn outside_interval(samples: usize) -> Option<usize> {
    let (mut log_probability, mut tail) = (-(samples as f64), 0.0);
    let is_unlikely = |below: &usize| {
        tail += log_probability.exp2();
        log_probability += ((samples - below) as f64 / (below + 1) as f64).log2();
        tail <= 0.025
    };
    (0..samples).take_while(is_unlikely).last()
}

/// Formats a count, in thousands (`k`) from 100,000 on.
pub fn short(value: f64) -> String {
    if value >= 100_000.0 { format!("{:.0}k", value / 1000.0) } else { format!("{value:.0}") }
}

/// `pass` or `FAIL`.
pub fn pass_label(is_passed: bool) -> &'static str {
    if is_passed { "pass" } else { "FAIL" }
}

/// Aligns `rows` as a table: the first row is the header, the first column is left-aligned, the
/// others right-aligned.
pub fn table(rows: &[Vec<String>]) -> String {
    let column_count = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..column_count).map(width).collect();
    let mut text = String::new();
    for row in rows {
        for (column, (cell, width)) in row.iter().zip(&widths).enumerate() {
            let padding = " ".repeat(width - cell.chars().count());
            match column {
                0 => text.extend([cell, padding.as_str()]),
                _ => text.extend(["  ", padding.as_str(), cell]),
            }
        }
        text.truncate(text.trim_end().len());
        text.push('\n');
    }
    text
}
