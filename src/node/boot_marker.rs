//! The witness: a small file in memory, outside of the data directory, that says how far a node has got on this machine.
//!
//! No copy of the directory carries it along, and no reboot leaves it. So a directory that is as far as its witness is the
//! newest state that the node ever had, and its start goes on (rule 16). It is locked while the node runs: a copy of the
//! directory that is started on the same machine is found out at once.

use std::{
    env,
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Read as _},
    os::unix::{
        ffi::OsStrExt as _,
        fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _},
    },
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use rustix::fs::OFlags;

use nomad_core::{
    boot::{BootMarker, DurableSeq},
    model::node_id::NodeId,
};

/// How often, and after which pause, to try for the lock: a process that has just ended may still be closing its files.
const LOCK_ATTEMPTS: u32 = 5;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(50);
const PREFIX: &str = "nomad-12D3KooW";
/// Three numbers, big-endian: the name of the start, then the marks of the store and of the log. The data directory follows.
const NUMBERS: usize = 3;

/// Which number a batch moves on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeqField {
    /// The store's.
    Store = 1,
    /// The log's.
    Log = 2,
}

/// The witness of a node that runs here. Nobody else has it while this lives.
#[derive(Debug)]
pub struct BootMarkerFile {
    path: PathBuf,
    file: File,
}

/// Where witnesses are: a directory in memory, the user's own if there is one.
fn marker_dir() -> PathBuf {
    let own = env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    own.filter(|dir| dir.is_dir()).unwrap_or_else(|| "/dev/shm".into())
}

fn open(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).custom_flags(OFlags::NOFOLLOW.bits() as i32).mode(0o600);
    let file = options.create(true).truncate(false).open(path)?;
    match file.metadata()?.uid() == rustix::process::geteuid().as_raw() {
        true => Ok(file),
        false => Err(io::Error::other("it belongs to another user")),
    }
}

impl BootMarkerFile {
    /// Takes the witness of a node, and what it says. `None`: the same node runs on this machine already.
    ///
    /// # Errors
    /// When there is no place for it. Then it is never known whether the state of a directory is complete.
    pub fn acquire(node: NodeId) -> io::Result<Option<(Self, Option<BootMarker>)>> {
        let path = marker_dir().join(format!("nomad-{node}"));
        let mut file = open(&path)?;
        let mut attempts = 0;
        while let Err(error) = file.try_lock() {
            match error {
                TryLockError::Error(error) => return Err(error),
                TryLockError::WouldBlock if attempts == LOCK_ATTEMPTS => return Ok(None),
                TryLockError::WouldBlock => thread::park_timeout(LOCK_RETRY_DELAY),
            }
            attempts += 1;
        }
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        Ok(Some((Self { path, file }, read(&bytes).map(|(boot_marker, _)| boot_marker))))
    }

    /// Says from now on how far this start is, which has its state in `dir`.
    ///
    /// # Errors
    /// When there is no room for it.
    pub fn begin(
        &self,
        BootMarker { boot, durable_seq }: BootMarker,
        dir: &Path,
    ) -> io::Result<()> {
        let numbers = [boot, durable_seq.store, durable_seq.log].map(u64::to_be_bytes).concat();
        let dir = fs::canonicalize(dir)?;
        self.file.set_len(0)?;
        self.file.write_all_at(&[&numbers, dir.as_os_str().as_bytes()].concat(), 0)
    }

    /// Returns what takes the numbers of a part's batches. It does not hold the lock, and may outlive the node.
    ///
    /// # Errors
    /// When the file cannot be opened again.
    pub fn seq_writer(&self, part: SeqField) -> io::Result<impl Fn(u64) + Send + Sync + use<>> {
        let file = open(&self.path)?;
        Ok(move |number: u64| {
            // A witness that says less than there is does no harm.
            let _ = file.write_all_at(&number.to_be_bytes(), 8 * part as u64);
        })
    }
}

/// Removes the witnesses of nodes whose data directories are gone.
pub fn remove_orphans() {
    for entry in fs::read_dir(marker_dir()).into_iter().flatten().flatten() {
        let is_marker = entry.file_name().as_bytes().starts_with(PREFIX.as_bytes());
        let bytes = if is_marker { fs::read(entry.path()).unwrap_or_default() } else { Vec::new() };
        let is_gone = read(&bytes).is_some_and(|(_, dir)| !dir.exists());
        if is_gone && open(&entry.path()).is_ok_and(|file| file.try_lock().is_ok()) {
            // One that stays costs some bytes.
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn read(bytes: &[u8]) -> Option<(BootMarker, PathBuf)> {
    let (numbers, dir) = bytes.split_at_checked(8 * NUMBERS)?;
    let mut numbers = numbers.chunks_exact(8).filter_map(|bytes| bytes.try_into().ok());
    let mut next = || numbers.next().map(u64::from_be_bytes);
    let (boot, durable_seq) = (next()?, DurableSeq { store: next()?, log: next()? });
    let dir = std::ffi::OsStr::from_bytes(dir).into();
    Some((BootMarker { boot, durable_seq }, dir))
}

#[cfg(test)]
mod golden {
    use super::*;
    use nomad_doubles::golden::{all_versions, check_bytes};

    /// The file has no version of its own.
    #[test]
    fn boot_marker_matches_and_decodes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("marker");
        let marker = BootMarkerFile { file: open(&path).unwrap(), path: path.clone() };
        let boot = BootMarker { boot: 1, durable_seq: DurableSeq { store: 2, log: 3 } };
        marker.begin(boot, Path::new("/")).unwrap();
        let at_boot = fs::read(&path).unwrap();
        marker.seq_writer(SeqField::Store).unwrap()(4);
        marker.seq_writer(SeqField::Log).unwrap()(5);
        assert_eq!(read(&at_boot), Some((boot, PathBuf::from("/"))));
        check_bytes("boot-marker", 1u32, [at_boot, fs::read(&path).unwrap()]);
        for bytes in all_versions("boot-marker") {
            read(&bytes).unwrap();
        }
    }
}
