//! Cache of recently read object and register records. An engine lookup searches several sorted
//! tables, and a write reads the same records several times on each replica.
//!
//! Invariant: a read returns what the engine would return at some moment during that read. So the
//! cache is bypassed for a key while a batch is writing it, and a value read from the engine is not
//! cached if a batch intervened.

use std::{
    collections::BTreeMap,
    fmt,
    hash::{BuildHasher as _, RandomState},
    ops::Range,
    sync::Arc,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quick_cache::{Weighter, sync::Cache};

use super::{
    engine::Engine,
    format::tier_tag,
    records::TAG_REGISTER,
    table::{RecordResult, RecordTable},
};
use nomad_core::model::object::Tier;
use nomad_ports::object_store::StoreError;

/// Maximum size of a cached record. For larger ones the lookup is a minor cost.
const RECORD_BYTES_MAX: usize = 4 << 10;
/// Per-entry overhead in addition to its bytes.
const ENTRY_BYTES: u64 = 160;
/// Number of key stripes. During a batch, reads bypass the cache for the stripes of its keys.
const STRIPES: usize = 4_096;

/// The cache of one database.
pub struct RecordCache {
    /// Keyed by the hash of the object id.
    entries: Cache<u64, CachedRecords, ByBytes>,
    hasher: RandomState,
    /// Per-stripe seqlock counters: odd while a batch is being written.
    stripes: Box<[Mutex<u64>]>,
}

/// The key of a record that can be cached.
#[derive(Clone, Copy)]
struct RecordKey<'a> {
    id: &'a [u8],
    is_register: bool,
}

/// An id, its object record and its register record in one allocation. A round reads both, and each
/// further entry or allocation would miss the CPU's caches.
#[derive(Clone)]
struct CachedRecords {
    bytes: Arc<[u8]>,
    id_len: usize,
    object: RecordState,
    register: RecordState,
}

#[derive(Clone, Copy)]
enum RecordState {
    Uncached,
    Absent,
    Present { len: u16 },
}

impl CachedRecords {
    /// Returns an entry with `record`, and the id's other record from `old`; `None` if it is empty.
    fn with(old: Option<&Self>, key: RecordKey<'_>, record: Option<&Bytes>) -> Option<Self> {
        let this = match record {
            None => (RecordState::Absent, &[][..]),
            Some(record) if record.len() > RECORD_BYTES_MAX => (RecordState::Uncached, &[][..]),
            Some(record) => (RecordState::Present { len: record.len() as u16 }, &record[..]),
        };
        let other = old.and_then(|old| {
            let (state, range) = old.find(RecordKey { is_register: !key.is_register, ..key })?;
            Some((state, old.bytes.get(range)?))
        });
        if matches!((this.0, other), (RecordState::Uncached, None)) {
            return None;
        }
        let other = other.unwrap_or((RecordState::Uncached, &[]));
        let (object, register) = if key.is_register { (other, this) } else { (this, other) };
        // Copy, because the engine's value may pin a whole block.
        let bytes = [key.id, object.1, register.1].concat().into();
        Some(Self { bytes, id_len: key.id.len(), object: object.0, register: register.0 })
    }

    /// Returns a record's state and its range in `bytes`; `None` if it is not cached, or on a hash
    /// collision.
    fn find(&self, key: RecordKey<'_>) -> Option<(RecordState, Range<usize>)> {
        let state = if key.is_register { self.register } else { self.object };
        let len = match state {
            RecordState::Uncached => return None,
            RecordState::Absent => 0,
            RecordState::Present { len } => usize::from(len),
        };
        let start = if key.is_register { self.bytes.len() - len } else { self.id_len };
        (self.bytes.get(..self.id_len) == Some(key.id)).then_some((state, start..start + len))
    }

    /// Returns the cached result of a lookup.
    fn into_record(self, key: RecordKey<'_>) -> Option<Option<Bytes>> {
        let (state, range) = self.find(key)?;
        let is_present = matches!(state, RecordState::Present { .. });
        Some(is_present.then(|| Bytes::from_owner(self.bytes).slice(range)))
    }
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<u64, CachedRecords> for ByBytes {
    fn weight(&self, _: &u64, records: &CachedRecords) -> u64 {
        ENTRY_BYTES + records.bytes.len() as u64
    }
}

impl fmt::Debug for RecordCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RecordCache({} bytes)", self.entries.weight())
    }
}

