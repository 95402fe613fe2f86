//! The trace recorder: an always-on, bounded buffer with a record of every handled message. The records of slow and
//! failed requests stay longer.
//!
//! A *capture* additionally retains the next `limit` matching records outside the ring, with the
//! contents of their messages.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;

pub use crate::trace_buffer::Retention;
use crate::trace_buffer::TraceBuffer;
use nomad_core::{
    model::{
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
        trace::{SpanId, TraceContext, TraceId},
    },
    read::inspection::StepResult,
};
use nomad_ports::{Clock, Entropy};

/// The maximum number of records in a capture.
pub const CAPTURE_MAX: usize = 10_000;

/// A client request with a step that waits and runs this long is slow.
const SLOW_US: u64 = 100_000;

/// The maximum number of followed objects, and the time for which one is followed.
const FOLLOWED_MAX: usize = 16;
const FOLLOWED_US: u64 = 10_000_000;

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

    #[inline]
    pub fn result(&self) -> StepResult {
        match self {
            Self::Done(_) | Self::Responded(0 | 100..400) => StepResult::Ok,
            // The gRPC codes UNKNOWN, DEADLINE_EXCEEDED, INTERNAL, UNAVAILABLE and DATA_LOSS.
            Self::Failed(_) | Self::Responded(2 | 4 | 13..=15 | 500..) => StepResult::Failed,
            Self::Refused(_) | Self::Responded(_) => StepResult::Refused,
            Self::Dropped(_) => StepResult::Dropped,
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

impl TraceRecord {
    /// Returns the time at which handling ended.
    #[inline]
    pub fn end(&self) -> MonotonicUs {
        self.at.plus_us(self.run_us)
    }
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
    buffer: TraceBuffer,
    capturing: AtomicBool,
    capture: Mutex<Option<Capture>>,
    /// The objects that an operator is looking for, each with the end of that, the latest last.
    followed: Mutex<Vec<(ObjectId, MonotonicUs)>>,
    has_followed: AtomicBool,
    /// Wakes the followers of the trace, if there are any.
    record_added: tokio::sync::Notify,
    has_followers: AtomicBool,
}

impl fmt::Debug for TraceRecorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TraceRecorder")
    }
}

