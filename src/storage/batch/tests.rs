//! Record-level tests of batch building.

use std::sync::mpsc;

use super::*;
use crate::{
    reader,
    records::{TAG_EXPIRING, TAG_REGISTER},
    table::Map,
};
use nomad_core::{
    model::{
        change::{Condition, Content},
        time::UnixSecs,
    },
    register::{Ballot, Register, ShardState, Tombstone, Value, shard_of},
};
use nomad_ports::object_store::{OutboxChange, RegisterJob};

/// An in-memory table with the writer's state.
struct Fixture {
    records: Map,
    clock: HybridClock,
    metadata: StoreMetadata,
}

impl Fixture {
    fn new() -> Self {
        Self {
            records: Map::new(),
            clock: HybridClock::new(1, None),
            metadata: StoreMetadata::default(),
        }
    }

    /// Stages jobs as one batch, applies it, and returns the written keys.
    fn run(&mut self, jobs: Vec<StoreJob>) -> Vec<Vec<u8>> {
        let stage = BatchBuilder {
            table: &self.records,
            clock: &mut self.clock,
            now: UnixMs(1_000_000),
            sweep_from: &mut Vec::new(),
            no_space_reason: None,
            held_max: 1 << 20,
            staged: StagedBatch { metadata: self.metadata, ..StagedBatch::default() },
        };
        let batch = jobs.into_iter().map(|job| QueuedJob { job, at: MonotonicUs(0) }).collect();
        let staged = stage.run(batch, MonotonicUs(0));
        self.metadata = staged.metadata;
        let keys = staged.ops.keys().cloned().collect();
        for (key, op) in staged.ops {
            match op {
                Some(record) => self.records.insert(key, record),
                None => self.records.remove(&key),
            };
        }
        for response in staged.responses {
            response.send(None, 0, 1);
        }
        let counted = StoreMetadata::load(&self.records).unwrap();
        assert_eq!(self.metadata.live_bytes, counted.live_bytes, "live bytes");
        keys
    }

    fn register(&self, id: &ObjectId) -> Option<Register> {
        reader::register(&self.records, id, self.metadata.is_loose).unwrap()
    }
}

fn id(text: &str) -> ObjectId {
    ObjectId::parse(text).unwrap()
}

fn ballot(counter: u64) -> Ballot {
    Ballot { epoch: 1, counter, node: 1 }
}

fn live(id: &ObjectId, counter: u64) -> Register {
    let object = Object {
        id: id.clone(),
        value: Bytes::from_static(b"value"),
        creation_time: UnixSecs(1),
        expires_at: Some(UnixSecs(5_000).into()),
        last_modified: UnixSecs(1),
        version: Version { time: counter, node: 1 },
        content_type: None,
        checksum: None,
        position: None,
    };
    Register {
        promised: ballot(counter),
        accepted: ballot(counter),
        value: Value::Live(object),
        ..Register::default()
    }
}

fn tombstone(counter: u64) -> Register {
    let value = Value::Tombstone(Tombstone { version: Version { time: counter, node: 1 } });
    Register { promised: ballot(counter), accepted: ballot(counter), value, ..Register::default() }
}

fn persist(id: &ObjectId, register: Option<Register>) -> StoreJob {
    StoreJob::Registers(RegisterJob {
        shard: shard_of(id),
        wipe: false,
        state: None,
        writes: vec![(id.clone(), register)],
        done: Box::new(|result| result.unwrap()),
    })
}

fn wipe(shard: u8) -> StoreJob {
    let done = Box::new(|result: Result<(), _>| result.unwrap());
    StoreJob::Registers(RegisterJob { shard, wipe: true, state: None, writes: Vec::new(), done })
}

struct Done(mpsc::Sender<WriteResult>);

impl Completion for Done {
    fn is_abandoned(&self) -> bool {
        false
    }

    fn complete(self: Box<Self>, receipt: Receipt) {
        let _ = self.0.send(receipt.result);
    }
}

fn put(id: &ObjectId) -> (StoreJob, mpsc::Receiver<WriteResult>) {
    let content = Content {
        value: Bytes::from_static(b"loose"),
        creation_time: None,
        expires_at: Some(UnixSecs(5_000).into()),
        content_type: None,
        spot: None,
    };
    let change = Change::Write { content, condition: Condition::Any };
    let (sender, response) = mpsc::channel();
    let done = Box::new(Done(sender));
    (StoreJob::Write(WriteJob { tier: Tier::Group, id: id.clone(), change, done }), response)
}

/// A promise writes only the register's record, however large the object; so does the same value
/// under another ballot.
#[test]
fn object_is_rewritten_only_when_changed() {
    let (mut fixture, a) = (Fixture::new(), id("a"));
    assert_eq!(fixture.run(vec![persist(&a, Some(live(&a, 1)))]).len(), 3);
    let promise = Register { promised: ballot(5), ..live(&a, 1) };
    assert_eq!(fixture.run(vec![persist(&a, Some(promise.clone()))]), [register_key(&a)]);
    let again = Register { promised: ballot(6), accepted: ballot(6), ..promise };
    assert_eq!(fixture.run(vec![persist(&a, Some(again.clone()))]), [register_key(&a)]);
    assert_eq!(fixture.register(&a), Some(again.clone()));
    // A different value is written even if a bug elsewhere gave it the same version.
    let Value::Live(mut object) = again.value else { panic!() };
    object.value = Bytes::from_static(b"another");
    let other = Register {
        promised: ballot(7),
        accepted: ballot(7),
        value: Value::Live(object),
        ..Register::default()
    };
    fixture.run(vec![persist(&a, Some(other.clone()))]);
    assert_eq!(fixture.register(&a), Some(other));
}

