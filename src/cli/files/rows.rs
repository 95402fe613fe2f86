//! The rows of an input in any format, with their final ids.

use std::{
    collections::HashSet,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io::Read,
};

use super::{
    FileError, Format,
    args::ReadOptions,
    csv_reader::CsvReader,
    json_reader::{JsonReader, is_blank},
    quoted,
    record::{GEOJSON, Parsed, Record},
    text::Text,
};
use crate::format::pluralize;
use nomad_core::model::object::ObjectId;

/// The number of ids that are remembered to warn of repetitions. Their hashes take 36 MiB.
const SEEN_IDS_MAX: usize = 3_500_000;
/// The ids of a last row that probably sums up the others.
const TOTALS: [&str; 4] = ["total", "totals", "grand total", "sum"];

enum Reader {
    Empty,
    Csv(Box<CsvReader>),
    Json(JsonReader),
}

pub(super) struct Rows<R> {
    text: Text<R>,
    reader: Reader,
    options: ReadOptions,
    count: u64,
    seen_ids: HashSet<u64>,
    repeated: u64,
    /// The line and quoted id of the first repetition.
    first_repeated: Option<(u64, String)>,
    shapes: u64,
    unpositioned: u64,
    /// The line of the last row, if it looks like a total.
    total_line: Option<u64>,
}

impl<R: Read> Rows<R> {
    pub fn open(from: R, options: ReadOptions) -> Result<Self, FileError> {
        let mut text = Text::new(from, options.encoding);
        // A leading tab may be a separator.
        let first = text.skip(|byte| is_blank(byte) && byte != b'\t')?;
        let reader = match (options.format, first) {
            (Some(Format::Ndjson), None) => Reader::Empty,
            (_, None) => return Err(FileError::at(text.line(), "the input is empty")),
            (Some(Format::Geojson), _) | (Some(Format::Ndjson) | None, Some(b'[')) => {
                Reader::Json(JsonReader::Values)
            }
            (Some(Format::Ndjson), _) => Reader::Json(JsonReader::Lines),
            (None, Some(b'{')) => Reader::Json(JsonReader::detect(text.peek(1)?)),
            (Some(Format::Csv) | None, _) => {
                Reader::Csv(Box::new(CsvReader::open(&mut text, &options)?))
            }
        };
        Ok(Self {
            text,
            reader,
            options,
            count: 0,
            seen_ids: HashSet::new(),
            repeated: 0,
            first_repeated: None,
            shapes: 0,
            unpositioned: 0,
            total_line: None,
        })
    }

    /// Returns the next row with its first line.
    pub fn next(&mut self) -> Result<Option<(u64, Parsed)>, FileError> {
        let row = match &mut self.reader {
            Reader::Empty => None,
            Reader::Csv(reader) => reader.next(&mut self.text)?,
            Reader::Json(reader) => reader.next(&mut self.text, &self.options)?,
        };
        let Some((line, parsed)) = row else { return Ok(None) };
        self.count += 1;
        Ok(Some((line, parsed.and_then(|record| self.identify(line, record)))))
    }

    fn identify(&mut self, line: u64, mut record: Record) -> Parsed {
        let is_total = TOTALS.iter().any(|word| record.id.eq_ignore_ascii_case(word));
        if self.options.number_rows {
            record.id = self.count.to_string();
        } else if record.id.is_empty() {
            return Err(
                "the row has no id; --id names its column, or give --number-rows".to_owned()
            );
        }
        record.id.insert_str(0, self.options.id_prefix.as_deref().unwrap_or_default());
        ObjectId::parse(&record.id).map_err(|error| error.to_string())?;
        let hash = id_hash(&record.id);
        let is_new = match self.seen_ids.len() < SEEN_IDS_MAX {
            true => self.seen_ids.insert(hash),
            false => !self.seen_ids.contains(&hash),
        };
        if !is_new {
            self.repeated += 1;
            self.first_repeated.get_or_insert_with(|| (line, quoted(&record.id)));
        }
        match (&record.spot, record.content_type.as_deref()) {
            (None, Some(GEOJSON)) => self.shapes += 1,
            (None, _) => self.unpositioned += 1,
            (Some(_), _) => {}
        }
        self.total_line = is_total.then_some(line);
        Ok(record)
    }

    /// What was assumed about the rows so far, or may be unintended.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.text.warning());
        if let Reader::Csv(reader) = &self.reader {
            warnings.extend(reader.warnings());
        }
        if let Some((line, id)) = &self.first_repeated {
            let rows = pluralize(self.repeated, "row");
            warnings.push(format!(
                "{rows} with the id of an earlier one, first {id} on line {line}; the last row wins"
            ));
        }
        if self.shapes > 0 {
            let features = pluralize(self.shapes, "feature");
            warnings.push(format!(
                "{features} with a geometry other than Point: it is in the value, and gives no position"
            ));
        }
        if self.unpositioned > 0 && !self.options.no_position {
            warnings.push(format!("{} without a position", pluralize(self.unpositioned, "row")));
        }
        if let Some(line) = self.total_line {
            warnings.push(format!("line {line} looks like a total, but counts as an object"));
        }
        warnings
    }
}

pub(super) fn id_hash(id: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    id.hash(&mut hasher);
    hasher.finish()
}
