//! The record of work that the store's writer does for an actor: a step of its request like any other.

use std::sync::Arc;

use super::{ActorContext, ActorMessage, ActorSystem, Outcome, trace_recorder::TraceRecord};
use nomad_core::model::{object::ObjectId, time::MonotonicUs, trace::TraceContext};

/// Work that was handed to the writer.
pub struct CommitSpan {
    system: ActorSystem,
    trace: TraceContext,
    from: Arc<str>,
    object: Option<ObjectId>,
    started_at: MonotonicUs,
}

impl CommitSpan {
    /// Begins with work that belongs to the request of `cx`.
    pub fn begin<M: ActorMessage>(cx: &ActorContext<'_, M>, object: Option<ObjectId>) -> Self {
        let (system, from) = (cx.system.clone(), Arc::clone(cx.me.name()));
        let started_at = system.clock.monotonic();
        Self { system, trace: cx.request.trace, from, object, started_at }
    }

    /// Records what became of it, in a batch of so many.
    pub fn end(self, batch_len: u32, outcome: Outcome) {
        let run_us = self.system.clock.monotonic().since(self.started_at);
        self.end_with_timing(0, run_us, batch_len, outcome);
    }

    /// The same where the writer says how long the work has waited and taken.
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
