//! Reads the rows of a CSV table.

use std::io::Read;

use super::{
    FileError,
    args::ReadOptions,
    cell::{self, DecimalMark},
    columns,
    csv_header::{Column, ID_ADVICE, Sample},
    csv_records::Records,
    quoted,
    record::{Field, Findings, OtherPosition, Parsed, Record},
    roles::Role,
    text::Text,
};
use crate::output::format::pluralize;

/// The number of line ends in the sample; CRLF counts twice.
const SAMPLE_LINES: usize = 400;
const MIXED_WARNINGS_MAX: usize = 5;

/// The kinds of cells that a column has had.
#[derive(Clone, Default)]
struct Kinds {
    has_number: bool,
    /// The line and quoted content of the first cell that has a digit but is text.
    first_text: Option<(u64, String)>,
}

pub(super) struct CsvReader {
    records: Records,
    columns: Vec<Column>,
    kinds: Vec<Kinds>,
    /// The number of columns up to the last one that has a name.
    width: usize,
    mark: DecimalMark,
    /// Whether a quote that joins rows is reported. It is not if the header or a flag shows that quotes are meant.
    checks_quotes: bool,
    may_quote_only_text: bool,
    warnings: Vec<String>,
}

impl CsvReader {
    /// Consumes the text up to the end of the header.
    pub fn open(
        text: &mut Text<impl Read>,
        options: &mut ReadOptions,
        findings: &mut Findings,
    ) -> Result<Self, FileError> {
        let first_line = text.line();
        let lines = text.peek(SAMPLE_LINES)?.to_vec();
        let Some(sample) = Sample::best(&lines, first_line, options) else {
            let fallback = || no_header(first_line, &lines, options);
            return Err(text.failure_ahead().unwrap_or_else(fallback));
        };
        let (mut records, mut skipped, mut warnings) =
            (Records::new(sample.dialect), 0, Vec::new());
        while sample.line > 0 && records.next(text)?.is_some_and(|(line, _)| line < sample.line) {
            skipped += 1;
        }
        if skipped > 0 {
            let (rows, line) = (pluralize(skipped, "row"), sample.line);
            warnings.push(format!("skipped {rows} above the header, which is on line {line}"));
        }
        columns::recognize_traccar(&sample.names(), options, findings);
        columns::find_time(&sample.names(), findings);
        let columns = sample.columns(options, &mut warnings);
        let columns = columns.map_err(|it| FileError::at(sample.line.max(first_line), it))?;
        let mark = options.decimal.unwrap_or_else(|| sample.decimal_mark(&columns));
        if mark == DecimalMark::Comma && options.decimal.is_none() {
            warnings
                .push("numbers were read with a decimal comma; --decimal names the mark".into());
        }
        let checks_quotes = options.quoting.is_none() && !sample.is_header_quoted();
        let may_quote_only_text = sample.may_quote_only_text(&columns);
        let (kinds, width) = (vec![Kinds::default(); columns.len()], sample.width());
        Ok(Self {
            records,
            columns,
            kinds,
            width,
            mark,
            checks_quotes,
            may_quote_only_text,
            warnings,
        })
    }

    pub fn next(
        &mut self,
        text: &mut Text<impl Read>,
        (options, findings): (&ReadOptions, &mut Findings),
    ) -> Result<Option<(u64, Parsed)>, FileError> {
        let Some((line, fault)) = self.records.next(text)? else { return Ok(None) };
        if fault.is_none() && self.checks_quotes && self.records.has_joined_rows(self.width) {
            let reason = format!(
                "a quote joins this row with those up to line {}; give --quoting none if quotes are \
                 text, or --quoting csv if that is one cell",
                text.line()
            );
            // Among commas, two lines are as likely to be an address.
            if self.records.dialect.separator == b'\t' || text.line() > line + 1 {
                return Err(FileError::at(line, reason));
            }
            if !self.warnings.iter().any(|it| it.contains("a quote joins")) {
                self.warnings.push(format!("line {line}: {reason}"));
            }
        }
        Ok(Some((line, fault.map_or_else(|| self.record(line, (options, findings)), Err))))
    }

