//! Standard output. Its reader may go away at any time, which must be an error and never a panic.

pub(super) mod format;
pub(super) mod progress;

use std::{
    io::{self, Write as _, stdout},
    os::fd::AsFd,
};

use rustix::fs::{FileType, SeekFrom, fstat, ftruncate, seek};
use tokio::{io::Interest, net::unix::pipe};

use super::error::CliError;

/// Writes and flushes all bytes.
pub(super) fn write(bytes: &[u8]) -> Result<(), CliError> {
    let mut stdout = stdout().lock();
    stdout.write_all(bytes)?;
    Ok(stdout.flush()?)
}

/// Completes with the error of a write once the reader has gone, even if nothing is written.
pub(super) async fn closed() -> CliError {
    // The checked constructor would make the output non-blocking. A regular file fails here.
    let copy = stdout().as_fd().try_clone_to_owned();
    match copy.and_then(pipe::Sender::from_owned_fd_unchecked) {
        Ok(pipe) if pipe.ready(Interest::ERROR).await.is_ok() => {
            io::Error::from(io::ErrorKind::BrokenPipe).into()
        }
        _ => std::future::pending().await,
    }
}

/// The length of an output file before a command wrote to it.
pub(super) struct FileMark<F> {
    file: F,
    size_bytes: u64,
}

impl<F: AsFd> FileMark<F> {
    /// Returns `None` if the output is not a regular file, such as a pipe or a terminal.
    pub(super) fn of(file: F) -> Option<Self> {
        let stat = fstat(&file).ok()?;
        let is_file = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile;
        is_file.then_some(Self { file, size_bytes: u64::try_from(stat.st_size).ok()? })
    }

    /// Removes what was written since.
    pub(super) fn roll_back(self) -> Result<(), CliError> {
        ftruncate(&self.file, self.size_bytes).map_err(io::Error::from)?;
        seek(&self.file, SeekFrom::Start(self.size_bytes)).map_err(io::Error::from)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn roll_back_preserves_earlier_contents() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().write_all(b"earlier").unwrap();
        let mark = FileMark::of(file.as_file()).unwrap();
        file.as_file().write_all(b" half a snapshot").unwrap();
        mark.roll_back().unwrap();
        file.as_file().write_all(b", later").unwrap();
        assert_eq!(fs::read_to_string(file.path()).unwrap(), "earlier, later");
        assert!(FileMark::of(std::io::pipe().unwrap().1).is_none());
    }
}
