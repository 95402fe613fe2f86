//! A start that fails leaves a release's data directory in a format that the release opens.

use std::{fs, path::Path};

use crate::{fixture::extract, support::cli::nomad};

const KEY_FORMAT: &[u8] = b"\x01format";

/// Edits the raw records of a database.
fn edit(dir: &Path, keyspace: &str, change: impl FnOnce(&fjall::Keyspace)) {
    let db = fjall::Database::builder(dir).open().unwrap();
    change(&db.keyspace(keyspace, fjall::KeyspaceCreateOptions::default).unwrap());
    db.persist(fjall::PersistMode::SyncAll).unwrap();
}

/// Damages the data directory of af6396f, and asserts that a start fails and names `part`.
async fn assert_failed_start_keeps_format(part: &str, damage: impl FnOnce(&Path)) {
    let root = extract("af6396f", "standalone");
    let dir = root.path().join("node-0");
    damage(&dir);
    let start = nomad(["start", "--data-dir", dir.to_str().unwrap()]);
    let error = start.env("XDG_RUNTIME_DIR", root.path().to_str().unwrap()).fails(1).await;
    assert!(error.contains(part), "{error}");
    edit(&dir.join("store"), "nomad", |records| {
        assert_eq!(&*records.get(KEY_FORMAT).unwrap().unwrap(), [2]);
    });
}

#[tokio::test]
async fn unreadable_log_leaves_store_format() {
    assert_failed_start_keeps_format("log", |dir| {
        edit(&dir.join("group"), "group", |records| records.insert(b"\x01vote", [1]).unwrap());
    })
    .await;
}

#[tokio::test]
async fn unreadable_membership_file_leaves_store_format() {
    let damage = |dir: &Path| fs::write(dir.join("membership.json"), "{").unwrap();
    assert_failed_start_keeps_format("membership.json", damage).await;
}
