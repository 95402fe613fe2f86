//! A flipped bit in the engine's tables or manifests yields the right value or an error that names
//! the remedy, never a wrong or missing value.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use futures::future::join_all;
use nomad_storage::{Store, StoreOptions};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tempfile::tempdir;

use crate::stores::{copy, edit};

const REMEDY: &str = "--rejoin-as-new";
const OBJECTS: usize = 32;
/// The manifests and tables of the keyspace with the records.
const KEYSPACE: &str = "keyspaces/1";

fn value_of(index: usize, round: u8) -> Vec<u8> {
    format!("{index}:{round} ").repeat(500).into_bytes()
}

/// Writes every object, and moves the records from the journal to a new table.
async fn write_table(dir: &Path, round: u8) {
    let store = &Store::open(StoreOptions::new(dir)).unwrap();
    let writes = (0..OBJECTS).map(|index| async move {
        let (id, value) = (format!("k{index}"), value_of(index, round));
        match round {
            0 => store.put(&id, value, None).await.unwrap(),
            _ => store.update(&id, value, None).await.unwrap(),
        }
    });
    join_all(writes).await;
    store.clone().close().await;
    edit(dir, |records| records.rotate_memtable_and_wait().unwrap());
}

fn flip(path: &Path, at: usize, bit: u8) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1 << bit;
    fs::write(path, bytes).unwrap();
}

fn size_bytes(path: &Path) -> usize {
    fs::metadata(path).unwrap().len() as usize
}

/// The files below a directory, sorted.
fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut found: Vec<_> =
        paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    found.sort();
    found
}

/// Flips a bit among the values of the only table.
fn damage_table(dir: &Path) {
    let [table] = &files(&dir.join(KEYSPACE).join("tables"))[..] else { panic!("not one table") };
    flip(table, size_bytes(table) / 2, 0);
}

/// Opens a store. `None` if it is refused, which must name the remedy.
fn open(dir: &Path, what: &str) -> Option<Store> {
    let opened = Store::open(StoreOptions::new(dir));
    opened.inspect_err(|error| assert!(error.to_string().contains(REMEDY), "{what}: {error}")).ok()
}

/// Asserts that each read fails or returns the value of `round`, and returns how many fail.
fn failed_reads(store: &Store, round: u8, what: &str) -> usize {
    let mut failed = 0;
    for index in 0..OBJECTS {
        match store.get(&format!("k{index}")) {
            Ok(None) => panic!("{what}: k{index} is lost"),
            Ok(Some(object)) => {
                assert!(object.value == value_of(index, round), "{what}: k{index} is wrong");
            }
            Err(_) => failed += 1,
        }
    }
    failed
}

/// Asserts that a damaged copy of a store with two rounds is refused, or reads right, or reports
/// its damage.
async fn assert_flip_is_detected(intact: &Path, file: &Path, at: usize, bit: u8) {
    let dir = tempdir().unwrap();
    copy(intact, dir.path());
    let file = file.strip_prefix(intact).unwrap();
    flip(&dir.path().join(file), at, bit);
    let what = format!("bit {bit} of byte {at} of {}", file.display());
    let Some(store) = open(dir.path(), &what) else { return };
    if failed_reads(&store, 1, &what) > 0 {
        assert!(store.counts().damaged > 0, "{what}: {:?}", store.counts());
    }
    store.close().await;
}

#[tokio::test]
async fn read_of_corrupt_block_is_counted_and_names_remedy() {
    let dir = tempdir().unwrap();
    write_table(dir.path(), 0).await;
    damage_table(dir.path());
    let Some(store) = open(dir.path(), "a corrupt block") else { return };
    assert!(failed_reads(&store, 0, "a corrupt block") > 0);
    assert!(store.counts().damaged > 0, "{:?}", store.counts());
    let health = store.health();
    assert!(health.refusal().is_some_and(|why| why.contains(REMEDY)), "{health:?}");
}

/// The engine reports a failed compaction only as "poisoned", and repeats it at every open.
#[tokio::test]
async fn compaction_of_corrupt_block_names_remedy() {
    let dir = tempdir().unwrap();
    write_table(dir.path(), 0).await;
    damage_table(dir.path());
    // Four more tables that overlap the damaged one make the engine merge them all.
    {
        let db = fjall::Database::builder(dir.path()).worker_threads(2).open().unwrap();
        let records = db.keyspace("nomad", fjall::KeyspaceCreateOptions::default).unwrap();
        let format = records.get(b"\x01format").unwrap().unwrap();
        for _ in 0..4 {
            // Fails if the merge has failed already.
            if records.insert(b"\x01format", format.clone()).is_ok() {
                records.rotate_memtable_and_wait().unwrap();
            }
        }
    }
    let Some(store) = open(dir.path(), "a due compaction") else { return };
    let reported = async {
        while !store.health().refusal().is_some_and(|why| why.contains(REMEDY)) {
            // A write discovers the failure. Its own result does not matter.
            let _ = store.put("later", "x", None).await;
            let _ = store.delete("later").await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let reported = tokio::time::timeout(Duration::from_secs(30), reported).await;
    assert!(reported.is_ok(), "{:?}", store.health());
    assert!(store.counts().damaged > 0, "{:?}", store.counts());
}

/// The engine verifies neither the file that names its manifest nor the manifest's list of tables.
#[tokio::test]
async fn manifest_bit_flip_yields_error_or_right_values() {
    let dir = tempdir().unwrap();
    write_table(dir.path(), 0).await;
    write_table(dir.path(), 1).await;
    let current = dir.path().join(KEYSPACE).join("current");
    let number = u64::from_le_bytes(fs::read(&current).unwrap()[..8].try_into().unwrap());
    let manifest = dir.path().join(KEYSPACE).join(format!("v{number}"));
    for bit in 0..3 {
        assert_flip_is_detected(dir.path(), &current, 0, bit).await;
    }
    let step = if std::env::var_os("NOMAD_LONG").is_some() { 3 } else { 17 };
    for at in (0..size_bytes(&manifest)).step_by(step) {
        assert_flip_is_detected(dir.path(), &manifest, at, 0).await;
    }
}

#[tokio::test]
async fn engine_file_bit_flip_yields_error_or_right_values() {
    let seed: u64 =
        std::env::var("NOMAD_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(7);
    println!("NOMAD_SEED={seed}");
    let mut rng = SmallRng::seed_from_u64(seed);
    let dir = tempdir().unwrap();
    write_table(dir.path(), 0).await;
    write_table(dir.path(), 1).await;
    let mut files = files(&dir.path().join("keyspaces"));
    files.push(dir.path().join("version"));
    let flips = if std::env::var_os("NOMAD_LONG").is_some() { 100 } else { 20 };
    for _ in 0..flips {
        let file = &files[rng.random_range(0..files.len())];
        let (at, bit) = (rng.random_range(0..size_bytes(file)), rng.random_range(0..8));
        assert_flip_is_detected(dir.path(), file, at, bit).await;
    }
}
