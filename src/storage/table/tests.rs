//! Tests of snapshots that are taken while a batch commits.

use std::thread;

use bytes::Bytes;

use super::{RecordSnapshot, RecordTable};
use crate::{
    StoreOptions,
    engine::{Engine, recovery},
};

const BATCHES: u8 = 12;
/// Large, so that a batch takes long to reach the memtable.
const RECORDS: u16 = 10_000;

fn key(index: u16) -> Vec<u8> {
    [&[0x7f][..], &index.to_be_bytes()].concat()
}

/// Sets every record to `round`, in one batch.
fn commit(engine: &Engine, round: u8) {
    let record = Bytes::from(vec![round]);
    let records = (0..RECORDS).map(|index| (key(index), Some(record.clone())));
    engine
        .write_unnumbered(
            records.map(|(key, it)| (key.into(), it.map(|it| it[..].into()))).collect(),
            false,
        )
        .unwrap();
}

/// A flush or compaction that ends advances the engine's visible sequence number, even past a batch
/// that is being applied.
#[test]
fn snapshot_sees_whole_batches_while_compactions_end() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, _) = recovery::open(&StoreOptions::new(dir.path())).unwrap();
    // A small table, so that a compaction is quick.
    engine.objects.rotate_memtable_and_wait().unwrap();
    commit(&engine, 0);
    thread::scope(|scope| {
        let writer = scope.spawn(|| (1..=BATCHES).for_each(|round| commit(&engine, round)));
        while !writer.is_finished() {
            engine.objects.major_compact().unwrap();
            let snapshot = RecordSnapshot::of(&engine);
            let ends = [0, RECORDS - 1].map(|index| snapshot.get(&key(index)).unwrap());
            assert_eq!(ends[0], ends[1], "a snapshot has half a batch");
        }
    });
}
