//! Registers and the outbox under disk failures, torn batches, corrupt records and older formats.

use std::{
    fs::{self, OpenOptions},
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
        mpsc,
    },
    thread,
    time::Duration,
};

use crate::stores::*;
use nomad_core::{
    model::{
        object::{ObjectId, Version},
        time::UnixSecs,
    },
    register::{Ballot, Register, Value, shard_of},
};
use nomad_ports::{
    ObjectStore as _,
    object_store::{OutboxChange, OutboxJob, StoreError, StoreHealth, StoreJob, Tier},
};
use nomad_storage::{FaultPoint, FjallStore, StoreOpenError, StoreOptions};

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

/// Returns a job that writes several registers and the shard state, which must apply atomically.
fn multi_register_job(ids: &[ObjectId], counter: u64) -> Registers {
    let later = Some(UnixSecs(NOW.0 + 100 + counter));
    let writes = ids.iter().map(|id| (id.clone(), Some(live(id, counter, later)))).collect();
    let (shard, state) = (shard_of(&ids[0]), Some(state(counter)));
    Registers { shard, state, writes, ..Registers::default() }
}

/// Checks that one job is present in full, and returns its counter.
fn check_job_is_atomic(store: &FjallStore, ids: &[ObjectId], what: &str) -> u64 {
    let shard = shard_of(&ids[0]);
    let counter = store.shard_state(shard).unwrap().map_or(0, |state| state.counter_limit);
    for id in ids {
        let register = store.register(id).unwrap();
        let later = Some(UnixSecs(NOW.0 + 100 + counter));
        let expected = (counter > 0).then(|| live(id, counter, later));
        assert_eq!(register, expected, "{what}: {id}");
    }
    let expired = store.expired(UnixSecs(NOW.0 + 10_000), None, 100).unwrap();
    let expired: Vec<_> = expired.into_iter().map(|e| (e.id, e.version)).collect();
    let expected: Vec<_> = ids.iter().map(|id| (id.clone(), version(counter))).collect();
    assert_eq!(expired, if counter > 0 { expected } else { Vec::new() }, "{what}");
    counter
}

#[test]
fn torn_batch_is_atomic() {
    let test_store = TestStore::fjall(|_| {});
    let ids = shard_ids(2, "k", 3);
    test_store.persist(multi_register_job(&ids, 1)).unwrap();
    let before = written_len(&journal(test_store.dir()));
    test_store.persist(multi_register_job(&ids, 2)).unwrap();
    let after = written_len(&journal(test_store.dir()));
    let copies = tempfile::tempdir().unwrap();
    let crashed = copies.path().join("crashed");
    // Copy while open, to get the state that a killed process leaves.
    copy(test_store.dir(), &crashed);
    test_store.close();
    for cut in (before..after).step_by(17).chain([after]) {
        let copied = copies.path().join(format!("cut{cut}"));
        copy(&crashed, &copied);
        OpenOptions::new().write(true).open(journal(&copied)).unwrap().set_len(cut as u64).unwrap();
        let store = FjallStore::open(StoreOptions::new(&copied)).unwrap();
        let counter = check_job_is_atomic(&store, &ids, &format!("cut at {cut}"));
        assert_eq!(counter, if cut == after { 2 } else { 1 });
        drop(store);
        fs::remove_dir_all(&copied).unwrap();
    }
}

/// Goal: whenever the process is killed, no acknowledged job is lost and none is partly applied.
/// Method: copy the directory while a thread keeps writing.
#[test]
fn acknowledged_jobs_survive_kill_at_any_point() {
    let test_store = TestStore::fjall(|_| {});
    let (store, stop) = (test_store.store.clone(), Arc::new(AtomicBool::new(false)));
    let ids = shard_ids(2, "k", 3);
    let outbox = id("fast");
    let (acknowledged, replies) = mpsc::channel();
    let writer = {
        let (ids, outbox, stop) = (ids.clone(), outbox.clone(), stop.clone());
        thread::spawn(move || {
            for counter in 1.. {
                if stop.load(SeqCst) {
                    return;
                }
                let (done, first) = channel();
                store.submit(StoreJob::Registers(multi_register_job(&ids, counter).with(done)));
                let (done, second) = channel();
                let put = vec![(outbox.clone(), Value::Live(object(&outbox, counter, None)))];
                let change = OutboxChange { put, ..OutboxChange::default() };
                store.submit(StoreJob::Outbox(OutboxJob { change, done }));
                first.recv().unwrap().unwrap();
                second.recv().unwrap().unwrap();
                acknowledged.send(counter).unwrap();
            }
        })
    };
    let copies = tempfile::tempdir().unwrap();
    let mut last = 0;
    for round in 0..5 {
        for _ in 0..20 {
            last = replies.recv().unwrap();
        }
        last = replies.try_iter().last().unwrap_or(last);
        let copied = copies.path().join(format!("copy{round}"));
        copy(test_store.dir(), &copied);
        let store = FjallStore::open(StoreOptions::new(&copied)).unwrap();
        let counter = check_job_is_atomic(&store, &ids, &format!("copy {round}"));
        assert!(counter >= last, "{counter} of {last}");
        let entry = store.outbox_entry(&outbox).unwrap().unwrap();
        assert!(entry.version() >= Some(version(last)));
        assert_eq!(store.stats().outbox_entries, 1);
        assert!(store.latest_version() >= version(last));
    }
    stop.store(true, SeqCst);
    writer.join().unwrap();
}

