//! The columns of totals, which REST and the command line share. A row is an item of a JSON page.

use serde_json::Value;

use crate::csv;
use nomad_core::history_jobs::search::Grouping;

/// What a column's values are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// A user's text.
    Text,
    /// A day or a month.
    Period,
    Count,
    DurationMs,
    Length,
    Speed,
    /// Any JSON value.
    Any,
}

#[derive(Debug, Clone)]
pub struct Column {
    /// In CSV.
    pub name: String,
    /// In a table for people.
    pub heading: String,
    pub unit: Unit,
    /// Where a row has the value, as a JSON pointer.
    pointer: String,
}

impl Column {
    pub fn new((name, heading, unit): (&str, &str, Unit)) -> Self {
        Self {
            name: name.to_owned(),
            heading: heading.to_owned(),
            unit,
            pointer: format!("/{name}"),
        }
    }

    /// Returns `None` if the row has no value.
    pub fn of<'a>(&self, row: &'a Value) -> Option<&'a Value> {
        row.pointer(&self.pointer)
    }

    pub fn csv_name(&self) -> String {
        let is_plain = self.name.starts_with(|c: char| c.is_ascii_alphabetic())
            && self.name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        if is_plain { self.name.clone() } else { csv::text(&self.name) }
    }

    pub fn csv_cell(&self, row: &Value) -> String {
        match self.of(row) {
            None => String::new(),
            // A period can come from the client's cursor.
            Some(Value::String(period))
                if self.unit == Unit::Period
                    && period
                        .split('-')
                        .all(|part| part.parse::<u16>().is_ok() && !part.starts_with('+')) =>
            {
                period.clone()
            }
            Some(Value::String(text)) => csv::text(text),
            Some(Value::Number(number)) => number.as_f64().unwrap_or_default().to_string(),
            Some(Value::Bool(truth)) => truth.to_string(),
            Some(other) => csv::text(&other.to_string()),
        }
    }
}

pub(crate) fn csv_header(columns: &[Column]) -> String {
    Vec::from_iter(columns.iter().map(Column::csv_name)).join(",") + "\r\n"
}

pub(crate) fn csv_line(columns: &[Column], row: &Value) -> String {
    Vec::from_iter(columns.iter().map(|column| column.csv_cell(row))).join(",") + "\r\n"
}

fn of_keys(grouping: &Grouping) -> impl Iterator<Item = Column> {
    let period = grouping.period.map(<&str>::from);
    let keys = [
        grouping.by_object.then(|| Column::new(("id", "ID", Unit::Text))),
        grouping.by_fence.then(|| Column::new(("fence", "FENCE", Unit::Text))),
        period.map(|name| Column::new((name, &name.to_uppercase(), Unit::Period))),
        (!grouping.by_object).then(|| Column::new(("objects", "OBJECTS", Unit::Count))),
    ];
    keys.into_iter().flatten()
}

/// Returns the columns of some recorded fields. Only a total has a time in stops.
pub fn of_fields(names: &[String], is_total: bool) -> impl Iterator<Item = Column> {
    let members = [
        ("first", "FIRST", Unit::Any),
        ("last", "LAST", Unit::Any),
        ("trueMs", "TRUE", Unit::DurationMs),
        ("stopTrueMs", "TRUE IN STOPS", Unit::DurationMs),
    ];
    names.iter().flat_map(move |name| {
        members.into_iter().take(if is_total { 4 } else { 3 }).map(
            move |(member, heading, unit)| Column {
                name: format!("{name}.{member}"),
                heading: format!("{name} {heading}"),
                unit,
                pointer: format!("/fields/{name}/{member}"),
            },
        )
    })
}

pub fn of_trip_totals(grouping: &Grouping, fields: &[String]) -> Vec<Column> {
    let sums = [
        ("distance", "DISTANCE", Unit::Length),
        ("maxSpeed", "MAX SPEED", Unit::Speed),
        ("trips", "TRIPS", Unit::Count),
        ("tripMs", "MOVING", Unit::DurationMs),
        ("stops", "STOPS", Unit::Count),
        ("stopMs", "STOPPED", Unit::DurationMs),
        ("gaps", "GAPS", Unit::Count),
        ("gapMs", "UNKNOWN", Unit::DurationMs),
        ("straightDistance", "STRAIGHT", Unit::Length),
    ];
    of_keys(grouping).chain(sums.map(Column::new)).chain(of_fields(fields, true)).collect()
}

pub fn of_visit_totals(grouping: &Grouping) -> Vec<Column> {
    let sums = [
        ("visits", "VISITS", Unit::Count),
        ("durationMs", "TIME", Unit::DurationMs),
        ("longestMs", "LONGEST", Unit::DurationMs),
        ("cut", "CUT", Unit::Count),
        ("distance", "DISTANCE", Unit::Length),
    ];
    of_keys(grouping).chain(sums.map(Column::new)).collect()
}
