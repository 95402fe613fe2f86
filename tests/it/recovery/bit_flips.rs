//! Random bit flips in any file of one member of three.

use std::{
    fs,
    path::{Path, PathBuf},
};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use crate::{
    recovery::damaged_disk::{Group, Verdict, flip},
    support::{seed, soak},
};

/// The files that a node may read, sorted.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let metadata = entry.metadata().unwrap();
        if metadata.is_file() && metadata.len() > 0 {
            found.push(entry.path());
        } else if metadata.is_dir() && !entry.file_name().to_string_lossy().starts_with("set-aside")
        {
            found.extend(files(&entry.path()));
        }
    }
    found.sort();
    found
}

/// The length of a file without the zeros that a journal is preallocated with.
fn written_len(path: &Path) -> u64 {
    let bytes = fs::read(path).unwrap();
    bytes.iter().rposition(|&byte| byte != 0).unwrap_or(0) as u64 + 1
}

/// Goal: no wrong value, no loss, and the group is whole again or the member says what to do.
/// `NOMAD_SOAK` makes it a hundred flips.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_bit_flip_in_any_file_loses_nothing() {
    if crate::support::skip_long() {
        return;
    }
    let mut rng = SmallRng::seed_from_u64(seed());
    let group = Group::start().await;
    for round in 0..if soak() { 100 } else { 3 } {
        // In the other rounds the latest records are only in the journal.
        if round % 2 == 0 {
            group.flush();
        }
        let files = files(&group.dir);
        let file = &files[rng.random_range(0..files.len())];
        let (at, bit) = (rng.random_range(0..written_len(file)), rng.random_range(0..8));
        let what = format!("round {round}: bit {bit} of byte {at} of {}", file.display());
        flip(file, at, bit);
        let damaged = fs::read(file).unwrap();

        let mut third = group.start_third(&[]);
        if group.verdict(&mut third, &what).await == Verdict::NeedsRebuild {
            third = group.rebuild(third, &what).await;
        }
        group.assert_others_serve_all(&what).await;
        third.kill().await;
        // A flip that nothing has read is undone, so that each round has one.
        if fs::read(file).is_ok_and(|bytes| bytes == damaged) {
            flip(file, at, bit);
        }
    }
}
