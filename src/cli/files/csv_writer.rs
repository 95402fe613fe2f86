//! Writes records as CSV. The header depends on all of them, so they wait in a temporary file.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    fs::File,
    io::{self, BufRead as _, BufReader, BufWriter, Seek as _, Write},
};

use super::{
    FileError,
    args::WriteOptions,
    cell, json_record,
    json_writer::{self, JSON_FIELDS_MAX},
    record::Record,
    roles::{self, BASE64, CONTENT_TYPE, EXPIRES, RESERVED, VALUE, WKT},
    shape,
};
use crate::error::CliError;

/// A value with a longer field name is written whole, which bounds the size of the header.
const NAME_BYTES_MAX: usize = 256;

pub(super) struct CsvWriter {
    /// The records, as NDJSON.
    spool: BufWriter<File>,
    separator: u8,
    reformat: bool,
    /// The optional columns other than fields that a record needs.
    needed: HashSet<&'static str>,
    /// The fields' names, numbered in the order of their first appearance.
    json_fields: HashMap<String, usize>,
    /// By these numbers, the fields that directly precede each in some value.
    predecessors: Vec<BTreeSet<usize>>,
}

impl CsvWriter {
    pub fn new(
        separator: u8,
        WriteOptions { reformat, wkt }: WriteOptions,
    ) -> Result<Self, FileError> {
        let spool = BufWriter::new(tempfile::tempfile().map_err(FileError::Spool)?);
        let needed = HashSet::from_iter(wkt.then_some(WKT));
        let (json_fields, predecessors) = Default::default();
        Ok(Self { spool, separator, reformat, needed, json_fields, predecessors })
    }

    pub fn add(&mut self, record: &Record) -> Result<(), FileError> {
        let cells = field_cells(record, self.reformat).filter(|cells| {
            let new = cells.iter().filter(|(name, _)| !self.json_fields.contains_key(name));
            self.json_fields.len() + new.count() <= JSON_FIELDS_MAX
        });
        let reserved = json_writer::reserved(record, cells.is_some());
        self.needed.extend(reserved.into_iter().map(|(name, _)| name));
        self.needed.extend(record.spot.as_ref().and_then(|spot| spot.z).map(|_| "z"));
        let mut previous = None;
        for (name, _) in cells.into_iter().flatten() {
            let count = self.json_fields.len();
            let number = *self.json_fields.entry(name).or_insert(count);
            self.predecessors.resize_with(self.json_fields.len(), BTreeSet::new);
            if let Some(predecessors) = self.predecessors.get_mut(number) {
                predecessors.extend(previous.replace(number));
            }
        }
        writeln!(self.spool, "{}", json_writer::line(record, false)).map_err(FileError::Spool)
    }

    pub fn finish(mut self, mut into: impl Write) -> Result<(), CliError> {
        let header = self.header();
        let indexes: HashMap<_, _> = header.iter().map(String::as_str).zip(0..).collect();
        let separator = char::from(self.separator).to_string();
        let mut write = |cells: &[String]| writeln!(into, "{}", cells.join(&separator));
        write(&header.iter().map(|name| cell::of_text(name)).collect::<Vec<_>>())?;
        let mut spool = self.spool.into_inner().map_err(|it| FileError::Spool(it.into_error()))?;
        spool.rewind().map_err(FileError::Spool)?;
        for line in BufReader::new(spool).lines() {
            let record = json_record::parse_plain(&line.map_err(FileError::Spool)?, false);
            let record = record.map_err(|reason| FileError::Spool(io::Error::other(reason)))?;
            write(&row(&record, &indexes, self.reformat))?;
        }
        Ok(())
    }

    /// Orders the fields as the values do. Values that contradict each other may have to be
    /// written whole.
    fn header(&mut self) -> Vec<String> {
        let mut left: Vec<_> =
            self.json_fields.drain().map(|(name, number)| (number, name)).collect();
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
            header.push(roles::field_column(&name, true).into_owned());
        }
        let reserved = RESERVED.iter().filter(|(name, _)| self.needed.contains(name));
        header.extend(reserved.map(|(name, _)| (*name).to_owned()));
        header.extend(self.needed.contains(WKT).then(|| WKT.to_owned()));
        header
    }
}

/// Returns the name and cell of each of a value's fields, if cells can represent them all.
fn field_cells(record: &Record, reformat: bool) -> Option<Vec<(String, String)>> {
    let json_fields = json_writer::spread(&record.value, reformat)?.into_iter();
    let cells = json_fields.map(|(name, json)| {
        let cell = cell::of_json(&json, !reformat)?;
        (name.len() <= NAME_BYTES_MAX).then_some((name, cell))
    });
    cells.collect()
}

/// Returns the cells of a record. Text has quotes, and numbers and absent cells have none.
fn row(record: &Record, indexes: &HashMap<&str, usize>, reformat: bool) -> Vec<String> {
    let index = |name: &str| indexes.get(name).copied();
    let json_fields = field_cells(record, reformat).and_then(|cells| {
        let indexed = |(name, cell): (String, String)| {
            Some((index(&roles::field_column(&name, true))?, cell))
        };
        cells.into_iter().map(indexed).collect::<Option<Vec<_>>>()
    });
    let json_fields =
        json_fields.filter(|cells| reformat || cells.is_sorted_by_key(|(index, _)| *index));
    let reserved = json_writer::reserved(record, json_fields.is_some()).into_iter();
    let named = reserved.map(|(name, text)| {
        (name, if name == EXPIRES { text.into() } else { cell::of_text(&text) })
    });
    let wkt = index(WKT).and_then(|_| Some((WKT, cell::of_text(&shape::wkt_of(record)?))));
    let named = named.chain(json_writer::coordinates(record)).chain(wkt);
    let named = named.filter_map(|(name, cell)| Some((index(name)?, cell)));
    let mut cells = vec![cell::of_text(&record.id)];
    cells.resize(indexes.len(), String::new());
    for (index, cell) in named.chain(json_fields.into_iter().flatten()) {
        if let Some(slot) = cells.get_mut(index) {
            *slot = cell;
        }
    }
    cells
}