    /// Returns whether the writer of the last row has quoted its text and not its numbers, as R and an
    /// export do. A row of an export has either numbers or nothing for its coordinates.
    fn quotes_only_text(&self) -> bool {
        let cells = self.columns.iter().zip(&self.records.cells).zip(&self.records.quoted);
        let mut bare = cells.filter(|(_, is_quoted)| !**is_quoted).map(|(cell, _)| cell);
        self.may_quote_only_text
            && bare.any(|(column, cell)| {
                column.role == Role::X || cell::number(cell, self.mark).is_some()
            })
    }

    fn record(&mut self, line: u64, (options, findings): (&ReadOptions, &mut Findings)) -> Parsed {
        let (cells, mark) = (&self.records.cells, self.mark);
        if cells.len() < self.width
            || cells.iter().skip(self.columns.len()).any(|it| !it.is_empty())
        {
            return Err(format!(
                "the row has {}, but the header has {}; a cell that contains the separator needs quotes",
                pluralize(cells.len() as u64, "cell"),
                self.width
            ));
        }
        let (quotes_only_text, separator) =
            (self.quotes_only_text(), char::from(self.records.dialect.separator));
        let mut fields = Vec::with_capacity(cells.len());
        let cells = cells.iter().zip(&self.records.quoted);
        for ((column, kinds), (cell, is_quoted)) in
            self.columns.iter().zip(&mut self.kinds).zip(cells)
        {
            let is_quoted_number = quotes_only_text
                && *is_quoted
                && !cell.contains(separator)
                && cell::number(cell, mark).is_some();
            let field =
                Field { is_text: column.is_text || is_quoted_number, mark, ..Field::plain(cell) };
            if column.role == Role::JsonField && !field.is_text {
                kinds.observe(line, cell, mark);
            }
            fields.extend((!cell.is_empty()).then_some((column.name.as_str(), column.role, field)));
        }
        let other = match options.no_position || self.columns.iter().any(|it| it.role == Role::X) {
            true => OtherPosition::Given(None),
            false => OtherPosition::JsonFields(options, findings),
        };
        Record::of(fields.into_iter(), other, options)
    }

    pub fn warnings(&self) -> Vec<String> {
        let columns = self.columns.iter().zip(&self.kinds);
        let mixed = columns.filter(|(_, kinds)| kinds.has_number).filter_map(|(column, kinds)| {
            let ((line, cell), name) = (kinds.first_text.as_ref()?, quoted(&column.name));
            Some(format!(
                "the column {name} has numbers and text, such as {cell} on line {line}; --text stores \
                 a whole column as text"
            ))
        });
        self.warnings.iter().cloned().chain(mixed.take(MIXED_WARNINGS_MAX)).collect()
    }
}

impl Kinds {
    fn observe(&mut self, line: u64, cell: &str, mark: DecimalMark) {
        if !cell.contains(|c: char| c.is_ascii_digit()) {
            return;
        }
        if cell::number(cell, mark).is_some() {
            self.has_number = true;
        } else if self.first_text.is_none() && !cell.starts_with(['\'', '{', '[']) {
            self.first_text = Some((line, quoted(cell)));
        }
    }
}

fn no_header(line: u64, sample: &[u8], options: &ReadOptions) -> FileError {
    if let Some(line) = options.header {
        return FileError::at(line, "no row begins on the line that --header names");
    }
    let sample = String::from_utf8_lossy(sample);
    let first = quoted(sample.lines().next().unwrap_or_default());
    let column = options.id.as_deref().map_or("of ids".to_owned(), quoted);
    let reason = format!(
        "neither {first} nor the next rows are a CSV header with a column {column}; {ID_ADVICE}; \
         without a header, give --columns; see also --separator and --format"
    );
    FileError::at(line, reason)
}
