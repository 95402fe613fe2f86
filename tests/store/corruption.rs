//! A corrupt journal yields a clear error or a recovered prefix, never a wrong value. Also tests a
//! really full disk.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use crate::stores::{TestStore, channel};
use nomad_core::model::durability::Durability;
use nomad_ports::object_store::StoreJob;
use nomad_storage::{Store, StoreOpenError, StoreOptions};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tempfile::{TempDir, tempdir};

/// How often each object is written: the values of `k` are `k:0`, `k:1` and so on.
const ROUNDS: usize = 12;
const KEYS: usize = 8;

fn value_of(key: usize, round: usize) -> String {
    format!("{key}:{round}:{}", "payload ".repeat(key))
}

/// Writes a history and returns the directory with the journal in it, as a kill would leave it.
async fn write_history() -> (TempDir, PathBuf) {
    let dir = tempdir().unwrap();
    let store = Store::open(StoreOptions::new(dir.path().join("live"))).unwrap();
    for round in 0..ROUNDS {
        for key in 0..KEYS {
            let (id, value) = (format!("key{key}"), value_of(key, round));
            if round == 0 {
                store.put(&id, value, None).await.unwrap();
            } else {
                store.update(&id, value, None).await.unwrap();
            }
        }
    }
    // Copy while open, to get the state that a killed process leaves.
    let crashed = dir.path().join("crashed");
    copy(&dir.path().join("live"), &crashed);
    store.close().await;
    (dir, crashed)
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

fn journal(dir: &Path) -> PathBuf {
    let mut journals: Vec<PathBuf> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|ending| ending == "jnl"))
        .collect();
    journals.sort();
    journals.pop().expect("a store has a journal")
}

/// Returns the length of a journal without its trailing zeros.
fn written_len(path: &Path) -> usize {
    let bytes = fs::read(path).unwrap();
    bytes.iter().rposition(|&byte| byte != 0).map_or(0, |at| at + 1)
}

/// Opens a corrupt copy and checks that it holds a prefix of the history: every write up to some
/// point, and none after it.
fn check_prefix(dir: &Path, what: &str) -> Result<(), StoreOpenError> {
    let store = Store::open(StoreOptions::new(dir))?;
    let mut rounds = BTreeMap::new();
    for key in 0..KEYS {
        if let Some(object) = store.get(&format!("key{key}")).unwrap() {
            let text = String::from_utf8(object.value.to_vec()).unwrap();
            let round = (0..ROUNDS).find(|&round| value_of(key, round) == text);
            let round = round.unwrap_or_else(|| panic!("{what}: key{key} has the value {text:?}"));
            rounds.insert(key, round);
        }
    }
    // Keys are written in turn, so the rounds of a prefix fall by at most one, once, from left to right.
    let reached = |key: usize| rounds.get(&key).map_or(0, |round| round + 1);
    let first = reached(0);
    let mut dropped = false;
    for key in 1..KEYS {
        let expected = if dropped { first - 1 } else { first };
        if reached(key) != expected {
            assert!(!dropped && reached(key) + 1 == first, "{what}: no prefix: {rounds:?}");
            dropped = true;
        }
    }
    Ok(())
}

#[tokio::test]
async fn truncated_journal_opens_as_prefix() {
    let (dir, crashed) = write_history().await;
    let len = written_len(&journal(&crashed));
    let mut opened = 0;
    for cut in (0..40).map(|step| len * step / 40) {
        let copied = dir.path().join(format!("cut{cut}"));
        copy(&crashed, &copied);
        OpenOptions::new().write(true).open(journal(&copied)).unwrap().set_len(cut as u64).unwrap();
        match check_prefix(&copied, &format!("cut at {cut}")) {
            Ok(()) => opened += 1,
            Err(error) => assert!(error.to_string().contains("crashed") || cut == 0, "{error}"),
        }
        fs::remove_dir_all(&copied).unwrap();
    }
    assert!(opened > 30, "only {opened} of 40 truncated journals opened");
}

