//! Generates a worker's operations. Pure and seeded: the same plan and worker number give the same
//! operations regardless of the responses, except that deletes depend on which puts succeeded.

use std::collections::VecDeque;

use bytes::Bytes;
use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::StdRng};

use super::{
    mix::{Mix, OpKind},
    plan::BenchPlan,
};

/// Number of its own objects that a worker remembers for deletion.
const DELETABLE_MAX: usize = 1024;
/// Size of the value pool in addition to one value.
const POOL_EXTRA_BYTES: usize = 64 * 1024;

/// One request to send.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct BenchOperation {
    pub kind: OpKind,
    /// The object's id.
    pub key: String,
    /// The value to write; empty for operations that write none.
    pub value: Bytes,
    /// The object's position, or the origin of a spatial query.
    pub at: Option<(f64, f64)>,
    /// Width and height of a `within` query.
    pub size: (f64, f64),
    /// Serial number of an object that this worker creates or deletes.
    own: u64,
}

/// Side of a `within` query, as a fraction of the world's side.
const QUERY_SIDE_FRACTION: f64 = 0.1;

/// Random bytes that values are sliced from, so that values differ and none is generated while
/// measuring.
#[derive(Debug, Clone)]
pub(super) struct ValuePool {
    bytes: Bytes,
    value_size_bytes: usize,
}

impl ValuePool {
    pub(super) fn new(plan: &BenchPlan) -> ValuePool {
        let mut bytes = vec![0; plan.value_size_bytes + POOL_EXTRA_BYTES];
        StdRng::seed_from_u64(plan.seed).fill_bytes(&mut bytes);
        ValuePool { bytes: bytes.into(), value_size_bytes: plan.value_size_bytes }
    }

    fn cut(&self, at: u64) -> Bytes {
        let start = (at % POOL_EXTRA_BYTES as u64) as usize;
        self.bytes.slice(start..start + self.value_size_bytes)
    }
}

/// The operations of one worker.
pub(super) struct Workload {
    mix: Mix,
    world: (f64, f64),
    origin: (f64, f64),
    key_count: u64,
    shared_prefix: String,
    own_prefix: String,
    values: ValuePool,
    rng: StdRng,
    created_count: u64,
    // invariant: at most DELETABLE_MAX, oldest first.
    deletable: VecDeque<u64>,
}

impl Workload {
    /// The operations of worker `worker` in the run called `run`.
    pub(super) fn new(plan: &BenchPlan, values: ValuePool, run: &str, worker: usize) -> Workload {
        Workload {
            mix: plan.mix,
            world: plan.world,
            origin: plan.origin,
            key_count: plan.key_count,
            shared_prefix: plan.key_prefix.clone(),
            own_prefix: format!("{}:{run}:{worker}", plan.key_prefix),
            values,
            rng: StdRng::seed_from_u64(plan.seed ^ (worker as u64 + 1).wrapping_mul(0x9E37_79B9)),
            created_count: 0,
            deletable: VecDeque::new(),
        }
    }

    /// The next operation of the mix. A delete with nothing to delete becomes a put.
    pub(super) fn next(&mut self) -> BenchOperation {
        let ticket = self.rng.random_range(0..self.mix.total());
        match self.mix.pick(ticket) {
            kind @ (OpKind::Get | OpKind::Update | OpKind::Move) => {
                let index = self.rng.random_range(0..self.key_count);
                self.operation(kind, shared_key(&self.shared_prefix, index), 0)
            }
            kind @ (OpKind::Nearby | OpKind::Within) => self.operation(kind, String::new(), 0),
            OpKind::Put => self.create(),
            OpKind::Delete => match self.deletable.pop_front() {
                Some(own) => self.operation(OpKind::Delete, self.own_key(own), own),
                None => self.create(),
            },
        }
    }

    /// The write that fills key `index` of the key space. `kind` is put or update.
    pub(super) fn fill(&mut self, kind: OpKind, index: u64) -> BenchOperation {
        self.operation(kind, shared_key(&self.shared_prefix, index), 0)
    }

    /// Records that `op` succeeded, so that an object it created can be deleted later.
    pub(super) fn succeeded(&mut self, op: &BenchOperation) {
        if op.kind == OpKind::Put && self.mix.delete > 0 {
            if self.deletable.len() == DELETABLE_MAX {
                self.deletable.pop_front();
            }
            self.deletable.push_back(op.own);
        }
    }

    fn create(&mut self) -> BenchOperation {
        self.created_count += 1;
        let own = self.created_count;
        self.operation(OpKind::Put, self.own_key(own), own)
    }

    fn own_key(&self, own: u64) -> String {
        format!("{}:{own}", self.own_prefix)
    }

    fn operation(&mut self, kind: OpKind, key: String, own: u64) -> BenchOperation {
        let value = match kind {
            OpKind::Put | OpKind::Update => self.values.cut(self.rng.next_u64()),
            _ => Bytes::new(),
        };
        let has_position = match kind {
            OpKind::Get | OpKind::Delete => false,
            OpKind::Put | OpKind::Update => self.mix.needs_positions(),
            OpKind::Move | OpKind::Nearby | OpKind::Within => true,
        };
        let ((width, height), (min_x, min_y)) = (self.world, self.origin);
        let size = (QUERY_SIDE_FRACTION * width, QUERY_SIDE_FRACTION * height);
        // On Earth, a box must lie within the world.
        let (free_x, free_y) = match kind {
            OpKind::Within => (width - size.0, height - size.1),
            _ => (width, height),
        };
        let at = has_position.then(|| {
            let (x, y) = (self.rng.random_range(0.0..=free_x), self.rng.random_range(0.0..=free_y));
            (min_x + x, min_y + y)
        });
        BenchOperation { kind, key, value, at, size, own }
    }
}