#[test]
fn failing_disk_reports_unknown_outcome_and_recovers() {
    for step in [FaultPoint::Write, FaultPoint::Fsync] {
        let broken = Arc::new(AtomicBool::new(false));
        let is_broken = broken.clone();
        let test_store = TestStore::fjall(|options| {
            options.clock = Arc::new(nomad_ports::SystemClock::new());
            options.faults = Some(Arc::new(move |at| {
                let fails = is_broken.load(SeqCst) && (at == step || at == FaultPoint::Reopen);
                if fails { Err(io::Error::other("injected")) } else { Ok(()) }
            }));
        });
        let ids = shard_ids(2, "k", 3);
        let (a, b) = (id("a"), id("b"));
        let put = |id: &ObjectId, counter| OutboxChange {
            put: vec![(id.clone(), Value::Live(object(id, counter, None)))],
            ..OutboxChange::default()
        };
        test_store.persist(multi_register_job(&ids, 1)).unwrap();
        test_store.outbox(put(&a, 1)).unwrap();
        broken.store(true, SeqCst);
        let unknown = test_store.persist(multi_register_job(&ids, 2)).unwrap_err();
        assert!(matches!(unknown, StoreError::OutcomeUnknown { .. }), "{step:?}: {unknown}");
        let refused = test_store.outbox(put(&b, 2)).unwrap_err();
        assert!(matches!(refused, StoreError::ReadOnly { .. }), "{step:?}: {refused}");
        // Existing data stays readable.
        assert!(test_store.store.register(&ids[0]).unwrap().is_some());
        assert!(test_store.store.outbox_entry(&a).unwrap().is_some());
        broken.store(false, SeqCst);
        while test_store.store.health() != StoreHealth::Up {
            thread::park_timeout(Duration::from_millis(5));
        }
        let copies = tempfile::tempdir().unwrap();
        copy(test_store.dir(), &copies.path().join("copy"));
        let store = FjallStore::open(StoreOptions::new(copies.path().join("copy"))).unwrap();
        let counter = check_job_is_atomic(&store, &ids, &format!("{step:?}"));
        assert!(counter == 1 || (counter == 2 && step == FaultPoint::Fsync), "{step:?}: {counter}");
        assert_eq!(test_store.store.stats().outbox_entries, 1);
        test_store.persist(multi_register_job(&ids, 3)).unwrap();
        test_store.outbox(put(&b, 3)).unwrap();
        assert_eq!(test_store.store.stats().outbox_entries, 2);
    }
}

#[test]
fn flipped_bit_in_an_inline_record_is_detected_and_repaired_by_a_write() {
    let mut test_store = TestStore::fjall(|_| {});
    let ids = shard_ids(2, "k", 400);
    test_store.persist_all(ids.iter().map(|id| (id.clone(), Some(live(id, 1, None)))).collect());
    let mut flipped = Vec::new();
    test_store.edit_while_closed(|dir| {
        edit(dir, |records| {
            // One byte of each record, until every position has had its turn.
            for (at, id) in ids.iter().enumerate() {
                let key = [&[5, 2], id.as_str().as_bytes()].concat();
                assert!(records.get([&[2], id.as_str().as_bytes()].concat()).unwrap().is_none());
                let mut record = records.get(&key).unwrap().unwrap().to_vec();
                let Some(byte) = record.get_mut(at) else { continue };
                *byte ^= 1;
                records.insert(key, record).unwrap();
                flipped.push(id);
            }
        });
    });
    assert!((50..ids.len()).contains(&flipped.len()), "{}", flipped.len());
    for (at, id) in ids.iter().enumerate() {
        let value = test_store.store.register(id).unwrap().unwrap().value;
        assert_eq!(matches!(value, Value::Damaged(_)), flipped.contains(&id), "byte {at}");
    }
    test_store.persist_all(ids.iter().map(|id| (id.clone(), Some(live(id, 2, None)))).collect());
    for id in &ids {
        assert_eq!(test_store.store.register(id).unwrap(), Some(live(id, 2, None)));
    }
    assert!(test_store.store.damaged().unwrap().is_empty());
}

