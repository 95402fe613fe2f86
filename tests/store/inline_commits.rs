//! A small job that needs no fsync is committed by its submitter while the writer is idle, with the same guarantees.

use std::{
    io,
    sync::{Arc, Mutex, mpsc},
    thread,
    time::Duration,
};

use nomad_core::{
    model::durability::Durability,
    register::{Register, shard_of},
};
use nomad_ports::object_store::{StoreError, StoreHealth, StoreJob};
use nomad_storage::FaultPoint;

use crate::stores::{Registers, TestStore, id, live, shard_ids, version};

const HOURLY: Durability = Durability::Interval(Duration::from_secs(3_600));

type Fault = Box<dyn FnOnce() -> io::Result<()> + Send>;

/// The end of a job.
struct Ended {
    result: Result<(), StoreError>,
    is_inline: bool,
}

/// A store whose clock stands still, so that no commit counts as slow.
struct Harness {
    store: TestStore,
    /// Runs in the next write on the test's own thread.
    inline_fault: Arc<Mutex<Option<Fault>>>,
}

impl Harness {
    fn new(durability: Durability) -> Self {
        let inline_fault = Arc::new(Mutex::new(None::<Fault>));
        let next = Arc::clone(&inline_fault);
        let submitter = thread::current().id();
        let faults = move |point| {
            if thread::current().id() != submitter {
                return Ok(());
            }
            assert_ne!(point, FaultPoint::Fsync, "only the writer thread may wait for the disk");
            let fault = next.lock().unwrap().take();
            fault.map_or(Ok(()), |fault| fault())
        };
        let store = TestStore::fjall(|options| {
            options.durability = durability;
            options.faults = Some(Arc::new(faults));
            // So that no periodic check wakes the writer thread.
            options.health_check = Duration::from_secs(3_600);
        });
        Self { store, inline_fault }
    }

    fn submit(&self, registers: Registers) -> mpsc::Receiver<Ended> {
        let (sender, ended) = mpsc::channel();
        let submitter = thread::current().id();
        let done = move |result| {
            drop(sender.send(Ended { result, is_inline: thread::current().id() == submitter }));
        };
        self.store.store.submit(StoreJob::Registers(registers.with(Box::new(done))));
        ended
    }

    fn write(&self, counter: u64) -> Ended {
        self.submit(van(counter)).recv().unwrap()
    }

    /// Writes until the writer thread has ended its turn, and returns the end of the first inline commit.
    fn write_inline(&self, counter: u64) -> Ended {
        let mut found = None;
        wait_until(|| {
            found = Some(self.write(counter)).filter(|ended| ended.is_inline);
            found.is_some()
        });
        found.unwrap()
    }

    fn inject(&self, fault: impl FnOnce() -> io::Result<()> + Send + 'static) {
        *self.inline_fault.lock().unwrap() = Some(Box::new(fault));
    }
}

fn van(counter: u64) -> Registers {
    let van = id("van");
    let register = live(&van, counter, None);
    Registers { shard: shard_of(&van), writes: vec![(van, Some(register))], ..Registers::default() }
}

#[allow(clippy::disallowed_methods, reason = "the store has a thread of its own")]
fn wait_until(mut holds: impl FnMut() -> bool) {
    for _ in 0..30_000 {
        if holds() {
            return;
        }
        thread::sleep(Duration::from_millis(1));
    }
    panic!("the condition never held");
}

#[test]
fn idle_writer_leaves_small_jobs_to_their_submitter() {
    let mut harness = Harness::new(HOURLY);
    assert!(!harness.write(1).is_inline, "the first write sets the timer of the fsync");
    harness.write_inline(2).result.unwrap();
    assert!((3..=100).all(|counter| harness.write(counter).is_inline));

    let write = |id| -> (_, Option<Register>) { (Clone::clone(&id), Some(live(&id, 1, None))) };
    let writes = shard_ids(0, "bus", 3).into_iter().map(write).collect();
    let large = harness.submit(Registers { shard: 0, writes, ..Registers::default() });
    assert!(!large.recv().unwrap().is_inline);
    harness.store.restart();
    assert_eq!(harness.store.get(&id("van")).unwrap().version, version(100));
}

#[test]
fn job_that_needs_an_fsync_is_never_committed_inline() {
    let harness = Harness::new(Durability::Always);
    for counter in 1..=20 {
        let ended = harness.write(counter);
        assert!(ended.result.is_ok() && !ended.is_inline);
    }
}

#[test]
fn inline_commits_are_synced_after_the_interval() {
    let harness = Harness::new(Durability::Interval(Duration::from_millis(20)));
    harness.write_inline(1).result.unwrap();
    let fsyncs = harness.store.store.stats().fsyncs;
    harness.store.clock.advance_ms(20);
    wait_until(|| harness.store.store.stats().fsyncs > fsyncs);
}

#[test]
fn small_job_never_overtakes_a_queued_one() {
    let harness = Harness::new(HOURLY);
    for counter in 1..=200 {
        harness.write_inline(counter).result.unwrap();
        let (sender, order) = mpsc::channel();
        let report = |name| {
            let sender = sender.clone();
            Box::new(move |_| sender.send(name).unwrap())
        };
        harness.store.store.submit(StoreJob::Flush(report("queued")));
        harness.store.store.submit(StoreJob::Registers(van(counter).with(report("small"))));
        assert_eq!([order.recv().unwrap(), order.recv().unwrap()], ["queued", "small"]);
    }
}

#[test]
fn slow_inline_commit_leaves_the_next_ones_to_the_writer_thread() {
    let harness = Harness::new(HOURLY);
    let clock = Arc::clone(&harness.store.clock);
    harness.inject(move || {
        clock.advance_ms(10);
        Ok(())
    });
    harness.write_inline(1).result.unwrap();
    assert!((2..=20).all(|counter| !harness.write(counter).is_inline));
    harness.store.clock.advance_ms(200);
    harness.write_inline(21).result.unwrap();
}

#[test]
fn failed_inline_commit_is_followed_by_a_recovery() {
    let harness = Harness::new(HOURLY);
    harness.write_inline(1).result.unwrap();
    harness.inject(|| Err(io::Error::other("injected")));
    let failed = harness.write(2);
    assert!(failed.is_inline && matches!(failed.result, Err(StoreError::OutcomeUnknown { .. })));
    wait_until(|| harness.store.store.stats().recoveries == 1);
    wait_until(|| harness.store.store.health() == StoreHealth::Up);
    assert_eq!(harness.store.get(&id("van")).unwrap().version, version(1));
    harness.write_inline(3).result.unwrap();
}

#[test]
fn panic_in_an_inline_commit_fails_the_store_and_not_the_submitter() {
    let harness = Harness::new(HOURLY);
    harness.write_inline(1).result.unwrap();
    harness.inject(|| panic!("injected"));
    assert!(matches!(harness.write(2).result, Err(StoreError::OutcomeUnknown { .. })));
    assert!(matches!(harness.store.store.health(), StoreHealth::Failed { .. }));
    // A job that is queued before the thread has ended is dropped.
    let is_closed = |ended: Ended| ended.result == Err(StoreError::Closed);
    wait_until(|| harness.submit(van(3)).recv().is_ok_and(is_closed));
    assert_eq!(harness.store.get(&id("van")).unwrap().version, version(1));
}
