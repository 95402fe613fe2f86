//! Files of keys and certificates. A reader sees the old file or the new one, never a part.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io::{self, Read as _, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown},
    path::Path,
};

use tempfile::NamedTempFile;

use super::SecurityCommandError;

pub(super) const PRIVATE: u32 = 0o600;
pub(super) const PUBLIC: u32 = 0o644;
const READ_BYTES_MAX: u64 = 1 << 20;

/// Creates a directory that only its owner can enter, unless it exists.
pub(super) fn create_dir(dir: &Path) -> Result<(), SecurityCommandError> {
    let create = || {
        dir.parent().map_or(Ok(()), fs::create_dir_all)?;
        DirBuilder::new().recursive(true).mode(0o700).create(dir)
    };
    create().map_err(failure("make the directory", dir))
}

/// Reads a file of certificates.
pub(super) fn read(path: &Path) -> Result<String, SecurityCommandError> {
    let mut text = String::new();
    let read =
        File::open(path).and_then(|file| file.take(READ_BYTES_MAX).read_to_string(&mut text));
    read.map(|_| text).map_err(failure("read", path))
}

/// Fails if `path` exists; `advice` is the way out.
pub(super) fn check_absent(path: &Path, advice: &'static str) -> Result<(), SecurityCommandError> {
    match path.symlink_metadata() {
        Ok(_) => Err(SecurityCommandError::Exists { path: path.to_owned(), advice }),
        Err(_) => Ok(()),
    }
}

/// Creates a file, and never replaces one.
pub(super) fn create(path: &Path, text: &str, mode: u32) -> Result<(), SecurityCommandError> {
    let create = || {
        staged(path, text, mode)?.persist_noclobber(path)?;
        File::open(parent(path))?.sync_all()
    };
    create().map_err(failure("write", path))
}

/// Creates a file with `mode`, or replaces one and retains its mode and owner. Follows links.
pub(super) fn replace(path: &Path, text: &str, mode: u32) -> Result<(), SecurityCommandError> {
    let Ok(old) = path.metadata() else { return create(path, text, mode) };
    let replace = || {
        let path = path.canonicalize()?;
        let file = staged(&path, text, PRIVATE)?;
        // Otherwise a node that runs as another user could no longer read it.
        fchown(file.as_file(), Some(old.uid()), Some(old.gid()))?;
        file.as_file().set_permissions(old.permissions())?;
        file.persist(&path)?;
        File::open(parent(&path))?.sync_all()
    };
    replace().map_err(failure("replace", path))
}

/// Returns a durable temporary file beside `path`.
fn staged(path: &Path, text: &str, mode: u32) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::new_in(parent(path))?;
    file.write_all(text.as_bytes())?;
    file.as_file().set_permissions(Permissions::from_mode(mode))?;
    file.as_file().sync_all()?;
    Ok(file)
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn failure(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SecurityCommandError {
    move |source| SecurityCommandError::File { action, path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replace_follows_a_link_and_retains_the_mode() {
        let dir = tempfile::tempdir().unwrap();
        let (file, link) = (dir.path().join("file"), dir.path().join("link"));
        create(&file, "old", 0o640).unwrap();
        assert!(create(&file, "other", PRIVATE).is_err());
        assert_eq!(fs::read_to_string(&file).unwrap(), "old");
        std::os::unix::fs::symlink(&file, &link).unwrap();
        replace(&link, "new", PRIVATE).unwrap();
        assert!(link.is_symlink());
        assert_eq!(fs::read_to_string(&file).unwrap(), "new");
        assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o640);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
}
