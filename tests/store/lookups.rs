//! The cost of a lookup does not grow with the size of the engine's tables.

use std::{fs, thread, time::Duration};

use fjall::AbstractTree as _;
use nomad_storage::{EngineOptions, open_engine};
use tempfile::tempdir;

const KEYS: u32 = 200_000;
/// The engine compacts once it has four flushed tables, and merely moves the first.
const FLUSHES: u32 = 5;

/// The bytes that this thread has read from files.
fn read_bytes() -> u64 {
    let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
    counters.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
}

#[test]
fn lookup_reads_few_blocks_of_a_table_whose_filter_exceeds_the_cache() {
    let dir = tempdir().unwrap();
    let options = EngineOptions {
        dir: dir.path().to_owned(),
        keyspace: "nomad",
        durable: false,
        cache_bytes: 128 << 10,
        memtable_bytes: 64 << 20,
        worker_threads: 3,
        sequence: Default::default(),
    };
    let records = open_engine(&options).unwrap();
    for flush in 0..FLUSHES {
        let mut batch = records.db.batch();
        for number in (flush..KEYS).step_by(FLUSHES as usize) {
            batch.insert(&records.objects, format!("key:{}", 2 * number), number.to_be_bytes());
        }
        batch.commit().unwrap();
        records.objects.rotate_memtable_and_wait().unwrap();
    }
    let is_compacted = |_| {
        thread::park_timeout(Duration::from_millis(10));
        records.objects.tree.table_count() < FLUSHES as usize
    };
    assert!((0..6_000).any(is_compacted), "the engine has not compacted within a minute");
    drop(records);

    let records = open_engine(&options).unwrap();
    let (numbers, before) = ((0..KEYS).step_by(97), read_bytes());
    let lookups = 2 * numbers.len() as u64;
    for number in numbers {
        let get = |key| records.objects.get(format!("key:{key}")).unwrap();
        assert_eq!(get(2 * number).as_deref(), Some(&number.to_be_bytes()[..]));
        assert_eq!(get(2 * number + 1), None);
    }
    let per_lookup = (read_bytes() - before) / lookups;
    assert!(per_lookup < 16 << 10, "a lookup reads {per_lookup} bytes");
}
