//! The writes whose clients gave them a name, as far as they came to this node: while it runs, and the last ones. Another request
//! under a name that is taken is refused. A fast write that comes twice is done once, and the second time told what the first one
//! did. Safe writes are known by their registers, at every member.

use std::sync::Arc;

use hashlink::LruCache;
use nomad_core::model::{
    change::{WriteRefusal, Written},
    time::UnixMs,
    trace::IdempotencyKey,
};
use parking_lot::Mutex;

/// The most names that are remembered.
const CAPACITY: usize = 4_096;

/// What is known of them, by the stems of their names. Cheap to clone.
#[derive(Debug, Clone)]
pub struct IdempotencyCache(Arc<Mutex<LruCache<u64, IdempotentWrite>>>);

#[derive(Debug)]
struct IdempotentWrite {
    key: IdempotencyKey,
    /// When it came first.
    first_seen: UnixMs,
    progress: WriteProgress,
}

/// How far a fast write is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WriteProgress {
    /// Nobody is at it.
    Idle,
    Running,
    Done(Written),
}

/// What a fast write with a name is.
#[derive(Debug)]
pub enum IdempotencyState {
    /// It is to be done.
    First(WriteGuard),
    /// It runs.
    Running,
    /// It is done, and did this.
    Done(Written),
}

/// The right to do a fast write. Dropped without a word, the write was not done, and may be tried again.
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
    /// Notes that a write has come under its name.
    ///
    /// # Errors
    /// [`WriteRefusal::IdempotencyKeyReused`] if another one has that name.
    pub fn register(&self, key: IdempotencyKey, now: UnixMs) -> Result<(), WriteRefusal> {
        let mut writes = self.0.lock();
        match writes.get(&key.id_hash()) {
            Some(known) if known.key != key => {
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

    /// Begins a fast write that is noted.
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
    /// Says what the write did.
    pub fn complete(self, written: Written) {
        self.set_progress(WriteProgress::Done(written));
    }

    /// Leaves the write as it is now, unless that was said before.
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
