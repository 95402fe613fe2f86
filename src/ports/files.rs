//! Port for the small files of a data directory.

use std::{
    fmt, io,
    path::{Path, PathBuf},
};

/// Files that are read and replaced as a whole. All calls may block.
pub trait Files: fmt::Debug + Send + Sync + 'static {
    fn dir(&self) -> &Path;

    fn path(&self, name: &str) -> PathBuf {
        self.dir().join(name)
    }

    /// Returns a file's contents; `None` if it does not exist.
    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>>;

    /// Replaces a file atomically. A power cut preserves the new contents once this returns, and the
    /// previous ones until then.
    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()>;

    fn remove(&self, name: &str) -> io::Result<()>;
}
