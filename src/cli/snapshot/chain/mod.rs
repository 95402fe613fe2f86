//! Chains of snapshots (history rule 10). Each snapshot has all but the stored segments, and those segments that differ from the
//! chain so far.
//!
//! ```text
//! 001/manifest.json         the snapshot's id, that of its predecessor, and the sizes of its files
//! 001/objects.snapshot.gz   a snapshot without stored segments
//! 001/000000.segments.gz    JSON lines in id order: id, version and value, or only the id of a deleted segment
//! 001/000000.index.gz       the same without values, which is all that the next snapshot reads
//! incomplete/               the snapshot that is being written. Its manifest names only durable files
//! ```

mod entries;
mod increment;
mod save;
#[cfg(test)]
mod tests;

use std::{
    fmt::Display,
    fs::{self, File},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use self::entries::{Entries, FileKind};
pub(super) use self::save::save;

const FORMAT: u32 = 1;
/// A restore has one file of each snapshot open.
const SNAPSHOTS_MAX: usize = 200;
const MANIFEST: &str = "manifest.json";
const OBJECTS: &str = "objects.snapshot.gz";

#[derive(Debug, Error)]
#[error("the chain of snapshots cannot be used: {}: {reason}", .path.display())]
pub(crate) struct ChainError {
    path: PathBuf,
    reason: String,
}

impl ChainError {
    fn new(path: &Path, reason: impl Display) -> Self {
        Self { path: path.to_owned(), reason: reason.to_string() }
    }

    fn at<E: Display>(path: &Path) -> impl FnOnce(E) -> Self {
        move |reason| Self::new(path, reason)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Manifest {
    format: u32,
    id: String,
    previous: Option<String>,
    objects_bytes: u64,
    parts: Vec<PartSizes>,
    /// What is left to list.
    remaining: ListingPosition,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartSizes {
    segments_bytes: u64,
    index_bytes: u64,
}

/// A position in the listing of all segments.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct ListingPosition {
    /// In order. The cursor belongs to the first one.
    prefixes: Vec<String>,
    cursor: Option<String>,
    /// The last id that was compared with the chain.
    after: Option<String>,
}

struct Snapshot {
    dir: PathBuf,
    manifest: Manifest,
}

impl Snapshot {
    /// Reads the manifest, and checks the files' sizes. Their checksums are verified as they are read.
    fn open(dir: PathBuf, previous: Option<&Self>) -> Result<Self, ChainError> {
        let path = dir.join(MANIFEST);
        let text = fs::read(&path).map_err(ChainError::at(&path))?;
        let manifest: Manifest = serde_json::from_slice(&text).map_err(ChainError::at(&path))?;
        if manifest.format != FORMAT {
            let reason = format!("its format is {}, this version reads {FORMAT}", manifest.format);
            return Err(ChainError::new(&path, reason));
        }
        if manifest.previous.as_ref() != previous.map(|it| &it.manifest.id) {
            let reason = "the snapshot before it is missing, or is of another chain; put the right one back, start a new \
                          chain, or restore the earlier snapshots with --up-to";
            return Err(ChainError::new(&dir, reason));
        }
        check_size(&dir.join(OBJECTS), manifest.objects_bytes)?;
        for (part, sizes) in manifest.parts.iter().enumerate() {
            check_size(&FileKind::Segments.path(&dir, part), sizes.segments_bytes)?;
            check_size(&FileKind::Index.path(&dir, part), sizes.index_bytes)?;
        }
        Ok(Self { dir, manifest })
    }
}

fn check_size(path: &Path, expected: u64) -> Result<(), ChainError> {
    match fs::metadata(path).map_err(ChainError::at(path))?.len() {
        found if found == expected => Ok(()),
        found => Err(ChainError::new(
            path,
            format!("it has {found} bytes instead of {expected}; copy it again"),
        )),
    }
}

/// The complete snapshots in a directory, oldest first.
pub(super) struct Chain {
    dir: PathBuf,
    snapshots: Vec<Snapshot>,
}

impl Chain {
    /// Fails if the chain has a gap up to the snapshot `last`, or else up to its end.
    pub fn open(dir: &Path, last: Option<usize>) -> Result<Self, ChainError> {
        fs::read_dir(dir).map_err(ChainError::at(dir))?;
        let mut chain = Self { dir: dir.to_owned(), snapshots: Vec::new() };
        for number in 1..=last.unwrap_or(SNAPSHOTS_MAX).min(SNAPSHOTS_MAX) {
            let path = chain.path(number);
            if path.try_exists().map_err(ChainError::at(&path))? {
                chain.snapshots.push(Snapshot::open(path, chain.snapshots.last())?);
            }
        }
        match last.filter(|last| *last != chain.snapshots.len()) {
            Some(last) => Err(ChainError::new(
                dir,
                format!("--up-to is {last}, but it ends with snapshot {}", chain.snapshots.len()),
            )),
            None => Ok(chain),
        }
    }

    fn path(&self, number: usize) -> PathBuf {
        self.dir.join(format!("{number:03}"))
    }

    /// Opens the last snapshot's objects.
    pub fn objects(&self) -> Result<File, ChainError> {
        let reason = "it has no complete snapshot; give the directory that `nomad snapshot --chain` has written";
        let path = self
            .snapshots
            .last()
            .ok_or_else(|| ChainError::new(&self.dir, reason))?
            .dir
            .join(OBJECTS);
        File::open(&path).map_err(ChainError::at(&path))
    }

    /// Returns the segments that the last snapshot has found, with their values.
    pub fn segments(&self) -> Result<Entries, ChainError> {
        Entries::open(&self.snapshots, FileKind::Segments)
    }
}

/// A chain has tracks and the secrets of webhooks, so only its owner may read it.
fn create_private(path: &Path) -> std::io::Result<File> {
    File::options().write(true).create(true).truncate(true).mode(0o600).open(path)
}

fn create_private_dir(path: &Path) -> std::io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}
