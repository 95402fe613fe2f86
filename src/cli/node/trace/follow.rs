//! Buffer for `nomad trace --follow`: holds steps until their request completes, so that it prints
//! as one tree.
//!
//! Invariant: the buffer is bounded in time and size, and every step is emitted once.

use std::collections::{BTreeMap, BTreeSet};

use super::step::TraceStep;
use nomad_core::model::time::MonotonicUs;

/// Idle time after which a request is emitted anyway. Background work, for example, never gets a
/// response step.
const BUFFERED_MAX_US: u64 = 1_000_000;
/// Maximum number of buffered requests.
const REQUESTS_MAX: usize = 1000;
/// Number of recent steps remembered for deduplication. Only steps of requests in flight are
/// repeated.
const SEEN_MAX: usize = 100_000;

/// Steps not yet shown.
#[derive(Debug, Default)]
pub(super) struct StepBuffer {
    requests: BTreeMap<String, PendingRequest>,
    seen: BTreeSet<u64>,
}

#[derive(Debug, Default)]
struct PendingRequest {
    steps: Vec<TraceStep>,
    updated_at: MonotonicUs,
}

impl StepBuffer {
    /// Buffers the steps of one response, which may repeat earlier ones, and returns the steps of
    /// completed requests.
    pub(super) fn step(&mut self, now: MonotonicUs, steps: Vec<TraceStep>) -> Vec<TraceStep> {
        for step in steps {
            if self.mark_seen(step.seq) {
                let pending = self.requests.entry(step.request.clone()).or_default();
                pending.updated_at = now;
                pending.steps.push(step);
            }
        }
        let is_full = self.requests.len() > REQUESTS_MAX;
        let is_complete = |pending: &PendingRequest| {
            is_full
                || pending.steps.iter().any(TraceStep::is_response)
                || now.since(pending.updated_at) >= BUFFERED_MAX_US
        };
        let complete = self.requests.extract_if(.., |_, pending| is_complete(pending));
        complete.flat_map(|(_, pending)| pending.steps).collect()
    }

    /// Returns whether `seq` is new.
    pub(super) fn mark_seen(&mut self, seq: u64) -> bool {
        let is_new = self.seen.insert(seq);
        if self.seen.len() > SEEN_MAX {
            self.seen.pop_first();
        }
        is_new
    }

    /// Adds `steps` and drains the whole buffer.
    pub(super) fn flush(&mut self, now: MonotonicUs, steps: Vec<TraceStep>) -> Vec<TraceStep> {
        let mut all = self.step(now, steps);
        all.extend(
            std::mem::take(&mut self.requests).into_values().flat_map(|pending| pending.steps),
        );
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(seq: u64, request: &str, from: &str) -> TraceStep {
        TraceStep { seq, request: request.into(), from: from.into(), ..TraceStep::default() }
    }

    fn seqs(steps: &[TraceStep]) -> Vec<u64> {
        steps.iter().map(|step| step.seq).collect()
    }

    #[test]
    fn request_is_emitted_whole_on_response() {
        let mut buffer = StepBuffer::default();
        let now = MonotonicUs(1);
        assert!(buffer.step(now, vec![step(1, "a", "rest"), step(2, "b", "rest")]).is_empty());
        let out = buffer.step(now, vec![step(1, "a", "rest"), step(3, "a", "client")]);
        assert_eq!(seqs(&out), [1, 3], "and a step that comes again is not shown again");
        assert_eq!(seqs(&buffer.flush(now, vec![step(4, "c", "rest")])), [2, 4]);
        assert!(buffer.flush(now, vec![step(4, "c", "rest")]).is_empty());
    }

    #[test]
    fn request_without_response_is_emitted_after_timeout() {
        let mut buffer = StepBuffer::default();
        assert!(buffer.step(MonotonicUs(0), vec![step(1, "tick", "expiry")]).is_empty());
        assert!(buffer.step(MonotonicUs(BUFFERED_MAX_US - 1), vec![]).is_empty());
        assert_eq!(seqs(&buffer.step(MonotonicUs(BUFFERED_MAX_US), vec![])), [1]);
    }

    #[test]
    fn buffer_flushes_when_request_limit_is_exceeded() {
        let mut buffer = StepBuffer::default();
        let many =
            |count: usize| (0..count as u64).map(|n| step(n, &n.to_string(), "rest")).collect();
        assert!(buffer.step(MonotonicUs(0), many(REQUESTS_MAX)).is_empty());
        assert_eq!(buffer.step(MonotonicUs(0), many(REQUESTS_MAX + 1)).len(), REQUESTS_MAX + 1);
    }
}
