//! Record-level tests of batch building.

mod segment_index;

use std::sync::mpsc;

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::*;
use crate::{
    files::memory_disk,
    format::records::{INLINE_BYTES_MAX, TAG_EXPIRING, TAG_REGISTER},
    read::{listing, reader},
    table::Map,
};
use nomad_core::{
    model::{
        change::{Condition, Content},
        time::UnixSecs,
    },
    register::{Ballot, Register, ShardState, Tombstone, Value},
};
use nomad_ports::object_store::{ListingQuery, OutboxChange, RegisterJob, ShardWrites};

/// An in-memory table with the writer's state.
struct Fixture {
    records: Map,
    clock: HybridClock,
    metadata: StoreMetadata,
    cache: RegisterCache,
    no_space_reason: Option<&'static str>,
}

impl Fixture {
    fn new() -> Self {
        Self {
            records: Map::new(),
            clock: HybridClock::new(1, None),
            metadata: StoreMetadata::default(),
            cache: RegisterCache::new(1 << 20),
            no_space_reason: None,
        }
    }

    /// Stages jobs as one batch, applies it, and returns the written keys.
    fn run(&mut self, jobs: Vec<StoreJob>) -> Vec<Vec<u8>> {
        let stage = BatchBuilder {
            table: &self.records,
            cache: Some(&self.cache),
            buffer: &mut Vec::new(),
            clock: &mut self.clock,
            now: UnixMs(1_000_000),
            sweep_from: &mut Vec::new(),
            no_space_reason: self.no_space_reason,
            held_max: 1 << 20,
            staged: StagedBatch { metadata: self.metadata, ..StagedBatch::default() },
        };
        let batch = jobs.into_iter().map(|job| QueuedJob { job, at: MonotonicUs(0) }).collect();
        let mut staged = stage.run(batch, MonotonicUs(0));
        self.metadata = staged.metadata;
        let keys = staged.ops.keys().filter(|key| key[0] != TAG_METADATA);
        let keys = keys.map(|key| key.to_vec()).collect();
        self.cache.begin(staged.cache_updates.drain(..)).written();
        let changes = memory_disk::copied(std::mem::take(&mut staged.ops));
        memory_disk::commit(&mut self.records, changes, None);
        staged.respond(None, 0);
        let counted = StoreMetadata::load(&self.records).unwrap();
        assert_eq!(self.metadata.live_bytes, counted.live_bytes, "live bytes");
        keys
    }

    fn register(&self, id: &ObjectId) -> Option<Register> {
        let read = || reader::stored_register(&self.records, id, self.metadata.is_loose);
        assert_eq!(self.cache.get(id, read), read(), "the cache differs from the table");
        read().unwrap().map(|stored| stored.register)
    }
}

fn id(text: &str) -> ObjectId {
    ObjectId::parse(text).unwrap()
}

fn ballot(counter: u64) -> Ballot {
    Ballot { epoch: 1, counter, node: 1 }
}

