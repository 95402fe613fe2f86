//! What the first lines of a CSV table say: its separator, its header and its decimal mark.

use std::{cmp::Reverse, collections::HashSet};

use csv::StringRecord;
use encoding_rs::UTF_8;

use super::{
    InputFormat,
    args::{Quoting, ReadOptions},
    cell::{self, DecimalMark},
    csv_records::{Dialect, Records},
    quoted,
    roles::{self, Role, Wanted},
    text::Text,
};

const SEPARATORS: [u8; 4] = *b",;\t|";
/// The number of rows among which the header is sought.
const HEADER_ROWS_MAX: usize = 30;
/// Each row has a copy of its columns' names.
const NAME_BYTES_MAX: usize = 1_024;

pub(super) struct Column {
    pub name: String,
    pub role: Role,
    /// Whether `--text` names it.
    pub is_text: bool,
}

/// How probable it is that the header is a row of data.
enum Doubt {
    Possible,
    Likely,
}

/// The first rows as one separator divides them.
pub(super) struct Sample {
    pub dialect: Dialect,
    /// The line of the row that looks most like a header; 0 if `--columns` stands in for one.
    pub line: u64,
    /// The lower, the more it does: the first row with coordinates, or else the widest.
    rank: (Reverse<usize>, u64),
    /// The names of the columns.
    names: Vec<String>,
    /// The rows below the header.
    rows: Vec<StringRecord>,
    /// Whether each cell has quotes, from the header on.
    quoted: Vec<Vec<bool>>,
}

impl Sample {
    /// Returns the most likely reading of a text that begins on `first_line`.
    pub fn best(text: &[u8], first_line: u64, options: &ReadOptions) -> Option<Self> {
        let separators = options.separator.map_or(SEPARATORS.to_vec(), |given| vec![given]);
        let has_quotes = options.quoting != Some(Quoting::None);
        let read =
            |separator| Self::of(text, first_line, Dialect { separator, has_quotes }, options);
        // The cells of a table may contain other separators, so that one of its rows looks like a header.
        let rank = |sample: &Self| {
            let is_named =
                options.format == Some(InputFormat::Tsv) && sample.dialect.separator == b'\t';
            let is_uniform = sample.line == first_line
                && sample.rows.iter().all(|row| row.len() == sample.names.len());
            let has_columns = sample.names.len() > 1;
            (Reverse(has_columns && is_named), Reverse(has_columns && is_uniform), sample.rank)
        };
        separators.into_iter().filter_map(read).min_by_key(rank)
    }

    fn of(text: &[u8], first_line: u64, dialect: Dialect, options: &ReadOptions) -> Option<Self> {
        let (mut text, mut records) = (Text::new(text, Some(UTF_8)), Records::new(dialect));
        let (mut rows, mut quoted) = (Vec::new(), Vec::new());
        // The sample may end inside a row.
        while let Ok(Some((line, fault))) = records.next(&mut text) {
            if fault.is_none() {
                rows.push((first_line + line - 1, records.cells.clone()));
                quoted.push(records.quoted.clone());
            }
        }
        let given = &options.columns;
        let rank = match options.header {
            Some(line) => (Reverse(rows.iter().find(|row| row.0 == line)?.1.len()), line),
            None if given.is_empty() => header_rank(&rows, options)?,
            // The rows may have more cells than were named. All have as many, if the separator is right.
            None => match rows.iter().map(|(_, cells)| cells.len()).min() {
                Some(width) if width == given.len() => (Reverse(usize::MAX), 0),
                width => (Reverse(width.unwrap_or(0)), 0),
            },
        };
        let header = rows.iter().find(|(line, _)| *line == rank.1).filter(|_| given.is_empty());
        let mut names: Vec<_> = match header {
            Some((_, cells)) => cells.iter().map(column_name).collect(),
            None => given.iter().map(|name| name.trim().to_owned()).collect(),
        };
        quoted.drain(..rows.iter().take_while(|row| row.0 < rank.1).count());
        let rows: Vec<_> = rows.into_iter().filter(|row| row.0 > rank.1).map(|row| row.1).collect();
        // R's `write.table` numbers the rows in a column that its header lacks.
        let is_numbered = |(number, row): (usize, &StringRecord)| {
            row.len() == names.len() + 1 && row.get(0) == Some(&number.to_string())
        };
        if !given.is_empty() {
            names.resize(rows.first().map_or(0, StringRecord::len).max(names.len()), String::new());
        } else if rows.len() > 1
            && (1..).zip(&rows).all(is_numbered)
            && !has_empty_last_column(&rows)
        {
            names.insert(0, String::new());
        }
        Some(Self { dialect, line: rank.1, rank, names, rows, quoted })
    }