#[test]
fn later_jobs_see_earlier_jobs_in_batch() {
    let (mut fixture, a, b) = (Fixture::new(), id("a"), id("b"));
    fixture.run(vec![
        persist(&a, Some(live(&a, 1))),
        persist(&a, Some(tombstone(2))),
        persist(&b, Some(live(&b, 1))),
        persist(&b, None),
    ]);
    assert_eq!(fixture.register(&a), Some(tombstone(2)));
    let tags: Vec<_> = fixture.records.keys().map(|key| key[0]).collect();
    assert_eq!(tags, [TAG_REGISTER], "no object and no index entry is left");
    // A write that bypasses a register, and a register that overwrites a write of the same batch.
    let ((bypass, refused), (loose, written)) = (put(&a), put(&b));
    fixture.run(vec![bypass, loose, persist(&b, Some(live(&b, 3)))]);
    assert!(matches!(refused.recv().unwrap(), Err(StoreError::Replicated { .. })));
    assert!(matches!(written.recv().unwrap(), Ok(Ok(Written::Stored { .. }))));
    assert_eq!(fixture.register(&b), Some(live(&b, 3)));
    let index: Vec<_> = fixture.records.keys().filter(|key| key[0] == TAG_EXPIRING).collect();
    assert_eq!(index.len(), 1);
    assert!(!fixture.records.keys().any(|key| key[0] == TAG_EXPIRY));
}

#[test]
fn wipe_removes_writes_from_same_batch() {
    let mut fixture = Fixture::new();
    let shard = 3;
    let ids: Vec<_> = (0..)
        .map(|index| id(&format!("k{index}")))
        .filter(|id| shard_of(id) == shard)
        .take(5)
        .collect();
    let (on_disk, loose_on_disk) = (put(&ids[1]), persist(&ids[0], Some(live(&ids[0], 1))));
    fixture.run(vec![on_disk.0, loose_on_disk]);
    let (loose, _response) = put(&ids[3]);
    let (after, _response) = put(&ids[4]);
    fixture.run(vec![
        persist(&ids[2], Some(live(&ids[2], 1))),
        loose,
        persist(&ids[0], None),
        wipe(shard),
        persist(&ids[2], Some(tombstone(7))),
        after,
    ]);
    for id in [&ids[0], &ids[1], &ids[3]] {
        assert_eq!(fixture.register(id), None, "{id}");
    }
    assert_eq!(fixture.register(&ids[2]), Some(tombstone(7)));
    assert!(fixture.register(&ids[4]).is_some());
    let index = fixture.records.keys().filter(|key| matches!(key[0], TAG_EXPIRING | TAG_EXPIRY));
    assert_eq!(index.count(), 1);
}

#[test]
fn wipe_removes_shard_state() {
    let (mut fixture, shard) = (Fixture::new(), 3);
    let state = ShardState {
        group: "group-a".into(),
        incarnation: 1,
        configuration: nomad_core::group::table::Configuration {
            epoch: 1,
            members: Default::default(),
            replication_factor: 3,
            old: None,
            federated: None,
            table_floor: None,
        },
        counter_limit: 9,
        version_limit: 9,
        floor: Default::default(),
        ceiling: Default::default(),
    };
    let done = Box::new(|result: Result<(), _>| result.unwrap());
    let persist =
        RegisterJob { shard, wipe: false, state: Some(state.clone()), writes: Vec::new(), done };
    fixture.run(vec![StoreJob::Registers(persist)]);
    assert_eq!(reader::shard_state(&fixture.records, shard).unwrap(), Some(state));
    fixture.run(vec![wipe(shard)]);
    assert_eq!(reader::shard_state(&fixture.records, shard).unwrap(), None);
}

#[test]
fn outbox_metadata_tracks_changes_within_batch() {
    let (mut fixture, a) = (Fixture::new(), id("a"));
    let change = |put, remove| {
        let done = Box::new(|result: Result<(), _>| result.unwrap());
        StoreJob::Outbox(OutboxJob {
            change: OutboxChange { put, remove, ..OutboxChange::default() },
            done,
        })
    };
    let value = |counter| live(&a, counter).value;
    let version = |counter| Version { time: counter, node: 1 };
    fixture.run(vec![
        change(vec![(a.clone(), value(2))], Vec::new()),
        change(Vec::new(), vec![(a.clone(), version(2))]),
        change(vec![(a.clone(), value(1))], Vec::new()),
    ]);
    assert_eq!(fixture.metadata.outbox_entries, 1);
    let entry = reader::outbox_entry(&fixture.records, &a).unwrap();
    assert_eq!(entry, Some(value(1)));
    let counted = StoreMetadata::load(&fixture.records).unwrap();
    assert_eq!(counted, fixture.metadata);
    assert!(fixture.clock.last() >= version(2));
}
