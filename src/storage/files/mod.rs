//! The small files of a data directory, beside the store.

pub(crate) mod dir_files;
pub(crate) mod locked_file;
pub(crate) mod memory_disk;
