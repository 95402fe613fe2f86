//! The embedded store's API: durability, conditions, expiry, and clear errors when the disk fails.

use std::{
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use nomad_core::model::{
    change::{Change, Condition, Content, ContentError, WriteRefusal},
    durability::Durability,
    time::{UnixMs, UnixSecs},
};
use nomad_doubles::ManualClock;
use nomad_ports::object_store::{StoreError, StoreHealth};
use nomad_storage::{
    FaultPoint, SPACE_OVERHEAD_BYTES, Store, StoreOpenError, StoreOptions, StoreWriteError,
};
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};
use tempfile::tempdir;

const START: UnixMs = UnixMs(1_700_000_000_000);

fn options(dir: &Path) -> (StoreOptions, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::at(START));
    (StoreOptions { clock: clock.clone(), ..StoreOptions::new(dir) }, clock)
}

fn value(store: &Store, id: &str) -> Option<String> {
    let object = store.get(id).unwrap()?;
    Some(String::from_utf8(object.value.to_vec()).unwrap())
}

#[tokio::test]
async fn acknowledged_writes_survive_reopen() {
    let dir = tempdir().unwrap();
    let (options, _) = options(dir.path());
    let store = Store::open(options.clone()).unwrap();
    store.put("kept", "1", None).await.unwrap();
    store.put("changed", "1", None).await.unwrap();
    store.update("changed", "2", None).await.unwrap();
    store.put("removed", "1", None).await.unwrap();
    store.delete("removed").await.unwrap();
    store.close().await;

    let store = Store::open(options).unwrap();
    assert_eq!(value(&store, "kept").as_deref(), Some("1"));
    assert_eq!(value(&store, "changed").as_deref(), Some("2"));
    assert_eq!(value(&store, "removed"), None);
}

#[tokio::test]
async fn duplicate_put_and_missing_update_are_refused() {
    let dir = tempdir().unwrap();
    let store = Store::open(options(dir.path()).0).unwrap();
    let version = store.put("a", "1", None).await.unwrap();
    let again = store.put("a", "2", None).await;
    assert_eq!(again, Err(StoreWriteError::Refused(WriteRefusal::Exists { version })));
    let missing = store.update("b", "2", None).await;
    assert_eq!(missing, Err(StoreWriteError::Refused(WriteRefusal::Missing)));
    assert_eq!(store.delete("b").await, Err(StoreWriteError::Refused(WriteRefusal::Missing)));
    assert_eq!(value(&store, "a").as_deref(), Some("1"));
    assert_eq!(value(&store, "b"), None);
}

#[tokio::test]
async fn concurrent_conditional_writes_have_one_winner() {
    let dir = tempdir().unwrap();
    let store = Store::open(options(dir.path()).0).unwrap();
    let mut version = store.put("a", "0", None).await.unwrap();
    for round in 0..10 {
        let writers = (0..16).map(|writer| {
            let (store, condition) = (store.clone(), Condition::Version(version));
            tokio::spawn(async move {
                let value = Bytes::from(format!("{round}:{writer}"));
                let content = Content {
                    value,
                    creation_time: None,
                    expires_at: None,
                    content_type: None,
                    spot: None,
                };
                store.change("a", Change::Write { content, condition }).await
            })
        });
        let mut won = 0;
        for writer in writers.collect::<Vec<_>>() {
            match writer.await.unwrap() {
                Ok(_) => won += 1,
                Err(StoreWriteError::Refused(WriteRefusal::VersionMismatch { .. })) => {}
                Err(error) => panic!("{error}"),
            }
        }
        assert_eq!(won, 1, "round {round}");
        version = store.get("a").unwrap().unwrap().version;
    }
}

