//! Tests the outbox against a store that loses non-durable writes, and last-writer-wins registers.

use std::collections::{BTreeMap, VecDeque};

use super::kernel::count_step;
use crate::{
    model::{
        change::{Change, Condition, Content, WriteRefusal, Written},
        hlc::ClockStatus,
        moves::Move,
        object::{Object, ObjectId, Version},
        time::{Expiry, MonotonicUs, UnixMs, UnixSecs},
        trace::TraceContext,
    },
    outbox::{
        FastWrite, IN_FLIGHT_MAX, LoadedEntry, MergeOutcome, Outbox, OutboxEffect, OutboxEnv,
        OutboxEvent, OutboxLimits, OutboxRefusal, OutboxStats,
    },
    register::{OpId, Tombstone, Value},
    sim::seeds::all_seeds,
    state_machine::{Now, StateMachine, Ticket},
};
use bytes::Bytes;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

/// Initial and maximum backoff before a merge is retried.
const BACKOFF_US: u64 = 100_000;
const BACKOFF_MAX_US: u64 = 30_000_000;
const LIMITS: OutboxLimits = OutboxLimits { entries: 100, bytes: 100_000 };
const TAG: u64 = 7;
const WINDOW_LEN: usize = 2;
/// The tag in the versions of salvaged values.
const FORMER_TAG: u64 = 99;

/// A store: its durable state, and the jobs that are not durable yet.
#[derive(Default)]
struct Disk {
    entries: BTreeMap<ObjectId, Value>,
    clock: Version,
    jobs: VecDeque<(Ticket, Job)>,
}

#[derive(Clone)]
enum Job {
    Put(ObjectId, Value, Option<Version>),
    Remove(Vec<(ObjectId, Version)>),
    RaiseWatermark(Version),
}

impl Disk {
    fn apply(&mut self, job: Job) {
        match job {
            Job::Put(id, value, over) => {
                self.clock = self.clock.max(value.version().unwrap());
                let entry = self.entries.entry(id).or_default();
                if value.version() > entry.version() || (over.is_some() && over == entry.version())
                {
                    *entry = value;
                }
            }
            Job::Remove(entries) => {
                for (id, version) in entries {
                    if self
                        .entries
                        .get(&id)
                        .is_some_and(|persisted| persisted.version() == Some(version))
                    {
                        self.entries.remove(&id);
                    }
                }
            }
            Job::RaiseWatermark(watermark) => self.clock = self.clock.max(watermark),
        }
    }
}

impl OutboxEnv for Disk {
    fn entry(&self, id: &ObjectId) -> Result<Option<Value>, String> {
        Ok(self.entries.get(id).cloned())
    }

    fn latest_version(&self) -> Version {
        self.clock
    }
}

/// A node with its outbox and the responses that it gave.
struct Node {
    outbox: Outbox,
    disk: Disk,
    now: Now,
    merges: BTreeMap<ObjectId, Value>,
    pages: VecDeque<Vec<LoadedEntry>>,
    responses: BTreeMap<OpId, Result<Written, OutboxRefusal>>,
    pending_replies: BTreeMap<Ticket, (OpId, Written)>,
    promised: Vec<(OpId, Version)>,
    next_op: OpId,
    steps: u64,
}

impl Node {
    fn new() -> Self {
        let now = Now { wall: UnixMs(1_700_000_000_000), ..Now::at(MonotonicUs(1_000_000)) };
        Self {
            outbox: Outbox::new(TAG, LIMITS).with_salvage_window(WINDOW_LEN),
            disk: Disk::default(),
            now,
            merges: BTreeMap::new(),
            pages: VecDeque::new(),
            responses: BTreeMap::new(),
            pending_replies: BTreeMap::new(),
            promised: Vec::new(),
            next_op: 0,
            steps: 0,
        }
    }

    /// Creates a node that has finished recovery.
    fn ready() -> Self {
        let mut node = Self::new();
        node.step(OutboxEvent::Tick);
        node.store_all();
        node.load_all();
        node
    }

