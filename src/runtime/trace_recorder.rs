//! The trace recorder: an always-on, bounded ring buffer with a record of every handled message.
//!
//! A *capture* additionally retains the next `limit` matching records outside the ring, with the
//! contents of their messages.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;

use nomad_core::model::{
    object::ObjectId,
    time::{MonotonicUs, UnixMs},
    trace::{SpanId, TraceContext, TraceId},
};
use nomad_ports::{Clock, Entropy};

/// The maximum number of records in a capture.
pub const CAPTURE_MAX: usize = 10_000;

/// The outcome of a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// Success, with a short description.
    Done(&'static str),
    /// The edge responded with this HTTP status or gRPC code.
    Responded(u16),
    /// Refused by the application logic, such as a failed precondition.
    Refused(&'static str),
    /// Dropped unhandled.
    Dropped(&'static str),
    /// Failed, with the error text.
    Failed(Box<str>),
}

impl Outcome {
    /// Returns `Done(done)` for a success, and `Failed` for an error.
    pub fn from_result<T, E: fmt::Display>(result: &Result<T, E>, done: &'static str) -> Self {
        match result {
            Ok(_) => Self::Done(done),
            Err(error) => Self::Failed(error.to_string().into()),
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done(what) => f.write_str(what),
            Self::Responded(code) => write!(f, "answered {code}"),
            Self::Refused(why) => write!(f, "refused: {why}"),
            Self::Dropped(why) => write!(f, "dropped: {why}"),
            Self::Failed(why) => write!(f, "failed: {why}"),
        }
    }
}

/// One step of a request: a message handled by an actor, a request served by an edge, or a store
/// commit.
#[derive(Debug, Clone)]
pub struct TraceRecord {
    /// The sequence number, in recording order. Steps are recorded when they end.
    pub seq: u64,
    /// The id of the request.
    pub trace: TraceId,
    /// Whether the step belongs to a client request rather than to background work.
    pub from_client: bool,
    /// The id of the step.
    pub span: SpanId,
    /// The step that caused it; 0 for a root.
    pub parent: SpanId,
    /// The sender's name.
    pub from: Arc<str>,
    /// The receiver's name.
    pub to: Arc<str>,
    /// The kind of message or request.
    pub kind: &'static str,
    /// The object concerned.
    pub object: Option<ObjectId>,
    /// The time at which handling began.
    pub at: MonotonicUs,
    /// The time spent in a mailbox or queue.
    pub wait_us: u64,
    /// The time spent in the handler.
    pub run_us: u64,
    /// The number of jobs in its batch; 0 if it was not batched.
    pub batch_len: u32,
    pub outcome: Outcome,
    /// The message's contents. Set only in a capture.
    pub detail: Option<Box<str>>,
}

/// A filter for trace records. The default matches all.
#[derive(Debug, Clone, Default)]
pub struct TraceFilter {
    /// Only requests that touched this object, with all their steps.
    pub object: Option<String>,
    /// Only this request.
    pub trace: Option<TraceId>,
    /// Only steps from or to this actor.
    pub actor: Option<String>,
    /// Only records with a higher sequence number.
    pub after: Option<u64>,
    /// Only client requests.
    pub from_client: bool,
}

impl TraceFilter {
    fn matches(&self, record: &TraceRecord) -> bool {
        let object = self.object.as_deref();
        object.is_none_or(|id| record.object.as_ref().is_some_and(|own| own.as_str() == id))
            && self.trace.is_none_or(|trace| trace == record.trace)
            && self.actor.as_deref().is_none_or(|a| &*record.to == a || &*record.from == a)
            && self.after.is_none_or(|after| record.seq > after)
            && (record.from_client || !self.from_client)
    }
}

/// The progress of a capture.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CaptureState {
    /// The number of records requested.
    pub limit: usize,
    /// The number of records captured so far.
    pub captured: usize,
}

#[derive(Debug)]
struct Capture {
    filter: TraceFilter,
    limit: usize,
    records: Vec<Arc<TraceRecord>>,
}

impl Capture {
    fn state(&self) -> CaptureState {
        CaptureState { limit: self.limit, captured: self.records.len() }
    }
}

/// Records steps. Shared by all actors and edges of one node.
pub struct TraceRecorder {
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    next_span: AtomicU64,
    next_seq: AtomicU64,
    /// Sharded by thread: a contended lock would cost more than the record, especially if its
    /// holder is preempted.
    rings: Vec<Mutex<Ring>>,
    capturing: AtomicBool,
    capture: Mutex<Option<Capture>>,
    /// Wakes the followers of the trace, if there are any.
    record_added: tokio::sync::Notify,
    has_followers: AtomicBool,
}

struct Ring {
    records: Vec<TraceRecord>, // invariant: at most records_max long
    /// The index of the oldest record.
    oldest: usize,
    records_max: usize,
}

/// The maximum number of rings, and the minimum number of records per ring.
const RINGS_MAX: usize = 8;
const RING_RECORDS_MIN: usize = 1_024;

thread_local! {
    /// This thread's ring index, modulo the number of rings.
    static RING: usize = {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        NEXT.fetch_add(1, Relaxed)
    };
}

impl fmt::Debug for TraceRecorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TraceRecorder")
    }
}

