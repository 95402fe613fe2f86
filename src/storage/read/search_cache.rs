//! A bounded cache of objects' values, in the form that searches test.
//!
//! A search reads hundreds of entries at random, so memory latency dominates it. One lock covers all of them,
//! because only then can the processor load several at once: a general concurrent cache was three times slower.

use std::{
    fmt,
    hash::{BuildHasher as _, RandomState},
    hint::black_box,
    sync::Arc,
};

use parking_lot::RwLock;
use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use nomad_core::{
    filter::document,
    model::object::{Object, ObjectId, Version},
    spatial::{PREFETCHED_MAX, PlacedObject},
    world::{PreparedArea, SMALL_VERTICES_MAX},
};

/// Many, so that growing one or evicting from it holds the lock briefly.
const TABLES: usize = 256;
/// An eviction drops one of this many entries of a table.
const EVICTED_SHARE: u64 = 8;
/// The memory of an entry beside its text, and of a shape beside its vertices.
const ENTRY_BYTES: usize = 128;
const SHAPE_BYTES: usize = 640;
/// The memory of a vertex of a small shape, and of one with its indexes.
const VERTEX_BYTES: usize = 48;
const INDEXED_VERTEX_BYTES: usize = 200;

/// What a test needs of one version of an object.
#[derive(Clone)]
pub struct Tested {
    pub version: Version,
    /// `None` if the value is not JSON.
    pub document: Option<Arc<str>>,
    /// Set once a search for shapes has tested it. The sides of a small one must not be indexed.
    pub shape: Option<Arc<PreparedArea>>,
}

impl Tested {
    fn bytes(&self) -> u64 {
        let shape = self.shape.as_ref().map_or(0, |shape| match shape.area().vertices() {
            vertices @ ..=SMALL_VERTICES_MAX => SHAPE_BYTES + VERTEX_BYTES * vertices,
            vertices => SHAPE_BYTES + INDEXED_VERTEX_BYTES * vertices,
        });
        (ENTRY_BYTES + self.document.as_deref().map_or(0, str::len) + shape) as u64
    }
}

/// A version names one value for ever, so writes need not invalidate entries. Eviction is random, which a scan
/// of more than the capacity does not defeat.
pub struct SearchCache {
    state: RwLock<State>,
    capacity_bytes: u64,
    /// Random, so that no client can choose ids that collide.
    seed: u64,
}

struct State {
    /// Keyed by the hash of the id.
    tables: [FxHashMap<u64, Tested>; TABLES],
    bytes: u64,
    evictions: u64,
}

impl fmt::Debug for SearchCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SearchCache({} bytes)", self.state.read().bytes)
    }
}

impl SearchCache {
    pub fn new(capacity_bytes: u64) -> Self {
        let state =
            State { tables: std::array::from_fn(|_| FxHashMap::default()), bytes: 0, evictions: 0 };
        Self { state: RwLock::new(state), capacity_bytes, seed: RandomState::new().hash_one(0) }
    }

    fn key(&self, id: &ObjectId) -> u64 {
        xxh3_64_with_seed(id.as_str().as_bytes(), self.seed)
    }

    pub fn get(&self, id: &ObjectId, version: Version) -> Option<Tested> {
        self.state.read().get(self.key(id)).filter(|it| it.version == version).cloned()
    }

    /// Loads the entries of candidates into the processor's cache. The loads of each pass are independent.
    pub fn prefetch(&self, candidates: &[PlacedObject]) {
        let keys: SmallVec<_, PREFETCHED_MAX> =
            candidates.iter().map(|it| self.key(&it.id)).collect();
        let state = self.state.read();
        let entries: SmallVec<_, PREFETCHED_MAX> =
            keys.iter().filter_map(|key| state.get(*key)).collect();
        for Tested { document, shape, .. } in entries {
            let bytes = document.as_deref().map(str::as_bytes).unwrap_or_default();
            let counts =
                (document.as_ref().map(Arc::strong_count), shape.as_ref().map(Arc::strong_count));
            black_box((counts, bytes.get(bytes.len() / 2).copied(), bytes.last().copied()));
        }
    }

    pub fn entry_count(&self) -> usize {
        self.state.read().tables.iter().map(FxHashMap::len).sum()
    }