    fn step(&mut self, event: OutboxEvent) {
        count_step(&mut self.steps);
        for effect in self.outbox.step(self.now, event, &self.disk) {
            match effect {
                OutboxEffect::Persist { ticket, reply, id, value, replaces, .. } => {
                    if let Some((op, applied)) = reply {
                        self.pending_replies.insert(ticket, (op, applied.results[0]));
                    }
                    self.disk.jobs.push_back((ticket, Job::Put(id, value, replaces)));
                }
                OutboxEffect::Remove { ticket, entries } => {
                    self.disk.jobs.push_back((ticket, Job::Remove(entries)));
                }
                OutboxEffect::RaiseWatermark { ticket, watermark } => {
                    self.disk.jobs.push_back((ticket, Job::RaiseWatermark(watermark)));
                }
                OutboxEffect::Load { after } => {
                    let behind = |id: &ObjectId| after.as_ref().is_none_or(|after| id > after);
                    let entries = self.disk.entries.iter().filter(|(id, _)| behind(id)).take(3);
                    let page = entries.filter_map(|(id, value)| LoadedEntry::of(id.clone(), value));
                    let page = page
                        .map(|it| LoadedEntry { is_salvaged: it.version.node == FORMER_TAG, ..it });
                    self.pages.push_back(page.collect());
                }
                OutboxEffect::Merge { id, value, .. } => {
                    let again = self.merges.insert(id.clone(), value);
                    assert!(again.is_none(), "{id} has two merges in flight");
                    assert!(self.merges.len() <= IN_FLIGHT_MAX);
                }
                OutboxEffect::Refuse { op, refused } => self.respond(op, Err(refused)),
                OutboxEffect::Flushed { .. } => unreachable!("nothing flushes here"),
                OutboxEffect::Promised { op, watermark } => self.promised.push((op, watermark)),
            }
        }
    }

    fn respond(&mut self, op: OpId, response: Result<Written, OutboxRefusal>) {
        assert!(self.responses.insert(op, response).is_none(), "{op} got two responses");
    }

    fn op(&mut self) -> OpId {
        self.next_op += 1;
        self.next_op
    }

    fn begin(&mut self, id: &str, change: Change, seen: Value) -> OpId {
        let op = self.op();
        let id = object(id);
        let (write, trace) =
            (Box::new(FastWrite { change, seen, unreachable_home: None }), TraceContext::default());
        self.step(OutboxEvent::Put { op, id, write, trace });
        op
    }

    fn salvage(&mut self, id: &str, time: u64) -> OpId {
        let op = self.op();
        let value = Box::new(live(id, Version { time, node: FORMER_TAG }, None));
        self.step(OutboxEvent::Salvage {
            op,
            id: object(id),
            value,
            version_vector: Default::default(),
            carried: None,
        });
        op
    }

    /// Completes the disk's next job.
    fn store(&mut self, is_durable: bool) {
        let Some((ticket, job)) = self.disk.jobs.pop_front() else { return };
        if is_durable {
            self.disk.apply(job);
        }
        if let Some((op, written)) = self.pending_replies.remove(&ticket) {
            self.respond(
                op,
                if is_durable { Ok(written) } else { Err(OutboxRefusal::NotPersisted) },
            );
        }
        self.step(OutboxEvent::Stored { ticket, is_durable });
    }

    fn store_all(&mut self) {
        while !self.disk.jobs.is_empty() {
            self.store(true);
        }
    }

    fn load_all(&mut self) {
        while let Some(page) = self.pages.pop_front() {
            self.step(OutboxEvent::Loaded { page });
        }
    }

    fn end(&mut self, id: &str, end: MergeOutcome) -> Value {
        let id = object(id);
        let value = self.merges.remove(&id).expect("it is being merged");
        self.step(OutboxEvent::Merged { id, end });
        value
    }

    /// Advances time until the object's next merge starts.
    fn wait_for(&mut self, id: &str) {
        while !self.merges.contains_key(&object(id)) {
            self.advance(BACKOFF_US);
            self.store_all();
        }
    }

    fn put(&mut self, id: &str, value: &str) -> Version {
        let op = self.begin(id, write(value, Condition::Any), Value::Absent);
        self.store_all();
        match self.responses[&op] {
            Ok(Written::Stored { version, .. }) => version,
            ref other => panic!("{other:?}"),
        }
    }

    fn advance(&mut self, us: u64) {
        self.now.monotonic = self.now.monotonic.plus_us(us);
        self.now.wall = UnixMs(self.now.wall.0 + us / 1000);
        self.step(OutboxEvent::Tick);
    }

