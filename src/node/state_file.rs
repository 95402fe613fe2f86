//! A small JSON file in the data directory that has a format number and is replaced atomically.

use std::{
    io::{self, ErrorKind},
    path::PathBuf,
    sync::Arc,
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use nomad_ports::Files;

/// The format that this version writes.
pub(crate) const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    format: u32,
    #[serde(flatten)]
    record: T,
}

#[derive(Debug, Clone)]
pub struct StateFile {
    files: Arc<dyn Files>,
    name: &'static str,
}

impl StateFile {
    pub fn new(files: &Arc<dyn Files>, name: &'static str) -> Self {
        Self { files: Arc::clone(files), name }
    }

    pub fn path(&self) -> PathBuf {
        self.files.path(self.name)
    }

    pub fn remove(&self) -> io::Result<()> {
        self.files.remove(self.name)
    }

    /// Reads the record. Returns `None` if the file does not exist.
    ///
    /// # Errors
    /// `InvalidData` if the file is corrupt or has another format. The message names the remedy.
    pub fn load<T: DeserializeOwned>(&self) -> io::Result<Option<T>> {
        let Some(bytes) = self.files.read(self.name)? else { return Ok(None) };
        let bad = |reason: String| {
            let text = format!(
                "{} cannot be read: {reason}; start with --rejoin-as-new to set the data directory \
                 aside and rejoin as a new node",
                self.path().display()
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

    /// Writes the record. Once this returns, it survives a power failure.
    pub fn save(&self, record: &impl Serialize) -> io::Result<()> {
        self.files.replace(self.name, &serde_json::to_vec(&Versioned { format: FORMAT, record })?)
    }
}
