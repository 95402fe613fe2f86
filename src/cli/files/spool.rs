//! Holds rows back, in their order, until the input has proved unambiguous.

use std::io::{self, BufRead as _, BufReader, BufWriter, Seek as _, Write as _};

use tempfile::SpooledTempFile;

use super::put::Put;

/// Beyond this size, the rows wait in a temporary file.
const MEMORY_BYTES_MAX: usize = 4 << 20;

pub(super) struct Spool(BufWriter<SpooledTempFile>);

impl Default for Spool {
    fn default() -> Self {
        Self(BufWriter::new(SpooledTempFile::new(MEMORY_BYTES_MAX)))
    }
}

impl Spool {
    pub fn add(&mut self, put: &Put) -> io::Result<()> {
        serde_json::to_writer(&mut self.0, put)?;
        self.0.write_all(b"\n")
    }

    pub fn into_rows(self) -> io::Result<impl Iterator<Item = io::Result<Put>>> {
        let mut file = self.0.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.rewind()?;
        let parse =
            |line: io::Result<String>| -> io::Result<Put> { Ok(serde_json::from_str(&line?)?) };
        Ok(BufReader::new(file).lines().map(parse))
    }
}