    /// Kills and restarts the process. The first `done` jobs are durable; the others and all
    /// volatile state are lost.
    fn crash(&mut self, done: usize) {
        for _ in 0..done.min(self.disk.jobs.len()) {
            let (_, job) = self.disk.jobs.pop_front().unwrap();
            self.disk.apply(job);
        }
        self.disk.jobs.clear();
        self.pending_replies.clear();
        self.merges.clear();
        self.pages.clear();
        self.outbox = Outbox::new(TAG, LIMITS).with_salvage_window(WINDOW_LEN);
        self.step(OutboxEvent::Tick);
    }
}

fn object(id: &str) -> ObjectId {
    ObjectId::parse(id).unwrap()
}

fn write(value: &str, condition: Condition) -> Change {
    let content = Content::of(Bytes::copy_from_slice(value.as_bytes()));
    Change::Write { content, condition }
}

fn live(id: &str, version: Version, expires_at: Option<Expiry>) -> Value {
    Value::Live(Object {
        expires_at,
        ..Object::plain(object(id), Bytes::from_static(b"x"), version, UnixSecs(1))
    })
}

/// Returns a node with 300 salvaged entries, of which the last is the oldest.
fn node_with_overflow() -> Node {
    let mut node = Node::ready();
    for n in 0..300 {
        node.salvage(&format!("s{n:03}"), 1_000 - n);
        node.store_all();
    }
    node
}

#[test]
fn overflow_counts_for_the_watermark_and_the_leave_but_not_for_the_limits() {
    let mut node = node_with_overflow();
    for _ in 0..2 {
        assert_eq!(node.merges.len(), WINDOW_LEN);
        assert_eq!(node.outbox.undrained().unwrap().entries, 300);
        let op = node.op();
        node.step(OutboxEvent::Watermark { op });
        node.store_all();
        assert_eq!(node.promised.pop().unwrap().1.time, 700);
        node.crash(0);
        node.store_all();
        node.load_all();
    }
    let create = node.begin("s200", write("1", Condition::Absent), Value::Absent);
    assert!(matches!(node.responses[&create], Err(OutboxRefusal::Condition(_))));
    node.put("fast", "1");
    assert!(node.merges.contains_key(&object("fast")));
}

#[test]
fn salvaged_entries_that_keep_failing_hold_up_no_others() {
    for failure in
        [MergeOutcome::NoQuorum, MergeOutcome::NotReady, MergeOutcome::Stalled("other".into())]
    {
        let mut node = node_with_overflow();
        for (failing_below, left) in [("s200", 200), ("s", 0)] {
            for _ in 0..400 {
                for id in Vec::from_iter(node.merges.keys().map(ObjectId::to_string)) {
                    node.end(
                        &id,
                        if *id < *failing_below { failure.clone() } else { MergeOutcome::Done },
                    );
                }
                node.store_all();
                node.load_all();
                node.advance(BACKOFF_MAX_US);
                assert!(node.merges.len() <= 3 * WINDOW_LEN, "{failure:?}");
            }
            assert_eq!((node.disk.entries.len() as u64, node.outbox.stats().entries), (left, left));
        }
        assert_eq!(node.outbox.stats().oldest, None);
    }
}

#[test]
fn put_is_merged_when_durable_then_removed() {
    let mut node = Node::ready();
    let op = node.begin("a", write("1", Condition::Absent), Value::Absent);
    assert!(node.merges.is_empty() && !node.responses.contains_key(&op));
    node.store(true);
    assert!(matches!(node.responses[&op], Ok(Written::Stored { created: true, .. })));
    assert_eq!(node.outbox.stats().in_flight, 1);
    node.advance(1_500_000);
    let oldest = node.outbox.stats().oldest.unwrap();
    assert_eq!(node.now.wall.0 - (oldest.time >> 16), 1_500);
    node.end("a", MergeOutcome::Done);
    // The entry counts until its removal is durable.
    assert_eq!(node.outbox.stats().entries, 1);
    node.store(true);
    let stats = node.outbox.stats();
    assert_eq!(stats, OutboxStats { drained: 1, ..OutboxStats::default() });
    assert!(node.disk.entries.is_empty());
}

