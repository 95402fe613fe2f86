//! Prints the rows of a search as a table, as JSON or as CSV, a block at a time.

use std::marker::PhantomData;

use clap::ValueEnum;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::time::{local_time, short_time};
use crate::{
    error::CliError,
    files::csv_text,
    output::{
        self,
        format::{columns, one_line, print_status},
    },
};
use nomad_api::history_columns::{Column, Unit};
use nomad_core::world::Geometry;

/// The number of rows that are laid out together. A later block may widen a column.
const BLOCK_LEN: usize = 1_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum TableFormat {
    /// A table; on Earth in kilometres
    #[default]
    Text,
    /// One object per line; in milliseconds, and on Earth in metres
    Json,
    /// With a header; in the same units, but with times as text
    Csv,
}

pub(super) trait Row: Serialize {
    /// The plural of what a row is.
    const NOUN: &str;
    /// The headings of the table. The first `TEXTS` columns are left-aligned.
    const HEADINGS: &[&str];
    const TEXTS: usize;
    const CSV_HEADER: &str;

    fn cells(&self) -> Vec<Cell<'_>>;
}

/// A row whose columns all depend on the command's flags.
#[derive(Serialize, Deserialize)]
pub(super) struct Total(Value);

impl Row for Total {
    const NOUN: &str = "totals";
    const HEADINGS: &[&str] = &[];
    const TEXTS: usize = 0;
    const CSV_HEADER: &str = "";