#[test]
fn corrupt_register_is_reported_and_isolated() {
    let mut test_store = TestStore::fjall(|_| {});
    let ids = shard_ids(2, "k", 7);
    let expiring =
        |id: &ObjectId| (id.clone(), Some(enlarged(live(id, 1, Some(UnixSecs(NOW.0 + 10))))));
    let writes = ids.iter().map(expiring).collect();
    let job = Registers { shard: 2, writes, ..Registers::default() };
    test_store.persist(job).unwrap();
    let key = |tag: &[u8], id: &ObjectId| [tag, id.as_str().as_bytes()].concat();
    test_store.edit_while_closed(|dir| {
        edit(dir, |records| {
            // Unknown format, truncated, empty, mismatched object version, missing object, altered
            // value.
            records.insert(key(&[5, 2], &ids[0]), [9, 1, 2]).unwrap();
            let short = records.get(key(&[5, 2], &ids[1])).unwrap().unwrap();
            records.insert(key(&[5, 2], &ids[1]), &short[..40]).unwrap();
            records.insert(key(&[5, 2], &ids[2]), []).unwrap();
            let whole = records.get(key(&[2], &ids[3])).unwrap().unwrap().to_vec();
            let mut other = whole.clone();
            other[8] ^= 1;
            records.insert(key(&[2], &ids[3]), other).unwrap();
            records.remove(key(&[2], &ids[4])).unwrap();
            let mut changed = records.get(key(&[2], &ids[6])).unwrap().unwrap().to_vec();
            *changed.last_mut().unwrap() ^= 1;
            records.insert(key(&[2], &ids[6]), changed).unwrap();
        });
    });
    let damaged_ids = [&ids[..5], &ids[6..]].concat();
    for (at, id) in damaged_ids.iter().enumerate() {
        let register = test_store.store.register(id).unwrap().unwrap();
        // If the register's record is intact, it still gives the accepted ballot and version.
        let (accepted, held) =
            if at < 3 { (Ballot::NONE, Version::default()) } else { (ballot(1), version(1)) };
        assert_eq!((register.accepted, register.value), (accepted, Value::Damaged(held)), "{id}");
    }
    for id in [&ids[3], &ids[6]] {
        let damaged = test_store.store.get(id, START).unwrap_err();
        assert!(matches!(&damaged, StoreError::Damaged { id: named, .. } if named == id.as_str()));
        assert!(damaged.to_string().contains(id.as_str()), "{damaged}");
    }
    assert_eq!(test_store.store.damaged().unwrap(), damaged_ids);
    assert!(test_store.store.register(&ids[5]).unwrap().is_some());
    // Persisting a promise preserves the remains of a corrupt register.
    let promised = promise(&test_store.store.register(&ids[6]).unwrap().unwrap(), 9);
    test_store.persist_one(&ids[6], Some(promised.clone())).unwrap();
    assert_eq!(test_store.store.register(&ids[6]).unwrap(), Some(promised));
    let heads = test_store.heads(2, 2);
    assert_eq!(
        heads.iter().map(|head| &head.id).collect::<Vec<_>>(),
        ids.iter().collect::<Vec<_>>()
    );
    let damaged: Vec<_> = heads.iter().map(|head| head.is_damaged).collect();
    assert_eq!(damaged, [true, true, true, false, false, false, false]);
    assert_eq!(heads[0].accepted, Ballot::NONE);
    // Corrupt registers can be overwritten or deleted without leftovers.
    test_store.persist_one(&ids[0], Some(live(&ids[0], 2, None))).unwrap();
    test_store.persist_one(&ids[1], Some(tombstone(2))).unwrap();
    test_store.persist_one(&ids[2], None).unwrap();
    test_store.persist_one(&ids[3], Some(live(&ids[3], 2, None))).unwrap();
    test_store.persist_one(&ids[4], None).unwrap();
    // The next accepted value replaces it, even with the same version.
    let again = Register { accepted: ballot(2), promised: ballot(9), ..live(&ids[6], 1, None) };
    test_store.persist_one(&ids[6], Some(again.clone())).unwrap();
    assert_eq!(test_store.store.register(&ids[6]).unwrap(), Some(again));
    assert!(test_store.store.damaged().unwrap().is_empty());
    let counts = test_store.store.stats();
    assert_eq!((counts.damaged, counts.damaged_left), (6, 0));
    assert_eq!(test_store.store.register(&ids[0]).unwrap(), Some(live(&ids[0], 2, None)));
    assert_eq!(test_store.get(&ids[1]), None);
    let expired = test_store.store.expired(UnixSecs(NOW.0 + 10), None, 10).unwrap();
    assert_eq!(expired.iter().map(|e| &e.id).collect::<Vec<_>>(), [&ids[5]]);
    test_store.persist(Registers { shard: 2, wipe: true, ..Registers::default() }).unwrap();
    assert_eq!(test_store.heads(2, 10), []);
}