#[test]
fn newer_write_replaces_queued_and_follows_in_flight() {
    let mut node = Node::ready();
    let first = node.put("a", "1");
    let second = node.put("a", "2");
    let third = node.put("a", "3");
    assert!(first < second && second < third);
    assert_eq!(node.end("a", MergeOutcome::Done).version(), Some(first));
    node.store_all();
    assert_eq!(node.disk.entries[&object("a")].version(), Some(third));
    assert_eq!(node.end("a", MergeOutcome::NoQuorum).version(), Some(third));
    node.advance(BACKOFF_US);
    assert_eq!(node.end("a", MergeOutcome::Done).version(), Some(third));
    node.store_all();
    assert_eq!(node.outbox.stats().entries, 0);
    assert_eq!(node.outbox.stats().bytes, 0);
}

/// Of two concurrent creates on one node exactly one wins, although neither is readable yet.
#[test]
fn conditions_check_pending_and_seen_values() {
    let mut node = Node::ready();
    let first = node.begin("a", write("1", Condition::Absent), Value::Absent);
    let second = node.begin("a", write("2", Condition::Absent), Value::Absent);
    assert!(matches!(
        node.responses[&second],
        Err(OutboxRefusal::Condition(WriteRefusal::Exists { .. }))
    ));
    node.store_all();
    let Ok(Written::Stored { version, .. }) = node.responses[&first] else { panic!("refused") };
    // First the outbox's entry is newer than the writer's value, then the other way round.
    let seen = live("a", Version { time: 1, node: 1 }, None);
    let stale = Condition::Version(seen.version().unwrap());
    let third = node.begin("a", write("3", stale), seen);
    let mismatch = OutboxRefusal::Condition(WriteRefusal::VersionMismatch {
        current: version,
        wanted: Version { time: 1, node: 1 },
    });
    assert_eq!(node.responses[&third], Err(mismatch));
    let deleted = Value::Tombstone(Tombstone { version: Version { time: u64::MAX / 2, node: 1 } });
    let fourth = node.begin("a", write("4", Condition::Present), deleted.clone());
    assert_eq!(node.responses[&fourth], Err(OutboxRefusal::Condition(WriteRefusal::Missing)));
    let fifth = node.begin("a", write("5", Condition::Absent), deleted.clone());
    node.store_all();
    let Ok(Written::Stored { version, created: true }) = node.responses[&fifth] else { panic!() };
    assert!(Some(version) > deleted.version());
    let delete = Change::Delete { condition: Condition::Version(version) };
    let sixth = node.begin("a", delete, Value::Absent);
    node.store_all();
    assert_eq!(node.responses[&sixth], Ok(Written::Removed));
    assert!(matches!(node.disk.entries[&object("a")], Value::Tombstone(_)));
}

#[test]
fn expired_object_is_absent_to_conditions() {
    let mut node = Node::ready();
    let expired = live("a", Version { time: 1, node: 1 }, Some(node.now.wall.secs().into()));
    let update = node.begin("a", write("1", Condition::Present), expired.clone());
    assert_eq!(node.responses[&update], Err(OutboxRefusal::Condition(WriteRefusal::Missing)));
    let create = node.begin("a", write("1", Condition::Absent), expired);
    node.store_all();
    assert!(matches!(node.responses[&create], Ok(Written::Stored { created: true, .. })));
}

#[test]
fn full_outbox_refuses_growth_and_names_limit() {
    let mut node = Node::ready();
    for index in 0..LIMITS.entries {
        node.put(&format!("k{index}"), "x");
    }
    let full = node.begin("more", write("x", Condition::Any), Value::Absent);
    let text = node.responses[&full].as_ref().unwrap_err().to_string();
    assert!(text.contains("100 fast writes") && text.contains("limits.outboxEntries"), "{text}");
    node.put("k7", "y");
    let large = "x".repeat(LIMITS.bytes as usize);
    let full = node.begin("k7", write(&large, Condition::Any), Value::Absent);
    assert!(matches!(node.responses[&full], Err(OutboxRefusal::Full { entries: 100, .. })));
    // A change that shrinks the entry is accepted.
    let delete = Change::Delete { condition: Condition::Any };
    let deleted = node.begin("k7", delete, Value::Absent);
    node.store_all();
    assert_eq!(node.responses[&deleted], Ok(Written::Removed));
    assert_eq!(node.merges.len(), IN_FLIGHT_MAX);
    let ids: Vec<_> = node.merges.keys().map(ToString::to_string).collect();
    node.end(&ids[0], MergeOutcome::Done);
    node.store_all();
    node.put("more", "x");
}