impl RecordCache {
    /// Creates a cache of at most `bytes`.
    pub fn new(bytes: u64) -> Self {
        let entries = Cache::with_weighter((bytes / (2 * ENTRY_BYTES)) as usize, bytes, ByBytes);
        let stripes = (0..STRIPES).map(|_| Mutex::new(0)).collect();
        Self { entries, hasher: RandomState::new(), stripes }
    }

    /// Returns a table that reads the engine through this cache.
    pub fn table<'a>(&'a self, engine: &'a Engine) -> CachedTable<'a, Engine> {
        CachedTable { cache: self, table: engine }
    }

    /// Empties the cache. There must be no concurrent reads or writes.
    pub fn clear(&self) {
        self.entries.clear();
    }

    /// Parses a key, and returns its hash and stripe too; `None` for keys that are not cached.
    fn slot<'k>(&self, key: &'k [u8]) -> Option<(RecordKey<'k>, u64, &Mutex<u64>)> {
        let key = match key {
            // The shard follows from the id.
            [TAG_REGISTER, _shard, id @ ..] => RecordKey { id, is_register: true },
            [tag, id @ ..] if *tag == tier_tag(Tier::Group) => RecordKey { id, is_register: false },
            _ => return None,
        };
        let hash = self.hasher.hash_one(key.id);
        Some((key, hash, self.stripes.get(hash as usize % STRIPES)?))
    }

    /// Marks the keys of a batch as being written. Only one batch may be in progress.
    pub fn begin(&self, batch: &BTreeMap<Vec<u8>, Option<Bytes>>) -> CacheWrite<'_> {
        let mut write = CacheWrite { cache: self, changed: Vec::new(), is_written: false };
        for (key, record) in batch {
            let Some((key, hash, stripe)) = self.slot(key) else { continue };
            *stripe.lock() |= 1;
            write.changed.push((hash, stripe));
            if let Some(old) = self.entries.peek(&hash).filter(|old| old.find(key).is_some()) {
                match CachedRecords::with(Some(&old), key, record.as_ref()) {
                    Some(records) => self.entries.insert(hash, records),
                    None => drop(self.entries.remove(&hash)),
                }
            }
        }
        write
    }
}

/// Guard for a batch being written. Dropping it without [`written`](Self::written) means failure,
/// and evicts the batch's keys.
pub struct CacheWrite<'a> {
    cache: &'a RecordCache,
    changed: Vec<(u64, &'a Mutex<u64>)>,
    is_written: bool,
}

impl CacheWrite<'_> {
    /// Marks the batch as visible in the engine.
    pub fn written(mut self) {
        self.is_written = true;
    }
}

impl Drop for CacheWrite<'_> {
    fn drop(&mut self) {
        if !self.is_written {
            self.changed.iter().for_each(|(hash, _)| drop(self.cache.entries.remove(hash)));
        }
        for (_, stripe) in &self.changed {
            let mut count = stripe.lock();
            *count += *count & 1;
        }
    }
}

/// A table with cached point reads. A batch may commit between two reads.
pub struct CachedTable<'a, T> {
    cache: &'a RecordCache,
    table: &'a T,
}

