//! A requested compaction leaves no replaced value in any file.

use std::{fs, path::Path};

use nomad_core::{
    read::compaction::CompactionProgress,
    register::{Register, Value},
};

use crate::stores::{TestStore, id, live};

/// Compression retains a text without repeats as it is.
const SECRET: &[u8] = b"Zq7#kW2$vB9!xN4@";

fn has_secret(path: &Path) -> bool {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flatten().any(|entry| has_secret(&entry.path()));
    }
    // Most of a journal is zeros.
    let bytes = fs::read(path).unwrap_or_default();
    bytes.contains(&SECRET[0])
        && bytes.split(|byte| *byte == SECRET[0]).any(|rest| rest.starts_with(&SECRET[1..]))
}

fn with_secret(name: &str) -> Register {
    let mut register = live(&id(name), 1, None);
    if let Value::Live(object) = &mut register.value {
        object.value = SECRET.into();
        *object = object.clone().with_checksum();
    }
    register
}

/// Writes until the compaction has ended. Returns the counter of the last write.
fn compact_under_writes(test_store: &TestStore, ticket: u64) -> u64 {
    let is_done = |counter: &u64| {
        test_store.persist_one(&id("busy"), Some(live(&id("busy"), *counter, None))).unwrap();
        let progress = test_store.store.compact(ticket);
        assert!(
            matches!(progress, CompactionProgress::Running | CompactionProgress::Done),
            "{progress:?}"
        );
        progress == CompactionProgress::Done
    };
    (1..).find(is_done).unwrap()
}

#[test]
fn replaced_and_deleted_values_leave_the_tables_and_the_journals() {
    let mut test_store = TestStore::fjall(|options| {
        options.clock = std::sync::Arc::new(nomad_ports::SystemClock::new())
    });
    let store_secrets = |names: [&str; 2]| {
        test_store.persist_all(names.map(|it| (id(it), Some(with_secret(it)))).into())
    };
    store_secrets(["old:replaced", "old:deleted"]);
    compact_under_writes(&test_store, 1);
    assert!(has_secret(test_store.dir()), "the last level has the values");
    store_secrets(["new:replaced", "new:deleted"]);
    for age in ["old", "new"] {
        let replaced = id(&format!("{age}:replaced"));
        test_store.persist_one(&replaced, Some(live(&replaced, 2, None))).unwrap();
        test_store.persist_one(&id(&format!("{age}:deleted")), None).unwrap();
    }

    let last = compact_under_writes(&test_store, 2);
    assert!(!has_secret(test_store.dir()));
    test_store.restart();
    for (name, counter) in [("old:replaced", 2), ("new:replaced", 2), ("busy", last)] {
        assert_eq!(
            test_store.store.register(&id(name)).unwrap(),
            Some(live(&id(name), counter, None))
        );
    }
    assert_eq!(test_store.store.register(&id("old:deleted")).unwrap(), None);
}