#[test]
fn backoff_doubles_to_cap_and_resets_on_retry_now() {
    let mut node = Node::ready();
    node.put("a", "1");
    let mut backoffs_ms = Vec::new();
    for _ in 0..12 {
        node.end("a", MergeOutcome::NoQuorum);
        let due = node.outbox.next_due().unwrap();
        let backoff_us = due.since(node.now.monotonic);
        backoffs_ms.push(backoff_us / 1000);
        node.advance(backoff_us - 1);
        assert!(node.merges.is_empty());
        node.advance(1);
        assert_eq!(node.merges.len(), 1);
    }
    // With zero jitter, each delay is half of the backoff.
    let expected = [50, 100, 200, 400, 800, 1_600, 3_200, 6_400, 12_800, 15_000, 15_000, 15_000];
    assert_eq!(backoffs_ms, expected);
    node.now.entropy = u64::MAX;
    node.end("a", MergeOutcome::NoQuorum);
    let limit = node.outbox.next_due().unwrap().since(node.now.monotonic);
    assert!((15_000_000..=30_000_000).contains(&limit), "{limit}");
    node.step(OutboxEvent::RetryNow);
    assert_eq!(node.merges.len(), 1);
    node.end("a", MergeOutcome::NoQuorum);
    assert!(node.outbox.next_due().unwrap().since(node.now.monotonic) <= 100_000);
    assert_eq!(node.outbox.stats().retried, 14);
}

#[test]
fn not_ready_registers_back_off_all_merges() {
    let mut node = Node::ready();
    for index in 0..10 {
        node.put(&format!("k{index}"), "x");
    }
    let ids: Vec<_> = node.merges.keys().map(ToString::to_string).collect();
    assert_eq!(ids.len(), 10);
    for id in ids {
        node.end(&id, MergeOutcome::NotReady);
    }
    assert!(node.merges.is_empty());
    let backoff_us = node.outbox.next_due().unwrap().since(node.now.monotonic);
    assert_eq!(backoff_us, BACKOFF_US / 2);
    node.advance(backoff_us);
    assert_eq!(node.merges.len(), 10);
}

#[test]
fn merges_are_batched_within_window() {
    let mut node = Node::ready();
    node.outbox =
        std::mem::replace(&mut node.outbox, Outbox::new(TAG, LIMITS)).with_batch_window(5_000);
    let versions: Vec<_> = ["a", "b", "c"].map(|id| node.put(id, "x")).into();
    // No merge is in flight, so the first one starts at once.
    assert_eq!(node.merges.len(), 1);
    node.end("a", MergeOutcome::Done);
    assert_eq!(node.merges.len(), 2, "the others begin together once it has ended");
    assert_eq!(node.merges[&object("c")].version(), Some(versions[2]));
    node.end("b", MergeOutcome::Done);
    node.put("d", "x");
    let due = node.outbox.next_due().unwrap().since(node.now.monotonic);
    assert_eq!(due, 5_000);
    node.advance(due - 1);
    assert_eq!(node.merges.len(), 1);
    node.advance(1);
    assert_eq!(node.merges.len(), 2);
}

/// The object may be missing because another member's fast create is not merged yet. Or the group
/// ended long after the move, and other members are still salvaging the object.
#[test]
fn move_of_missing_object_expires_after_a_minute() {
    let (mut node, name) = (Node::new(), object("a").of_move());
    let moves = [Move::accepted(None, Version { time: 2, node: TAG })];
    node.disk.entries.insert(name.clone(), crate::outbox::entry_of_moves(&object("a"), &moves));
    node.step(OutboxEvent::Tick);
    node.store_all();
    node.load_all();
    node.merges.remove(&name);
    node.step(OutboxEvent::Merged { id: name.clone(), end: MergeOutcome::NoQuorum });
    node.advance(600_000_000);
    let mut missing = 0;
    while node.outbox.stats().entries > 0 {
        if node.merges.remove(&name).is_some() {
            missing += 1;
            node.step(OutboxEvent::Merged { id: name.clone(), end: MergeOutcome::Missing });
        }
        node.advance(100_000);
        node.store_all();
    }
    let waited_ms = node.now.wall.0 - 1_700_000_600_000;
    assert!((60_000..100_000).contains(&waited_ms), "{waited_ms} ms, {missing} times");
}