    pub fn names(&self) -> Vec<&str> {
        self.names.iter().map(String::as_str).collect()
    }

    /// Returns whether all cells of the header have quotes, which shows that the writer uses them.
    pub fn is_header_quoted(&self) -> bool {
        self.line > 0 && self.quoted.first().is_some_and(|cells| cells.iter().all(|it| *it))
    }

    /// Returns the cells below the header, each with its column and whether it has quotes.
    fn cells<'a>(
        &'a self,
        columns: &'a [Column],
    ) -> impl Iterator<Item = (&'a Column, &'a str, bool)> {
        let rows = self.rows.iter().zip(self.quoted.iter().skip(usize::from(self.line > 0)));
        let cells = rows.flat_map(move |(row, quoted)| columns.iter().zip(row).zip(quoted));
        cells.map(|((column, cell), is_quoted)| (column, cell, *is_quoted))
    }

    /// Returns whether the writer may quote its text and not its numbers. Some quote all but what is missing.
    pub fn may_quote_only_text(&self, columns: &[Column]) -> bool {
        self.is_header_quoted()
            && !self
                .cells(columns)
                .any(|(column, _, is_quoted)| is_quoted && column.role == Role::X)
    }

    /// The number of columns up to the last one that has a name.
    pub fn width(&self) -> usize {
        self.names.iter().rev().skip_while(|name| name.is_empty()).count()
    }

    /// Returns the columns, and adds to `warnings`.
    pub fn columns(
        &self,
        options: &ReadOptions,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Column>, String> {
        let names = self.names();
        let is_absent = |given: &&String| !names.iter().any(|name| roles::is_named(name, given));
        if let Some(given) = options.named_columns().chain(&options.id).find(is_absent) {
            return Err(format!("the header has no column {}", quoted(given)));
        }
        if let Some(long) = names.iter().find(|name| name.len() > NAME_BYTES_MAX) {
            let (name, len) = (quoted(long), long.len());
            return Err(format!(
                "the column name {name} has {len} bytes, but the limit is {NAME_BYTES_MAX}"
            ));
        }
        let roles = roles::assign(&names, options, Wanted::of(options))?;
        if roles.contains(&Role::X) != roles.contains(&Role::Y) {
            let reason = "the header has only one of the coordinates; name them with --x and --y, or \
                          give --no-position";
            return Err(reason.to_owned());
        }
        if options.needs_id_column() && !roles.contains(&Role::Id) {
            return Err(format!("no column is named id; {ID_ADVICE}"));
        }
        if options.is_track() && !roles.contains(&Role::RecordedAt) {
            return Err("no column is named time or timestamp; name the column of the times with --recorded-at".to_owned());
        }
        let is_guessed = options.header.is_none() && options.columns.is_empty();
        let advice = format!("name the columns with --columns, or give --header {}", self.line);
        match self.doubt(&roles).filter(|_| is_guessed) {
            Some(Doubt::Likely) => return Err(format!("the first row looks like data; {advice}")),
            Some(Doubt::Possible) => warnings.push(format!(
                "line {} was taken for the header, but may be data; {advice}",
                self.line
            )),
            None => {}
        }
        let (mut taken, mut seen): (HashSet<_>, _) =
            (self.names.iter().cloned().collect(), HashSet::new());
        let mut last_number = 0;
        let column = |(index, (name, role)): (usize, (&str, Role))| {
            let is_text = options.text.iter().any(|given| roles::is_named(name, given));
            let mut unique =
                if name.is_empty() { format!("column {}", index + 1) } else { name.to_owned() };
            if !name.is_empty() && !seen.insert(name.to_owned()) {
                let mut numbered = (index.max(last_number) + 1..)
                    .map(|number| (number, format!("{name} {number}")));
                (last_number, unique) =
                    numbered.find(|(_, it)| taken.insert(it.clone())).unwrap_or_default();
                warnings.push(format!(
                    "another column is named {}; it becomes {}",
                    quoted(name),
                    quoted(&unique)
                ));
            }
            Column { name: unique, role, is_text }
        };
        Ok(names.iter().copied().zip(roles).enumerate().map(column).collect())
    }

    /// Returns whether the header may be a row of data. A name can be a year, but is hardly another number, or a value of its own
    /// column. In data, `ID` stands for Idaho or Indonesia.
    fn doubt(&self, roles: &[Role]) -> Option<Doubt> {
        let is_number = |name: &&String| {
            name.replace(',', ".").parse::<f64>().is_ok_and(f64::is_finite)
                && !name.parse().is_ok_and(|year: u16| (1500..=2200).contains(&year))
        };
        let numbers = Vec::from_iter(self.names.iter().filter(is_number));
        let column = |index| self.rows.iter().filter_map(move |row| row.get(index));
        let recurs = |(index, name): (usize, &String)| {
            !name.is_empty() && column(index).any(|cell| cell == name)
        };
        if roles.iter().any(|role| !matches!(role, Role::JsonField | Role::Id)) {
            return None;
        }
        let Some((index, name)) = self
            .names
            .iter()
            .enumerate()
            .zip(roles)
            .find(|(_, role)| **role == Role::Id)
            .map(|(id, _)| id)
        else {
            return (!numbers.is_empty() || self.names.iter().enumerate().any(recurs))
                .then_some(Doubt::Likely);
        };
        let is_code =
            |cell: &str| cell.len() == 2 && cell.bytes().all(|byte| byte.is_ascii_uppercase());
        let has_fraction = numbers.iter().any(|number| number.contains(['.', ',']));
        let is_among_codes = is_code(name) && !self.rows.is_empty() && column(index).all(is_code);
        match numbers.is_empty() {
            false
                if is_among_codes
                    || (is_code(name) && (index > 0 || has_fraction))
                    || (index > 0 && has_fraction) =>
            {
                Some(Doubt::Likely)
            }
            false => Some(Doubt::Possible),
            true => (is_among_codes && index > 0).then_some(Doubt::Possible),
        }
    }

    /// The coordinates decide; if they have no fractions, the other columns do.
    pub fn decimal_mark(&self, columns: &[Column]) -> DecimalMark {
        let is_bare_number = |(column, cell, is_quoted): (&Column, &str, bool)| {
            !is_quoted && (column.role == Role::X || cell.replace(',', ".").parse::<f64>().is_ok())
        };
        let is_quoted_text =
            self.may_quote_only_text(columns) && self.cells(columns).any(is_bare_number);
        let has = |roles: &[Role], mark: DecimalMark, is_certain: bool| {
            let sign = if mark == DecimalMark::Comma { ',' } else { '.' };
            let mut cells = self.cells(columns).filter(|(column, _, is_quoted)| {
                let is_text = column.is_text || (is_quoted_text && *is_quoted);
                roles.contains(&column.role) && !is_text
            });
            cells.any(|(_, cell, _)| {
                // In 1,234 the comma may separate thousands.
                let is_fraction = |(whole, part): (&str, &str)| {
                    is_certain || part.len() != 3 || whole == "0" || whole.len() > 4
                };
                cell.split_once(sign).is_some_and(is_fraction) && cell::number(cell, mark).is_some()
            })
        };
        let (coordinates, may_be_comma) = ([Role::X, Role::Y], self.dialect.separator != b',');
        let is_comma = !has(&coordinates, DecimalMark::Point, true)
            && (has(&coordinates, DecimalMark::Comma, may_be_comma)
                || (may_be_comma
                    && has(&[Role::JsonField, Role::Z], DecimalMark::Comma, false)
                    && !has(&[Role::JsonField, Role::Z], DecimalMark::Point, false)));
        if is_comma { DecimalMark::Comma } else { DecimalMark::Point }
    }
}

