//! The trace record of a store commit, which appears as a step of the request that caused it.

use std::sync::{Arc, LazyLock};

use super::{ActorContext, ActorMessage, ActorSystem, Outcome, trace_recorder::TraceRecord};
use nomad_core::model::{object::ObjectId, time::MonotonicUs, trace::TraceContext};

static WRITER: LazyLock<Arc<str>> = LazyLock::new(|| "writer".into());

/// A commit that is submitted to the store's writer thread.
#[derive(Debug)]
pub struct CommitSpan {
    pub trace: TraceContext,
    from: Arc<str>,
    object: Option<ObjectId>,
    started_at: MonotonicUs,
}

impl CommitSpan {
    /// Starts timing a commit that belongs to the request of `cx`.
    pub fn begin<M: ActorMessage>(cx: &ActorContext<'_, M>, object: Option<ObjectId>) -> Self {
        let (from, started_at) = (Arc::clone(cx.me.name()), cx.system.clock.monotonic());
        Self { trace: cx.request.trace, from, object, started_at }
    }

    /// Records the outcome of a commit that ended at `at`, and the size of its batch.
    pub fn end(self, system: &ActorSystem, at: MonotonicUs, batch_len: u32, outcome: Outcome) {
        let run_us = at.since(self.started_at);
        self.end_with_timing(system, (0, run_us), batch_len, outcome);
    }

    /// Like [`end`](Self::end), with the queue and run times that the writer reported.
    pub fn end_with_timing(
        self,
        system: &ActorSystem,
        (wait_us, run_us): (u64, u64),
        batch_len: u32,
        outcome: Outcome,
    ) {
        system.recorder.add(TraceRecord {
            seq: 0,
            trace: self.trace.trace,
            from_client: self.trace.is_client_request,
            span: system.recorder.new_span(),
            parent: self.trace.span,
            from: self.from,
            to: Arc::clone(&WRITER),
            kind: "Commit",
            object: self.object,
            at: self.started_at.plus_us(wait_us),
            wait_us,
            run_us,
            batch_len,
            outcome,
            detail: None,
        });
    }
}