#[test]
fn acknowledged_writes_survive_crash() {
    let mut node = Node::ready();
    let versions: Vec<_> = (0..10).map(|index| node.put(&format!("k{index}"), "x")).collect();
    let lost = node.begin("lost", write("x", Condition::Any), Value::Absent);
    node.crash(0);
    let held = node.begin("k3", write("y", Condition::Absent), Value::Absent);
    assert!(node.merges.is_empty());
    node.store_all();
    node.load_all();
    assert!(!node.responses.contains_key(&lost));
    assert!(matches!(
        node.responses[&held],
        Err(OutboxRefusal::Condition(WriteRefusal::Exists { .. }))
    ));
    assert_eq!(node.merges.len(), 10);
    for (index, version) in versions.into_iter().enumerate() {
        assert_eq!(node.merges[&object(&format!("k{index}"))].version(), Some(version));
    }
    assert!(node.put("k3", "z") > node.merges[&object("k3")].version().unwrap());
}

#[test]
fn failed_load_is_retried_and_refuses_requests() {
    let mut node = Node::new();
    let op = node.begin("a", write("1", Condition::Any), Value::Absent);
    // A store that opens slightly late fails no request.
    for _ in 0..3 {
        node.store(false);
        assert!(!node.responses.contains_key(&op));
        let due = node.outbox.next_due().unwrap().since(node.now.monotonic);
        node.advance(due);
    }
    node.store(false);
    assert_eq!(node.responses[&op], Err(OutboxRefusal::NotLoaded));
    let again = node.begin("a", write("1", Condition::Any), Value::Absent);
    assert_eq!(node.responses[&again], Err(OutboxRefusal::NotLoaded));
    let due = node.outbox.next_due().unwrap().since(node.now.monotonic);
    node.advance(due);
    node.store(true);
    node.pages.clear();
    node.step(OutboxEvent::LoadFailed);
    let due = node.outbox.next_due().unwrap().since(node.now.monotonic);
    node.advance(due);
    node.store(true);
    node.load_all();
    node.put("a", "1");
}

/// A write with an unknown outcome is merged if it reached the disk, and forgotten otherwise.
#[test]
fn unknown_outcome_is_resolved_by_next_read() {
    for (first, is_on_disk) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut node = Node::ready();
        let persisted = first.then(|| node.put("a", "1"));
        node.begin("a", write("2", Condition::Any), Value::Absent);
        if is_on_disk {
            let (_, job) = node.disk.jobs[0].clone();
            node.disk.apply(job);
        }
        let newest = node.disk.entries.get(&object("a")).and_then(Value::version);
        assert_eq!(persisted.is_some() || is_on_disk, newest.is_some());
        node.store(false);
        for _ in 0..3 {
            if !node.merges.is_empty() {
                node.end("a", MergeOutcome::Done);
            }
            node.store_all();
        }
        assert!(node.disk.entries.is_empty(), "{first} {is_on_disk}");
        assert_eq!(node.outbox.stats().entries, 0, "{first} {is_on_disk}");
        assert_eq!(node.outbox.stats().bytes, 0, "{first} {is_on_disk}");
    }
}

#[test]
fn watermark_is_durable_and_below_pending_versions() {
    let mut node = Node::ready();
    let op = node.op();
    node.step(OutboxEvent::Watermark { op });
    assert!(node.promised.is_empty(), "not before it is durable");
    node.store_all();
    let (_, idle) = node.promised.pop().unwrap();
    assert!(idle.time >> 16 >= node.now.wall.0, "an idle node does not hold others back");
    let first = node.put("a", "1");
    assert!(first > idle);
    node.begin("b", write("1", Condition::Any), Value::Absent);
    node.put("a", "2");
    node.step(OutboxEvent::Watermark { op });
    node.store_all();
    let (_, watermark) = node.promised.pop().unwrap();
    // The first version is still in flight.
    assert!(idle <= watermark && watermark < first);
    node.end("a", MergeOutcome::Done);
    node.end("a", MergeOutcome::Done);
    node.end("b", MergeOutcome::Done);
    // Until the removal is durable, a restart would submit it again.
    node.step(OutboxEvent::Watermark { op });
    assert!(node.promised.pop().is_none_or(|(_, watermark)| watermark < first));
    node.store_all();
    node.promised.clear();
    node.step(OutboxEvent::Watermark { op });
    node.store_all();
    let (_, watermark) = node.promised.pop().unwrap();
    assert!(watermark > first);
    // The clock is set back, and the node restarted.
    node.now.wall = UnixMs(node.now.wall.0 - 3_600_000);
    node.crash(0);
    node.store_all();
    node.load_all();
    assert!(node.put("c", "1") > watermark);
}