#[tokio::test]
async fn bit_flip_yields_error_or_prefix() {
    let seed: u64 =
        std::env::var("NOMAD_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(7);
    println!("NOMAD_SEED={seed}");
    let mut rng = SmallRng::seed_from_u64(seed);
    let (dir, crashed) = write_history().await;
    let (len, mut refused) = (written_len(&journal(&crashed)), 0);
    let flips = if std::env::var_os("NOMAD_LONG").is_some() { 150 } else { 30 };
    for _ in 0..flips {
        let (at, bit) = (rng.random_range(0..len), rng.random_range(0..8));
        let copied = dir.path().join("flipped");
        copy(&crashed, &copied);
        let path = journal(&copied);
        let mut bytes = fs::read(&path).unwrap();
        bytes[at] ^= 1 << bit;
        fs::write(&path, bytes).unwrap();
        let what = format!("NOMAD_SEED={seed}: bit {bit} of byte {at} of {len}");
        if let Err(error) = check_prefix(&copied, &what) {
            refused += 1;
            assert!(error.to_string().contains("flipped"), "{what}: {error}");
        }
        fs::remove_dir_all(&copied).unwrap();
    }
    assert!(refused > flips * 2 / 3, "{refused} of {flips} flips were refused");
}

/// Returns a crashed store with one object and a final batch that writes `value`, and the journal
/// offset of that batch.
async fn store_with_torn_batch(value: Vec<u8>) -> (TempDir, PathBuf, usize) {
    let dir = tempdir().unwrap();
    let store = Store::open(StoreOptions::new(dir.path().join("live"))).unwrap();
    store.put("first", "1", None).await.unwrap();
    let before = written_len(&journal(&dir.path().join("live")));
    store.put("torn", value, None).await.unwrap();
    let crashed = dir.path().join("crashed");
    copy(&dir.path().join("live"), &crashed);
    store.close().await;
    (dir, crashed, before)
}

async fn assert_only_first_object(dir: &Path) {
    // Open twice: the truncated batch must not reappear.
    for _ in 0..2 {
        let store = Store::open(StoreOptions::new(dir)).unwrap();
        assert!(store.get("first").unwrap().is_some());
        assert_eq!(store.get("torn").unwrap(), None);
        store.put("later", "1", None).await.unwrap();
        store.delete("later").await.unwrap();
        store.close().await;
    }
}

/// Simulates a power failure while the disk wrote the last batch's pages out of order.
#[tokio::test]
async fn last_batch_with_zeroed_page_opens_as_prefix() {
    let (dir, crashed, before) = store_with_torn_batch(vec![7; 64 << 10]).await;
    let len = written_len(&journal(&crashed));
    for page in before / 4096..=len / 4096 {
        let copied = dir.path().join(format!("page{page}"));
        copy(&crashed, &copied);
        let mut bytes = fs::read(journal(&copied)).unwrap();
        bytes[(page * 4096).max(before)..((page + 1) * 4096).min(len)].fill(0);
        fs::write(journal(&copied), bytes).unwrap();
        assert_only_first_object(&copied).await;
    }
}

/// A torn value that contains what looks like journal batches does not prevent recovery.
#[tokio::test]
async fn forged_batch_in_torn_value_does_not_block_open() {
    let (_dir, crashed, before) = store_with_torn_batch(vec![7; 1 << 10]).await;
    let mut forged = vec![0; 64];
    for _ in 0..8 {
        forged.extend_from_slice(b"FJL\x03");
        // The journal's own last batch is as good a forgery as any.
        forged.extend_from_slice(&fs::read(journal(&crashed)).unwrap()[before..][..1 << 11]);
    }
    forged.extend_from_slice(&[7; 16 << 10]);
    let (_dir, crashed, before) = store_with_torn_batch(forged).await;
    let len = written_len(&journal(&crashed));
    let file = OpenOptions::new().write(true).open(journal(&crashed)).unwrap();
    file.set_len((len - (8 << 10)) as u64).unwrap();
    assert!(before < len - (8 << 10));
    assert_only_first_object(&crashed).await;
}

#[test]
fn journal_with_any_key_that_the_engine_accepts_opens_whole() {
    for durability in [Durability::default(), Durability::Interval(Duration::from_secs(1))] {
        let mut test_store = TestStore::fjall(|options| options.durability = durability);
        // The tag of a local record takes one byte of the key.
        let names = [1_024, 1_060, usize::from(u16::MAX) - 1, 1].map(|len| "a".repeat(len));
        for name in &names {
            let (done, result) = channel();
            let record = (name.clone(), Some("v".into()));
            test_store.store.submit(StoreJob::Local(vec![record], done));
            result.recv().unwrap().unwrap();
        }
        test_store.restart();
        let records = test_store.store.local_records("", None).unwrap();
        assert_eq!(records.len(), names.len(), "{durability:?}");
    }
}

#[tokio::test]
async fn interrupted_initialization_is_retried() {
    for marker in [None, Some(&b""[..]), Some(b"FJ"), Some(&[0; 4])] {
        let dir = tempdir().unwrap();
        fs::create_dir_all(dir.path().join("keyspaces")).unwrap();
        fs::write(dir.path().join("lock"), "").unwrap();
        fs::write(dir.path().join("0.jnl"), vec![0; 1 << 20]).unwrap();
        if let Some(marker) = marker {
            fs::write(dir.path().join("version"), marker).unwrap();
        }
        let store = Store::open(StoreOptions::new(dir.path())).unwrap();
        store.put("a", "1", None).await.unwrap();
        store.close().await;
        let store = Store::open(StoreOptions::new(dir.path())).unwrap();
        assert!(store.get("a").unwrap().is_some());
    }
}

/// With interval durability a power failure may tear any batch since the last fsync. The prefix
/// before it opens.
#[tokio::test]
async fn interval_durability_truncates_at_corruption() {
    let (_dir, crashed) = write_history().await;
    let path = journal(&crashed);
    let mut bytes = fs::read(&path).unwrap();
    let middle = written_len(&path) / 2;
    bytes[middle] ^= 1;
    fs::write(&path, bytes).unwrap();
    assert!(matches!(check_prefix(&crashed, "durable"), Err(StoreOpenError::Damaged { .. })));
    let durability = Durability::Interval(Duration::from_secs(1));
    let options = StoreOptions { durability, ..StoreOptions::new(&crashed) };
    Store::open(options).unwrap().close().await;
    check_prefix(&crashed, "interval").unwrap();
}

/// A file system of a few megabytes, unmounted when dropped.
struct SmallDisk {
    dir: TempDir,
}

impl SmallDisk {
    /// `None` if this process may not mount.
    fn new(megabytes: u32) -> Option<Self> {
        let dir = tempdir().unwrap();
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={megabytes}m"), "tmpfs"])
            .arg(dir.path())
            .output()
            .is_ok_and(|output| output.status.success());
        mounted.then_some(Self { dir })
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Best effort: a leftover mount does not affect the test.
        let _ = Command::new("umount").arg(self.dir.path()).status();
    }
}

/// Goal: when the disk fills without warning, writes are refused, reads continue, and the store
/// recovers once space is freed.
/// Method: a real small file system, no reserve, and a ballast file that is removed later.
#[tokio::test]
async fn full_disk_refuses_writes_and_recovers_automatically() {
    let Some(disk) = SmallDisk::new(160) else {
        nomad_doubles::skip_test("this process may not mount a small file system");
        return;
    };
    let ballast = disk.dir.path().join("ballast");
    let store_dir = disk.dir.path().join("store");
    let options = StoreOptions { min_free_bytes: 0, ..StoreOptions::new(&store_dir) };
    let store = Store::open(options.clone()).unwrap();
    fs::write(&ballast, vec![1; 60 << 20]).unwrap();
    let (mut acknowledged, mut failed) = (Vec::new(), None);
    for index in 0..4_000 {
        let id = format!("k{index}");
        match store.put(&id, vec![index as u8; 256 << 10], None).await {
            Ok(_) => acknowledged.push((id, index as u8)),
            Err(error) => {
                failed = Some(error);
                break;
            }
        }
    }
    let failed = failed.expect("160 MiB do not hold 1 GiB");
    println!("after {} puts: {failed}", acknowledged.len());
    fs::remove_file(&ballast).unwrap();
    let recovered = async {
        while store.put("after", "x", None).await.is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), recovered).await.expect("recovers");
    store.close().await;
    let store = Store::open(options).unwrap();
    for (id, byte) in acknowledged {
        let object = store.get(&id).unwrap().unwrap_or_else(|| panic!("{id} was acknowledged"));
        assert!(object.value.iter().all(|&b| b == byte) && object.value.len() == 256 << 10);
    }
}