impl TraceRecorder {
    /// Creates a recorder that retains at most `records_max` records.
    pub fn new(records_max: usize, clock: Arc<dyn Clock>, entropy: Arc<dyn Entropy>) -> Self {
        let first = entropy.next_u64();
        let rings = (records_max / RING_RECORDS_MIN).clamp(1, RINGS_MAX);
        let ring = |_| {
            let records_max = (records_max / rings).max(1);
            Mutex::new(Ring { records: Vec::new(), oldest: 0, records_max })
        };
        Self {
            clock,
            entropy,
            next_span: AtomicU64::new(first),
            next_seq: AtomicU64::new(1),
            rings: (0..rings).map(ring).collect(),
            capturing: AtomicBool::new(false),
            capture: Mutex::new(None),
            record_added: tokio::sync::Notify::new(),
            has_followers: AtomicBool::new(false),
        }
    }

    /// Returns a new trace with a random id.
    pub fn new_trace(&self) -> TraceContext {
        let (high, low) = (self.entropy.next_u64(), self.entropy.next_u64());
        let id = (u128::from(high) << 64 | u128::from(low)).max(1);
        TraceContext { trace: TraceId(id), ..TraceContext::default() }
    }

    /// Returns a new span id. The sequence starts at a random value, so that the ids of different
    /// nodes do not collide.
    pub fn new_span(&self) -> SpanId {
        // An odd increment visits every number once before it repeats.
        SpanId(self.next_span.fetch_add(0x9e37_79b9_7f4a_7c15, Relaxed).max(1))
    }

    /// Returns whether steps should include their message's contents.
    pub fn wants_detail(&self) -> bool {
        self.capturing.load(Relaxed)
    }

    /// Records a step and assigns its `seq`.
    pub fn add(&self, mut record: TraceRecord) {
        self.exchange(&mut record);
    }

    /// Like [`add`](Self::add), without moving the record. Leaves the caller one to drop, outside the lock.
    pub(crate) fn exchange(&self, record: &mut TraceRecord) {
        record.seq = self.next_seq.fetch_add(1, Relaxed);
        if self.wants_detail() {
            self.add_to_capture(record.clone());
        }
        record.detail = None;
        let own = RING.with(|own| own % self.rings.len());
        if let Some(ring) = self.rings.get(own) {
            let Ring { records, oldest, records_max } = &mut *ring.lock();
            if records.len() < *records_max {
                records.push(record.clone());
            } else if let Some(slot) = records.get_mut(*oldest) {
                std::mem::swap(slot, record);
                *oldest = (*oldest + 1) % *records_max;
            }
        }
        if self.has_followers.load(Relaxed) && self.has_followers.swap(false, Relaxed) {
            self.record_added.notify_waiters();
        }
    }

    fn add_to_capture(&self, record: TraceRecord) {
        let mut capture = self.capture.lock();
        let Some(capture) = capture.as_mut() else { return };
        // Another thread may have filled the capture since this one checked `capturing`.
        if capture.records.len() < capture.limit && capture.filter.matches(&record) {
            capture.records.push(Arc::new(record));
        }
        if capture.records.len() >= capture.limit {
            self.capturing.store(false, Relaxed);
        }
    }

    /// Starts a capture of the next `limit` matching records, replacing a completed one.
    ///
    /// # Errors
    /// Returns the progress of a capture that is still running.
    pub fn start_capture(&self, filter: TraceFilter, limit: usize) -> Result<(), CaptureState> {
        let mut capture = self.capture.lock();
        if let Some(running) = capture.as_ref().map(Capture::state).filter(|s| s.captured < s.limit)
        {
            return Err(running);
        }
        let limit = limit.clamp(1, CAPTURE_MAX);
        *capture = Some(Capture { filter, limit, records: Vec::new() });
        self.capturing.store(true, Relaxed);
        Ok(())
    }

    /// Stops the capture and discards its records.
    pub fn stop_capture(&self) {
        let mut capture = self.capture.lock();
        self.capturing.store(false, Relaxed);
        *capture = None;
    }

    /// Returns the capture's progress and records.
    pub fn captured(&self) -> Option<(CaptureState, Vec<Arc<TraceRecord>>)> {
        let capture = self.capture.lock();
        let capture = capture.as_ref()?;
        Some((capture.state(), capture.records.clone()))
    }

    /// Returns the newest `limit` matching records, oldest first. An object filter selects all
    /// steps of the requests that touched the object.
    pub fn find(&self, filter: &TraceFilter, limit: usize) -> Vec<TraceRecord> {
        let Some(object) = &filter.object else { return self.newest(limit, |r| filter.matches(r)) };
        let hits = self.newest(limit, |record| filter.matches(record));
        debug_assert!(
            hits.iter().all(|r| r.object.as_ref().is_some_and(|id| id.as_str() == object))
        );
        let traces: BTreeSet<TraceId> = hits.iter().map(|record| record.trace).collect();
        self.newest(limit, |record| traces.contains(&record.trace))
    }

