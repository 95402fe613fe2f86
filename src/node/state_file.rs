//! A small record that a node keeps in its data directory: a file with a format number, replaced as a whole.

use std::{
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::data_dir::replace_atomically;

/// The format that this version writes.
pub(crate) const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    format: u32,
    #[serde(flatten)]
    record: T,
}

/// The file of a record.
#[derive(Debug, Clone)]
pub struct StateFile {
    path: PathBuf,
}

impl StateFile {
    /// Names a file of this data directory.
    pub fn new(dir: &Path, name: &str) -> Self {
        Self { path: dir.join(name) }
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the record; `None` = it was never written.
    ///
    /// # Errors
    /// When it is there and does not read back. The text names the way out.
    pub fn load<T: DeserializeOwned>(&self) -> io::Result<Option<T>> {
        let bytes = match fs::read(&self.path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let bad = |reason: String| {
            let text = format!(
                "{} cannot be read: {reason}; start with --rejoin-as-new to set the data directory aside and come back as a \
                 new node",
                self.path.display()
            );
            io::Error::new(ErrorKind::InvalidData, text)
        };
        let content: Versioned<T> =
            serde_json::from_slice(&bytes).map_err(|error| bad(error.to_string()))?;
        if content.format != FORMAT {
            let reason = format!("its format is {}, this version reads {FORMAT}", content.format);
            return Err(bad(reason));
        }
        Ok(Some(content.record))
    }

    /// Writes the record. Once this returns, it survives a power cut.
    ///
    /// # Errors
    /// When the disk refuses.
    pub fn save(&self, record: &impl Serialize) -> io::Result<()> {
        replace_atomically(&self.path, &serde_json::to_vec(&Versioned { format: FORMAT, record })?)
    }
}