/// The value is too large to share the register's record.
fn live(id: &ObjectId, counter: u64) -> Register {
    let object = Object {
        expires_at: Some(UnixSecs(5_000).into()),
        ..Object::plain(
            id.clone(),
            vec![b'v'; INLINE_BYTES_MAX + 1].into(),
            Version { time: counter, node: 1 },
            UnixSecs(1),
        )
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

fn job(commit: ShardWrites) -> StoreJob {
    StoreJob::Registers(RegisterJob::single(commit, Box::new(Result::unwrap)))
}

fn persist(id: &ObjectId, register: Option<Register>) -> StoreJob {
    job(ShardWrites::of(id.clone(), register))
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
        expires_at: Some(UnixSecs(5_000).into()),
        ..Content::of(Bytes::from_static(b"loose"))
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
    assert_eq!(fixture.run(vec![persist(&a, Some(promise.clone()))]), [register_key(&a).to_vec()]);
    let again = Register { promised: ballot(6), accepted: ballot(6), ..promise };
    assert_eq!(fixture.run(vec![persist(&a, Some(again.clone()))]), [register_key(&a).to_vec()]);
    assert_eq!(fixture.register(&a), Some(again.clone()));
    // A different value is written even if a bug elsewhere gave it the same version.
    let Value::Live(mut object) = again.value else { panic!() };
    object.value = vec![b'w'; INLINE_BYTES_MAX + 1].into();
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
fn commit_removes_shard_state() {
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
            zones: Default::default(),
        },
        counter_limit: 9,
        version_limit: 9,
        floor: Default::default(),
        ceiling: Default::default(),
    };
    let commit = ShardWrites { shard, state: Some(state.clone().into()), ..ShardWrites::default() };
    fixture.run(vec![job(commit)]);
    assert_eq!(reader::shard_state(&fixture.records, shard).unwrap(), Some(state));
    let removal = ShardWrites { shard, removes_state: true, ..ShardWrites::default() };
    fixture.run(vec![job(removal)]);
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

fn sized(id: &ObjectId, counter: u64, len: usize) -> Register {
    let mut register = live(id, counter);
    let Value::Live(object) = &mut register.value else { panic!() };
    (object.value, object.expires_at) = (vec![counter as u8; len].into(), None);
    register
}

#[test]
fn small_object_is_one_record_and_raises_the_format() {
    let (mut fixture, a) = (Fixture::new(), id("a"));
    let mut write = |counter, len| {
        let commit = ShardWrites::of(a.clone(), Some(sized(&a, counter, len)));
        let written = fixture.run(vec![job(commit)]).len();
        let stored = fixture.records.keys().filter(|key| key[0] != TAG_METADATA).count();
        (written, stored, reader::has_inline(&fixture.records).unwrap())
    };
    assert_eq!(write(2, INLINE_BYTES_MAX + 1), (2, 2, false));
    assert_eq!(write(3, INLINE_BYTES_MAX), (2, 1, true));
    assert_eq!(write(4, 0), (1, 1, true));
}

#[test]
fn full_disk_refuses_only_the_commits_that_need_space() {
    let (mut fixture, a, b) = (Fixture::new(), id("a"), id("b"));
    let commits = [(&a, live(&a, 1)), (&b, tombstone(1)), (&a, live(&a, 2))];
    let commits = commits.map(|(id, register)| ShardWrites::of(id.clone(), Some(register))).into();
    let (sender, failed) = mpsc::channel();
    let done = Box::new(move |result| sender.send(result).unwrap());
    fixture.no_space_reason = Some("full");
    fixture.run(vec![StoreJob::Registers(RegisterJob { commits, done })]);
    let refused = |index| (index, StoreError::ReadOnly { reason: "full".into() });
    assert_eq!(failed.recv().unwrap(), Ok(vec![refused(0), refused(2)]));
    assert_eq!((fixture.register(&a), fixture.register(&b)), (None, Some(tombstone(1))));
}

/// Random writes change objects between both layouts. Reads, the cache, listings and the count of bytes follow a map.
#[test]
fn both_layouts_read_alike() {
    for seed in 0..40 {
        let (mut rng, mut fixture) = (SmallRng::seed_from_u64(seed), Fixture::new());
        let ids: Vec<_> = (0..12).map(|index| id(&format!("{}{index}", index % 2))).collect();
        let mut model = std::collections::BTreeMap::<_, Option<Register>>::new();
        let mut counter = 0;
        for _ in 0..40 {
            let mut jobs = Vec::new();
            for _ in 0..rng.random_range(1..5) {
                let id = &ids[rng.random_range(0..ids.len())];
                counter += 1;
                let register = match (rng.random_range(0..6), model.get(id).cloned().flatten()) {
                    (0, _) => None,
                    (1, _) => Some(tombstone(counter)),
                    (2, Some(held)) => Some(Register { promised: ballot(counter), ..held }),
                    (3, _) => Some(live(id, counter)),
                    _ => Some(sized(id, counter, INLINE_BYTES_MAX + rng.random_range(0..2))),
                };
                model.insert(id.clone(), register.clone());
                jobs.push(job(ShardWrites::of(id.clone(), register)));
            }
            fixture.run(jobs);
            for (id, register) in model.iter().filter(|_| rng.random_bool(0.5)) {
                assert_eq!(fixture.register(id), *register, "seed {seed}");
                let object = reader::object(&fixture.records, Tier::Group, id).unwrap();
                assert_eq!(object.as_ref(), register.as_ref().and_then(|it| it.value.object()));
            }
            let prefix = ["", "0", "1"][rng.random_range(0..3)].to_owned();
            let objects = model.values().flatten().filter_map(|it| it.value.object());
            let expected = objects.filter(|it| it.id.as_str().starts_with(&prefix));
            let expected: Vec<_> = expected.map(Object::meta).collect();
            let mut query = ListingQuery { prefix, after: None, limit: rng.random_range(1..4) };
            for (index, items) in (1..).zip(expected.chunks(query.limit)) {
                let page = listing::list(&fixture.records, Tier::Group, &query, UnixMs(0)).unwrap();
                let has_more = index * query.limit < expected.len();
                assert_eq!(
                    (&page.items[..], page.next.is_some()),
                    (items, has_more),
                    "seed {seed}"
                );
                query.after = page.next.map(|id| id.to_string());
            }
        }
    }
}

/// Counts the records that scans return.
struct CountingTable<'a> {
    records: &'a Map,
    count: std::cell::Cell<usize>,
}

impl RecordTable for CountingTable<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        RecordTable::get(self.records, key)
    }

    fn range(
        &self,
        start: Vec<u8>,
        end: Vec<u8>,
    ) -> impl Iterator<Item = crate::table::RecordResult> {
        RecordTable::range(self.records, start, end)
            .inspect(|_| self.count.update(|count| count + 1))
    }
}

