//! Detects that the directory of an open database was removed or replaced. Open files that are
//! unlinked keep accepting writes, which are then lost.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

/// Device and inode numbers of the directory and its lock file, which exists as long as the
/// database does.
#[derive(Debug)]
pub struct DirIdentity {
    dir: PathBuf,
    known: [(u64, u64); 2],
}

impl DirIdentity {
    /// Captures the identity of a newly opened database's directory.
    pub fn capture(dir: &Path) -> io::Result<Self> {
        Ok(Self { dir: dir.to_owned(), known: inodes(dir)? })
    }

    /// Checks that the directory is unchanged. The error includes the remedy.
    pub fn check(&self) -> Result<(), String> {
        let dir = self.dir.display();
        match inodes(&self.dir) {
            Ok(found) if found == self.known => Ok(()),
            Ok(_) => Err(format!("the directory {dir} was replaced {REMEDY}")),
            Err(error) => Err(format!("the directory {dir} is gone ({error}) {REMEDY}")),
        }
    }
}

const REMEDY: &str = "while the node runs, and new writes would be lost; stop the node, and put \
                      the directory back, or start it with --rejoin-as-new";

fn inodes(dir: &Path) -> io::Result<[(u64, u64); 2]> {
    let name = |path: &Path| fs::metadata(path).map(|found| (found.dev(), found.ino()));
    Ok([name(dir)?, name(&dir.join("lock"))?])
}
