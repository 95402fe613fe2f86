//! A group's load, as one member estimates it from its own replicas.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{assessment::OBJECT_OVERHEAD_BYTES, plan::id_hash};
use crate::{
    model::{GroupName, object::ObjectId},
    world::Position,
};

/// Maximum size of each sample of a group. It gives the part of a group's load that moves to within about 2 %.
pub const SAMPLES_MAX: usize = 512;
/// A group that has immovable objects always sends this many of the others, for their mean size.
const SIZE_SAMPLES: usize = 64;

/// What the planner needs to know of an object.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct SampledObject {
    /// The [`id_hash`].
    pub hash: u64,
    pub position: Option<Position>,
    /// Whether an operator has chosen its home, which counts only without a position.
    pub is_pinned: bool,
    pub size_bytes: u64,
}

/// A group's load. Unverified: it decides only where objects live.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct GroupLoad {
    pub objects: u64,
    /// The sum of their values' sizes.
    pub bytes: u64,
    /// The objects without a position.
    pub unpositioned: u64,
    /// The objects that should be in another group.
    pub misplaced: u64,
    /// Writes and moves of existing objects, per second.
    pub operations: u64,
    /// The object with the most of those, and their number.
    pub hottest: Option<(ObjectId, u64)>,
    /// The bytes of values for which the disk still has room; `None` if that is unknown.
    pub free_bytes: Option<u64>,
    /// A sample of the objects that a plan can move, and one of the objects of the operations. Each may be cut at any length.
    pub stored: Vec<SampledObject>,
    pub active: Vec<SampledObject>,
}

/// The result of one scan of a member's replicas.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Census {
    pub group: GroupName,
    pub positioned: u64,
    pub misplaced: u64,
    /// The objects that a plan can move.
    pub movable: Stratum,
    /// The others, which lack a position. They may be so many that a common sample would have nothing else.
    pub immovable: Stratum,
}

/// Some of a member's objects.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Stratum {
    pub count: u64,
    /// The objects with the lowest hashes, by hash. So successive samples, and plans, differ only where the objects do.
    pub sample: BTreeMap<u64, (ObjectId, SampledObject)>,
}

impl Stratum {
    fn add(&mut self, id: &ObjectId, object: SampledObject) {
        self.count += 1;
        if self.sample.len() < SAMPLES_MAX
            || self.sample.last_key_value().is_some_and(|(last, _)| object.hash < *last)
        {
            self.sample.insert(object.hash, (id.clone(), object));
        }
        if self.sample.len() > SAMPLES_MAX {
            self.sample.pop_last();
        }
    }

    fn objects(&self) -> impl Iterator<Item = SampledObject> {
        self.sample.values().map(|(_, object)| *object)
    }

    fn size_bytes(&self) -> f64 {
        self.count as f64 * mean_size_bytes(self.objects()).unwrap_or_default()
    }
}

fn mean_size_bytes(objects: impl Iterator<Item = SampledObject>) -> Option<f64> {
    let sizes = Vec::from_iter(objects.map(|object| object.size_bytes as f64));
    (!sizes.is_empty()).then(|| sizes.iter().sum::<f64>() / sizes.len() as f64)
}

impl Census {
    pub fn objects(&self) -> u64 {
        self.movable.count + self.immovable.count
    }

    /// Counts an object. Its sample has no size yet. `spreads_all` says whether objects without a position can move.
    pub fn add(
        &mut self,
        id: &ObjectId,
        position: Option<Position>,
        is_pinned: bool,
        spreads_all: bool,
    ) {
        let object = SampledObject { hash: id_hash(id), position, is_pinned, size_bytes: 0 };
        self.positioned += u64::from(position.is_some());
        match position.is_some() || spreads_all {
            true => self.movable.add(id, object),
            false => self.immovable.add(id, object),
        }
    }
}

/// The operations of one period.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct WorkSample {
    pub per_second: f64,
    /// The objects of a uniform sample of them, in random order.
    pub ids: Vec<ObjectId>,
}

/// Counts operations and samples them, at the cost of one hash for each.
#[derive(Debug, Default)]
pub struct WorkSampler {
    count: u64,
    /// An operation is sampled if the hash of its number has this many leading zeros. Taking every Nth
    /// instead would find the same few objects of a client that moves its own in turn.
    level: u32,
    sample: Vec<(u64, ObjectId)>,
}

impl WorkSampler {
    pub fn record(&mut self, id: &ObjectId) {
        self.count += 1;
        let hash = xxh3_64(&self.count.to_le_bytes());
        if hash.leading_zeros() >= self.level {
            self.sample.push((hash, id.clone()));
        }
        if self.sample.len() > 2 * SAMPLES_MAX {
            self.level += 1;
            self.sample.retain(|(hash, _)| hash.leading_zeros() >= self.level);
        }
    }

    pub fn finish(mut self, period_us: u64) -> WorkSample {
        self.sample.sort_unstable_by_key(|(hash, _)| *hash);
        let ids = self.sample.into_iter().take(SAMPLES_MAX).map(|(_, id)| id).collect();
        WorkSample { per_second: self.count as f64 * 1e6 / period_us.max(1) as f64, ids }
    }
}

impl GroupLoad {
    /// Returns the stored bytes that a plan can move, with the overhead of each object.
    pub(super) fn movable_bytes(&self, spreads_all: bool) -> f64 {
        if spreads_all || self.unpositioned == 0 {
            return self.bytes as f64 + self.objects as f64 * OBJECT_OVERHEAD_BYTES;
        }
        let mean_bytes =
            mean_size_bytes(self.stored.iter().copied().filter(|it| it.position.is_some()));
        let mean_bytes = mean_bytes.unwrap_or(self.bytes as f64 / self.objects.max(1) as f64);
        self.objects.saturating_sub(self.unpositioned) as f64 * (mean_bytes + OBJECT_OVERHEAD_BYTES)
    }

    /// Extrapolates from a member that has `part` of the group's objects, and returns at most `samples` of
    /// each kind. `find` describes an object, if it lives here.
    pub fn estimate(
        census: &Census,
        work: &WorkSample,
        (part, samples): (f64, usize),
        find: impl Fn(&ObjectId) -> Option<SampledObject>,
    ) -> Self {
        let whole = |count: f64| (count / part).round() as u64;
        let mut counts = BTreeMap::<_, u32>::new();
        work.ids.iter().for_each(|id| *counts.entry(id).or_default() += 1);
        let found: BTreeMap<_, _> = counts.keys().filter_map(|id| Some((*id, find(id)?))).collect();
        let active: Vec<_> = work.ids.iter().filter_map(|id| found.get(id).copied()).collect();
        let rate = |count: usize| work.per_second * count as f64 / work.ids.len().max(1) as f64;
        let counts = counts.into_iter().filter(|(id, _)| found.contains_key(id));
        let hottest = counts.max_by_key(|(_, count)| *count);
        let stored = if census.immovable.count > 0 { samples.max(SIZE_SAMPLES) } else { samples };
        Self {
            objects: whole(census.objects() as f64),
            bytes: whole(census.movable.size_bytes() + census.immovable.size_bytes()),
            unpositioned: whole((census.objects() - census.positioned) as f64),
            misplaced: whole(census.misplaced as f64),
            operations: whole(rate(active.len())),
            hottest: hottest.map(|(id, count)| (id.clone(), rate(count as usize).round() as u64)),
            free_bytes: None,
            stored: census.movable.objects().take(stored).collect(),
            active: active.into_iter().take(samples).collect(),
        }
    }
}
