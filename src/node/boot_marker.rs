//! The boot marker: a small file on tmpfs, outside the data directory, that holds a node's latest
//! durable sequence numbers on this machine.
//!
//! It is not copied with the directory and does not survive a reboot. So a directory that has
//! reached its marker is the newest state that the node ever had, and its boot continues (rule 16).
//! The file is locked while the node runs, which detects a clone on the same machine at once.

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

use crate::ports::{AcquiredMarker, BootMarkers, LockedMarker, Sequences};
use nomad_core::{
    boot::{BootMarker, DurableSeq},
    model::node_id::NodeId,
};
use nomad_storage::LockedFile;

/// The lock is retried, because a process that has just exited may still be closing its files.
const LOCK_ATTEMPTS: u32 = 5;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(50);
const PREFIX: &str = "nomad-12D3KooW";
/// The file holds three big-endian `u64`s: the boot id and the sequence numbers of the store and
/// the log. The path of the data directory follows.
const NUMBERS: usize = 3;

/// A sequence number of the marker. The discriminant is its index in the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SeqField {
    Store = 1,
    Log = 2,
}

/// The boot marker of a running node, locked exclusively until dropped.
#[derive(Debug)]
struct BootMarkerFile {
    path: PathBuf,
    file: LockedFile,
}

/// The markers of this machine.
pub struct TmpfsBootMarkers;

impl BootMarkers for TmpfsBootMarkers {
    fn acquire(&self, node: NodeId) -> io::Result<Option<AcquiredMarker>> {
        Ok(BootMarkerFile::acquire(node)?.map(|(file, contents)| (Box::new(file) as _, contents)))
    }
}

impl LockedMarker for BootMarkerFile {
    fn follow(&self, marker: BootMarker, dir: &Path, sequences: &Sequences) -> io::Result<()> {
        self.begin(marker, dir)?;
        sequences.store.observe(self.seq_writer(SeqField::Store)?);
        sequences.log.observe(self.seq_writer(SeqField::Log)?);
        remove_orphans();
        Ok(())
    }
}

/// Returns the tmpfs directory for markers: the user's own if there is one.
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
    fn acquire(node: NodeId) -> io::Result<Option<(Self, Option<BootMarker>)>> {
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
        let marker = read(&bytes).map(|(boot_marker, _)| boot_marker);
        Ok(Some((Self { path, file: LockedFile(file) }, marker)))
    }

    /// Overwrites the marker with this boot and the path of its data directory.
    fn begin(&self, BootMarker { boot, durable_seq }: BootMarker, dir: &Path) -> io::Result<()> {
        let numbers = [boot, durable_seq.store, durable_seq.log].map(u64::to_be_bytes).concat();
        let dir = fs::canonicalize(dir)?;
        self.file.set_len(0)?;
        self.file.write_all_at(&[&numbers, dir.as_os_str().as_bytes()].concat(), 0)
    }

    /// Returns a callback that writes one sequence number. It does not hold the lock, and may
    /// outlive the node.
    fn seq_writer(&self, part: SeqField) -> io::Result<impl Fn(u64) + Send + Sync + use<>> {
        let file = open(&self.path)?;
        Ok(move |number: u64| {
            // A marker that lags behind is harmless.
            let _ = file.write_all_at(&number.to_be_bytes(), 8 * part as u64);
        })
    }
}

/// Removes the markers of nodes whose data directories no longer exist.
fn remove_orphans() {
    for entry in fs::read_dir(marker_dir()).into_iter().flatten().flatten() {
        let is_marker = entry.file_name().as_bytes().starts_with(PREFIX.as_bytes());
        let bytes = if is_marker { fs::read(entry.path()).unwrap_or_default() } else { Vec::new() };
        let is_gone = read(&bytes).is_some_and(|(_, dir)| !dir.exists());
        if is_gone && open(&entry.path()).is_ok_and(|file| file.try_lock().is_ok()) {
            // A leftover marker costs only a few bytes.
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn read(bytes: &[u8]) -> Option<(BootMarker, PathBuf)> {
    let (numbers, dir) = bytes.split_at_checked(8 * NUMBERS)?;
    let mut numbers = numbers.as_chunks::<8>().0.iter().copied();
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
        let marker = BootMarkerFile { file: LockedFile(open(&path).unwrap()), path: path.clone() };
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
