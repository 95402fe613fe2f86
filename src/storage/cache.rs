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
/// Per-entry overhead in addition to key and record.
const ENTRY_BYTES: u64 = 160;
/// Number of key stripes. During a batch, reads bypass the cache for the stripes of its keys.
const STRIPES: usize = 4_096;

/// The cache of one database.
pub struct RecordCache {
    /// Keyed by the hash of the record key.
    entries: Cache<u64, CachedRecord, ByBytes>,
    hasher: RandomState,
    /// Per-stripe seqlock counters: odd while a batch is being written.
    stripes: Box<[Mutex<u64>]>,
}

/// A key and its record in one allocation.
#[derive(Clone)]
struct CachedRecord {
    bytes: Bytes,
    key_len: usize,
    is_present: bool,
}

impl CachedRecord {
    fn new(key: &[u8], record: Option<&Bytes>) -> Option<Self> {
        let (is_present, record) = (record.is_some(), record.map_or(&[][..], |record| record));
        // Copy, because the engine's value may pin a whole block.
        let bytes = (record.len() <= RECORD_BYTES_MAX).then(|| [key, record].concat())?;
        Some(Self { bytes: bytes.into(), key_len: key.len(), is_present })
    }

    /// Returns the cached lookup result, or `None` on a hash collision.
    fn into_record(mut self, key: &[u8]) -> Option<Option<Bytes>> {
        (self.bytes.split_to(self.key_len) == key).then(|| self.is_present.then_some(self.bytes))
    }
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<u64, CachedRecord> for ByBytes {
    fn weight(&self, _: &u64, record: &CachedRecord) -> u64 {
        ENTRY_BYTES + record.bytes.len() as u64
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

    /// Returns a key's hash and stripe; `None` for keys that are not cached.
    fn slot(&self, key: &[u8]) -> Option<(u64, &Mutex<u64>)> {
        let tag = *key.first()?;
        let hash = (tag == TAG_REGISTER || tag == tier_tag(Tier::Group))
            .then(|| self.hasher.hash_one(key))?;
        Some((hash, self.stripes.get(hash as usize % STRIPES)?))
    }

    /// Marks the keys of a batch as being written. Only one batch may be in progress.
    pub fn begin(&self, batch: &BTreeMap<Vec<u8>, Option<Bytes>>) -> CacheWrite<'_> {
        let mut write = CacheWrite { cache: self, changed: Vec::new(), is_written: false };
        for (key, record) in batch {
            let Some((hash, stripe)) = self.slot(key) else { continue };
            *stripe.lock() |= 1;
            write.changed.push((hash, stripe));
            if self.entries.contains_key(&hash) {
                match CachedRecord::new(key, record.as_ref()) {
                    Some(record) => self.entries.insert(hash, record),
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
        let Some((hash, stripe)) = self.cache.slot(key) else { return self.table.get(key) };
        let (before, cached) = {
            let count = stripe.lock();
            let before = Some(*count).filter(|count| count & 1 == 0);
            (before, before.and_then(|_| self.cache.entries.get(&hash)))
        };
        if let Some(record) = cached.and_then(|cached| cached.into_record(key)) {
            return Ok(record);
        }
        let record = self.table.get(key)?;
        let count = stripe.lock();
        if before == Some(*count)
            && let Some(cached) = CachedRecord::new(key, record.as_ref())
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
    fn cache_stays_within_size_limit() {
        let (cache, table) = (RecordCache::new(1 << 19), Map::new());
        for number in 0..20_000_u32 {
            let key = [KEY, &number.to_be_bytes()].concat();
            CachedTable { cache: &cache, table: &table }.get(&key).unwrap();
        }
        assert!((1 << 18..=1 << 19).contains(&cache.entries.weight()), "{cache:?}");
    }
}
