//! Writes the next snapshot of a chain. After a kill at any step, it continues from its last checkpoint.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write as _},
    path::{Path, PathBuf},
};

use flate2::{Compression, write::GzEncoder};

use super::{
    Chain, ChainError, FORMAT, ListingPosition, MANIFEST, Manifest, OBJECTS, PartSizes,
    SNAPSHOTS_MAX, Snapshot,
    entries::{Entries, Entry, FileKind},
};

const INCOMPLETE: &str = "incomplete";

/// A compressed file that is being written.
pub struct NewFile {
    pub path: PathBuf,
    pub writer: BufWriter<GzEncoder<File>>,
}

impl NewFile {
    fn create(path: PathBuf) -> Result<Self, ChainError> {
        let file = super::create_private(&path).map_err(ChainError::at(&path))?;
        Ok(Self { path, writer: BufWriter::new(GzEncoder::new(file, Compression::new(2))) })
    }

    fn write(&mut self, entry: &Entry) -> Result<(), ChainError> {
        serde_json::to_writer(&mut self.writer, entry).map_err(ChainError::at(&self.path))?;
        self.writer.write_all(b"\n").map_err(ChainError::at(&self.path))
    }

    /// Makes the file durable, and returns its size.
    fn finish(self) -> Result<u64, ChainError> {
        let finish = || -> io::Result<u64> {
            let file = self.writer.into_inner()?.finish()?;
            file.sync_all()?;
            Ok(file.metadata()?.len())
        };
        finish().map_err(ChainError::at(&self.path))
    }
}

struct Part {
    segments: NewFile,
    index: NewFile,
}

/// The segments that this process has compared with the chain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub saved: u64,
    pub saved_bytes: u64,
    pub unchanged: u64,
    pub deleted: u64,
}

pub struct Increment {
    snapshot: Snapshot,
    /// The directory's name once the snapshot is complete.
    target: PathBuf,
    /// Two readers of the chain so far. The first runs a page ahead, to select the segments that must be read.
    ahead: Entries,
    base: Entries,
    part: Option<Part>,
    pub counts: Counts,
}

impl Increment {
    /// Returns the snapshot that an earlier process has left after its objects, if any.
    pub fn resume(chain: &Chain) -> Result<Option<Self>, ChainError> {
        let dir = chain.dir.join(INCOMPLETE);
        let open = || Self::new(chain, Snapshot::open(dir.clone(), chain.snapshots.last())?);
        dir.join(MANIFEST).exists().then(open).transpose()
    }

    /// Creates the file for the objects, which precede the segments (history rule 6).
    pub fn create_objects(chain: &Chain) -> Result<NewFile, ChainError> {
        if chain.snapshots.len() >= SNAPSHOTS_MAX {
            let reason = format!(
                "it has {SNAPSHOTS_MAX} snapshots, which is the limit; start a new chain in another directory"
            );
            return Err(ChainError::new(&chain.dir, reason));
        }
        let dir = chain.dir.join(INCOMPLETE);
        super::create_private_dir(&dir).map_err(ChainError::at(&dir))?;
        NewFile::create(dir.join(OBJECTS))
    }

    pub fn begin(
        chain: &Chain,
        objects: NewFile,
        mut prefixes: Vec<String>,
    ) -> Result<Self, ChainError> {
        // Rules that were created apart may have nested prefixes.
        prefixes.sort();
        prefixes.dedup_by(|later, earlier| later.starts_with(&**earlier));
        let manifest = Manifest {
            format: FORMAT,
            id: format!("{:032x}", rand::random::<u128>()),
            previous: chain.snapshots.last().map(|last| last.manifest.id.clone()),
            objects_bytes: objects.finish()?,
            parts: Vec::new(),
            remaining: ListingPosition { prefixes, ..ListingPosition::default() },
        };
        Self::new(chain, Snapshot { dir: chain.dir.join(INCOMPLETE), manifest })
    }

    fn new(chain: &Chain, snapshot: Snapshot) -> Result<Self, ChainError> {
        let open = || {
            let mut entries = Entries::open(&chain.snapshots, FileKind::Index)?;
            if let Some(after) = &snapshot.manifest.remaining.after {
                while entries.next_up_to(Some(after))?.is_some() {}
            }
            Ok(entries)
        };
        let target = chain.path(chain.snapshots.len() + 1);
        Ok(Self {
            ahead: open()?,
            base: open()?,
            snapshot,
            target,
            part: None,
            counts: Counts::default(),
        })
    }

