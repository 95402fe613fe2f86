//! Static checks of the source tree: its rules, documents and configuration files.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a failed unwrap here is a failed test"
)]

mod compose;
mod config;
mod documents;
mod features;
mod platforms;
mod protocols;
mod tidy;

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The root of the tree.
fn root() -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "..", ".."].iter().collect()
}

fn sources(dir: &Path) -> Vec<PathBuf> {
    files(dir, &["rs"])
}

/// Returns the files below `dir` with one of these extensions, without hidden, built and linked ones.
fn files(dir: &Path, endings: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let Ok(entries) = fs::read_dir(dir) else { return found };
    for entry in entries {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if path.is_symlink() || name.starts_with('.') || name == "target" || name == "node_modules"
        {
            continue;
        }
        if path.is_dir() {
            found.extend(files(&path, endings));
        } else if endings.iter().any(|ending| path.extension().is_some_and(|of| of == *ending)) {
            found.push(path);
        }
    }
    found.sort();
    found
}
