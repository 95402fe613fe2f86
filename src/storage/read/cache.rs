//! Cache of decoded registers, shared by the shards, the writer and fast reads. While an object is in it, a write reads and
//! decodes nothing.
//!
//! Invariant: a read returns what the engine would return at some moment during that read. So the
//! cache is bypassed for an object while a batch is writing it, and a register read from the engine is not
//! cached if a batch intervened.

use std::{
    fmt,
    hash::{BuildHasher as _, RandomState},
};

use parking_lot::{Mutex, MutexGuard};
use quick_cache::{OptionsBuilder, Weighter, unsync::Cache};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::reader::StoredRegister;
use nomad_core::{
    model::{compact_bytes, object::ObjectId, position::ObjectPosition},
    register::{Register, Value},
    transaction::Intent,
};
use nomad_ports::object_store::StoreError;

/// Maximum size of a cached register's records. For larger ones the lookup is a minor cost.
const RECORD_BYTES_MAX: u32 = 8 << 10;
/// The memory of an entry in the table, with the overhead of its allocations.
const ENTRY_BYTES: usize = size_of::<CachedRegister>() + 128;
/// Number of parts, each with its own lock.
const PARTS: usize = 16;
/// Number of stripes in a part. During a batch, reads bypass the cache for the stripes of its objects.
const STRIPES: usize = 256;
/// The share of the entries that have been read again. The rest are the newest, so that a working set which replaces
/// another is read from the engine only once.
const HOT_SHARE: f64 = 0.5;

/// The cache of one database.
pub struct RegisterCache {
    parts: Box<[Mutex<Part>]>,
    /// Random, so that no client can choose ids that collide.
    seed: u64,
}

struct Part {
    /// Keyed by the hash of the id.
    entries: Cache<u64, CachedRegister, ByBytes>,
    /// Seqlock counters: odd while a batch is being written.
    stripes: [u64; STRIPES],
}

impl Part {
    fn new(bytes: u64) -> Self {
        let mut options = OptionsBuilder::new();
        options.estimated_items_capacity(bytes as usize / (2 * ENTRY_BYTES));
        let options = options.weight_capacity(bytes).hot_allocation(HOT_SHARE).build();
        let options = options.unwrap_or_else(|_| unreachable!("both capacities are set"));
        let entries = Cache::with_options(options, ByBytes, Default::default(), Default::default());
        Self { entries, stripes: [0; STRIPES] }
    }

    fn stripe(&mut self, hash: u64) -> &mut u64 {
        let stripe = self.stripes.get_mut(hash as usize / PARTS % STRIPES);
        stripe.unwrap_or_else(|| unreachable!("every remainder has a stripe"))
    }
}

/// An id and what is stored under it, if anything.
struct CachedRegister(ObjectId, Option<StoredRegister>);

/// The effect of a batch on an object's entry.
#[derive(Debug)]
pub enum CacheUpdate {
    Set(StoredRegister),
    Evict,
}

impl CachedRegister {
    /// Returns `None` for a register that is large or damaged.
    fn new(id: ObjectId, mut stored: Option<StoredRegister>) -> Option<Self> {
        if let Some(StoredRegister { register, record_len, object_len }) = &mut stored {
            let len = record_len.unwrap_or(0).saturating_add(object_len.unwrap_or(0));
            if len > RECORD_BYTES_MAX || register.value.is_damaged() {
                return None;
            }
            copy_bytes(&id, &mut register.value);
            if let Some(mut intent) = register.lineage.intent().cloned() {
                intent.next.iter_mut().for_each(|next| copy_bytes(&id, next));
                register.lineage.set_intent(Some(intent));
            }
        }
        Some(Self(id, stored))
    }
}

/// Gives a value memory of its own, because it may pin a whole block of the engine or a request's buffer.
fn copy_bytes(id: &ObjectId, value: &mut Value) {
    let Value::Live(object) = value else { return };
    (object.id, object.value) = (id.clone(), compact_bytes::copy(&object.value));
    if let Some(spot) = object.position.as_mut().and_then(|position| position.spot.as_mut()) {
        spot.detail = compact_bytes::copy(&spot.detail);
    }
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<u64, CachedRegister> for ByBytes {
    fn weight(&self, _: &u64, CachedRegister(id, stored): &CachedRegister) -> u64 {
        let register_bytes = stored.as_ref().map_or(0, |stored| {
            let Register { value, lineage, .. } = &stored.register;
            let object_bytes = value.object().map_or(0, |object| {
                let position = object.position.as_ref().map(|_| 2 * size_of::<ObjectPosition>());
                let content_type = object.content_type.as_deref().map_or(0, str::len);
                object.value.len() + content_type + position.unwrap_or(0)
            });
            let intent_bytes = size_of::<Intent>() + stored.record_len.unwrap_or(0) as usize;
            object_bytes + lineage.memory_bytes() + lineage.intent().map_or(0, |_| intent_bytes)
        });
        (ENTRY_BYTES + id.as_str().len() + register_bytes) as u64
    }
}

impl fmt::Debug for RegisterCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RegisterCache({} bytes)", self.size_bytes())
    }
}

