//! The span, trace record and counters of one handled message.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use tracing::span::EnteredSpan;

use crate::{
    ActorSystem, Outcome, RequestContext, Traceable, stats::ActorStats, trace_recorder::TraceRecord,
};
use nomad_core::model::{
    time::MonotonicUs,
    trace::{SpanId, TraceContext},
};

/// Records one step when it ends, also if its handler panics.
pub struct StepGuard<'a> {
    system: &'a ActorSystem,
    stats: &'a ActorStats,
    start: MonotonicUs,
    record: TraceRecord,
    is_ended: bool,
}

impl<'a> StepGuard<'a> {
    /// Begins a step at `start`. `sent` is `None` for a step that did not pass through a mailbox.
    #[inline]
    pub fn begin(
        system: &'a ActorSystem,
        stats: &'a ActorStats,
        cx: RequestContext,
        from: Arc<str>,
        (start, sent): (MonotonicUs, Option<MonotonicUs>),
        message: &impl Traceable,
    ) -> Self {
        let record = TraceRecord {
            seq: 0,
            trace: cx.trace.trace,
            from_client: cx.trace.is_client_request,
            span: system.recorder.new_span(),
            parent: cx.trace.span,
            from,
            to: Arc::clone(&stats.name),
            kind: message.kind(),
            object: message.object().cloned(),
            at: start,
            wait_us: sent.map_or(0, |sent| start.since(sent)),
            run_us: 0,
            batch_len: 0,
            outcome: Outcome::Done(""),
            detail: system.recorder.wants_detail().then(|| message.detail().into()),
        };
        Self { system, stats, start, record, is_ended: false }
    }

    pub(crate) fn span(&self) -> SpanId {
        self.record.span
    }

    /// Enters the step's span.
    pub fn enter(&self, trace: TraceContext, kind: &'static str) -> EnteredSpan {
        let span = tracing::info_span!(
            target: "nomad::message",
            "message",
            actor = %self.stats.name,
            kind,
            request = %trace.trace,
        );
        nomad_telemetry::attach_to_trace(span, trace, self.span()).entered()
    }

    /// Records the step with its outcome. Later calls do nothing.
    pub fn end(&mut self, outcome: Outcome) {
        if std::mem::replace(&mut self.is_ended, true) {
            return;
        }
        let record = &mut self.record;
        record.run_us = self.system.clock.monotonic().since(self.start);
        let counter = match outcome {
            Outcome::Failed(_) => &self.stats.failed,
            Outcome::Dropped(_) => &self.stats.dropped,
            _ => &self.stats.handled,
        };
        counter.fetch_add(1, Relaxed);
        record.outcome = outcome;
        self.stats.record_times(record.wait_us, record.run_us);
        self.system.recorder.exchange(record);
    }
}

impl Drop for StepGuard<'_> {
    fn drop(&mut self) {
        if !self.is_ended {
            self.end(Outcome::Failed("panicked".into()));
        }
    }
}
