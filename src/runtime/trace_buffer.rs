//! The storage of trace records: rings of the newest ones, and further rings for those of slow and failed requests.
//!
//! A request is only marked when it turns out to be slow or to have failed. Its records move to the further rings when they
//! would be overwritten, so nothing is searched, and the steps that end later are retained too.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;

use crate::trace_recorder::TraceRecord;
use nomad_core::model::{time::MonotonicUs, trace::TraceId};

/// The maximum number of shards, and the minimum number of recent records per shard.
const SHARDS_MAX: usize = 8;
const SHARD_RECORDS_MIN: usize = 1_024;
/// The ring of each [`Retention`] is this many times smaller than that of the recent records.
const RETAINED_DIVISOR: usize = 4;
/// The number of marks. A mark replaces that of an earlier request with the same hash.
const MARKS: usize = 1_024;

thread_local! {
    /// This thread's shard, modulo the number of shards.
    static SHARD: usize = {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        NEXT.fetch_add(1, Relaxed)
    };
}

/// Why a request is retained. Each reason has its own rings, so that many slow requests do not displace the failed ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Retention {
    /// It was slow, or an operator has looked at it.
    Notable,
    Failed,
}

pub(crate) struct TraceBuffer {
    /// One per thread, as far as they go: a contended lock would cost more than the record, especially if its holder is
    /// preempted.
    shards: Vec<Shard>,
    marks: Box<[Mark; MARKS]>,
}

struct Shard {
    rings: Mutex<Rings>,
    /// The latest end of a record that has left the recent ring. Written under the lock.
    displaced_us: AtomicU64,
}

struct Rings {
    recent: Ring,
    notable: RetainedRing,
    failed: RetainedRing,
}

struct RetainedRing {
    ring: Ring,
    /// The latest end of an overwritten record.
    overwritten: MonotonicUs,
}

struct Ring {
    records: Vec<TraceRecord>, // invariant: at most records_max long
    /// The index of the oldest record.
    oldest: usize,
    records_max: usize,
}

#[derive(Default)]
struct Mark {
    /// The request's [`tag`], plus 1 if it has failed; 0 for none.
    tag: AtomicU64,
    /// Up to this time, records of the request may have been overwritten before it was marked.
    displaced_us: AtomicU64,
}

/// Returns an even number above 0. A client may vary only one half of its ids.
fn tag(TraceId(id): TraceId) -> u64 {
    (id as u64 ^ (id >> 64) as u64) << 1 | 1 << 63
}

impl Ring {
    fn new(records_max: usize) -> Self {
        Self { records: Vec::new(), oldest: 0, records_max: records_max.max(1) }
    }

    /// Adds a record. Returns whether `record` now holds the one that it has displaced.
    #[inline]
    fn exchange(&mut self, record: &mut TraceRecord) -> bool {
        if self.records.len() < self.records_max {
            self.records.push(record.clone());
            return false;
        }
        if let Some(slot) = self.records.get_mut(self.oldest) {
            std::mem::swap(slot, record);
            self.oldest = if self.oldest + 1 == self.records_max { 0 } else { self.oldest + 1 };
        }
        true
    }

    fn newest_first(&self) -> impl Iterator<Item = &TraceRecord> {
        let (newer, older) = self.records.split_at(self.oldest);
        older.iter().chain(newer).rev()
    }
}

impl Rings {
    fn retained(&mut self, retention: Retention) -> &mut RetainedRing {
        match retention {
            Retention::Notable => &mut self.notable,
            Retention::Failed => &mut self.failed,
        }
    }

    #[cold]
    fn retain(&mut self, retention: Retention, record: &mut TraceRecord) {
        let RetainedRing { ring, overwritten } = self.retained(retention);
        if ring.exchange(record) {
            *overwritten = record.end().max(*overwritten);
        }
    }
}

impl TraceBuffer {
    /// Creates a buffer for `records_max` recent records. It has none from before `now`.
    pub fn new(records_max: usize, now: MonotonicUs) -> Self {
        let shards = (records_max / SHARD_RECORDS_MIN).clamp(1, SHARDS_MAX);
        let retained = || RetainedRing {
            ring: Ring::new(records_max / shards / RETAINED_DIVISOR),
            overwritten: now,
        };
        let shard = |_| {
            let recent = Ring::new(records_max / shards);
            let rings = Rings { recent, notable: retained(), failed: retained() };
            Shard { rings: Mutex::new(rings), displaced_us: AtomicU64::new(now.0) }
        };
        let marks = Box::new(std::array::from_fn(|_| Mark::default()));
        Self { shards: (0..shards).map(shard).collect(), marks }
    }

    /// Adds a record. Leaves the caller one to drop, outside the lock.
    #[inline]
    pub fn exchange(&self, record: &mut TraceRecord) {
        let own = SHARD.with(|own| own % self.shards.len());
        let Some(Shard { rings, displaced_us }) = self.shards.get(own) else { return };
        let mut rings = rings.lock();
        if !rings.recent.exchange(record) {
            return;
        }
        displaced_us.store(record.end().0.max(displaced_us.load(Relaxed)), Relaxed);
        if let Some(retention) = self.retention(record.trace) {
            rings.retain(retention, record);
        }
    }

    /// Marks a request, unless it is marked for the same or a stronger reason.
    #[cold]
    pub fn retain(&self, trace: TraceId, retention: Retention) {
        if let Some(mark) = self.mark(trace).filter(|_| self.retention(trace) < Some(retention)) {
            mark.displaced_us.store(self.displaced().0, Relaxed);
            mark.tag.store(tag(trace) | retention as u64, Relaxed);
        }
    }

    fn mark(&self, trace: TraceId) -> Option<&Mark> {
        self.marks.get((tag(trace) >> 1) as usize % MARKS)
    }

    #[inline]
    fn retention(&self, trace: TraceId) -> Option<Retention> {
        match self.mark(trace)?.tag.load(Relaxed) ^ tag(trace) {
            0 => Some(Retention::Notable),
            1 => Some(Retention::Failed),
            _ => None,
        }
    }

    fn displaced(&self) -> MonotonicUs {
        let times = self.shards.iter().map(|shard| shard.displaced_us.load(Relaxed));
        MonotonicUs(times.max().unwrap_or_default())
    }

    /// Returns the time after which the buffer has all records, or all those of one request.
    pub fn complete_since(&self, trace: Option<TraceId>) -> MonotonicUs {
        let marked = trace.and_then(|trace| self.mark(trace).zip(self.retention(trace)));
        let Some((mark, retention)) = marked else { return self.displaced() };
        let overwritten = |shard: &Shard| shard.rings.lock().retained(retention).overwritten;
        let before_mark = MonotonicUs(mark.displaced_us.load(Relaxed));
        self.shards.iter().map(overwritten).fold(before_mark, Ord::max)
    }

    /// Calls `visit` with the records of each ring, the newest first. It holds the lock of that ring.
    pub fn for_each_ring(&self, mut visit: impl FnMut(&mut dyn Iterator<Item = &TraceRecord>)) {
        for shard in &self.shards {
            let Rings { recent, notable, failed } = &*shard.rings.lock();
            for ring in [recent, &notable.ring, &failed.ring] {
                visit(&mut ring.newest_first());
            }
        }
    }
}
