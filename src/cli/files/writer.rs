//! Writes records in any format.

use std::io::{BufWriter, Write};

use super::{
    FileError, Format, args::WriteOptions, csv_writer::CsvWriter, json_writer, record::Record,
};
use crate::error::CliError;

const COLLECTION_START: &str = r#"{"type":"FeatureCollection","features":["#;

pub(super) struct Writer<W: Write> {
    into: BufWriter<W>,
    /// `Some` for CSV.
    table: Option<CsvWriter>,
    format: Format,
    reformat: bool,
    count: u64,
}

impl<W: Write> Writer<W> {
    pub fn new(format: Format, options: WriteOptions, into: W) -> Result<Self, FileError> {
        let table = match format {
            Format::Csv => Some(CsvWriter::new(b',', options)?),
            Format::Tsv => Some(CsvWriter::new(b'\t', options)?),
            Format::Geojson | Format::Ndjson | Format::Geojsonl => None,
        };
        Ok(Self { into: BufWriter::new(into), table, format, reformat: options.reformat, count: 0 })
    }

    pub fn add(&mut self, record: &Record) -> Result<(), CliError> {
        match &mut self.table {
            Some(table) => table.add(record)?,
            None if self.format == Format::Geojson => {
                let before = if self.count == 0 { COLLECTION_START } else { "," };
                write!(self.into, "{before}\n{}", json_writer::feature(record, self.reformat))?;
            }
            None if self.format == Format::Geojsonl => {
                writeln!(self.into, "{}", json_writer::feature(record, self.reformat))?;
            }
            None => writeln!(self.into, "{}", json_writer::line(record, self.reformat))?,
        }
        self.count += 1;
        Ok(())
    }

    /// Returns the number of records.
    pub fn finish(mut self) -> Result<u64, CliError> {
        if let Some(table) = self.table {
            table.finish(&mut self.into)?;
        } else if self.format == Format::Geojson {
            let before = if self.count == 0 { COLLECTION_START } else { "" };
            write!(self.into, "{before}\n]}}\n")?;
        }
        self.into.flush()?;
        Ok(self.count)
    }
}
