//! A store on a really small disk: it always leaves itself the space to compact, so that deleting
//! objects frees space.

use std::{fs, path::Path, process::Command, time::Duration};

use futures::future::join_all;
use nomad_ports::object_store::StoreError;
use nomad_storage::{Store, StoreOptions, StoreWriteError};
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};
use tempfile::{TempDir, tempdir};

use crate::stores::edit;

const VALUE_BYTES: usize = 64 << 10;
/// The number of concurrent writes.
const BATCH_LEN: usize = 32;
/// The number of consecutive refused batches after which a disk counts as full.
const REFUSALS_MAX: usize = 100;

/// A file system in memory, unmounted when dropped.
struct SmallDisk(TempDir);

impl SmallDisk {
    /// `None` if this process may not mount.
    fn new(megabytes: u32) -> Option<Self> {
        let (dir, size) = (tempdir().unwrap(), format!("size={megabytes}m"));
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(dir.path());
        if !mount.output().is_ok_and(|output| output.status.success()) {
            nomad_doubles::skip_test("this process may not mount a small file system");
            return None;
        }
        Some(Self(dir))
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn free_bytes(&self) -> u64 {
        let stat = rustix::fs::statvfs(self.path()).unwrap();
        stat.f_bavail * stat.f_frsize
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Best effort: a leftover mount does not affect the test.
        let _ = Command::new("umount").arg("--lazy").arg(self.path()).status();
    }
}

/// An incompressible value.
fn value_of(key: u64) -> Vec<u8> {
    let mut value = vec![0; VALUE_BYTES];
    SmallRng::seed_from_u64(key).fill_bytes(&mut value);
    value
}

/// Puts a batch of objects with random keys, and returns the keys of those that were not refused.
async fn put_batch(store: &Store, rng: &mut SmallRng) -> Vec<u64> {
    let puts = (0..BATCH_LEN).map(|_| rng.next_u64()).map(|key| async move {
        match store.put(&key.to_string(), value_of(key), None).await {
            Ok(_) => Some(key),
            Err(StoreWriteError::Store(StoreError::ReadOnly { .. })) => None,
            Err(error) => panic!("a put is neither stored nor refused: {error}"),
        }
    });
    join_all(puts).await.into_iter().flatten().collect()
}

/// Puts objects, with the sweeps of a node, until refusals persist. Returns their keys.
async fn fill(store: &Store, rng: &mut SmallRng) -> Vec<u64> {
    let (mut keys, mut refusals) = (Vec::new(), 0);
    while refusals < REFUSALS_MAX {
        let stored = put_batch(store, rng).await;
        refusals = if stored.is_empty() { refusals + 1 } else { 0 };
        keys.extend(stored);
        if refusals > 0 {
            sweep(store).await;
        }
    }
    keys
}

/// One step of waiting for space.
async fn sweep(store: &Store) {
    store.sweep(10).await.unwrap();
    tokio::time::sleep(Duration::from_millis(20)).await;
}

async fn delete(store: &Store, keys: &[u64]) {
    for keys in keys.chunks(BATCH_LEN) {
        let deletes = keys.iter().map(|key| async move { store.delete(&key.to_string()).await });
        join_all(deletes).await.into_iter().for_each(Result::unwrap);
    }
}

fn assert_stored(store: &Store, keys: &[u64]) {
    for key in keys {
        assert!(store.get(&key.to_string()).unwrap().unwrap().value == value_of(*key), "{key}");
    }
}

/// Goal: on a disk that puts have filled, deletes work and space returns without a restart.
#[tokio::test]
async fn long_deletes_free_space_on_disk_filled_by_puts() {
    if nomad_doubles::skip_long() {
        return;
    }
    let Some(disk) = SmallDisk::new(512) else { return };
    let store = Store::open(StoreOptions::new(disk.path().join("store"))).unwrap();
    let mut rng = SmallRng::seed_from_u64(1);
    let mut keys = fill(&store, &mut rng).await;
    assert!(keys.len() * VALUE_BYTES > 96 << 20, "full after {} objects", keys.len());

    let deleted = keys.split_off(keys.len() * 2 / 5);
    delete(&store, &deleted).await;
    let wanted = keys.len() + deleted.len() / 2;
    let refilled = async {
        while keys.len() < wanted {
            keys.extend(put_batch(&store, &mut rng).await);
            sweep(&store).await;
        }
    };
    let refilled = tokio::time::timeout(Duration::from_secs(60), refilled).await;
    assert!(refilled.is_ok(), "no space returns: {:?}", store.health());
    assert_eq!(store.counts().recoveries, 0, "the engine has run out of space");
    assert_stored(&store, &keys);
    store.close().await;
}

/// Goal: a compaction whose output does not fit does not begin, and so leaves the space for deletes.
#[tokio::test]
async fn compaction_does_not_begin_without_space_for_its_output() {
    const LEFT_BYTES: u64 = 5 << 20;
    let Some(disk) = SmallDisk::new(256) else { return };
    let dir = disk.path().join("store");
    let options = StoreOptions { min_free_bytes: 0, ..StoreOptions::new(&dir) };
    let store = Store::open(options.clone()).unwrap();
    let (mut rng, mut keys) = (SmallRng::seed_from_u64(1), Vec::new());
    for _ in 0..24 {
        keys.extend(put_batch(&store, &mut rng).await);
    }
    assert_eq!(keys.len() * VALUE_BYTES, 48 << 20);
    store.close().await;
    // Leaves the engine no compaction of its own to do.
    edit(&dir, |records| {
        records.rotate_memtable_and_wait().unwrap();
        records.major_compact().unwrap();
    });

    let store = Store::open(options.clone()).unwrap();
    let deleted = keys.split_off(keys.len() / 5);
    delete(&store, &deleted).await;
    let ballast = vec![0; (disk.free_bytes() - LEFT_BYTES) as usize];
    fs::write(disk.path().join("ballast"), ballast).unwrap();
    store.sweep(10).await.unwrap();
    // Closing waits for the compaction.
    store.close().await;
    assert!(disk.free_bytes() > LEFT_BYTES - (1 << 20), "{} bytes are free", disk.free_bytes());

    let store = Store::open(options).unwrap();
    assert_stored(&store, &keys);
    delete(&store, &keys).await;
    store.close().await;
}
