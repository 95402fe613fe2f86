//! Records of objects and registers that were read lately, by their keys. To find one in the engine is a walk through its sorted lists,
//! and a write looks for the same records several times on each replica.
//!
//! Invariant: a read gives what the engine would give at one moment of that read. So the cache is not used for a key while a batch with
//! that key is being written, and what was read from the engine is not remembered if a batch has come between.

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

/// The largest record that is remembered. Of a larger one the search is the smallest cost.
const RECORD_BYTES_MAX: usize = 4 << 10;
/// What an entry costs beside its key and its record.
const ENTRY_BYTES: u64 = 160;
/// Into how many stripes the keys are divided. A batch keeps readers from the stripes of its keys.
const STRIPES: usize = 4_096;

/// The cache of one database.
pub struct RecordCache {
    /// By the hash of the key.
    entries: Cache<u64, CachedRecord, ByBytes>,
    hasher: RandomState,
    /// Counts up when a batch begins and when it ends: it is odd in between.
    stripes: Box<[Mutex<u64>]>,
}

/// A key and what it holds, in one piece of memory.
#[derive(Clone)]
struct CachedRecord {
    bytes: Bytes,
    key_len: usize,
    is_present: bool,
}

impl CachedRecord {
    fn new(key: &[u8], record: Option<&Bytes>) -> Option<Self> {
        let (is_present, record) = (record.is_some(), record.map_or(&[][..], |record| record));
        // A copy: what the engine gives may be a part of a whole block.
        let bytes = (record.len() <= RECORD_BYTES_MAX).then(|| [key, record].concat())?;
        Some(Self { bytes: bytes.into(), key_len: key.len(), is_present })
    }

    /// Returns what a key holds, if it is of that key.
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
    /// Makes one that takes so much memory at most.
    pub fn new(bytes: u64) -> Self {
        let entries = Cache::with_weighter((bytes / (2 * ENTRY_BYTES)) as usize, bytes, ByBytes);
        let stripes = (0..STRIPES).map(|_| Mutex::new(0)).collect();
        Self { entries, hasher: RandomState::new(), stripes }
    }

    /// Returns the records of a database, read through this cache.
    pub fn table<'a>(&'a self, engine: &'a Engine) -> CachedTable<'a, Engine> {
        CachedTable { cache: self, table: engine }
    }

    /// Forgets everything. Nobody may read or write meanwhile.
    pub fn clear(&self) {
        self.entries.clear();
    }

    /// Returns the hash of a key and its stripe; `None` = such keys are not remembered.
    fn slot(&self, key: &[u8]) -> Option<(u64, &Mutex<u64>)> {
        let tag = *key.first()?;
        let hash = (tag == TAG_REGISTER || tag == tier_tag(Tier::Group))
            .then(|| self.hasher.hash_one(key))?;
        Some((hash, self.stripes.get(hash as usize % STRIPES)?))
    }

    /// Takes note of a batch that is about to be written. There is one at a time.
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

/// A batch that is being written. Dropped without [`written`](Self::written) it has failed, and only the engine knows what its keys hold.
pub struct CacheWrite<'a> {
    cache: &'a RecordCache,
    changed: Vec<(u64, &'a Mutex<u64>)>,
    is_written: bool,
}

impl CacheWrite<'_> {
    /// The engine shows the batch.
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

/// A table whose single records are read through a cache. Two reads may see a batch come between.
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

    /// Counts its reads, and lets something happen right after one.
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