/// The clock was an hour ahead when the node took the writes. The register rejects their versions,
/// and never has to accept them.
#[test]
fn future_version_is_replaced_after_clock_correction() {
    const HOUR_MS: u64 = 3_600_000;
    for is_restarted in [false, true] {
        let mut node = Node::ready();
        node.now.wall = UnixMs(node.now.wall.0 + HOUR_MS);
        let (early, other) = (node.put("a", "1"), node.put("b", "1"));
        node.now.wall = UnixMs(node.now.wall.0 - HOUR_MS);
        let limit = node.now.wall.0 + 10_000;
        let is_late = |version: Version| version.time >> 16 > limit;
        assert!(is_late(early) && is_late(other));
        if is_restarted {
            node.crash(0);
            node.store_all();
            node.load_all();
        }
        node.now.clock = ClockStatus::InSync;
        // No round has confirmed yet that the register lacks this version.
        node.end("b", MergeOutcome::NoQuorum);
        node.wait_for("b");
        assert_eq!(node.end("b", MergeOutcome::FutureVersion(None)).version(), Some(other));
        assert_eq!(node.end("a", MergeOutcome::FutureVersion(None)).version(), Some(early));
        // A new write builds on the future version, and gets a new version in turn.
        node.put("a", "2");
        node.wait_for("a");
        assert!(node.end("a", MergeOutcome::FutureVersion(None)).version() > Some(early));
        node.wait_for("a");
        node.wait_for("b");
        for id in ["a", "b"] {
            let merged = node.end(id, MergeOutcome::Done);
            assert!(!merged.version().is_some_and(is_late), "{id}: {merged:?}");
            let Value::Live(object) = merged else { panic!("{merged:?}") };
            assert_eq!(object.value, if id == "a" { "2" } else { "1" });
        }
        node.store_all();
        assert!(node.disk.entries.is_empty() && node.outbox.stats().entries == 0);
        assert!(!is_late(node.put("c", "1")));
        let op = node.op();
        node.step(OutboxEvent::Watermark { op });
        node.store_all();
        assert!(node.promised.pop().is_some_and(|(_, watermark)| !is_late(watermark)));
    }
}

/// Goal: no sequence of failures loses an acknowledged write or submits one below the watermark,
/// and the outbox eventually drains.
#[test]
fn acknowledged_writes_survive_random_faults() {
    for seed in all_seeds(2_000) {
        Run::new(seed).run();
    }
}

struct Run {
    seed: u64,
    rng: SmallRng,
    node: Node,
    /// The registers: the newest merged version of each object.
    registers: BTreeMap<ObjectId, Version>,
    acknowledged: BTreeMap<ObjectId, Version>,
    ops: BTreeMap<OpId, ObjectId>,
    watermark: Version,
}

impl Run {
    fn new(seed: u64) -> Self {
        Self {
            seed,
            rng: SmallRng::seed_from_u64(seed),
            node: Node::new(),
            registers: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            ops: BTreeMap::new(),
            watermark: Version::default(),
        }
    }

    fn run(mut self) {
        if self.seed % 2 == 1 {
            self.node = Node::ready();
            for n in 0..20 {
                let version = Version { time: self.rng.random_range(2..1_000), node: FORMER_TAG };
                self.node.salvage(&format!("k{n}"), version.time);
                self.acknowledged.insert(object(&format!("k{n}")), version);
            }
            self.node.store_all();
        }
        for _ in 0..400 {
            self.act();
            self.check();
        }
        // All faults end.
        for _ in 0..2_000 {
            self.node.advance(BACKOFF_MAX_US);
            self.node.load_all();
            while let Some(id) = self.node.merges.keys().next().cloned() {
                self.merge(&id, MergeOutcome::Done);
            }
            self.node.store_all();
            self.check();
            let is_idle = self.node.disk.jobs.is_empty() && self.node.pages.is_empty();
            if is_idle && self.node.outbox.stats().entries == 0 {
                break;
            }
        }
        let seed = self.seed;
        assert!(
            self.node.disk.entries.is_empty(),
            "NOMAD_SEED={seed}: {:?}",
            self.node.disk.entries
        );
        let stats = self.node.outbox.stats();
        assert_eq!((stats.entries, stats.bytes, stats.in_flight), (0, 0, 0), "NOMAD_SEED={seed}");
        for (id, version) in &self.acknowledged {
            let merged = self.registers.get(id);
            assert!(
                merged >= Some(version),
                "NOMAD_SEED={seed}: {id} lost {version}, has {merged:?}"
            );
        }
    }