/// Key `index` of the key space. The same in every run, so that one run can read what another has filled.
fn shared_key(prefix: &str, index: u64) -> String {
    format!("{prefix}:k{index:09}")
}

/// Whether `key` has the form of those that a run with this prefix writes.
pub(super) fn is_bench_key(prefix: &str, key: &str) -> bool {
    let is_number = |text: &str, radix| !text.is_empty() && text.chars().all(|c| c.is_digit(radix));
    let Some(rest) = key.strip_prefix(prefix).and_then(|rest| rest.strip_prefix(':')) else {
        return false;
    };
    match rest.split(':').collect::<Vec<_>>()[..] {
        [shared] => shared.strip_prefix('k').is_some_and(|it| it.len() == 9 && is_number(it, 10)),
        [run, worker, own] => {
            let is_run = |(time, pid)| is_number(time, 16) && is_number(pid, 16);
            run.split_once('-').is_some_and(is_run) && is_number(worker, 10) && is_number(own, 10)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::bench::target::BenchTarget;

    fn plan(mix: &str) -> BenchPlan {
        let target = BenchTarget::Grpc { storage: "127.0.0.1:1".parse().unwrap() };
        let mix = mix.parse().unwrap();
        BenchPlan { mix, key_count: 50, key_prefix: "p".to_owned(), ..BenchPlan::new(target) }
    }

    fn workload(plan: &BenchPlan, worker: usize) -> Workload {
        Workload::new(plan, ValuePool::new(plan), "run", worker)
    }

    #[test]
    fn same_seed_and_worker_give_same_operations() {
        let plan = plan("get=5,put=3,update=2");
        let (mut one, mut two) = (workload(&plan, 3), workload(&plan, 3));
        let mut other = workload(&plan, 4);
        let ops: Vec<_> = (0..200).map(|_| one.next()).collect();
        assert_eq!(ops, (0..200).map(|_| two.next()).collect::<Vec<_>>());
        assert_ne!(ops, (0..200).map(|_| other.next()).collect::<Vec<_>>());
    }

    #[test]
    fn only_generated_keys_are_bench_keys() {
        let plan = plan("put=1,update=1");
        let run = crate::bench::clock::run_name();
        let mut workload = Workload::new(&plan, ValuePool::new(&plan), &run, 7);
        for key in (0..20).map(|_| workload.next().key) {
            assert!(is_bench_key("p", &key) && !is_bench_key("q", &key), "{key}");
        }
        for key in ["p", "p:", "p:park", "p:k1", "p:1:2:3", "p:q:k000000001", "pk000000001"] {
            assert!(!is_bench_key("p", key), "{key}");
        }
    }

    #[test]
    fn positions_and_boxes_lie_within_the_world() {
        let earth =
            BenchPlan { world: (360.0, 180.0), origin: (-180.0, -90.0), ..plan("within=1") };
        let mut workload = workload(&earth, 0);
        let corners: Vec<_> = (0..200).map(|_| workload.next().at.unwrap()).collect();
        let fits = |(x, y): &(f64, f64)| (-180.0..=144.0).contains(x) && (-90.0..=72.0).contains(y);
        assert!(corners.iter().all(fits) && corners.iter().any(|(x, _)| *x < 0.0), "{corners:?}");
    }

    #[test]
    fn put_keys_are_unique_across_workers() {
        let plan = plan("get=1,put=1,update=1");
        let (mut created, mut shared) = (BTreeSet::new(), BTreeSet::new());
        for worker in 0..8 {
            let mut workload = workload(&plan, worker);
            for _ in 0..500 {
                let op = workload.next();
                match op.kind {
                    OpKind::Put => assert!(created.insert(op.key.clone()), "{} twice", op.key),
                    _ => {
                        shared.insert(op.key);
                    }
                }
            }
        }
        assert_eq!(shared.len(), 50);
        assert!(created.is_disjoint(&shared));
    }

    #[test]
    fn delete_targets_each_created_key_once() {
        let plan = plan("put=1,delete=1");
        let mut workload = workload(&plan, 0);
        let mut present = BTreeSet::new();
        for turn in 0..2000 {
            let op = workload.next();
            match op.kind {
                OpKind::Delete => assert!(present.remove(&op.key), "{} was not there", op.key),
                // Every third put fails, so its object must not be deleted.
                OpKind::Put if turn % 3 != 0 => {
                    workload.succeeded(&op);
                    present.insert(op.key);
                }
                _ => {}
            }
        }
    }

    #[test]
    fn deletable_keys_are_bounded() {
        let plan = plan("put=1000,delete=1");
        let mut workload = workload(&plan, 0);
        for _ in 0..5000 {
            let op = workload.next();
            workload.succeeded(&op);
        }
        assert_eq!(workload.deletable.len(), DELETABLE_MAX);
    }

    #[test]
    fn values_have_planned_size_and_differ() {
        let plan = BenchPlan { value_size_bytes: 100, ..plan("put=1") };
        let mut workload = workload(&plan, 0);
        let mut seen = BTreeMap::new();
        for _ in 0..100 {
            let op = workload.next();
            assert_eq!(op.value.len(), 100);
            *seen.entry(op.value).or_insert(0) += 1;
        }
        assert!(seen.len() > 90, "only {} different values", seen.len());
    }
}