#[test]
fn corrupt_shard_state_or_outbox_entry_is_isolated() {
    let mut test_store = TestStore::fjall(|_| {});
    for shard in [1, 2] {
        test_store
            .persist(Registers { shard, state: Some(state(1)), ..Registers::default() })
            .unwrap();
    }
    let (a, b) = (id("a"), id("b"));
    for id in [&a, &b] {
        let put = vec![(id.clone(), Value::Live(object(id, 1, None)))];
        test_store.outbox(OutboxChange { put, ..OutboxChange::default() }).unwrap();
    }
    test_store.edit_while_closed(|dir| {
        edit(dir, |records| {
            let state = records.get([6, 1]).unwrap().unwrap();
            records.insert([6, 1], &state[..5]).unwrap();
            records.insert(b"\x07a", [1, 1, 9]).unwrap();
        });
    });
    let damaged = test_store.store.shard_state(1).unwrap_err().to_string();
    assert!(damaged.contains("shard 1"), "{damaged}");
    assert_eq!(test_store.store.shard_state(2).unwrap(), Some(state(1)));
    let damaged = test_store.store.outbox_entry(&a).unwrap_err();
    assert!(matches!(damaged, StoreError::Damaged { id, .. } if id == "a"));
    let listed = test_store.store.outbox(None, 10).unwrap();
    assert_eq!(listed.into_iter().map(|(id, _)| id).collect::<Vec<_>>(), [b]);
    // Any newer write replaces the corrupt entry.
    let put = vec![(a.clone(), Value::Live(object(&a, 1, None)))];
    test_store.outbox(OutboxChange { put, ..OutboxChange::default() }).unwrap();
    assert_eq!(test_store.store.outbox(None, 10).unwrap().len(), 2);
    assert_eq!(test_store.store.stats().outbox_entries, 2);
}

/// Rewrites a directory into format 1.
fn downgrade_to_format_1(dir: &Path) {
    edit(dir, |records| {
        records.insert(b"\x01format", [1]).unwrap();
        records.remove(b"\x01loose").unwrap();
        let commit = records.get(b"\x01commit").unwrap().unwrap();
        records.remove(b"\x01commit").unwrap();
        records.insert(b"\x01clock", &commit[16..32]).unwrap();
    });
}

#[test]
fn format_1_directory_is_upgraded() {
    let mut test_store = TestStore::fjall(|_| {});
    let ids: Vec<_> = (0..20).map(|index| id(&format!("k{index:02}"))).collect();
    for (index, id) in (0..).zip(&ids) {
        let at = (index % 2 == 0).then_some(UnixSecs(NOW.0 + 10));
        test_store.write(Tier::Group, id, content("x", at)).unwrap().unwrap();
    }
    let last = test_store.store.latest_version();
    test_store.edit_while_closed(downgrade_to_format_1);
    for _ in 0..2 {
        assert!(test_store.store.latest_version() >= last);
        assert!(ids.iter().all(|id| test_store.get(id).is_some()));
        let mut listed: Vec<_> = (0..8).flat_map(|shard| test_store.heads(shard, 3)).collect();
        listed.sort_by(|a, b| a.id.cmp(&b.id));
        assert_eq!(
            listed.iter().map(|head| &head.id).collect::<Vec<_>>(),
            ids.iter().collect::<Vec<_>>()
        );
        assert!(listed.iter().all(|head| head.accepted.epoch == 0 && head.accepted > Ballot::NONE));
        test_store.restart();
    }
    // Once every object has a register, the store stops scanning for unregistered ones, and the
    // sweep leaves them alone.
    for id in &ids {
        let register = test_store.store.register(id).unwrap().unwrap();
        test_store.persist_one(id, Some(promise(&register, 9))).unwrap();
    }
    test_store.restart();
    test_store.clock.advance_ms(10_000);
    assert_eq!(test_store.sweep(100).removed, 0);
    assert_eq!(test_store.store.expired(test_store.now(), None, 100).unwrap().len(), 10);
    assert_eq!((0..8).map(|shard| test_store.heads(shard, 3).len()).sum::<usize>(), 20);
    test_store.close();
    edit(test_store.dir(), |records| {
        assert_eq!(&*records.get(b"\x01format").unwrap().unwrap(), [7]);
        records.insert(b"\x01format", [8]).unwrap();
    });
    let newer = FjallStore::open(StoreOptions::new(test_store.dir())).unwrap_err();
    assert!(matches!(newer, StoreOpenError::Format { found: 8, expected: 7, .. }), "{newer}");
}
