//! The outbox on both stores: one entry per object (the newest), counted, durable and ordered.

use crate::stores::*;
use nomad_core::{
    model::{
        object::{ObjectId, Version},
        time::UnixMs,
    },
    register::{GroupVersionVector, Tombstone, Value},
};
use nomad_ports::object_store::{OutboxChange, StoreError, Tier};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use std::collections::BTreeMap;

fn put(id: &ObjectId, counter: u64) -> OutboxChange {
    let put = vec![(id.clone(), Value::Live(object(id, counter, None)))];
    OutboxChange { put, ..OutboxChange::default() }
}

fn remove(id: &ObjectId, counter: u64) -> OutboxChange {
    OutboxChange { remove: vec![(id.clone(), version(counter))], ..OutboxChange::default() }
}

fn entry(test_store: &TestStore, id: &ObjectId) -> Option<Version> {
    test_store.store.outbox_entry(id).unwrap().and_then(|value| value.version())
}

#[test]
fn entry_holds_newest_version_and_removal_must_match() {
    for mut test_store in TestStore::both() {
        let a = id("a");
        assert_eq!(test_store.store.outbox_entry(&a).unwrap(), None);
        test_store.outbox(put(&a, 5)).unwrap();
        test_store.outbox(put(&a, 3)).unwrap();
        assert_eq!(entry(&test_store, &a), Some(version(5)));
        let gone = Value::Tombstone(Tombstone { version: version(7) });
        let delete =
            OutboxChange { put: vec![(a.clone(), gone.clone())], ..OutboxChange::default() };
        test_store.outbox(delete).unwrap();
        test_store.outbox(remove(&a, 5)).unwrap();
        test_store.restart();
        assert_eq!(test_store.store.outbox_entry(&a).unwrap(), Some(gone), "{}", test_store.name);
        // An outbox entry is not yet an object of the group.
        assert_eq!((test_store.get(&a), test_store.store.register(&a).unwrap()), (None, None));
        test_store.outbox(remove(&a, 7)).unwrap();
        test_store.restart();
        assert_eq!(test_store.store.outbox_entry(&a).unwrap(), None);
        let counts = test_store.store.stats();
        assert_eq!((counts.outbox_entries, counts.outbox_bytes), (0, 0));
    }
}

#[test]
fn undecided_copy_of_the_longest_id_survives_a_restart() {
    let longest = id(&"a".repeat(ObjectId::BYTES_MAX));
    let cases = [longest.of_copy(), longest.of_commit()].into_iter();
    for (key, mut test_store) in
        cases.flat_map(|key| TestStore::both().into_iter().map(move |it| (key.clone(), it)))
    {
        test_store.outbox(put(&key, 5)).unwrap();
        test_store.restart();
        let entries = test_store.store.outbox(None, 10).unwrap();
        let entries: Vec<_> = entries.iter().map(|(id, value)| (id, value.version())).collect();
        assert_eq!(entries, [(&key, Some(version(5)))], "{}", test_store.name);
    }
}

#[test]
fn change_applies_puts_before_removes() {
    for test_store in TestStore::both() {
        let (a, b, c) = (id("a"), id("b"), id("c"));
        let value = |id: &ObjectId, counter| Value::Live(object(id, counter, None));
        let change = OutboxChange {
            put: vec![
                (a.clone(), value(&a, 2)),
                (a.clone(), value(&a, 4)),
                (a.clone(), value(&a, 3)),
                (b.clone(), value(&b, 2)),
                (c.clone(), Value::Absent),
            ],
            remove: vec![(b.clone(), version(2)), (a.clone(), version(2)), (c.clone(), version(1))],
            ..OutboxChange::default()
        };
        test_store.outbox(change).unwrap();
        assert_eq!((entry(&test_store, &a), entry(&test_store, &b)), (Some(version(4)), None));
        assert_eq!(test_store.store.stats().outbox_entries, 1, "{}", test_store.name);
    }
}

#[test]
fn watermark_only_change_is_persisted() {
    for mut test_store in TestStore::both() {
        let watermark = Version { time: (START.0 + 5_000) << 16, node: u64::MAX };
        test_store
            .outbox(OutboxChange { watermark: Some(watermark), ..OutboxChange::default() })
            .unwrap();
        test_store.clock.set_wall(UnixMs(START.0 - 60_000));
        test_store.restart();
        assert!(test_store.store.latest_version().time >= watermark.time, "{}", test_store.name);
        let overlay = id("a");
        test_store.write(Tier::Overlay, &overlay, content("x", None)).unwrap().unwrap();
        let written = test_store.store.get_in(Tier::Overlay, &overlay, START).unwrap().unwrap();
        assert!(written.version > watermark);
        // An entry's version is persisted too.
        test_store.outbox(put(&overlay, 1 << 40)).unwrap();
        test_store.restart();
        assert!(test_store.store.latest_version() >= version(1 << 40));
    }
}

