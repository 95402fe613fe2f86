//! A file lock that ends when its owner drops it.

use std::{fs::File, ops::Deref};

/// A file that the caller has locked. Dropping it unlocks the file.
///
/// Closing alone is not enough: a child process that another thread has just forked shares the
/// lock until it calls `exec`.
#[derive(Debug)]
pub struct LockedFile(pub File);

impl Deref for LockedFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.0
    }
}

impl Drop for LockedFile {
    fn drop(&mut self) {
        // If this fails, the lock ends when the last descriptor is closed.
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_unlocks_while_inherited_descriptor_is_open() {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let file = File::open(&path).unwrap();
        file.try_lock().unwrap();
        let _inherited = file.try_clone().unwrap();
        let locked = LockedFile(file);
        assert!(File::open(&path).unwrap().try_lock().is_err());
        drop(locked);
        assert!(File::open(&path).unwrap().try_lock().is_ok());
    }
}
