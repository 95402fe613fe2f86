//! Reads a CSV table. Its first lines decide the separator, the header and the decimal mark.

use std::{cmp::Reverse, collections::HashSet, io::Read};

use csv::StringRecord;
use encoding_rs::UTF_8;

use super::{
    FileError,
    args::ReadOptions,
    cell::{self, DecimalMark},
    csv_records::Records,
    quoted,
    record::{Field, Parsed, Record},
    roles::{self, Role, Wanted},
    text::Text,
};
use crate::format::pluralize;

const SEPARATORS: [u8; 4] = *b",;\t|";
/// The number of line ends in the sample; CRLF counts twice.
const SAMPLE_LINES: usize = 400;
/// The number of rows among which the header is sought.
const HEADER_ROWS_MAX: usize = 30;
const MIXED_WARNINGS_MAX: usize = 5;

struct Column {
    name: String,
    role: Role,
    is_text: bool,
    has_number: bool,
    /// The line and quoted content of the first cell that has a digit but is text.
    first_text: Option<(u64, String)>,
}

pub(super) struct CsvReader {
    records: Records,
    columns: Vec<Column>,
    /// The number of columns up to the last one that has a name.
    width: usize,
    mark: DecimalMark,
    warnings: Vec<String>,
}

impl CsvReader {
    /// Consumes the text up to the end of the header.
    pub fn open(text: &mut Text<impl Read>, options: &ReadOptions) -> Result<Self, FileError> {
        let first_line = text.line();
        let sample = text.peek(SAMPLE_LINES)?.to_vec();
        let separators = options.separator.map_or(SEPARATORS.to_vec(), |given| vec![given]);
        let tables = separators.into_iter().filter_map(|it| Sample::of(&sample, it, options));
        let best = tables.min_by_key(|table| table.rank);
        let Some(table) = best else {
            let fallback = || no_header(first_line, &sample, options);
            return Err(text.failure_ahead().unwrap_or_else(fallback));
        };
        let (header_line, mut records) =
            (first_line + table.line - 1, Records::new(table.separator));
        let mut skipped = 0;
        while records.next(text)?.is_some_and(|(line, _)| line < header_line) {
            skipped += 1;
        }
        let columns =
            columns(&records.cells, options).map_err(|it| FileError::at(header_line, it))?;
        let width = records.cells.iter().rev().skip_while(|name| name.is_empty()).count();
        let mark = options.decimal.unwrap_or_else(|| table.decimal_mark(&columns));
        let mut warnings = Vec::new();
        if skipped > 0 {
            let rows = pluralize(skipped, "row");
            warnings
                .push(format!("skipped {rows} above the header, which is on line {header_line}"));
        }
        if mark == DecimalMark::Comma && options.decimal.is_none() {
            warnings
                .push("numbers were read with a decimal comma; --decimal names the mark".into());
        }
        Ok(Self { records, columns, width, mark, warnings })
    }

    pub fn next(&mut self, text: &mut Text<impl Read>) -> Result<Option<(u64, Parsed)>, FileError> {
        let row = self.records.next(text)?;
        Ok(row.map(|(line, fault)| (line, fault.map_or_else(|| self.record(line), Err))))
    }

    fn record(&mut self, line: u64) -> Parsed {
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
        for (column, cell) in self.columns.iter_mut().zip(cells) {
            column.observe(line, cell, mark);
        }
        let filled = self.columns.iter().zip(cells).filter(|(_, cell)| !cell.is_empty());
        let fields = filled.map(|(column, cell)| {
            let field =
                if column.is_text { Field::TextCell(cell) } else { Field::Cell(cell, mark) };
            (column.name.as_str(), column.role, field)
        });
        Record::of(fields, None)
    }

    pub fn warnings(&self) -> Vec<String> {
        let mixed = self.columns.iter().filter(|column| column.has_number).filter_map(|column| {
            let ((line, cell), name) = (column.first_text.as_ref()?, quoted(&column.name));
            Some(format!(
                "the column {name} has numbers and text, such as {cell} on line {line}; --text stores \
                 a whole column as text"
            ))
        });
        self.warnings.iter().cloned().chain(mixed.take(MIXED_WARNINGS_MAX)).collect()
    }
}

impl Column {
    fn observe(&mut self, line: u64, cell: &str, mark: DecimalMark) {
        if self.role != Role::Member || self.is_text || !cell.contains(|c: char| c.is_ascii_digit())
        {
            return;
        }
        if cell::number(cell, mark).is_some() {
            self.has_number = true;
        } else if self.first_text.is_none() && !cell.starts_with(['\'', '{', '[']) {
            self.first_text = Some((line, quoted(cell)));
        }
    }
}

/// The first rows as one separator divides them.
struct Sample {
    separator: u8,
    /// The line of the row that looks most like a header.
    line: u64,
    /// The lower, the more it does: the first row with coordinates, or else the widest.
    rank: (Reverse<usize>, u64),
    /// The rows below it.
    rows: Vec<StringRecord>,
}

