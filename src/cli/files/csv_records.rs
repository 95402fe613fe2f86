//! Splits text into CSV records.
//!
//! The crate `csv` accepts any input: it has no limit on a record's size, lets an unclosed quote
//! take in the following rows, and counts only LF as a line. So each record is delimited and checked
//! here before the crate splits it.

use std::{collections::VecDeque, io::Read};

use csv::{ReaderBuilder, StringRecord};

use super::{
    FileError,
    text::{Text, is_line_end},
};

/// The most that a spreadsheet has.
pub(super) const COLUMNS_MAX: usize = 16_384;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    CellStart,
    Unquoted,
    Quoted,
    /// After a quote in a quoted cell: its end, or half of an escaped quote.
    QuoteSeen,
    /// In the spaces after a quoted cell.
    Closed,
    /// In text after a quoted cell.
    Misquoted,
}

impl State {
    fn after(self, byte: u8, Dialect { separator, has_quotes }: Dialect) -> Self {
        match (self, byte) {
            (_, b'"') if !has_quotes => Self::Unquoted,
            (Self::Quoted, b'"') => Self::QuoteSeen,
            (Self::Quoted, _) | (Self::CellStart | Self::QuoteSeen, b'"') => Self::Quoted,
            _ if byte == separator => Self::CellStart,
            (Self::QuoteSeen, b' ' | b'\t') => Self::Closed,
            (_, b' ' | b'\t') => self,
            (Self::CellStart | Self::Unquoted, _) => Self::Unquoted,
            _ => Self::Misquoted,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Dialect {
    pub separator: u8,
    /// Whether quotes can enclose a cell.
    pub has_quotes: bool,
}

pub(super) struct Records {
    pub dialect: Dialect,
    raw: Vec<u8>,
    splitter: csv::Reader<VecDeque<u8>>,
    /// The cells of the last good record. Those without quotes are trimmed.
    pub cells: StringRecord,
    /// Whether each of them had quotes.
    pub quoted: Vec<bool>,
}

impl Records {
    pub fn new(dialect: Dialect) -> Self {
        let mut builder = ReaderBuilder::new();
        builder
            .delimiter(dialect.separator)
            .quoting(dialect.has_quotes)
            .has_headers(false)
            .flexible(true);
        let splitter = builder.from_reader(VecDeque::new());
        Self { dialect, raw: Vec::new(), splitter, cells: StringRecord::new(), quoted: Vec::new() }
    }

    /// Returns whether the last record has several lines, each with the separators of a whole row.
    pub fn has_joined_rows(&self, width: usize) -> bool {
        let is_row = |line: &[u8]| {
            line.iter().filter(|byte| **byte == self.dialect.separator).count() + 1 >= width.max(2)
        };
        let mut lines = self.raw.split(|byte| is_line_end(*byte)).filter(|line| !line.is_empty());
        lines.clone().nth(1).is_some() && lines.all(is_row)
    }

    /// Reads the next record that is not blank. Returns its first line, and why it is bad if it is.
    pub fn next(
        &mut self,
        text: &mut Text<impl Read>,
    ) -> Result<Option<(u64, Option<String>)>, FileError> {
        const UNCLOSED: &str =
            "a quote that opens a cell is not closed; if quotes are text, give --quoting none";
        while text.skip(is_line_end)?.is_some() {
            let (line, dialect, mut state) = (text.line(), self.dialect, State::CellStart);
            self.raw.clear();
            text.take_while(&mut self.raw, UNCLOSED, |byte| {
                let is_end = is_line_end(byte) && state != State::Quoted;
                state = state.after(byte, dialect);
                !is_end
            })?;
            if state == State::Quoted {
                return Err(FileError::at(line, UNCLOSED));
            }
            if let Err(reason) = self.split() {
                let reason = match text.line() {
                    last if last > line => format!("{reason} (the row ends on line {last})"),
                    _ => reason,
                };
                return Ok(Some((line, Some(reason))));
            }
            if self.cells.iter().any(|cell| !cell.is_empty()) {
                return Ok(Some((line, None)));
            }
        }
        Ok(None)
    }

    /// Passes `raw` to the splitter without the spaces around its cells.
    fn split(&mut self) -> Result<(), String> {
        let (mut state, mut is_quoted) = (State::CellStart, false);
        self.quoted.clear();
        // `end` follows the last byte that is certain to stay.
        let (mut trimmed, mut end) = (Vec::with_capacity(self.raw.len() + 1), 0);
        for &byte in &self.raw {
            state = state.after(byte, self.dialect);
            is_quoted |= state == State::Quoted;
            let is_separator = byte == self.dialect.separator && state == State::CellStart;
            match state {
                State::Misquoted => {
                    let reason = "text follows the quote that closes a cell; a quote is missing, \
                                  or one inside the cell is not doubled; if quotes are text, give \
                                  --quoting none";
                    return Err(reason.to_owned());
                }
                _ if is_separator => {
                    trimmed.truncate(end);
                    self.quoted.push(std::mem::take(&mut is_quoted));
                }
                State::CellStart | State::Closed => continue,
                _ => {}
            }
            trimmed.push(byte);
            if state != State::Unquoted || !matches!(byte, b' ' | b'\t') {
                end = trimmed.len();
            }
        }
        self.quoted.push(is_quoted);
        if self.quoted.len() > COLUMNS_MAX {
            return Err(format!("the row has more than {COLUMNS_MAX} cells"));
        }
        trimmed.truncate(end);
        self.cells.clear();
        // The splitter skips an empty line, and reads nothing more once it has run out of input.
        if !trimmed.is_empty() {
            trimmed.push(b'\n');
            *self.splitter.get_mut() = trimmed.into();
            self.splitter.read_record(&mut self.cells).map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}
