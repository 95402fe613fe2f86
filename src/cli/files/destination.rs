//! Where an export goes. After a failure, an output file is as it was before.

use std::{
    fs::{self, Permissions},
    io::{self, Write, stdout},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use flate2::{Compression, write::GzEncoder};

use super::{FileError, is_gzip_name};
use crate::{
    error::CliError,
    output::{FileMark, format::print_status},
};

/// Returns `None` if the argument stands for standard output.
pub(crate) fn file(argument: Option<&Path>) -> Option<&Path> {
    argument.filter(|path| path.as_os_str() != "-")
}

/// Lets `write_all` write a file, or else standard output. Returns its count.
pub(crate) async fn write(
    file: Option<&Path>,
    write_all: impl AsyncFnOnce(&mut (dyn Write + Send)) -> Result<u64, CliError>,
) -> Result<u64, CliError> {
    if let Some(path) = file {
        return to_file(path, write_all).await.map_err(|error| match error {
            CliError::Output(source) => {
                FileError::Write { path: path.display().to_string(), source }.into()
            }
            error => error,
        });
    }
    let mark = FileMark::of(stdout());
    let written = write_all(&mut stdout()).await;
    // What the output still buffers must not follow the roll-back.
    let _ = stdout().flush();
    if written.as_ref().is_err_and(|error| !error.is_broken_pipe())
        && !matches!(mark.map(FileMark::roll_back), Some(Ok(())))
    {
        print_status("the output is incomplete");
    }
    written
}

/// Writes a temporary file beside `path`, and renames it once it is complete.
async fn to_file(
    path: &Path,
    write_all: impl AsyncFnOnce(&mut (dyn Write + Send)) -> Result<u64, CliError>,
) -> Result<u64, CliError> {
    let is_gzip = is_gzip_name(path);
    let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
    let permissions = match fs::metadata(&path) {
        Ok(existing) if existing.is_file() => existing.permissions(),
        Ok(_) => Err(io::Error::other("it is not a regular file; use standard output"))?,
        Err(_) => Permissions::from_mode(0o600),
    };
    let directory = path.parent().unwrap_or(&path);
    let mut builder = tempfile::Builder::new();
    let file = builder.prefix(".nomad-export-").permissions(permissions).tempfile_in(directory)?;
    let count = if is_gzip {
        let mut compressed = GzEncoder::new(file.as_file(), Compression::default());
        let count = write_all(&mut compressed).await?;
        compressed.finish().map(|_| count)?
    } else {
        write_all(&mut file.as_file()).await?
    };
    file.as_file().sync_all()?;
    file.persist(&path).map_err(|error| error.error)?;
    Ok(count)
}