    pub fn remaining(&self) -> &ListingPosition {
        &self.snapshot.manifest.remaining
    }

    /// Returns whether the chain has this version of a listed segment. The calls are in id order.
    pub fn has(&mut self, id: &str, version: &str) -> Result<bool, ChainError> {
        while let Some(entry) = self.ahead.next_up_to(Some(id))? {
            if entry.id == id {
                return Ok(entry.version.as_deref() == Some(version));
            }
        }
        Ok(false)
    }

    /// Records a segment that exists, and as deleted those of the chain that precede it. The calls are in id order. The value is
    /// needed only if the chain lacks the version.
    pub fn add(&mut self, entry: Entry) -> Result<(), ChainError> {
        if self.remaining().after.as_ref() >= Some(&entry.id) {
            return Err(ChainError::new(
                &self.snapshot.dir,
                format!("the node has listed {:?} out of order", entry.id),
            ));
        }
        self.snapshot.manifest.remaining.after = Some(entry.id.clone());
        if self.delete_before(&entry.id)? == entry.version {
            self.counts.unchanged += 1;
            return Ok(());
        }
        self.counts.saved += 1;
        self.counts.saved_bytes += entry.value.len() as u64;
        self.write(entry)
    }

    /// Records the chain's segments before an id as deleted. Returns the chain's version of that id.
    fn delete_before(&mut self, id: &str) -> Result<Option<String>, ChainError> {
        while let Some(entry) = self.base.next_up_to(Some(id))? {
            if entry.id == id {
                return Ok(entry.version);
            }
            self.write_deleted(entry)?;
        }
        Ok(None)
    }

    fn write(&mut self, entry: Entry) -> Result<(), ChainError> {
        let Snapshot { dir, manifest } = &self.snapshot;
        let create = |kind: FileKind| NewFile::create(kind.path(dir, manifest.parts.len()));
        let part = match &mut self.part {
            Some(part) => part,
            none => none.insert(Part {
                segments: create(FileKind::Segments)?,
                index: create(FileKind::Index)?,
            }),
        };
        part.segments.write(&entry)?;
        part.index.write(&Entry { value: String::new(), ..entry })
    }

    /// Advances the listing, once all segments of a page are added.
    pub fn end_page(&mut self, next: Option<String>) {
        let remaining = &mut self.snapshot.manifest.remaining;
        if next.is_none() {
            remaining.prefixes.remove(0);
        }
        remaining.cursor = next;
    }

    /// Makes the pages so far durable.
    pub fn checkpoint(&mut self) -> Result<(), ChainError> {
        let Snapshot { dir, manifest } = &mut self.snapshot;
        if let Some(Part { segments, index }) = self.part.take() {
            manifest.parts.push(PartSizes {
                segments_bytes: segments.finish()?,
                index_bytes: index.finish()?,
            });
        }
        let new = dir.join("manifest.new");
        let write = || {
            super::create_private(&new)?.write_all(&serde_json::to_vec(manifest)?)?;
            sync(&new)?;
            sync(dir)?;
            rename(&new, &dir.join(MANIFEST))
        };
        write().map_err(ChainError::at(&new))
    }

    /// Records the segments that the listing has not reached as deleted. A repetition after a kill finds none.
    pub fn end_listing(&mut self) -> Result<(), ChainError> {
        while let Some(entry) = self.base.next_up_to(None)? {
            self.snapshot.manifest.remaining.after = Some(entry.id.clone());
            self.write_deleted(entry)?;
        }
        self.checkpoint()
    }

    fn write_deleted(&mut self, entry: Entry) -> Result<(), ChainError> {
        self.counts.deleted += 1;
        self.write(Entry { version: None, ..entry })
    }

    /// Adds the snapshot to the chain, and returns its directory.
    pub fn publish(self) -> Result<PathBuf, ChainError> {
        rename(&self.snapshot.dir, &self.target).map_err(ChainError::at(&self.target))?;
        Ok(self.target)
    }
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    to.parent().map_or(Ok(()), sync)
}
