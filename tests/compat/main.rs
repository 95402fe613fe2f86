//! The two compatibility promises: what a released commit offered still works, and what it stored
//! still opens. `README.md` in this directory says what is pinned and how to add a release.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a failed unwrap here is a failed test"
)]

mod cli;
#[allow(deprecated, reason = "released programs use the names of their release")]
mod clients;
mod config;
mod contract;
mod data;
mod dot_ids;
mod failed_start;
mod fixture;
mod history;
#[allow(deprecated, reason = "released programs use the names of their release")]
mod library;
mod metrics;
mod openapi;
mod overlay_tier;
mod protos;

use std::path::{Path, PathBuf};

use nomad_test_support as support;

/// The released commits, oldest first.
const RELEASES: [&str; 5] = ["af6396f", "d81b4b0", "28ebe2e5", "e96d2aa9", "e9a042e6"];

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

#[test]
fn every_recorded_release_is_listed() {
    let entries = std::fs::read_dir(root().join("tests/compat/releases")).unwrap();
    for name in entries.map(|entry| entry.unwrap().file_name()) {
        assert!(RELEASES.iter().any(|release| name == *release), "{name:?} is not in RELEASES");
    }
}
