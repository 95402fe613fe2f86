//! A user's text in a cell of a CSV. As in a spreadsheet, a leading apostrophe marks a cell as text.

/// The characters with which a spreadsheet formula can begin, also in their full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// Returns the cell, with its quotes, which a spreadsheet does not take for a formula.
pub(crate) fn text(text: &str) -> String {
    enclosed(starts_formula(text), text)
}

pub fn enclosed(has_apostrophe: bool, text: &str) -> String {
    format!("\"{}{}\"", if has_apostrophe { "'" } else { "" }, text.replace('"', "\"\""))
}

pub fn starts_formula(text: &str) -> bool {
    text.starts_with(['\t', '\r', '\n']) || text.trim_start().starts_with(FORMULA_STARTS)
}
