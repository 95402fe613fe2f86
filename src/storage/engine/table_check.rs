//! Corruption of the engine's own files: its manifests and sorted tables.
//!
//! The keys of a corrupt block are unknown, and no compaction over it can succeed. So, unlike a
//! corrupt record, it cannot be repaired in place: the store refuses writes from then on.
//!
//! The layouts read here are those of lsm-tree 3.1 and sfa 1, which verify neither the manifest nor
//! the number of a table's sections before they use them.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use fjall::{AbstractTree as _, Keyspace};
use parking_lot::Mutex;
use tracing::error;
use xxhash_rust::xxh3::Xxh3Default;

use crate::StoreOpenError;
use nomad_ports::object_store::StoreError;

/// The end of a table: magic, two version bytes, and the checksum, position and length of its table
/// of contents.
const TRAILER_BYTES: u64 = 38;
const TRAILER_MAGIC: &[u8] = b"SFA!";

type Listener = Box<dyn FnOnce(String) + Send>;

/// Remembers that a table is corrupt, across reopenings of the database.
pub struct TableDamage {
    dir: PathBuf,
    reason: OnceLock<String>,
    listener: Mutex<Option<Listener>>,
}

impl std::fmt::Debug for TableDamage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TableDamage({:?})", self.reason.get())
    }
}

impl TableDamage {
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), reason: OnceLock::new(), listener: Mutex::default() }
    }

    /// Returns the cause and its remedy, if a table is corrupt.
    pub fn reason(&self) -> Option<&String> {
        self.reason.get()
    }

    /// Calls `listener` with the reason once a table is found to be corrupt, or has been.
    pub fn set_listener(&self, listener: Listener) {
        *self.listener.lock() = Some(listener);
        self.notify();
    }

    /// Converts the error of a read, and remembers it if it shows corruption.
    pub fn classify(&self, error: &fjall::Error) -> StoreError {
        let cause = error.to_string();
        match is_corruption(error) {
            true => StoreError::Corrupt { reason: self.record(&cause), cause },
            false => StoreError::Engine(cause),
        }
    }

    /// Reads all tables and compares their checksums. The engine reports a compaction that met a
    /// corrupt block only as poisoning.
    pub fn verify(&self, records: &Keyspace) {
        for table in records.tree.current_version().iter_tables() {
            if checksum(&table.path).is_ok_and(|found| found != table.checksum().into_u128()) {
                self.record(&format!("{} has a wrong checksum", table.path.display()));
                return;
            }
        }
    }

    fn record(&self, cause: &str) -> String {
        let reason = self.reason.get_or_init(|| {
            let (dir, reason) = (self.dir.clone(), cause.to_owned());
            let reason = StoreOpenError::Corrupt { dir, reason }.to_string();
            error!(reason, "a table is corrupt; writes are refused");
            reason
        });
        self.notify();
        reason.clone()
    }

    fn notify(&self) {
        if let Some(reason) = self.reason.get()
            && let Some(listener) = self.listener.lock().take()
        {
            listener(reason.clone());
        }
    }
}

/// Returns whether an error is about the contents of a file, rather than access to it.
pub fn is_corruption(error: &fjall::Error) -> bool {
    use fjall::{Error, LsmError};
    match error {
        Error::Io(error) | Error::Storage(LsmError::Io(error)) => is_malformed(error),
        Error::Poisoned | Error::Locked | Error::KeyspaceDeleted => false,
        _ => true,
    }
}

fn is_malformed(error: &io::Error) -> bool {
    use ErrorKind::{InvalidData, InvalidInput, UnexpectedEof};
    matches!(error.kind(), InvalidData | InvalidInput | UnexpectedEof)
}

/// Checks what the engine trusts when it opens a directory. With a wrong manifest it would delete
/// tables as orphans.
pub fn check(dir: &Path) -> Result<(), StoreOpenError> {
    let check_all = || {
        for keyspace in entries(&dir.join("keyspaces"))? {
            check_manifest(&keyspace)?;
            entries(&keyspace.join("tables"))?.iter().try_for_each(|it| check_section_count(it))?;
        }
        Ok(())
    };
    check_all().map_err(|source| match is_malformed(&source) {
        true => StoreOpenError::Corrupt { dir: dir.to_owned(), reason: source.to_string() },
        false => StoreOpenError::Dir { dir: dir.to_owned(), source },
    })
}

/// Lists a directory; nothing if there is none.
fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    match dir.is_dir() {
        true => fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect(),
        false => Ok(Vec::new()),
    }
}

/// The file `current` starts with the manifest's number and checksum.
fn check_manifest(keyspace: &Path) -> io::Result<()> {
    let path = keyspace.join("current");
    if !path.is_file() {
        // The keyspace is being created.
        return Ok(());
    }
    let (mut number, mut expected) = ([0; 8], [0; 16]);
    let mut current = File::open(&path)?;
    current.read_exact(&mut number)?;
    current.read_exact(&mut expected)?;
    let manifest = keyspace.join(format!("v{}", u64::from_le_bytes(number)));
    if manifest.is_file() && checksum(&manifest)? == u128::from_le_bytes(expected) {
        return Ok(());
    }
    Err(malformed(&manifest, "is missing or has a wrong checksum"))
}

/// The engine allocates memory by this number. An unfinished table has no trailer and is skipped.
fn check_section_count(table: &Path) -> io::Result<()> {
    let file = File::open(table)?;
    let Some(start) = file.metadata()?.len().checked_sub(TRAILER_BYTES) else { return Ok(()) };
    let (mut magic, mut position, mut count) = ([0; 4], [0; 8], [0; 4]);
    file.read_exact_at(&mut magic, start)?;
    file.read_exact_at(&mut position, start + TRAILER_BYTES - 16)?;
    let position = u64::from_le_bytes(position);
    if magic != TRAILER_MAGIC || position >= start {
        return Ok(());
    }
    file.read_exact_at(&mut count, position + 4)?;
    match u64::from(u32::from_le_bytes(count)) <= start - position {
        true => Ok(()),
        false => Err(malformed(table, "has an impossible number of sections")),
    }
}

fn malformed(file: &Path, what: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("{} {what}", file.display()))
}

fn checksum(file: &Path) -> io::Result<u128> {
    let (mut file, mut hasher, mut buffer) =
        (File::open(file)?, Xxh3Default::new(), vec![0; 1 << 16]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hasher.digest128()),
            len => hasher.update(buffer.get(..len).unwrap_or_default()),
        }
    }
}