    /// Whether less than a hundredth of the capacity is free.
    pub fn is_nearly_full(&self) -> bool {
        self.state.read().bytes >= self.capacity_bytes - self.capacity_bytes / 100
    }

    /// Stores an object's value, if that is JSON and evicts nothing.
    pub fn warm(&self, object: &Object) {
        let bytes = (ENTRY_BYTES + object.value.len()) as u64;
        let is_wanted = || {
            let state = self.state.read();
            state.bytes + bytes <= self.capacity_bytes && state.get(self.key(&object.id)).is_none()
        };
        if is_wanted()
            && let Some(text) = document(&object.value).filter(|_| object.is_intact())
        {
            let tested =
                Tested { version: object.version, document: Some(text.into()), shape: None };
            self.insert(&object.id, tested);
        }
    }

    /// Stores an entry, unless it would take more than an eighth of the capacity.
    pub fn insert(&self, id: &ObjectId, tested: Tested) {
        let (key, bytes) = (self.key(id), tested.bytes());
        if bytes > self.capacity_bytes / EVICTED_SHARE {
            return;
        }
        let mut state = self.state.write();
        // They are freed after the lock.
        let mut dropped = Vec::new();
        while state.bytes + bytes > self.capacity_bytes {
            state.evict(&mut dropped);
        }
        let replaced =
            state.tables.get_mut(key as usize % TABLES).and_then(|table| table.insert(key, tested));
        state.bytes = state.bytes + bytes - replaced.as_ref().map_or(0, Tested::bytes);
        drop(state);
    }
}

impl State {
    fn get(&self, key: u64) -> Option<&Tested> {
        self.tables.get(key as usize % TABLES)?.get(&key)
    }

    /// Evicts the next share of the next table. A whole cycle of these evicts everything.
    fn evict(&mut self, dropped: &mut Vec<Tested>) {
        self.evictions += 1;
        let share = self.evictions / TABLES as u64 % EVICTED_SHARE;
        let table = self.tables.get_mut(self.evictions as usize % TABLES).into_iter();
        for (_, entry) in
            table.flat_map(|it| it.extract_if(|key, _| (key >> 32) % EVICTED_SHARE == share))
        {
            self.bytes -= entry.bytes();
            dropped.push(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use nomad_core::model::time::UnixSecs;

    use super::*;

    #[test]
    fn warming_takes_json_until_the_cache_is_full() {
        let (cache, version) = (SearchCache::new(2_000), Version { time: 1, node: 1 });
        let is_taken = |name: &str, value: &'static str| {
            let id: ObjectId = name.parse().unwrap();
            cache.warm(
                &Object::plain(id.clone(), value.into(), version, UnixSecs(1)).with_checksum(),
            );
            cache.get(&id, version).is_some()
        };
        assert!(!is_taken("text", "{"));
        let taken: Vec<_> = (0..20).map(|number| is_taken(&format!("o{number}"), "{}")).collect();
        assert_eq!(taken, [[true; 15].as_slice(), &[false; 5]].concat());
        assert!(is_taken("o0", "{}"));
        assert_eq!(cache.entry_count(), 15);
    }

    #[test]
    fn stays_within_its_capacity_and_retains_a_part_of_a_scan() {
        let (cache, version) = (SearchCache::new(1_000_000), Version { time: 1, node: 1 });
        let ids: Vec<ObjectId> =
            (0..10_000).map(|number| format!("o{number}").parse().unwrap()).collect();
        let entry = |len| Tested { version, document: Some("1".repeat(len).into()), shape: None };
        for _ in 0..3 {
            for id in ids.iter().filter(|id| cache.get(id, version).is_none()) {
                cache.insert(id, entry(72));
                cache.insert(id, entry(72));
            }
            let retained = ids.iter().filter(|id| cache.get(id, version).is_some()).count() as u64;
            assert!((4_900..=5_000).contains(&retained), "{retained}");
            assert_eq!(cache.state.read().bytes, retained * 200);
        }
        let large: ObjectId = "large".parse().unwrap();
        for (len, is_stored) in [(130_000, false), (120_000, true)] {
            cache.insert(&large, entry(len));
            assert_eq!(cache.get(&large, version).is_some(), is_stored);
        }
        assert!(
            cache.state.read().bytes <= 1_000_000
                && cache.get(&large, Version { time: 2, node: 1 }).is_none()
        );
    }
}