impl Sample {
    fn of(sample: &[u8], separator: u8, options: &ReadOptions) -> Option<Self> {
        let (mut text, mut records) = (Text::new(sample, Some(UTF_8)), Records::new(separator));
        let mut rows = Vec::new();
        // The sample may end inside a row.
        while let Ok(Some((line, fault))) = records.next(&mut text) {
            rows.extend(fault.is_none().then(|| (line, records.cells.clone())));
        }
        let mut widest = 0;
        let rank = |(line, cells): &(u64, StringRecord)| {
            let names: Vec<_> = cells.iter().map(cell::to_text).collect();
            // The first column of a table may lack a name.
            let width = names.iter().skip(1).filter(|name| !name.is_empty()).count();
            let is_below_table = widest > 0 && width <= widest;
            widest = widest.max(width);
            let score = match roles::assign(&names, options, Wanted::of(options)) {
                Ok(roles) if !options.number_rows && !roles.contains(&Role::Id) => return None,
                Ok(roles) if roles.contains(&Role::X) && roles.contains(&Role::Y) => usize::MAX,
                // In a row of data, `ID` stands for Idaho or Indonesia.
                _ if is_below_table => return None,
                _ => width,
            };
            Some((Reverse(score), *line))
        };
        let rank = rows.iter().take(HEADER_ROWS_MAX).filter_map(rank).min()?;
        let rows = rows.into_iter().filter(|(line, _)| *line > rank.1).map(|(_, cells)| cells);
        Some(Self { separator, line: rank.1, rank, rows: rows.collect() })
    }

    /// The coordinates decide; if they have no fractions, the other columns do.
    fn decimal_mark(&self, columns: &[Column]) -> DecimalMark {
        let has = |roles: &[Role], mark: DecimalMark, is_certain: bool| {
            let sign = if mark == DecimalMark::Comma { ',' } else { '.' };
            let cells = self.rows.iter().flat_map(|row| columns.iter().zip(row));
            let mut cells =
                cells.filter(|(column, _)| roles.contains(&column.role) && !column.is_text);
            cells.any(|(_, cell)| {
                // In 1,234 the comma may separate thousands.
                let is_fraction = |(whole, part): (&str, &str)| {
                    is_certain || part.len() != 3 || whole == "0" || whole.len() > 4
                };
                cell.split_once(sign).is_some_and(is_fraction) && cell::number(cell, mark).is_some()
            })
        };
        let (coordinates, may_be_comma) = ([Role::X, Role::Y], self.separator != b',');
        let is_comma = !has(&coordinates, DecimalMark::Point, true)
            && (has(&coordinates, DecimalMark::Comma, may_be_comma)
                || (may_be_comma
                    && has(&[Role::Member, Role::Z], DecimalMark::Comma, false)
                    && !has(&[Role::Member, Role::Z], DecimalMark::Point, false)));
        if is_comma { DecimalMark::Comma } else { DecimalMark::Point }
    }
}

fn columns(header: &StringRecord, options: &ReadOptions) -> Result<Vec<Column>, String> {
    let names: Vec<_> = header.iter().map(column_name).collect();
    let mut seen = HashSet::new();
    if let Some(name) = names.iter().find(|name| !name.is_empty() && !seen.insert(**name)) {
        return Err(format!("two columns are named {}; rename one", quoted(name)));
    }
    let mut given = [&options.x, &options.y, &options.z].into_iter().flatten().chain(&options.text);
    if let Some(given) = given.find(|it| !names.iter().any(|name| roles::is_named(name, it))) {
        return Err(format!("the header has no column {}", quoted(given)));
    }
    let roles = roles::assign(&names, options, Wanted::of(options))?;
    if roles.contains(&Role::X) != roles.contains(&Role::Y) {
        let reason = "the header has only one of the coordinates; name them with --x and --y, or \
                      give --no-position";
        return Err(reason.to_owned());
    }
    let column = |(index, (name, role)): (usize, (&str, Role))| Column {
        name: if name.is_empty() { format!("column {}", index + 1) } else { name.to_owned() },
        role,
        is_text: options.text.iter().any(|given| roles::is_named(name, given)),
        has_number: false,
        first_text: None,
    };
    Ok(names.into_iter().zip(roles).enumerate().map(column).collect())
}

fn column_name(cell: &str) -> &str {
    let name = cell::to_text(cell);
    if name.starts_with(roles::MEMBER_PREFIX) { name } else { name.trim() }
}

fn no_header(line: u64, sample: &[u8], options: &ReadOptions) -> FileError {
    let sample = String::from_utf8_lossy(sample);
    let first = quoted(sample.lines().next().unwrap_or_default());
    let column = options.id.as_deref().map_or("of ids".to_owned(), quoted);
    let reason = format!(
        "neither {first} nor the next rows are a CSV header with a column {column}; name the column \
         with --id, or give --number-rows; see also --separator and --format"
    );
    FileError::at(line, reason)
}