impl TraceRecorder {
    /// Creates a recorder that retains at most `records_max` recent records, and a quarter as many each of slow and of
    /// failed requests.
    pub fn new(records_max: usize, clock: Arc<dyn Clock>, entropy: Arc<dyn Entropy>) -> Self {
        let first = entropy.next_u64();
        let buffer = TraceBuffer::new(records_max, clock.monotonic());
        Self {
            clock,
            entropy,
            next_span: AtomicU64::new(first),
            next_seq: AtomicU64::new(1),
            buffer,
            capturing: AtomicBool::new(false),
            capture: Mutex::new(None),
            followed: Mutex::default(),
            has_followed: AtomicBool::new(false),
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
        if record.from_client {
            if record.outcome.result() == StepResult::Failed {
                self.retain(record.trace, Retention::Failed);
            } else if record.wait_us + record.run_us >= SLOW_US {
                self.retain(record.trace, Retention::Notable);
            }
        }
        self.buffer.exchange(record);
        if self.has_followers.load(Relaxed) && self.has_followers.swap(false, Relaxed) {
            self.record_added.notify_waiters();
        }
    }

    /// Retains the past and future records of a request longer than the others.
    pub fn retain(&self, trace: TraceId, retention: Retention) {
        self.buffer.retain(trace, retention);
    }

    /// Asks that for a while an object gets a step of its own, where a batch would have only one for all its objects.
    pub fn follow(&self, id: ObjectId) {
        let mut followed = self.followed.lock();
        followed.retain(|(other, _)| *other != id);
        if followed.len() == FOLLOWED_MAX {
            followed.remove(0);
        }
        followed.push((id, self.clock.monotonic().plus_us(FOLLOWED_US)));
        self.has_followed.store(true, Relaxed);
    }

    /// Returns the objects that are [followed](Self::follow) now.
    pub fn followed(&self) -> Vec<ObjectId> {
        if !self.has_followed.load(Relaxed) {
            return Vec::new();
        }
        let (now, mut followed) = (self.clock.monotonic(), self.followed.lock());
        followed.retain(|(_, until)| now < *until);
        self.has_followed.store(!followed.is_empty(), Relaxed);
        followed.iter().map(|(id, _)| id.clone()).collect()
    }

    /// Returns the time after which no record, or none of one request, has been overwritten.
    pub fn complete_since(&self, trace: Option<TraceId>) -> MonotonicUs {
        self.buffer.complete_since(trace)
    }

    /// Visits all records, in no particular order. Recording waits meanwhile.
    pub fn for_each(&self, mut visit: impl FnMut(&TraceRecord)) {
        self.buffer.for_each_ring(|records| records.for_each(&mut visit));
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
    pub fn newest(&self, limit: usize, wanted: impl Fn(&TraceRecord) -> bool) -> Vec<TraceRecord> {
        let mut found = Vec::new();
        self.buffer.for_each_ring(|records| {
            found.extend(records.filter(|record| wanted(record)).take(limit).cloned());
        });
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

    /// Adds a step that ends at `end_us`.
    fn add(recorder: &TraceRecorder, trace: u128, end_us: u64, run_us: u64, code: u16) {
        let (at, outcome) = (MonotonicUs(end_us - run_us), Outcome::Responded(code));
        recorder.add(TraceRecord { at, run_us, outcome, from_client: true, ..record(trace, None) });
    }

    fn traces(recorder: &TraceRecorder) -> Vec<u128> {
        recorder.find(&TraceFilter::default(), 100).iter().map(|it| it.trace.0).collect()
    }

    #[test]
    fn failed_and_slow_requests_outlast_others_with_their_earlier_and_later_steps() {
        let recorder = recorder(12);
        let steps = [(1, 0, 200), (1, 0, 503), (1, 0, 200), (2, 0, 200), (2, SLOW_US, 200)];
        for (trace, run_us, code) in steps.into_iter().chain([(3, SLOW_US - 1, 404), (4, 0, 14)]) {
            add(&recorder, trace, SLOW_US, run_us, code);
            if trace == 3 {
                (0..12).for_each(|_| add(&recorder, 9, SLOW_US, 0, 200));
                assert_eq!(traces(&recorder)[..6], [1, 1, 1, 2, 2, 9]);
            }
        }
        (10..40).for_each(|trace| add(&recorder, trace, SLOW_US, SLOW_US, 200));
        let retained = traces(&recorder);
        assert_eq!(retained[..3], [1, 1, 4], "slow requests do not displace failed ones");
        assert_eq!(retained[3..], Vec::from_iter(25..40));
    }

    #[test]
    fn completeness_ends_at_the_last_record_that_a_request_may_have_lost() {
        let recorder = recorder(4);
        let start = recorder.complete_since(None).0;
        let since = |trace: Option<u128>| recorder.complete_since(trace.map(TraceId)).0 - start;
        (1..=4).for_each(|time| add(&recorder, 9, start + time, 0, 200));
        assert_eq!(since(None), 0);
        add(&recorder, 1, start + 5, 0, 500);
        (6..=10).for_each(|time| add(&recorder, 9, start + time, 0, 200));
        assert_eq!([since(None), since(Some(9)), since(Some(1))], [6, 6, 0]);
        add(&recorder, 2, start + 11, 0, 500);
        (12..=15).for_each(|time| add(&recorder, 9, start + time, 0, 200));
        assert_eq!([since(Some(1)), since(Some(2))], [5, 6]);
    }

    #[test]
    fn only_the_latest_objects_are_followed() {
        let recorder = recorder(1);
        let id = |number: usize| ObjectId::parse(&number.to_string()).unwrap();
        (0..=FOLLOWED_MAX).chain([FOLLOWED_MAX]).for_each(|number| recorder.follow(id(number)));
        assert_eq!(recorder.followed(), Vec::from_iter((1..=FOLLOWED_MAX).map(id)));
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
