//! Merges the sorted files of a chain's snapshots. It holds one entry of each snapshot in memory.

use std::{
    fs::File,
    io::{BufRead as _, BufReader, Read as _},
    ops::Range,
    path::{Path, PathBuf},
};

use flate2::read::GzDecoder;
use serde::{Deserialize, Serialize};

use super::{ChainError, Snapshot};
use crate::snapshot::reader::LINE_BYTES_MAX;

/// A line of a file.
#[derive(Debug, Serialize, Deserialize)]
pub struct Entry {
    pub id: String,
    /// `None` if the segment was deleted, or has expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// In base64; empty in an index.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub value: String,
}

#[derive(Debug, Clone, Copy)]
pub enum FileKind {
    Segments,
    Index,
}

impl FileKind {
    pub fn path(self, dir: &Path, part: usize) -> PathBuf {
        dir.join(match self {
            Self::Segments => format!("{part:06}.segments.gz"),
            Self::Index => format!("{part:06}.index.gz"),
        })
    }
}

/// The entries of one snapshot.
struct Source {
    dir: PathBuf,
    kind: FileKind,
    /// The parts that are not opened yet.
    parts: Range<usize>,
    path: PathBuf,
    file: Option<BufReader<GzDecoder<File>>>,
    head: Option<Entry>,
}

impl Source {
    fn read(&mut self) -> Result<Option<Entry>, ChainError> {
        let mut line = Vec::new();
        loop {
            if let Some(file) = &mut self.file
                && file
                    .take(LINE_BYTES_MAX)
                    .read_until(b'\n', &mut line)
                    .map_err(ChainError::at(&self.path))?
                    > 0
            {
                return serde_json::from_slice(&line).map(Some).map_err(ChainError::at(&self.path));
            }
            let Some(part) = self.parts.next() else { return Ok(None) };
            self.path = self.kind.path(&self.dir, part);
            let open = || File::open(&self.path).map(GzDecoder::new);
            // The checksum is at the end, and a corrupt position that was merged would stay.
            let verified =
                open().and_then(|mut file| std::io::copy(&mut file, &mut std::io::sink()));
            self.file = Some(BufReader::new(
                verified.and_then(|_| open()).map_err(ChainError::at(&self.path))?,
            ));
        }
    }
}

/// The newest entry of each segment that exists at the end of a chain, in id order.
pub struct Entries(Vec<Source>);

impl Entries {
    pub(super) fn open(snapshots: &[Snapshot], kind: FileKind) -> Result<Self, ChainError> {
        let open = |Snapshot { dir, manifest }: &Snapshot| {
            let parts = 0..manifest.parts.len();
            let mut source = Source {
                dir: dir.clone(),
                kind,
                parts,
                path: PathBuf::new(),
                file: None,
                head: None,
            };
            source.head = source.read()?;
            Ok(source)
        };
        snapshots.iter().map(open).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the next entry, unless its id is after `last`.
    pub fn next_up_to(&mut self, last: Option<&str>) -> Result<Option<Entry>, ChainError> {
        loop {
            let first = self.0.iter().filter_map(|source| Some(&*source.head.as_ref()?.id)).min();
            let Some(id) =
                first.filter(|id| last.is_none_or(|last| *id <= last)).map(str::to_owned)
            else {
                return Ok(None);
            };
            let mut newest = None;
            for source in &mut self.0 {
                if let Some(entry) = source.head.take_if(|entry| entry.id == id) {
                    newest = Some(entry);
                    source.head = source.read()?;
                }
            }
            if newest.as_ref().is_some_and(|entry| entry.version.is_some()) {
                return Ok(newest);
            }
        }
    }
}
