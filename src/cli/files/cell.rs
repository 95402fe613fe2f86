//! The text of a CSV cell as a JSON value, and back.
//!
//! As in a spreadsheet, a leading apostrophe marks a cell as text. It is removed only where the
//! text needs it, so `'s-Hertogenbosch` stays as it is.

use std::borrow::Cow;

use clap::ValueEnum;
use serde::de::IgnoredAny;

use super::json_record::{compact, json_string};
use nomad_api::csv::{enclosed, starts_formula};

/// Longer integers are identifiers, which many readers of JSON would round.
const INTEGER_DIGITS_MAX: usize = 15;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum DecimalMark {
    Point,
    Comma,
}

/// Returns the cell as a JSON number with the same digits, if it is one.
pub(super) fn number(cell: &str, mark: DecimalMark) -> Option<Cow<'_, str>> {
    let digits = cell.strip_prefix('-').unwrap_or(cell);
    if !digits.starts_with(|c: char| c.is_ascii_digit())
        || !digits.ends_with(|c: char| c.is_ascii_digit())
        || (digits.len() > INTEGER_DIGITS_MAX && digits.bytes().all(|byte| byte.is_ascii_digit()))
    {
        return None;
    }
    let text = with_point(cell, mark)?;
    serde_json::from_str::<f64>(&text).is_ok().then_some(text)
}

/// Replaces the decimal mark by a point. `None` if the cell has a point that is not the mark.
pub(super) fn with_point(cell: &str, mark: DecimalMark) -> Option<Cow<'_, str>> {
    match mark {
        DecimalMark::Point => Some(cell.into()),
        DecimalMark::Comma => (!cell.contains('.')).then(|| cell.replace(',', ".").into()),
    }
}

/// Returns the JSON of a cell that is not text.
pub(super) fn literal(cell: &str, mark: DecimalMark) -> Option<Cow<'_, str>> {
    if cell.starts_with(['{', '[']) {
        return serde_json::from_str::<IgnoredAny>(cell).is_ok().then(|| compact(cell));
    }
    let boolean = ["true", "false"].into_iter().find(|word| cell.eq_ignore_ascii_case(word));
    boolean.or((cell == "null").then_some(cell)).map(Cow::from).or_else(|| number(cell, mark))
}

pub(super) fn to_json(cell: &str, mark: DecimalMark) -> Cow<'_, str> {
    literal(cell, mark).unwrap_or_else(|| json_string(to_text(cell)).into())
}

pub(super) fn to_text(cell: &str) -> &str {
    cell.strip_prefix('\'').filter(|text| needs_apostrophe(text)).unwrap_or(cell)
}

/// Returns the cell, with its quotes, for a column that is always read as text.
pub(crate) fn of_text(text: &str) -> String {
    enclosed(text.is_empty() || starts_formula(text) || to_text(text) != text, text)
}

/// Returns the cell for compact JSON, with quotes unless it is a number. `None` if no cell can represent it,
/// or with `is_exact` if an import would give other escapes.
pub(crate) fn of_json(json: &str, is_exact: bool) -> Option<String> {
    let is_number = |text| number(text, DecimalMark::Point).is_some();
    if is_number(json) {
        return Some(json.to_owned());
    }
    if !json.starts_with('"') {
        return literal(json, DecimalMark::Point).map(|json| enclosed(false, &json));
    }
    let text: String = serde_json::from_str(json).ok()?;
    let is_usable = is_printable(&text) && (!is_exact || json_string(&text) == json);
    // Its quotes mark a number as text.
    let has_apostrophe = starts_formula(&text) || (needs_apostrophe(&text) && !is_number(&text));
    is_usable.then(|| enclosed(has_apostrophe, &text))
}

/// Whether the text has no control characters other than tabs and line ends.
pub(super) fn is_printable(text: &str) -> bool {
    !text.contains(|c: char| c.is_control() && !matches!(c, '\t' | '\n' | '\r'))
}

fn needs_apostrophe(text: &str) -> bool {
    let text = text.trim_start_matches('\'');
    text.is_empty() || starts_formula(text) || literal(text, DecimalMark::Point).is_some()
}
