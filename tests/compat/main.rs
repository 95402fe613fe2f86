//! The two compatibility promises: stored data of every release opens, and programs that follow the
//! last release's manual keep working. `README.md` in this directory says what is pinned and how to
//! add a release.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a failed unwrap here is a failed test"
)]

mod cli;
mod clients;
mod config;
mod contract;
mod data;
mod dot_ids;
mod failed_start;
mod fixture;
mod history;
mod library;
mod metrics;
mod openapi;
mod overlay_tier;
mod protos;

use std::path::{Path, PathBuf};

use nomad_test_support as support;

/// The released commits, oldest first.
const RELEASES: [&str; 6] = ["af6396f", "d81b4b0", "28ebe2e5", "e96d2aa9", "e9a042e6", "6dc80ac9"];

/// The only release whose interfaces and programs are pinned.
const LAST_RELEASE: &str = RELEASES[RELEASES.len() - 1];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The directory that `generate.py` wrote for a release.
fn release_dir(release: &str) -> PathBuf {
    root().join("tests/compat/releases").join(release)
}

#[track_caller]
fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Reads a file in which `generate.py` has recorded an interface of the last release.
#[track_caller]
fn read_interface(file: &str) -> String {
    read(&release_dir(LAST_RELEASE).join(file))
}

#[test]
fn every_recorded_release_is_listed() {
    let entries = std::fs::read_dir(root().join("tests/compat/releases")).unwrap();
    for name in entries.map(|entry| entry.unwrap().file_name()) {
        assert!(RELEASES.iter().any(|release| name == *release), "{name:?} is not in RELEASES");
    }
}