#[tokio::test]
async fn concurrent_writes_share_one_fsync() {
    let dir = tempdir().unwrap();
    let store = Store::open(options(dir.path()).0).unwrap();
    let before = store.counts();
    let writers = (0..400).map(|index| {
        let store = store.clone();
        tokio::spawn(async move { store.put(&format!("k{index}"), "x", None).await })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.unwrap().unwrap();
    }
    let after = store.counts();
    assert_eq!(after.writes - before.writes, 400);
    let fsyncs = after.fsyncs - before.fsyncs;
    assert!(fsyncs < 200, "{fsyncs} fsyncs for 400 writes");
}

#[tokio::test]
async fn expired_object_is_absent_before_sweep_frees_it() {
    let dir = tempdir().unwrap();
    let (options, clock) = options(dir.path());
    let store = Store::open(options).unwrap();
    let ttl = Some(UnixSecs(START.secs().0 + 10));
    for index in 0..5 {
        store.put(&format!("short{index}"), "x", ttl).await.unwrap();
    }
    store.put("forever", "x", None).await.unwrap();
    clock.advance_ms(9_999);
    assert!(value(&store, "short0").is_some());
    clock.advance_ms(1);
    assert_eq!(value(&store, "short0"), None);
    let listed = store.list("", None, 10).unwrap();
    assert_eq!(listed.items.len(), 1);
    assert_eq!(store.update("short1", "y", None).await, Err(WriteRefusal::Missing.into()));
    // The id can be reused, and the sweep must not remove the new object.
    store.put("short2", "new", None).await.unwrap();

    let swept = store.sweep(3).await.unwrap();
    assert_eq!((swept.removed, swept.more), (3, true));
    let swept = store.sweep(3).await.unwrap();
    assert_eq!((swept.removed, swept.more), (1, false));
    assert_eq!(value(&store, "short2").as_deref(), Some("new"));
    assert_eq!(value(&store, "forever").as_deref(), Some("x"));
}

#[tokio::test]
async fn expired_ttl_and_oversized_value_are_refused() {
    let dir = tempdir().unwrap();
    let (options, _) = options(dir.path());
    let store = Store::open(StoreOptions { max_object_bytes: 4, ..options }).unwrap();
    let expired = store.put("a", "x", Some(START.secs())).await;
    assert!(
        matches!(expired, Err(StoreWriteError::Content(ContentError::ExpiryPassed { .. }))),
        "{expired:?}"
    );
    let large = store.put("a", "12345", None).await;
    assert!(
        matches!(large, Err(StoreWriteError::Content(ContentError::TooLarge { .. }))),
        "{large:?}"
    );
    assert_eq!(value(&store, "a"), None);
}

#[tokio::test]
async fn versions_stay_monotonic_across_clock_rollback_and_restart() {
    let dir = tempdir().unwrap();
    let (options, clock) = options(dir.path());
    let store = Store::open(options.clone()).unwrap();
    let first = store.put("a", "1", None).await.unwrap();
    clock.set_wall(UnixMs(START.0 - 3_600_000));
    let second = store.update("a", "2", None).await.unwrap();
    assert!(second > first);
    store.close().await;
    clock.set_wall(UnixMs(START.0 - 7_200_000));
    let store = Store::open(options).unwrap();
    let third = store.update("a", "3", None).await.unwrap();
    assert!(third > second);
}

#[tokio::test]
async fn pages_list_each_object_once_in_order() {
    let dir = tempdir().unwrap();
    let store = Store::open(options(dir.path()).0).unwrap();
    let mut expected: Vec<String> = (0..57).map(|index| format!("p/{index:03}")).collect();
    for id in expected.iter().chain(&["o".to_owned(), "q".to_owned()]) {
        store.put(id, "x", None).await.unwrap();
    }
    let (mut found, mut after) = (Vec::new(), None::<String>);
    loop {
        let page = store.list("p/", after.as_deref(), 10).unwrap();
        found.extend(page.items.iter().map(|meta| meta.id.to_string()));
        match page.next {
            Some(next) => after = Some(next.to_string()),
            None => break,
        }
    }
    expected.sort();
    assert_eq!(found, expected);
}

#[test]
fn locked_directory_cannot_be_opened_twice() {
    let dir = tempdir().unwrap();
    let _store = Store::open(options(dir.path()).0).unwrap();
    let again = Store::open(options(dir.path()).0).unwrap_err();
    assert!(matches!(again, StoreOpenError::Locked { .. }), "{again}");
    assert!(again.to_string().contains(&dir.path().display().to_string()), "{again}");
}

/// Returns an injector that fails `step`, and reopening, while `broken` is set.
fn switchable_fault(
    step: FaultPoint,
) -> (nomad_storage::FaultInjector, Arc<AtomicBool>, Arc<AtomicUsize>) {
    let (broken, hits) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let (is_broken, count) = (broken.clone(), hits.clone());
    let faults = move |at: FaultPoint| {
        if is_broken.load(SeqCst) && (at == step || at == FaultPoint::Reopen) {
            count.fetch_add(1, SeqCst);
            return Err(io::Error::other("injected"));
        }
        Ok(())
    };
    (Arc::new(faults), broken, hits)
}

async fn wait_until_writable(store: &Store) {
    let up = async {
        while store.health() != StoreHealth::Up {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), up).await.expect("the store recovers by itself");
}

/// Writes are refused, reads continue, no acknowledged write is lost, and the store recovers by
/// itself.
#[tokio::test]
async fn failing_disk_makes_store_read_only_until_recovery() {
    for step in [FaultPoint::Write, FaultPoint::Fsync] {
        let dir = tempdir().unwrap();
        let (faults, broken, hits) = switchable_fault(step);
        let store =
            Store::open(StoreOptions { faults: Some(faults), ..StoreOptions::new(dir.path()) })
                .unwrap();
        for index in 0..50 {
            store.put(&format!("before{index}"), "x", None).await.unwrap();
        }
        broken.store(true, SeqCst);
        let failed = store.put("during", "x", None).await;
        assert!(
            matches!(failed, Err(StoreWriteError::Store(StoreError::OutcomeUnknown { .. }))),
            "{step:?}: {failed:?}"
        );
        // Writes stay refused through at least two recovery attempts.
        while hits.load(SeqCst) < 3 {
            let refused = store.put("later", "x", None).await.unwrap_err();
            let refused = refused.to_string();
            assert!(refused.contains("refuses writes"), "{step:?}: {refused}");
            tokio::task::yield_now().await;
        }
        assert!(matches!(store.health(), StoreHealth::ReadOnly { .. }));
        // Reads never fail: the old handle stays open until the disk is known to work.
        for index in 0..50 {
            assert!(value(&store, &format!("before{index}")).is_some(), "{step:?}");
        }
        broken.store(false, SeqCst);
        wait_until_writable(&store).await;
        assert_eq!(store.counts().recoveries, 1);
        store.put("after", "x", None).await.unwrap();
        store.close().await;
        let store = Store::open(StoreOptions::new(dir.path())).unwrap();
        for index in 0..50 {
            assert!(value(&store, &format!("before{index}")).is_some(), "{step:?}");
        }
        assert_eq!(value(&store, "after").as_deref(), Some("x"), "{step:?}");
        assert_eq!(value(&store, "later"), None, "{step:?}");
    }
}

#[tokio::test]
async fn low_disk_refuses_puts_and_accepts_deletes() {
    let dir = tempdir().unwrap();
    let store = Store::open(StoreOptions::new(dir.path())).unwrap();
    store.put("a", "x", None).await.unwrap();
    store.close().await;
    let free = free_bytes(dir.path());
    // More than is free.
    let min_free_bytes = free + free / 4;
    let store =
        Store::open(StoreOptions { min_free_bytes, ..StoreOptions::new(dir.path()) }).unwrap();
    let refused = store.put("b", "x", None).await.unwrap_err().to_string();
    assert!(
        refused.contains("minFreeBytes") && refused.contains("free some disk space"),
        "{refused}"
    );
    let health = store.health();
    assert!(health.refusal().is_some_and(|why| why.contains("minFreeBytes")), "{health:?}");
    store.delete("a").await.unwrap();
    assert_eq!(value(&store, "a"), None);
    assert_eq!(value(&store, "b"), None);
}

fn free_bytes(dir: &Path) -> u64 {
    let stat = rustix::fs::statvfs(dir).unwrap();
    stat.f_bavail * stat.f_frsize
}

#[tokio::test]
async fn interval_durability_acks_early_and_syncs_on_close() {
    let dir = tempdir().unwrap();
    let durability = Durability::Interval(Duration::from_secs(3_600));
    let options = StoreOptions { durability, ..StoreOptions::new(dir.path()) };
    let store = Store::open(options.clone()).unwrap();
    let before = store.counts().fsyncs;
    for index in 0..100 {
        store.put(&format!("k{index}"), "x", None).await.unwrap();
    }
    assert_eq!(store.counts().fsyncs, before);
    store.close().await;
    let store = Store::open(options).unwrap();
    assert!((0..100).all(|index| value(&store, &format!("k{index}")).is_some()));
}

/// Reads of a key are monotonic, even when several writes to it share a batch.
#[tokio::test]
async fn reads_are_monotonic_under_concurrent_writes() {
    let dir = tempdir().unwrap();
    let store = Store::open(options(dir.path()).0).unwrap();
    store.put("a", "0", None).await.unwrap();
    let done = Arc::new(AtomicBool::new(false));
    let reader = {
        let (store, done) = (store.clone(), done.clone());
        std::thread::spawn(move || {
            let mut last = store.get("a").unwrap().unwrap().version;
            while !done.load(SeqCst) {
                let version = store.get("a").unwrap().unwrap().version;
                assert!(version >= last, "{version:?} after {last:?}");
                last = version;
            }
        })
    };
    for round in 0..40 {
        let writers = (0..50).map(|index| {
            let store = store.clone();
            tokio::spawn(async move { store.update("a", format!("{round}:{index}"), None).await })
        });
        for writer in writers.collect::<Vec<_>>() {
            writer.await.unwrap().unwrap();
        }
    }
    done.store(true, SeqCst);
    reader.join().unwrap();
}

#[tokio::test]
async fn clock_rollback_does_not_resurrect_expired_objects() {
    let dir = tempdir().unwrap();
    let (options, clock) = options(dir.path());
    let store = Store::open(options.clone()).unwrap();
    store.put("a", "1", Some(UnixSecs(START.secs().0 + 10))).await.unwrap();
    clock.advance_ms(10_000);
    assert_eq!(value(&store, "a"), None);
    clock.set_wall(START);
    assert_eq!(value(&store, "a"), None);
    assert_eq!(store.list("", None, 10).unwrap().items, []);
    assert_eq!(store.update("a", "2", None).await, Err(WriteRefusal::Missing.into()));
    clock.advance_ms(20_000);
    store.put("b", "1", None).await.unwrap();
    store.close().await;
    clock.set_wall(START);
    let store = Store::open(options).unwrap();
    assert_eq!(value(&store, "a"), None);
}

#[tokio::test]
async fn sweeps_in_one_batch_count_nothing_twice() {
    let dir = tempdir().unwrap();
    let (options, clock) = options(dir.path());
    let store = Store::open(options).unwrap();
    let ttl = Some(UnixSecs(START.secs().0 + 10));
    for index in 0..20 {
        store.put(&format!("k{index}"), "x", ttl).await.unwrap();
    }
    clock.advance_ms(10_000);
    let (a, b, c) = tokio::join!(store.sweep(8), store.sweep(8), store.sweep(8));
    let removed = [a, b, c].map(|swept| swept.unwrap().removed);
    assert_eq!(removed.iter().sum::<usize>(), 20);
    assert_eq!(store.counts().swept, 20);
    // A sweep that reached the end starts over.
    store.put("late", "x", Some(UnixSecs(START.secs().0 + 11))).await.unwrap();
    clock.advance_ms(1_000);
    assert_eq!(store.sweep(8).await.unwrap().removed, 1);
}

/// A journal is never appended to after a failed fsync.
#[tokio::test]
async fn failed_fsync_rotates_journal() {
    let dir = tempdir().unwrap();
    let (faults, broken, _) = switchable_fault(FaultPoint::Fsync);
    let options = StoreOptions { faults: Some(faults), ..StoreOptions::new(dir.path()) };
    let store = Store::open(options).unwrap();
    let first = store.put("a", "1", None).await.unwrap();
    broken.store(true, SeqCst);
    store.put("b", "1", None).await.unwrap_err();
    broken.store(false, SeqCst);
    wait_until_writable(&store).await;
    assert!(!dir.path().join("0.jnl").exists() && dir.path().join("1.jnl").exists());
    let second = store.update("a", "2", None).await.unwrap();
    assert!(second > first);
    store.close().await;
    for _ in 0..2 {
        let store = Store::open(StoreOptions::new(dir.path())).unwrap();
        assert_eq!(value(&store, "a").as_deref(), Some("2"));
        store.update("a", "2", None).await.unwrap();
        store.close().await;
    }
}

#[tokio::test]
async fn writer_panic_yields_unknown_outcome_and_failed_store() {
    let dir = tempdir().unwrap();
    let panics = Arc::new(AtomicBool::new(false));
    let armed = panics.clone();
    let faults: nomad_storage::FaultInjector = Arc::new(move |_| {
        assert!(!armed.load(SeqCst), "injected");
        Ok(())
    });
    let options = StoreOptions { faults: Some(faults), ..StoreOptions::new(dir.path()) };
    let store = Store::open(options).unwrap();
    store.put("a", "1", None).await.unwrap();
    panics.store(true, SeqCst);
    let failed = store.put("b", "1", None).await;
    let unknown = matches!(failed, Err(StoreWriteError::Store(StoreError::OutcomeUnknown { .. })));
    assert!(unknown, "{failed:?}");
    assert!(matches!(store.health(), StoreHealth::Failed { .. }));
    assert_eq!(value(&store, "a").as_deref(), Some("1"));
}

/// While the disk stalls, queued writes are bounded in bytes, and status calls do not block.
#[tokio::test]
async fn stalled_disk_bounds_queue_and_serves_status() {
    let dir = tempdir().unwrap();
    let (open, gate) = std::sync::mpsc::channel::<()>();
    let gate = std::sync::Mutex::new(gate);
    let faults: nomad_storage::FaultInjector = Arc::new(move |at| {
        if at == FaultPoint::Write {
            // Returns once the test drops the sender.
            let _ = gate.lock().unwrap().recv();
        }
        Ok(())
    });
    let options = StoreOptions { faults: Some(faults), ..StoreOptions::new(dir.path()) };
    let store = Store::open(options).unwrap();
    let large = Bytes::from(vec![7; 4 << 20]);
    let mut puts = tokio::task::JoinSet::new();
    for index in 0..80 {
        let (store, large) = (store.clone(), large.clone());
        puts.spawn(async move { store.put(&format!("k{index}"), large, None).await });
    }
    // Only refused writes complete while the disk stalls.
    let refused = puts.join_next().await.unwrap().unwrap();
    assert!(matches!(refused, Err(StoreWriteError::Store(StoreError::Full { .. }))), "{refused:?}");
    assert_eq!(store.health(), StoreHealth::Up);
    assert!(store.counts().waiting > 50 && store.counts().disk_bytes > 0);
    puts.shutdown().await;
    drop(open);
    while let Err(error) = store.put("after", "x", None).await {
        assert!(matches!(error, StoreWriteError::Store(StoreError::Full { .. })), "{error}");
        tokio::task::yield_now().await;
    }
    assert!(value(&store, "after").is_some());
    assert_eq!(store.counts().waiting, 0);
}

/// Returns the size of a directory's files, excluding the journals, whose length says little.
fn table_bytes(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap());
    let of = |entry: std::fs::DirEntry| match entry.metadata().unwrap() {
        file if file.is_dir() => table_bytes(&entry.path()),
        _ if entry.path().extension().is_some_and(|ending| ending == "jnl") => 0,
        file => file.len(),
    };
    entries.map(of).sum()
}

