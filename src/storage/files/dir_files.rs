//! The small files of a data directory, on the file system.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use nomad_ports::Files;

/// The files of an existing directory. Only the owner can read those that it writes.
#[derive(Debug)]
pub struct DirFiles(PathBuf);

impl DirFiles {
    pub fn open(dir: &Path) -> Arc<dyn Files> {
        Arc::new(Self(dir.to_owned()))
    }
}

impl Files for DirFiles {
    fn dir(&self) -> &Path {
        &self.0
    }

    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.path(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(Some),
        }
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let path = self.path(name);
        let partial = path.with_extension("partial");
        let mut options = OpenOptions::new();
        let mut file =
            options.write(true).create(true).truncate(true).mode(0o600).open(&partial)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&partial, path)?;
        File::open(&self.0)?.sync_all()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path(name))
    }
}