impl Fixture {
    fn check_prefix(&mut self) -> PrefixCheck {
        loop {
            let (sender, result) = mpsc::channel();
            let done = Box::new(move |check| sender.send(check).unwrap());
            self.run(vec![StoreJob::CheckPrefix { prefix: "history:".into(), limit: 7, done }]);
            match result.recv().unwrap().unwrap() {
                PrefixCheck::Continues(_) => {}
                end => return end,
            }
        }
    }

    /// Loads both indexes. Returns the number of records read, and which of `ids` were found.
    fn load_indexes(&self, ids: &[ObjectId]) -> (usize, Vec<bool>) {
        use nomad_ports::object_store::LiveIndex as _;
        let table = CountingTable { records: &self.records, count: 0.into() };
        let positions = crate::index::spatial_index::SpatialIndex::default();
        positions.load_in_order(&table).unwrap();
        let mut shapes = Vec::new();
        let mut after = Some(String::new());
        while after.is_some() {
            let (found, next) = crate::read::listing::shapes(&table, after, |_| {}).unwrap();
            shapes.extend(found.into_iter().map(|object| object.id));
            after = next;
        }
        let is_found = |id| shapes.contains(id) || positions.known(id, UnixMs(0)).is_some();
        (table.count.get(), ids.iter().map(is_found).collect())
    }
}

#[test]
fn indexes_skip_a_checked_prefix_until_it_gets_a_position_or_a_shape() {
    use nomad_core::model::position::{ObjectPosition, Position, Spot};
    for (is_shape, restarts) in [(false, false), (true, false), (false, true)] {
        let indexed = |id: &ObjectId| {
            let mut register = live(id, 1);
            let Value::Live(object) = &mut register.value else { panic!() };
            let spot = Some(Spot::of(Position { x: 1.0, y: 1.0 }));
            match is_shape {
                true => object.content_type = Some("application/geo+json".into()),
                false => {
                    object.position = Some(Box::new(ObjectPosition::new(id, spot, object.version)))
                }
            }
            *object = object.clone().with_checksum();
            persist(id, Some(register))
        };
        let mut fixture = Fixture::new();
        let segments = (0..500).map(|n| id(&format!("history:van:{n}/2026010100")));
        fixture.run(segments.map(|id| persist(&id, Some(live(&id, 1)))).collect());
        let ids = ["history", "history;", "history:van:7"].map(id);
        fixture.run(ids[..2].iter().map(indexed).collect());
        assert!(fixture.load_indexes(&ids).0 >= 1_000);

        assert_eq!(fixture.check_prefix(), PrefixCheck::Unindexed);
        let (read, found) = fixture.load_indexes(&ids);
        assert!(read < 40, "{read} records");
        assert_eq!(found, [true, true, false]);

        if restarts {
            fixture.metadata = StoreMetadata::load(&fixture.records).unwrap();
        }
        fixture.run(vec![indexed(&ids[2])]);
        assert_eq!(fixture.check_prefix(), PrefixCheck::Indexed(ids[2].clone()));
        assert_eq!(fixture.load_indexes(&ids).1, [true; 3]);
    }
}