    fn act(&mut self) {
        self.node.now.entropy = self.rng.random();
        match self.rng.random_range(0..100) {
            0..25 => self.put(),
            25..55 => self.node.store(true),
            55..58 => self.fail_store(),
            58..78 => {
                let ids: Vec<_> = self.node.merges.keys().cloned().collect();
                if !ids.is_empty() {
                    let id = ids[self.rng.random_range(0..ids.len())].clone();
                    let end = match self.rng.random_range(0..10) {
                        0..6 => MergeOutcome::Done,
                        6 => MergeOutcome::NoQuorum,
                        7 => MergeOutcome::Stalled("other".into()),
                        8 => MergeOutcome::Busy,
                        _ => MergeOutcome::NotReady,
                    };
                    self.merge(&id, end);
                }
            }
            78..88 => self.node.advance(self.rng.random_range(0..400_000)),
            88..91 => {
                let op = self.node.op();
                self.node.step(OutboxEvent::Watermark { op });
            }
            91..93 => self.node.step(OutboxEvent::RetryNow),
            93..96 => self.node.load_all(),
            96..97 => {
                let back = self.rng.random_range(0..10_000);
                self.node.now.wall = UnixMs(self.node.now.wall.0 - back);
            }
            97..98 if !self.node.pages.is_empty() => {
                self.node.pages.clear();
                self.node.step(OutboxEvent::LoadFailed);
            }
            98..100 => {
                let done = self.rng.random_range(0..4);
                self.node.crash(done);
            }
            _ => {}
        }
    }

    fn put(&mut self) {
        let id = format!("k{}", self.rng.random_range(0..6));
        let change = match self.rng.random_range(0..4) {
            0 => Change::Delete { condition: Condition::Any },
            1 => write("x", Condition::Absent),
            _ => write("xy", Condition::Any),
        };
        let seen = match self.rng.random_range(0..3) {
            0 => Value::Absent,
            _ => self.registers.get(&object(&id)).map_or(Value::Absent, |at| live(&id, *at, None)),
        };
        let op = self.node.begin(&id, change, seen);
        self.ops.insert(op, object(&id));
    }

    /// Fails the next disk job, which may or may not have been applied.
    fn fail_store(&mut self) {
        if let Some((_, job)) = self.node.disk.jobs.front().cloned()
            && self.rng.random()
        {
            self.node.disk.apply(job);
        }
        self.node.store(false);
    }

    fn merge(&mut self, id: &ObjectId, end: MergeOutcome) {
        let version = self.node.merges[id].version().unwrap();
        let seed = self.seed;
        assert!(
            version > self.watermark,
            "NOMAD_SEED={seed}: {id} {version} after {}",
            self.watermark
        );
        // A merge reported as failed may still have taken effect.
        if end == MergeOutcome::Done || self.rng.random() {
            let merged = self.registers.entry(id.clone()).or_default();
            *merged = version.max(*merged);
        }
        self.node.end(id.as_str(), end);
    }

    fn check(&mut self) {
        for (op, response) in std::mem::take(&mut self.node.responses) {
            let Some(id) = self.ops.remove(&op) else { continue };
            if let Ok(Written::Stored { version, .. }) = response {
                let last = self.acknowledged.entry(id).or_default();
                assert!(version > *last, "NOMAD_SEED={}: {version} after {last}", self.seed);
                assert!(version > self.watermark, "NOMAD_SEED={}: below the watermark", self.seed);
                *last = version;
            }
        }
        for (_, watermark) in std::mem::take(&mut self.node.promised) {
            assert!(
                watermark >= self.watermark,
                "NOMAD_SEED={}: the watermark went backwards",
                self.seed
            );
            self.watermark = watermark;
        }
        // Writes in flight when the watermark was issued are above it too.
        for value in self.node.merges.values().chain(self.node.disk.entries.values()) {
            assert!(value.version() > Some(self.watermark), "NOMAD_SEED={}", self.seed);
        }
    }
}