    fn cells(&self) -> Vec<Cell<'_>> {
        Vec::new()
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Cell<'a> {
    /// A user's text, if there is one.
    Text(Option<&'a str>),
    /// A text that needs no escapes.
    Word(&'a str),
    UnixMs(u64),
    DurationMs(u64),
    Length(f64),
    Speed(f64),
    /// Two columns in CSV.
    Position {
        x: f64,
        y: f64,
    },
    /// Which ends of an item are cut. Two columns in CSV.
    Cut {
        start: bool,
        end: bool,
    },
}

pub(super) struct Table<R> {
    format: TableFormat,
    geometry: Geometry,
    zone: TimeZone,
    /// These follow the row's own cells.
    columns: Vec<Column>,
    count: usize,
    /// What waits to be printed: the lines of JSON or CSV, or the rows of a table.
    lines: String,
    rows: Vec<Vec<String>>,
    /// The widest cell so far of each column.
    widest: Vec<String>,
    row: PhantomData<R>,
}

impl<R: Row> Table<R> {
    pub fn new(
        format: TableFormat,
        geometry: Geometry,
        zone: TimeZone,
        columns: Vec<Column>,
    ) -> Self {
        let own = R::HEADINGS.iter().map(|it| (*it).to_owned());
        let headings = Vec::from_iter(own.chain(columns.iter().map(|it| one_line(&it.heading))));
        let names = R::CSV_HEADER.split_terminator(',').map(str::to_owned);
        let lines = match format {
            TableFormat::Csv => {
                Vec::from_iter(names.chain(columns.iter().map(Column::csv_name))).join(",") + "\r\n"
            }
            TableFormat::Text | TableFormat::Json => String::new(),
        };
        let rows = vec![headings.clone()];
        Self {
            format,
            geometry,
            zone,
            columns,
            count: 0,
            lines,
            rows,
            widest: headings,
            row: PhantomData,
        }
    }

    pub fn add(&mut self, row: &R) -> Result<(), CliError> {
        let cells = row.cells().into_iter();
        let json = if self.columns.is_empty() { Value::Null } else { serde_json::json!(row) };
        match self.format {
            TableFormat::Text => {
                let further = self.columns.iter().map(|column| self.column_text(column, &json));
                let cells = Vec::from_iter(cells.map(|cell| self.text(cell)).chain(further));
                for (widest, cell) in self.widest.iter_mut().zip(&cells) {
                    if cell.chars().count() > widest.chars().count() {
                        widest.clone_from(cell);
                    }
                }
                self.rows.push(cells);
            }
            TableFormat::Json => {
                self.lines += &serde_json::to_string(row).map_err(CliError::setup("write JSON"))?;
                self.lines.push('\n');
            }
            TableFormat::Csv => {
                let further = self.columns.iter().map(|column| column.csv_cell(&json));
                let line =
                    Vec::from_iter(cells.map(|cell| self.csv(cell)).chain(further)).join(",");
                self.lines += &line;
                self.lines.push_str("\r\n");
            }
        }
        self.count += 1;
        if self.count.is_multiple_of(BLOCK_LEN) { self.flush() } else { Ok(()) }
    }

    pub fn finish(mut self) -> Result<(), CliError> {
        if self.count == 0 {
            print_status(&format!("no {} in that range", R::NOUN));
        }
        self.flush()
    }

    fn flush(&mut self) -> Result<(), CliError> {
        if self.format == TableFormat::Text && self.count > 0 {
            self.rows.push(self.widest.clone());
            let keys =
                self.columns.iter().filter(|it| matches!(it.unit, Unit::Text | Unit::Period));
            let mut lines = columns(&std::mem::take(&mut self.rows), R::TEXTS + keys.count());
            lines.pop();
            self.lines = lines.concat();
        }
        output::write(std::mem::take(&mut self.lines).as_bytes())
    }

    fn column_text(&self, column: &Column, row: &Value) -> String {
        let Some(value) = column.of(row) else { return self.text(Cell::Text(None)) };
        match (column.unit, value.as_f64()) {
            (Unit::DurationMs, Some(ms)) => self.text(Cell::DurationMs(ms as u64)),
            (Unit::Length, Some(length)) => self.text(Cell::Length(length)),
            (Unit::Speed, Some(speed)) => self.text(Cell::Speed(speed)),
            (_, Some(number)) => number.to_string(),
            (_, None) => one_line(&value.as_str().map_or_else(|| value.to_string(), str::to_owned)),
        }
    }

    fn text(&self, cell: Cell<'_>) -> String {
        let is_earth = self.geometry == Geometry::Earth;
        let rounded = |number: f64| format!("{number:.6}").parse().unwrap_or(number);
        match cell {
            Cell::Text(text) => one_line(text.unwrap_or("-")),
            Cell::Word(word) => word.to_owned(),
            Cell::UnixMs(ms) => short_time(ms - ms % 1_000, &self.zone),
            Cell::DurationMs(ms) => {
                let seconds = ms.saturating_add(500) / 1_000;
                format!("{}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
            }
            Cell::Length(metres) if is_earth => format!("{:.2} km", metres / 1_000.0),
            Cell::Speed(speed) if is_earth => format!("{:.0} km/h", speed * 3.6),
            Cell::Length(length) => rounded(length).to_string(),
            Cell::Speed(speed) => format!("{}/s", rounded(speed)),
            Cell::Position { x, y } => format!("{},{}", rounded(x), rounded(y)),
            Cell::Cut { start: true, end: true } => "both".to_owned(),
            Cell::Cut { start: true, end: false } => "start".to_owned(),
            Cell::Cut { start: false, end: true } => "end".to_owned(),
            Cell::Cut { start: false, end: false } => "-".to_owned(),
        }
    }

    fn csv(&self, cell: Cell<'_>) -> String {
        match cell {
            Cell::Text(text) => text.map(csv_text).unwrap_or_default(),
            Cell::Word(word) => word.to_owned(),
            Cell::UnixMs(ms) => local_time(ms, &self.zone),
            Cell::DurationMs(number) => number.to_string(),
            Cell::Length(number) | Cell::Speed(number) => number.to_string(),
            Cell::Position { x, y } => format!("{x},{y}"),
            Cell::Cut { start, end } => format!("{start},{end}"),
        }
    }
}