/// Goal: disk space is reclaimed after deletes, even with no further writes.
#[tokio::test]
async fn sweep_reclaims_space_of_deleted_objects() {
    let dir = tempdir().unwrap();
    let (options, _) = options(dir.path());
    let store = Store::open(options.clone()).unwrap();
    // Incompressible values.
    let mut rng = SmallRng::seed_from_u64(1);
    let puts = (0..640).map(|index| {
        let mut value = vec![0; 64 << 10];
        rng.fill_bytes(&mut value);
        let store = store.clone();
        async move { store.put(&format!("k{index}"), value, None).await.unwrap() }
    });
    join_all(puts).await;
    assert!(store.counts().live_bytes > 40 << 20, "{:?}", store.counts());
    join_all((0..639).map(|index| {
        let store = store.clone();
        async move { store.delete(&format!("k{index}")).await.unwrap() }
    }))
    .await;
    assert!(!store.sweep(10).await.unwrap().more);
    store.close().await;

    let left = table_bytes(dir.path());
    assert!(left < 1 << 20, "{left} bytes are left of 40 MiB");
    let store = Store::open(options).unwrap();
    let counts = store.counts();
    assert!((64 << 10..65 << 10).contains(&counts.live_bytes), "{counts:?}");
    assert!(counts.disk_bytes <= 2 * counts.live_bytes + SPACE_OVERHEAD_BYTES, "{counts:?}");
    assert_eq!(store.get("k639").unwrap().unwrap().value.len(), 64 << 10);
}