impl RegisterCache {
    /// Creates a cache of at most `bytes`.
    pub fn new(bytes: u64) -> Self {
        let parts = (0..PARTS).map(|_| Mutex::new(Part::new(bytes / PARTS as u64))).collect();
        Self { parts, seed: RandomState::new().hash_one(0) }
    }

    /// Empties the cache. There must be no concurrent reads or writes.
    pub fn clear(&self) {
        self.parts.iter().for_each(|part| part.lock().entries.clear());
    }

    fn size_bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.lock().entries.weight()).sum()
    }

    fn hash(&self, id: &ObjectId) -> u64 {
        xxh3_64_with_seed(id.as_str().as_bytes(), self.seed)
    }

    fn lock(&self, hash: u64) -> MutexGuard<'_, Part> {
        let part = self.parts.get(hash as usize % PARTS);
        part.unwrap_or_else(|| unreachable!("every remainder has a part")).lock()
    }

    /// Returns an object's register, which `read` supplies unless it is cached.
    pub fn get(
        &self,
        id: &ObjectId,
        read: impl FnOnce() -> Result<Option<StoredRegister>, StoreError>,
    ) -> Result<Option<StoredRegister>, StoreError> {
        let hash = self.hash(id);
        let mut part = self.lock(hash);
        let before = Some(*part.stripe(hash)).filter(|count| count & 1 == 0);
        let cached = before.and_then(|_| part.entries.get(&hash));
        if let Some(CachedRegister(_, stored)) = cached.filter(|cached| cached.0 == *id) {
            return Ok(stored.clone());
        }
        drop(part);
        let stored = read()?;
        if let Some(cached) = CachedRegister::new(id.clone(), stored.clone()) {
            let mut part = self.lock(hash);
            if before == Some(*part.stripe(hash)) {
                part.entries.insert(hash, cached);
            }
        }
        Ok(stored)
    }

    /// Passes an object's entry to `read`, if it has one. Only for the writer, between two batches.
    pub fn peek<T>(
        &self,
        id: &ObjectId,
        read: impl FnOnce(Option<&StoredRegister>) -> T,
    ) -> Option<T> {
        let hash = self.hash(id);
        let part = self.lock(hash);
        let cached = part.entries.peek(&hash).filter(|cached| cached.0 == *id)?;
        Some(read(cached.1.as_ref()))
    }

    /// Marks the objects of a batch as being written. Only one batch may be in progress.
    pub fn begin(
        &self,
        updates: impl IntoIterator<Item = (ObjectId, CacheUpdate)>,
    ) -> CacheWrite<'_> {
        let mut write = CacheWrite { cache: self, changed: SmallVec::new(), is_written: false };
        for (id, update) in updates {
            let hash = self.hash(&id);
            let cached = match update {
                CacheUpdate::Set(stored) => CachedRegister::new(id, Some(stored)),
                CacheUpdate::Evict => None,
            };
            let mut part = self.lock(hash);
            *part.stripe(hash) |= 1;
            write.changed.push(hash);
            match cached {
                // An object that is not cached stays so.
                Some(cached) => drop(part.entries.replace(hash, cached, true)),
                None => drop(part.entries.remove(&hash)),
            }
        }
        write
    }
}

