//! Medians, spreads, ratios, and tables of them.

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
        Self::of(
            runs.iter()
                .zip(others)
                .map(|(run, other)| if *other > 0.0 { run / other } else { 0.0 }),
        )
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