    /// Returns the newest `limit` records that are `wanted`, oldest first.
    fn newest(&self, limit: usize, wanted: impl Fn(&TraceRecord) -> bool) -> Vec<TraceRecord> {
        let mut found = Vec::new();
        for ring in &self.rings {
            let ring = ring.lock();
            let (newer, older) = ring.records.split_at(ring.oldest);
            let records = older.iter().chain(newer).rev();
            found.extend(records.filter(|record| wanted(record)).take(limit).cloned());
        }
        found.sort_by_key(|record| record.seq);
        found.split_off(found.len().saturating_sub(limit))
    }

    /// Waits until a record is added after this call began.
    pub fn record_added(&self) -> tokio::sync::futures::Notified<'_> {
        let grown = self.record_added.notified();
        self.has_followers.store(true, Relaxed);
        grown
    }

    /// Converts a monotonic time to wall time, using the clocks' current offset.
    pub fn to_wall_time(&self, at: MonotonicUs) -> UnixMs {
        let age_ms = self.clock.monotonic().since(at) / 1000;
        UnixMs(self.clock.wall().0.saturating_sub(age_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_doubles::ManualClock;
    use nomad_ports::OsEntropy;

    fn recorder(records_max: usize) -> TraceRecorder {
        TraceRecorder::new(records_max, Arc::new(ManualClock::default()), Arc::new(OsEntropy))
    }

    fn record(trace: u128, object: Option<&str>) -> TraceRecord {
        TraceRecord {
            seq: 0,
            trace: TraceId(trace),
            from_client: trace % 2 == 1,
            span: SpanId(1),
            parent: SpanId(0),
            from: "client".into(),
            to: "rest".into(),
            kind: "GET",
            object: object.map(|id| ObjectId::parse(id).unwrap()),
            at: MonotonicUs(0),
            wait_us: 0,
            run_us: 0,
            batch_len: 0,
            outcome: Outcome::Done("ok"),
            detail: Some("contents".into()),
        }
    }

    #[test]
    fn ring_retains_newest_records_up_to_limit() {
        let recorder = recorder(3);
        (1..=5).for_each(|trace| recorder.add(record(trace, None)));
        let found = recorder.find(&TraceFilter::default(), 10);
        assert_eq!(found.iter().map(|r| r.trace.0).collect::<Vec<_>>(), [3, 4, 5]);
        assert_eq!(found.iter().map(|r| r.seq).collect::<Vec<_>>(), [3, 4, 5]);
        assert_eq!(
            recorder.find(&TraceFilter { after: Some(4), ..TraceFilter::default() }, 10).len(),
            1
        );
    }

    #[test]
    fn filter_excludes_background_work() {
        let recorder = recorder(10);
        (1..=4).for_each(|trace| recorder.add(record(trace, None)));
        let found = recorder.find(&TraceFilter { from_client: true, ..TraceFilter::default() }, 10);
        assert_eq!(found.iter().map(|r| r.trace.0).collect::<Vec<_>>(), [1, 3]);
    }

    #[test]
    fn object_filter_returns_whole_traces() {
        let recorder = recorder(10);
        recorder.add(record(1, Some("a")));
        recorder.add(record(1, None));
        recorder.add(record(2, Some("b")));
        let found =
            recorder.find(&TraceFilter { object: Some("a".into()), ..TraceFilter::default() }, 10);
        assert_eq!(found.iter().map(|r| r.trace.0).collect::<Vec<_>>(), [1, 1]);
    }

    #[test]
    fn capture_stops_at_its_limit() {
        let recorder = recorder(1);
        let filter = TraceFilter { object: Some("a".into()), ..TraceFilter::default() };
        recorder.start_capture(filter, 2).unwrap();
        let running = recorder.start_capture(TraceFilter::default(), 9);
        assert_eq!(running, Err(CaptureState { limit: 2, captured: 0 }));
        for (trace, object) in [(1, "a"), (2, "b"), (3, "a"), (4, "a")] {
            recorder.add(record(trace, Some(object)));
        }
        let (state, records) = recorder.captured().unwrap();
        assert_eq!(state, CaptureState { limit: 2, captured: 2 });
        assert_eq!(records.iter().map(|r| r.trace.0).collect::<Vec<_>>(), [1, 3]);
        assert!(records.iter().all(|record| record.detail.is_some()));
        assert!(!recorder.wants_detail());
        assert_eq!(
            recorder.start_capture(TraceFilter::default(), 1),
            Ok(()),
            "a completed capture is replaced"
        );
    }

    #[test]
    fn capture_ignores_a_record_that_raced_with_its_last() {
        let recorder = recorder(1);
        recorder.start_capture(TraceFilter::default(), 1).unwrap();
        // Two threads have both seen that the capture runs.
        (1..=2).for_each(|trace| recorder.add_to_capture(record(trace, None)));
        assert_eq!(recorder.captured().unwrap().0, CaptureState { limit: 1, captured: 1 });
    }
}
