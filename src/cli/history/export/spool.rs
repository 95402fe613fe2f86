//! A temporary file in which pages wait, as compressed lines of JSON.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Seek as _, Write as _},
    path::Path,
};

use flate2::{Compression, read::GzDecoder, write::GzEncoder};

use super::tracks::TrackPage;
use crate::{error::CliError, files::FileError};

pub(super) struct Spool(GzEncoder<File>);

impl Spool {
    /// The spool is about as large as the output, and `TMPDIR` may be in memory. So it is beside an output file.
    pub fn beside(output: Option<&Path>) -> Result<Self, CliError> {
        let file = match output {
            Some(path) => tempfile::tempfile_in(std::path::absolute(path)?.with_file_name(""))?,
            None => tempfile::tempfile().map_err(FileError::Spool)?,
        };
        Ok(Self(GzEncoder::new(file, Compression::fast())))
    }

    pub fn add(&mut self, page: &TrackPage) -> io::Result<()> {
        let mut line = serde_json::to_vec(page)?;
        line.push(b'\n');
        self.0.write_all(&line)
    }

    pub fn into_pages(self) -> io::Result<impl Iterator<Item = io::Result<TrackPage>>> {
        let mut file = self.0.finish()?;
        file.rewind()?;
        let lines = BufReader::new(GzDecoder::new(file)).lines();
        Ok(lines.map(|line| Ok(serde_json::from_str(&line?)?)))
    }
}
