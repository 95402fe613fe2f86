//! The trace record of a store commit, which appears as a step of the request that caused it.

use std::sync::Arc;

use super::{ActorContext, ActorMessage, ActorSystem, Outcome, trace_recorder::TraceRecord};
use nomad_core::model::{object::ObjectId, time::MonotonicUs, trace::TraceContext};

/// A commit that was submitted to the store's writer thread.
pub struct CommitSpan {
    system: ActorSystem,
    trace: TraceContext,
    from: Arc<str>,
    object: Option<ObjectId>,
    started_at: MonotonicUs,
}

impl CommitSpan {
    /// Starts timing a commit that belongs to the request of `cx`.
    pub fn begin<M: ActorMessage>(cx: &ActorContext<'_, M>, object: Option<ObjectId>) -> Self {
        let (system, from) = (cx.system.clone(), Arc::clone(cx.me.name()));
        let started_at = system.clock.monotonic();
        Self { system, trace: cx.request.trace, from, object, started_at }
    }

    /// Records the commit's outcome and the size of its batch.
    pub fn end(self, batch_len: u32, outcome: Outcome) {
        let run_us = self.system.clock.monotonic().since(self.started_at);
        self.end_with_timing(0, run_us, batch_len, outcome);
    }

    /// Like [`end`](Self::end), with the queue and run times that the writer reported.
    pub fn end_with_timing(self, wait_us: u64, run_us: u64, batch_len: u32, outcome: Outcome) {
        let now = self.system.clock.monotonic();
        self.system.recorder.add(TraceRecord {
            seq: 0,
            trace: self.trace.trace,
            from_client: self.trace.is_client_request,
            span: self.system.recorder.new_span(),
            parent: self.trace.span,
            from: self.from,
            to: "writer".into(),
            kind: "Commit",
            object: self.object,
            at: MonotonicUs(now.0.saturating_sub(run_us)),
            wait_us,
            run_us,
            batch_len,
            outcome,
            detail: None,
        });
    }
}
