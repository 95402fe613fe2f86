//! The data directory: selection, locking, and the file that publishes the node's addresses.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, TryLockError},
    io::{self, Read as _, Seek as _, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use serde_json::json;
use thiserror::Error;

use super::NodeAddresses;
use nomad_storage::LockedFile;

/// The parent of the default data directories `node-0`, `node-1` and so on.
const DEFAULT_ROOT: &str = "nomad-data";
/// The maximum number of default data directories under one working directory.
const DEFAULT_MAX: usize = 1_000;
const LOCK: &str = "lock";
/// The name prefix of the folders that [`DataDir::set_aside`] creates.
const SET_ASIDE_PREFIX: &str = "set-aside-";

/// An unusable data directory.
#[derive(Debug, Error)]
pub enum DataDirError {
    /// Another process holds its lock.
    #[error(
        "the data directory {} is in use by {owner}; stop that one, or choose another with --data-dir",
        dir.display()
    )]
    InUse {
        /// The data directory.
        dir: PathBuf,
        /// The process that holds the lock.
        owner: String,
    },
    /// All default directories are in use.
    #[error("all of {DEFAULT_ROOT}/node-0 to node-{} are in use; choose a directory with --data-dir", DEFAULT_MAX - 1)]
    NoneFree,
    /// A file operation failed.
    #[error("the data directory's {} cannot be used: {source}; check that it is a writable directory", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// Its parts were written by different nodes or at different times.
    #[error(
        "{part:?} in the data directory {} dates from a different time than the rest: only a part \
         was restored or removed. Restore the whole directory from one backup, or start with \
         --rejoin-as-new to set it aside and rejoin as a new node",
        dir.display()
    )]
    Mixed {
        /// The data directory.
        dir: PathBuf,
        /// The inconsistent subdirectory.
        part: &'static str,
    },
    /// The node's key is corrupt.
    #[error("the key in {} cannot be read: {reason}; restore the file from a copy, or start with --rejoin-as-new", path.display())]
    Key {
        /// The key file.
        path: PathBuf,
        /// The decoding error.
        reason: String,
    },
}

/// A data directory that this process has locked.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    _lock: LockedFile,
}

impl DataDir {
    /// Locks the given directory, or else the first free default one. Creates it if necessary.
    pub fn lock(explicit: Option<&Path>) -> Result<Self, DataDirError> {
        if let Some(explicit) = explicit {
            return Self::lock_one(explicit);
        }
        for index in 0..DEFAULT_MAX {
            match Self::lock_one(&Path::new(DEFAULT_ROOT).join(format!("node-{index}"))) {
                Err(DataDirError::InUse { .. }) => {}
                locked => return locked,
            }
        }
        Err(DataDirError::NoneFree)
    }

    fn lock_one(dir: &Path) -> Result<Self, DataDirError> {
        let io = |path: &Path| {
            let path = path.to_owned();
            move |source| DataDirError::Io { path, source }
        };
        DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(io(dir))?;
        let lock_path = dir.join(LOCK);
        let mut lock = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&lock_path)
            .map_err(io(&lock_path))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let mut pid = String::new();
                // The error is still useful without the pid.
                let _ = lock.read_to_string(&mut pid);
                let owner = match pid.trim() {
                    "" => "another process".to_owned(),
                    pid => format!("the process with pid {pid}"),
                };
                return Err(DataDirError::InUse { dir: dir.to_owned(), owner });
            }
            Err(TryLockError::Error(source)) => return Err(io(&lock_path)(source)),
        }
        let written = lock
            .set_len(0)
            .and_then(|()| lock.rewind())
            .and_then(|()| write!(lock, "{}", std::process::id()));
        written.map_err(io(&lock_path))?;
        Ok(Self { path: dir.to_owned(), _lock: LockedFile(lock) })
    }

    /// Returns whether a node has run in a directory.
    pub fn has_node(dir: &Path) -> bool {
        dir.join(super::identity::NAME).exists()
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    fn addresses_path(&self) -> PathBuf {
        self.path.join("addresses.json")
    }

    /// Moves the directory's contents into a new subfolder, which is never read again, and returns
    /// its path. The directory itself may be a mount point, which cannot be renamed.
    pub fn set_aside(&self) -> Result<PathBuf, DataDirError> {
        let mut aside = (1..).map(|number| self.path.join(format!("{SET_ASIDE_PREFIX}{number}")));
        let aside = aside.find(|path| !path.exists()).unwrap_or_default();
        let io = |source| DataDirError::Io { path: aside.clone(), source };
        DirBuilder::new().mode(0o700).create(&aside).map_err(io)?;
        for entry in fs::read_dir(&self.path).map_err(io)? {
            let (name, from) = entry.map(|entry| (entry.file_name(), entry.path())).map_err(io)?;
            if name != LOCK && !name.as_encoded_bytes().starts_with(SET_ASIDE_PREFIX.as_bytes()) {
                fs::rename(from, aside.join(name)).map_err(io)?;
            }
        }
        File::open(&self.path).and_then(|dir| dir.sync_all()).map_err(io)?;
        Ok(aside)
    }

    /// Writes the node's addresses to `addresses.json`, for the command line on this machine.
    pub fn publish(&self, addresses: &NodeAddresses) -> Result<(), DataDirError> {
        let text = json!({
            "pid": std::process::id(),
            "nodeId": addresses.node_id,
            "rest": addresses.rest.to_string(),
            "peer": addresses.peer.to_string(),
            "storage": addresses.storage.to_string(),
        });
        let path = self.addresses_path();
        // Renamed into place, so that a reader never sees a partial file.
        let partial = path.with_extension("partial");
        fs::write(&partial, text.to_string())
            .and_then(|()| fs::rename(&partial, &path))
            .map_err(|source| DataDirError::Io { path, source })
    }

    /// Removes the address file and releases the lock.
    pub fn release(self) {
        // The file may already be gone.
        let _ = fs::remove_file(self.addresses_path());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_lock_fails_and_names_owner() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("a/b");
        let held = DataDir::lock(Some(&dir)).unwrap();
        let error = DataDir::lock(Some(&dir)).unwrap_err().to_string();
        assert!(error.contains(&std::process::id().to_string()), "{error}");
        assert!(error.contains(&dir.display().to_string()), "{error}");
        held.release();
        DataDir::lock(Some(&dir)).unwrap().release();
    }

    #[test]
    fn set_aside_preserves_all_files() {
        let dir = tempfile::tempdir().unwrap();
        let held = DataDir::lock(Some(dir.path())).unwrap();
        for time in ["first", "second"] {
            fs::create_dir(dir.path().join("store")).unwrap();
            fs::write(dir.path().join("store/1.jnl"), time).unwrap();
            let aside = held.set_aside().unwrap();
            assert_eq!(fs::read_to_string(aside.join("store/1.jnl")).unwrap(), time);
            assert!(!dir.path().join("store").exists());
        }
        let names = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name());
        let mut names: Vec<_> = names.collect();
        names.sort();
        assert_eq!(names, ["lock", "set-aside-1", "set-aside-2"]);
    }
}