pub(super) const ID_ADVICE: &str = "name the column with --id, or give --number-rows and --id-prefix, or for the track of one object --object";

fn has_empty_last_column(rows: &[StringRecord]) -> bool {
    rows.iter().all(|row| row.iter().next_back() == Some(""))
}

/// Returns the rank and the line of the row that looks most like a header.
fn header_rank(
    rows: &[(u64, StringRecord)],
    options: &ReadOptions,
) -> Option<(Reverse<usize>, u64)> {
    let mut widest = 0;
    let rank = |(line, cells): &(u64, StringRecord)| {
        let names: Vec<_> = cells.iter().map(cell::to_text).collect();
        // The first column of a table may lack a name.
        let width = names.iter().skip(1).filter(|name| !name.is_empty()).count();
        let is_below_table = widest > 0 && width <= widest;
        widest = widest.max(width);
        let score = match roles::assign(&names, options, Wanted::of(options)) {
            Ok(roles) if options.needs_id_column() && !roles.contains(&Role::Id) => return None,
            Ok(roles) if roles.contains(&Role::X) && roles.contains(&Role::Y) => usize::MAX,
            // In a row of data, `ID` stands for Idaho or Indonesia.
            _ if is_below_table => return None,
            _ => width,
        };
        Some((Reverse(score), *line))
    };
    rows.iter().take(HEADER_ROWS_MAX).filter_map(rank).min()
}

fn column_name(cell: &str) -> String {
    let name = cell::to_text(cell);
    if name.starts_with(roles::FIELD_PREFIX) { name } else { name.trim() }.to_owned()
}