impl<T: RecordTable> RecordTable for CachedTable<'_, T> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let Some((parsed, hash, stripe)) = self.cache.slot(key) else { return self.table.get(key) };
        let (before, cached) = {
            let count = stripe.lock();
            let before = Some(*count).filter(|count| count & 1 == 0);
            (before, before.and_then(|_| self.cache.entries.get(&hash)))
        };
        if let Some(record) = cached.and_then(|cached| cached.into_record(parsed)) {
            return Ok(record);
        }
        let record = self.table.get(key)?;
        let count = stripe.lock();
        if before == Some(*count)
            && let Some(cached) = CachedRecords::with(
                self.cache.entries.peek(&hash).as_ref(),
                parsed,
                record.as_ref(),
            )
        {
            self.cache.entries.insert(hash, cached);
        }
        Ok(record)
    }

    fn range(&self, start: Vec<u8>, end: Vec<u8>) -> impl Iterator<Item = RecordResult> {
        self.table.range(start, end)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;
    use crate::table::Map;

    const KEY: &[u8] = &[TAG_REGISTER, 0, b'a'];

    /// Counts reads, and can run a callback right after one.
    #[derive(Default)]
    struct CountingTable<'a> {
        records: RefCell<Map>,
        reads: Cell<u32>,
        then: Cell<Option<&'a dyn Fn()>>,
    }

    impl RecordTable for CountingTable<'_> {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
            self.reads.set(self.reads.get() + 1);
            let record = self.records.borrow().get(key).cloned();
            self.then.take().inspect(|then| then());
            Ok(record)
        }

        fn range(&self, _: Vec<u8>, _: Vec<u8>) -> impl Iterator<Item = RecordResult> {
            std::iter::empty()
        }
    }

    impl CountingTable<'_> {
        fn set(&self, record: Option<Bytes>) {
            *self.records.borrow_mut() = record.map(|it| (KEY.to_vec(), it)).into_iter().collect();
        }
    }

    fn batch(record: Option<Bytes>) -> BTreeMap<Vec<u8>, Option<Bytes>> {
        [(KEY.to_vec(), record)].into()
    }

    #[test]
    fn cache_hit_skips_engine_and_follows_commits() {
        let (cache, table) = (RecordCache::new(1 << 20), CountingTable::default());
        let read = || CachedTable { cache: &cache, table: &table }.get(KEY).unwrap();
        let mut before = None;
        assert_eq!((read(), read(), table.reads.get()), (None, None, 1));
        for record in [Some(Bytes::from("one")), Some(Bytes::new()), None] {
            let write = cache.begin(&batch(record.clone()));
            assert_eq!(read(), before, "it is not durable yet");
            table.set(record.clone());
            assert_eq!(read(), record);
            write.written();
            let reads = table.reads.get();
            assert_eq!((read(), table.reads.get()), (record.clone(), reads));
            before = record;
        }
    }

    #[test]
    fn failed_batch_and_large_record_bypass_cache() {
        let (cache, table) = (RecordCache::new(1 << 20), CountingTable::default());
        let read = || CachedTable { cache: &cache, table: &table }.get(KEY).unwrap();
        assert_eq!(read(), None);
        drop(cache.begin(&batch(Some("never".into()))));
        assert_eq!(read(), None);
        let large = Some(Bytes::from(vec![1; RECORD_BYTES_MAX + 1]));
        let write = cache.begin(&batch(large.clone()));
        table.set(large.clone());
        write.written();
        assert_eq!((read(), cache.entries.len()), (large, 0));
    }

    #[test]
    fn read_racing_with_batch_is_not_cached() {
        let cache = RecordCache::new(1 << 20);
        let overtake = || cache.begin(&batch(Some("new".into()))).written();
        let table = CountingTable::default();
        table.then.set(Some(&overtake));
        let read = || CachedTable { cache: &cache, table: &table }.get(KEY).unwrap();
        assert_eq!(read(), None);
        table.set(Some("new".into()));
        assert_eq!(read(), Some("new".into()));
    }

    #[test]
    fn object_and_register_share_an_entry_and_change_independently() {
        let keys = [KEY.to_vec(), vec![tier_tag(Tier::Group), b'a']];
        let sizes = [None, Some(0), Some(3), Some(RECORD_BYTES_MAX), Some(RECORD_BYTES_MAX + 1)];
        let steps: Vec<_> = keys.iter().flat_map(|key| sizes.map(|size| (key, size))).collect();
        let (cache, table) = (RecordCache::new(1 << 20), CountingTable::default());
        let pairs = steps.iter().flat_map(|one| steps.iter().flat_map(move |other| [one, other]));
        for (number, &(key, size)) in pairs.enumerate() {
            let record = size.map(|size| Bytes::from(vec![number as u8; size]));
            cache.begin(&[(key.clone(), record.clone())].into()).written();
            table.records.borrow_mut().remove(key);
            table.records.borrow_mut().extend(record.map(|record| (key.clone(), record)));
            for (turn, key) in keys.iter().chain(&keys).enumerate() {
                let (stored, reads) = (table.records.borrow().get(key).cloned(), table.reads.get());
                assert_eq!(CachedTable { cache: &cache, table: &table }.get(key).unwrap(), stored);
                let is_large = stored.is_some_and(|record| record.len() > RECORD_BYTES_MAX);
                assert!(turn < keys.len() || table.reads.get() - reads == u32::from(is_large));
            }
            assert!(cache.entries.len() <= 1);
        }
    }

    #[test]
    fn cache_stays_within_size_limit() {
        let (cache, table) = (RecordCache::new(1 << 19), Map::new());
        for number in 0..20_000_u32 {
            let key = [KEY, &number.to_be_bytes()].concat();
            CachedTable { cache: &cache, table: &table }.get(&key).unwrap();
        }
        assert!((1 << 18..=1 << 19).contains(&cache.entries.weight()), "{cache:?}");
    }
}