/// Guard for a batch being written. Dropping it without [`written`](Self::written) means failure,
/// and evicts the batch's objects.
pub struct CacheWrite<'a> {
    cache: &'a RegisterCache,
    /// The hashes of the ids.
    changed: SmallVec<u64, 64>,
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
            self.changed.iter().for_each(|hash| drop(self.cache.lock(*hash).entries.remove(hash)));
        }
        for &hash in &self.changed {
            let mut part = self.cache.lock(hash);
            let count = part.stripe(hash);
            *count += *count & 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use nomad_core::model::{
        object::{Object, Version},
        time::UnixSecs,
    };

    fn id() -> ObjectId {
        ObjectId::parse("a").unwrap()
    }

    fn stored(value: impl Into<Bytes>) -> StoredRegister {
        let object = Object::plain(id(), value.into(), Version::default(), UnixSecs(1));
        let record_len = Some(object.value.len() as u32);
        let register = Register { value: Value::Live(object), ..Register::default() };
        StoredRegister { register, record_len, object_len: None }
    }

    fn begin<'a>(cache: &'a RegisterCache, stored: &StoredRegister) -> CacheWrite<'a> {
        cache.begin([(id(), CacheUpdate::Set(stored.clone()))])
    }

    /// Returns the cached entry; `None` if the engine would be read.
    fn hit(cache: &RegisterCache) -> Option<Option<StoredRegister>> {
        cache.get(&id(), || Err(StoreError::Closed)).ok()
    }

    fn cache_of_absent_object() -> RegisterCache {
        let cache = RegisterCache::new(1 << 20);
        assert_eq!((cache.get(&id(), || Ok(None)), hit(&cache)), (Ok(None), Some(None)));
        cache
    }

    #[test]
    fn cache_hit_skips_engine_and_follows_commits() {
        let cache = cache_of_absent_object();
        for next in [stored("one"), stored("")] {
            let write = begin(&cache, &next);
            assert_eq!(hit(&cache), None, "it is not durable yet");
            assert_eq!(cache.get(&id(), || Ok(None)), Ok(None));
            write.written();
            assert_eq!(hit(&cache), Some(Some(next)));
        }
        cache.begin([(id(), CacheUpdate::Evict)]).written();
        assert_eq!(hit(&cache), None);
    }

    #[test]
    fn failed_batch_and_large_or_damaged_register_bypass_cache() {
        let cache = cache_of_absent_object();
        drop(begin(&cache, &stored("never")));
        assert_eq!(hit(&cache), None);
        let mut damaged = stored("");
        damaged.register.value = Value::Damaged(Version::default());
        for uncached in [stored(vec![1; RECORD_BYTES_MAX as usize + 1]), damaged] {
            let cache = cache_of_absent_object();
            begin(&cache, &uncached).written();
            assert_eq!(cache.get(&id(), || Ok(Some(uncached.clone()))), Ok(Some(uncached)));
            assert_eq!(cache.size_bytes(), 0);
        }
    }

    #[test]
    fn register_that_outgrows_a_small_cache_is_evicted() {
        let cache = RegisterCache::new(64 << 10);
        assert_eq!((cache.get(&id(), || Ok(None)), hit(&cache)), (Ok(None), Some(None)));
        begin(&cache, &stored(vec![1; 6 << 10])).written();
        assert_eq!(hit(&cache), None);
    }

    #[test]
    fn new_working_set_is_read_from_the_engine_once() {
        let (cache, mut reads) = (RegisterCache::new(4 << 20), 0);
        for number in (0..20_000).chain(20_000..21_000).chain(20_000..21_000) {
            let read = || {
                reads += 1;
                Ok(Some(stored(vec![1; 100])))
            };
            cache.get(&ObjectId::parse(&number.to_string()).unwrap(), read).unwrap();
        }
        assert_eq!(reads, 21_000);
    }

    #[test]
    fn read_racing_with_batch_is_not_cached() {
        let cache = RegisterCache::new(1 << 20);
        let overtaken = || {
            begin(&cache, &stored("new")).written();
            Ok(None)
        };
        assert_eq!((cache.get(&id(), overtaken), hit(&cache)), (Ok(None), None));
    }

    #[test]
    fn entry_does_not_pin_the_buffer_of_its_value() {
        let (cache, buffer) = (cache_of_absent_object(), Bytes::from(vec![1; 1 << 16]));
        begin(&cache, &stored(buffer.slice(..8))).written();
        assert_eq!(hit(&cache), Some(Some(stored(vec![1; 8]))));
        assert!(buffer.is_unique());
    }

    #[test]
    fn cache_stays_within_size_limit() {
        let cache = RegisterCache::new(1 << 19);
        for number in 0..20_000 {
            let id = ObjectId::parse(&number.to_string()).unwrap();
            cache.get(&id, || Ok(Some(stored(vec![1; 100])))).unwrap();
        }
        assert!((1 << 18..=1 << 19).contains(&cache.size_bytes()), "{cache:?}");
    }
}