/// A write over a salvaged value inherits its version vector until the entry is removed.
#[test]
fn version_vector_stays_with_entry() {
    for mut test_store in TestStore::both() {
        let (a, b, c) = (id("a"), id("b"), id("c"));
        let version_vector = |of: &[(&str, u64)]| {
            let mut version_vector = GroupVersionVector::default();
            of.iter().for_each(|(group, counter)| version_vector.observe(group, version(*counter)));
            version_vector
        };
        let known =
            |test_store: &TestStore, id| test_store.store.outbox_version_vector(id).unwrap();
        test_store.outbox(put(&b, 1)).unwrap();
        let salvaged = vec![
            (a.clone(), version_vector(&[("g", 2)])),
            (c.clone(), version_vector(&[("g", 9)])),
        ];
        test_store.outbox(OutboxChange { version_vectors: salvaged, ..put(&a, 2) }).unwrap();
        test_store.outbox(put(&a, 5)).unwrap();
        test_store.restart();
        assert_eq!(entry(&test_store, &a), Some(version(5)));
        assert_eq!(known(&test_store, &a), version_vector(&[("g", 2)]), "{}", test_store.name);
        let salvaged = vec![(a.clone(), version_vector(&[("h", 4)]))];
        test_store.outbox(OutboxChange { version_vectors: salvaged, ..put(&a, 4) }).unwrap();
        assert_eq!(known(&test_store, &a), version_vector(&[("g", 2), ("h", 4)]));
        assert!(known(&test_store, &b).is_empty() && known(&test_store, &c).is_empty());
        test_store.outbox(remove(&a, 5)).unwrap();
        test_store.outbox(put(&a, 6)).unwrap();
        assert!(known(&test_store, &a).is_empty());
    }
}

#[test]
fn pages_are_ordered_complete_and_size_bounded() {
    for test_store in TestStore::both() {
        let ids: Vec<_> = (0..60).map(|index| id(&format!("k{index:02}"))).collect();
        for (index, id) in (0..).zip(ids.iter().rev()) {
            let mut large = object(id, index, None);
            large.value = vec![7; 1 << 20].into();
            let put = vec![(id.clone(), Value::Live(large.with_checksum()))];
            test_store.outbox(OutboxChange { put, ..OutboxChange::default() }).unwrap();
        }
        let mut found: Vec<ObjectId> = Vec::new();
        loop {
            let page = test_store.store.outbox(found.last(), 100).unwrap();
            assert!(page.len() <= 4, "{} of a megabyte each", page.len());
            if page.is_empty() {
                break;
            }
            found.extend(page.into_iter().map(|(id, _)| id));
        }
        assert_eq!(found, ids, "{}", test_store.name);
    }
}

#[test]
fn low_disk_accepts_tombstones_and_removals() {
    let mut test_store = TestStore::fjall(|_| {});
    let (a, b) = (id("a"), id("b"));
    test_store.outbox(put(&a, 1)).unwrap();
    test_store.restart_with(|options| {
        let stat = rustix::fs::statvfs(options.dir.parent().unwrap()).unwrap();
        let free = stat.f_bavail * stat.f_frsize;
        options.min_free_bytes = free + free / 4;
    });
    let refused = test_store.outbox(put(&b, 2)).unwrap_err();
    assert!(
        matches!(&refused, StoreError::ReadOnly { reason } if reason.contains("free some disk space")),
        "{refused}"
    );
    let gone = Value::Tombstone(Tombstone { version: version(3) });
    test_store
        .outbox(OutboxChange { put: vec![(b.clone(), gone)], ..OutboxChange::default() })
        .unwrap();
    test_store.outbox(remove(&a, 1)).unwrap();
    assert_eq!((entry(&test_store, &a), entry(&test_store, &b)), (None, Some(version(3))));
}

/// Goal: the entries and their counters match a map, on both stores and across restarts.
#[test]
fn both_stores_match_model() {
    for mut test_store in TestStore::both() {
        let mut rng = SmallRng::seed_from_u64(3);
        let mut model: BTreeMap<ObjectId, Value> = BTreeMap::new();
        for step in 0..400_u64 {
            let id = id(&format!("k{}", rng.random_range(0..12)));
            match rng.random_range(0..10) {
                0..6 => {
                    let counter = step.saturating_sub(rng.random_range(0..20));
                    let value = if rng.random() {
                        Value::Live(object(&id, counter, None))
                    } else {
                        Value::Tombstone(Tombstone { version: version(counter) })
                    };
                    let put = vec![(id.clone(), value.clone())];
                    test_store.outbox(OutboxChange { put, ..OutboxChange::default() }).unwrap();
                    let entry = model.entry(id).or_default();
                    if value.version() > entry.version() {
                        *entry = value;
                    }
                }
                6..9 => {
                    let newest = model.get(&id).and_then(Value::version).unwrap_or_default();
                    let named = if rng.random() { newest } else { version(step + 1) };
                    let remove = vec![(id.clone(), named)];
                    test_store.outbox(OutboxChange { remove, ..OutboxChange::default() }).unwrap();
                    if named == newest {
                        model.remove(&id);
                    }
                }
                _ => test_store.restart(),
            }
            let stored: BTreeMap<_, _> =
                test_store.store.outbox(None, 100).unwrap().into_iter().collect();
            assert_eq!(stored, model, "{} step {step}", test_store.name);
            let counts = test_store.store.stats();
            assert_eq!(counts.outbox_entries, model.len() as u64);
            assert_eq!(counts.outbox_bytes == 0, model.is_empty());
        }
    }
}
