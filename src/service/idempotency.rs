//! An in-memory LRU cache of the idempotency keys of writes that this node has received.
//!
//! A different request with a known key is refused. A repeated fast write is executed once, and the
//! repeat gets the first result. Safe writes are deduplicated by their registers instead, which
//! works at every member.

use std::sync::Arc;

use hashlink::LruCache;
use nomad_core::model::{
    change::{WriteRefusal, Written},
    time::UnixMs,
    trace::IdempotencyKey,
};
use parking_lot::Mutex;

/// The maximum number of cached keys.
const CAPACITY: usize = 4_096;

/// Recent writes, by the hash of their request id. Cheap to clone.
#[derive(Debug, Clone)]
pub struct IdempotencyCache(Arc<Mutex<LruCache<u64, IdempotentWrite>>>);

#[derive(Debug)]
struct IdempotentWrite {
    key: IdempotencyKey,
    first_seen: UnixMs,
    progress: WriteProgress,
}

/// The progress of a fast write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WriteProgress {
    /// Not started, or failed.
    Idle,
    Running,
    Done(Written),
}

/// The state of a fast write that has an idempotency key.
#[derive(Debug)]
pub enum IdempotencyState {
    /// The caller must execute it.
    First(WriteGuard),
    /// An earlier attempt is still in flight.
    Running,
    /// An earlier attempt completed with this result.
    Done(Written),
}

/// The exclusive right to execute a fast write. Dropping it without a result allows a retry.
#[derive(Debug)]
pub struct WriteGuard {
    cache: IdempotencyCache,
    key: IdempotencyKey,
}

impl Default for IdempotencyCache {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(LruCache::new(CAPACITY))))
    }
}

impl IdempotencyCache {
    /// Registers the key of a write.
    ///
    /// # Errors
    /// [`WriteRefusal::IdempotencyKeyReused`] if a different request has used the key.
    pub fn register(&self, key: IdempotencyKey, now: UnixMs) -> Result<(), WriteRefusal> {
        let mut writes = self.0.lock();
        match writes.get(&key.id_hash()) {
            Some(known) if known.key.digest != key.digest => {
                return Err(WriteRefusal::IdempotencyKeyReused { first: known.first_seen });
            }
            Some(_) => {}
            None => {
                let write = IdempotentWrite { key, first_seen: now, progress: WriteProgress::Idle };
                writes.insert(key.id_hash(), write);
            }
        }
        Ok(())
    }

    /// Begins a fast write whose key is registered.
    pub fn begin(&self, key: IdempotencyKey) -> IdempotencyState {
        if let Some(write) = self.0.lock().peek_mut(&key.id_hash()) {
            match write.progress {
                WriteProgress::Done(written) => return IdempotencyState::Done(written),
                WriteProgress::Running => return IdempotencyState::Running,
                WriteProgress::Idle => write.progress = WriteProgress::Running,
            }
        }
        IdempotencyState::First(WriteGuard { cache: self.clone(), key })
    }
}

impl WriteGuard {
    /// Records the write's result.
    pub fn complete(self, written: Written) {
        self.set_progress(WriteProgress::Done(written));
    }

    /// Sets the progress, unless the write has already ended.
    fn set_progress(&self, progress: WriteProgress) {
        if let Some(write) = self.cache.0.lock().peek_mut(&self.key.id_hash())
            && write.progress == WriteProgress::Running
        {
            write.progress = progress;
        }
    }
}

impl Drop for WriteGuard {
    fn drop(&mut self) {
        self.set_progress(WriteProgress::Idle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_core::model::trace::TraceId;

    const NOW: UnixMs = UnixMs(5);

    fn key(number: u64, fingerprint: &str) -> IdempotencyKey {
        IdempotencyKey::new(TraceId(number.into()), &[fingerprint.as_bytes()])
    }

    #[test]
    fn fast_write_runs_once_until_evicted() {
        let writes = IdempotencyCache::default();
        let first = |number| {
            writes.register(key(number, "a"), NOW).unwrap();
            match writes.begin(key(number, "a")) {
                IdempotencyState::First(guard) => guard,
                other => panic!("{other:?}"),
            }
        };
        let guard = first(1);
        assert!(matches!(writes.begin(key(1, "a")), IdempotencyState::Running));
        drop(guard);
        first(1).complete(Written::Removed);
        assert!(matches!(writes.begin(key(1, "a")), IdempotencyState::Done(Written::Removed)));
        for number in 2..=CAPACITY as u64 + 1 {
            first(number).complete(Written::Removed);
        }
        drop(first(1));
        assert!(matches!(writes.begin(key(3, "a")), IdempotencyState::Done(_)));
    }

    #[test]
    fn reused_key_is_refused_with_first_use_time() {
        let writes = IdempotencyCache::default();
        writes.register(key(1, "a"), NOW).unwrap();
        assert_eq!(writes.register(key(1, "a"), UnixMs(6)), Ok(()));
        let taken = Err(WriteRefusal::IdempotencyKeyReused { first: NOW });
        assert_eq!(writes.register(key(1, "b"), UnixMs(7)), taken);
        assert_eq!(writes.register(key(2, "b"), UnixMs(8)), Ok(()));
    }
}
