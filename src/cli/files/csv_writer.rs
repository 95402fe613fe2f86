//! Writes records as CSV. The header depends on all of them, so they wait in a temporary file.

use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap, HashSet},
    fs::File,
    io::{self, BufRead as _, BufReader, BufWriter, Seek as _, Write},
};

use csv::{QuoteStyle, WriterBuilder};

use super::{
    FileError,
    args::ReadOptions,
    cell::{self, DecimalMark},
    json_record,
    json_writer::{self, MEMBERS_MAX},
    record::Record,
    roles::{self, BASE64, CONTENT_TYPE, RESERVED, VALUE},
};
use crate::error::CliError;

/// A value with a longer member name is written whole, which bounds the size of the header.
const NAME_BYTES_MAX: usize = 256;

pub(super) struct CsvWriter {
    /// The records, as NDJSON.
    spool: BufWriter<File>,
    reformat: bool,
    /// The optional columns other than members that a record needs.
    needed: HashSet<&'static str>,
    /// The members' names, numbered in the order of their first appearance.
    members: HashMap<String, usize>,
    /// By these numbers, the members that directly precede each in some value.
    predecessors: Vec<BTreeSet<usize>>,
}

impl CsvWriter {
    pub fn new(reformat: bool) -> Result<Self, FileError> {
        let spool = BufWriter::new(tempfile::tempfile().map_err(FileError::Spool)?);
        let (needed, members, predecessors) = Default::default();
        Ok(Self { spool, reformat, needed, members, predecessors })
    }

    pub fn add(&mut self, record: &Record) -> Result<(), FileError> {
        let cells = member_cells(record, self.reformat).filter(|cells| {
            let new = cells.iter().filter(|(name, _)| !self.members.contains_key(name));
            self.members.len() + new.count() <= MEMBERS_MAX
        });
        let reserved = json_writer::reserved(record, cells.is_some());
        self.needed.extend(reserved.into_iter().map(|(name, _)| name));
        self.needed.extend(record.spot.as_ref().and_then(|spot| spot.z).map(|_| "z"));
        let mut previous = None;
        for (name, _) in cells.into_iter().flatten() {
            let count = self.members.len();
            let number = *self.members.entry(name).or_insert(count);
            self.predecessors.resize_with(self.members.len(), BTreeSet::new);
            if let Some(predecessors) = self.predecessors.get_mut(number) {
                predecessors.extend(previous.replace(number));
            }
        }
        writeln!(self.spool, "{}", json_writer::line(record, false)).map_err(FileError::Spool)
    }

    pub fn finish(mut self, into: impl Write) -> Result<(), CliError> {
        let header = self.header();
        let indexes: HashMap<_, _> = header.iter().map(String::as_str).zip(0..).collect();
        // Quotes preserve the spaces around a text.
        let mut table = WriterBuilder::new().quote_style(QuoteStyle::NonNumeric).from_writer(into);
        let mut write = |cells: &[Cow<'_, str>]| {
            table.write_record(cells.iter().map(|cell| cell.as_bytes())).map_err(output_error)
        };
        write(&header.iter().map(|name| cell::of_text(name)).collect::<Vec<_>>())?;
        let mut spool = self.spool.into_inner().map_err(|it| FileError::Spool(it.into_error()))?;
        spool.rewind().map_err(FileError::Spool)?;
        let options = ReadOptions::default();
        for line in BufReader::new(spool).lines() {
            let record = json_record::parse(&line.map_err(FileError::Spool)?, &options, false);
            let record = record.map_err(|reason| FileError::Spool(io::Error::other(reason)))?;
            write(&row(&record, &indexes, self.reformat))?;
        }
        Ok(table.flush()?)
    }

    /// Orders the members as the values do. Values that contradict each other may have to be
    /// written whole.
    fn header(&mut self) -> Vec<String> {
        let mut left: Vec<_> = self.members.drain().map(|(name, number)| (number, name)).collect();
        left.sort_unstable();
        let mut header = Vec::from(["id", "x", "y"].map(str::to_owned));
        header.extend(self.needed.contains("z").then(|| "z".to_owned()));
        while !left.is_empty() {
            let is_ready =
                |number: usize| self.predecessors.get(number).is_none_or(BTreeSet::is_empty);
            let ready = left.iter().position(|(number, _)| is_ready(*number));
            if ready.is_none() && !self.reformat {
                self.needed.extend([VALUE, BASE64, CONTENT_TYPE]);
            }
            let (number, name) = left.remove(ready.unwrap_or(0));
            for predecessors in &mut self.predecessors {
                predecessors.remove(&number);
            }
            header.push(roles::member_column(&name, true).into_owned());
        }
        let reserved = RESERVED.iter().filter(|(name, _)| self.needed.contains(name));
        header.extend(reserved.map(|(name, _)| (*name).to_owned()));
        header
    }
}

/// Returns the name and cell of each of a value's members, if cells can represent them all.
fn member_cells(record: &Record, reformat: bool) -> Option<Vec<(String, String)>> {
    let members = json_writer::spread(&record.value, reformat)?.into_iter();
    let cells = members.map(|(name, json)| {
        let cell = cell::of_json(&json)?;
        let is_equal = reformat || cell::to_json(&cell, DecimalMark::Point) == json;
        (is_equal && name.len() <= NAME_BYTES_MAX).then_some((name, cell))
    });
    cells.collect()
}

fn row<'a>(
    record: &'a Record,
    indexes: &HashMap<&str, usize>,
    reformat: bool,
) -> Vec<Cow<'a, str>> {
    let index = |name: &str| indexes.get(name).copied();
    let members = member_cells(record, reformat).and_then(|cells| {
        let indexed = |(name, cell): (String, String)| {
            Some((index(&roles::member_column(&name, true))?, cell))
        };
        cells.into_iter().map(indexed).collect::<Option<Vec<_>>>()
    });
    let members = members.filter(|cells| reformat || cells.is_sorted_by_key(|(index, _)| *index));
    let reserved = json_writer::reserved(record, members.is_some()).into_iter();
    let named = reserved.map(|(name, text)| (name, cell::of_text(&text).into_owned()));
    let named = named.chain(json_writer::coordinates(record));
    let named = named.filter_map(|(name, cell)| Some((index(name)?, cell)));
    let mut cells = vec![cell::of_text(&record.id)];
    cells.resize(indexes.len(), Cow::from(""));
    for (index, cell) in named.chain(members.into_iter().flatten()) {
        if let Some(slot) = cells.get_mut(index) {
            *slot = cell.into();
        }
    }
    cells
}

/// Retains the kind of the error, by which a closed pipe is recognised.
fn output_error(error: csv::Error) -> io::Error {
    match error.kind() {
        csv::ErrorKind::Io(cause) => io::Error::new(cause.kind(), error),
        _ => io::Error::other(error),
    }
}
