//! The `outbox` actor: the durable queue of this node's fast writes.
//!
//! Drives [`outbox::Outbox`]. A fast write is persisted here before it is acknowledged, and merged
//! into its register in the background. The entries are in the store; the actor tracks their
//! versions and reads them back to merge them. The store's writer thread replies to the caller,
//! even if the actor is killed in the meantime.

mod in_flight;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use rustc_hash::FxHashMap;
use strum::IntoStaticStr;
use thiserror::Error;
use tracing::warn;

pub use self::in_flight::{ActiveMerges, MergeSink, PendingMerge};
use nomad_core::{
    model::{
        change::{WriteRefusal, Written},
        object::{ObjectId, Version},
        time::MonotonicUs,
        trace::TraceContext,
    },
    outbox::{
        self, FastWrite, LoadedEntry, MergeOutcome, OutboxEffect, OutboxEnv, OutboxEvent,
        OutboxLimits, OutboxRefusal, OutboxStats, Undrained,
    },
    register::{GroupVersionVector, OpId, Value},
    state_machine::{NoResponse, Ticket},
};
use nomad_ports::{
    ObjectStore,
    object_store::{JobDone, OutboxChange, OutboxJob, StoreError, StoreJob},
};
use nomad_runtime::{
    ActorContext, ActorMessage, HandlerResult, Outcome, Reply, RequestContext, StatusCell,
    Traceable, Worker,
    commit_span::CommitSpan,
    driver::{DrivenMessage, Driver, DriverEvent, DriverMessage},
};

/// Timeout of one merge.
const MERGE_TIMEOUT_US: u64 = 10_000_000;
/// Delay for batching new merges while others are in flight.
const BATCH_DELAY_US: u64 = 5_000;
/// Entries loaded per page after a restart.
const PAGE_SIZE: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum OutboxError {
    #[error(transparent)]
    Refused(OutboxRefusal),
    #[error(transparent)]
    Store(#[from] StoreError),
}

pub type PutResult = Result<Result<Written, WriteRefusal>, OutboxError>;

#[derive(Debug, IntoStaticStr)]
pub enum OutboxMsg {
    /// Ask: a fast write. Replies once it is durable on this node.
    Put { id: ObjectId, write: Box<FastWrite>, reply: Reply<PutResult> },
    /// Ask: queues a value from a former group. Replies once it, or a newer one, is durable on this
    /// node.
    Salvage {
        id: ObjectId,
        value: Value,
        /// The writes that the value includes, from that group and earlier ones.
        version_vector: GroupVersionVector,
        reply: Reply<PutResult>,
    },
    /// Ask: the version up to which this node will never submit another write (rule 12).
    Watermark {
        /// The watermark is durable and holds across restarts.
        reply: Reply<Result<Version, OutboxError>>,
    },
    /// Ask: refuses fast writes until this time. Replies with what is left, once that is known.
    Close { until: MonotonicUs, reply: Reply<Option<Undrained>> },
    /// Tell: undoes that.
    Reopen { until: MonotonicUs },
    /// Tell: merges may succeed again, so their backoff is skipped.
    RetryNow,
    /// Tell: a completion or tick.
    Driver(DriverMessage<OutboxCompletion>),
}

/// The result of an effect.
#[derive(Debug)]
pub struct OutboxCompletion {
    /// The object concerned, for the trace.
    object_id: Option<ObjectId>,
    event: OutboxEvent,
}

impl From<OutboxEvent> for OutboxCompletion {
    fn from(event: OutboxEvent) -> Self {
        Self { object_id: None, event }
    }
}

impl Traceable for OutboxCompletion {
    fn kind(&self) -> &'static str {
        match self.event {
            OutboxEvent::Merged { .. } => "Merged",
            OutboxEvent::Stored { .. } => "Stored",
            OutboxEvent::LoadFailed => "LoadFailed",
            _ => "Loaded",
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        self.object_id.as_ref()
    }

    fn detail(&self) -> String {
        match &self.event {
            OutboxEvent::Merged { end, .. } => format!("{end:?}"),
            OutboxEvent::Stored { is_durable, .. } => format!("durable: {is_durable}"),
            OutboxEvent::Loaded { page } => format!("{} entries", page.len()),
            _ => self.kind().to_owned(),
        }
    }
}

impl Traceable for OutboxMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Driver(driver_message) => driver_message.kind(),
            other => other.into(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Put { id, .. } | Self::Salvage { id, .. } => Some(id),
            Self::Driver(driver_message) => driver_message.object(),
            _ => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Put { write, .. } => {
                let FastWrite { change, seen: current, .. } = &**write;
                let condition = change.condition();
                let bytes = change.value_bytes();
                format!("{bytes} bytes, condition {condition:?}, seen {:?}", current.version())
            }
            Self::Driver(driver_message) => driver_message.detail(),
            _ => self.kind().to_owned(),
        }
    }
}

impl ActorMessage for OutboxMsg {
    fn is_abandoned(&self) -> bool {
        match self {
            Self::Put { reply, .. } | Self::Salvage { reply, .. } => reply.is_closed(),
            Self::Watermark { reply } => reply.is_closed(),
            _ => false,
        }
    }
}

impl DrivenMessage for OutboxMsg {
    type Completion = OutboxCompletion;

    fn from_driver(driver_message: DriverMessage<OutboxCompletion>) -> Self {
        Self::Driver(driver_message)
    }
}

#[derive(Clone)]
pub struct OutboxArgs {
    pub store: Arc<dyn ObjectStore>,
    pub merge_sink: Arc<dyn MergeSink>,
    pub limits: OutboxLimits,
    /// This node's tag in the versions that it assigns.
    pub node_tag: u64,
    pub status_cell: Arc<OutboxStatusCell>,
    /// Shared by all generations of the actor.
    pub active_merges: ActiveMerges,
}

/// The outbox's size, and its counters since the node started.
pub type OutboxStatusCell = StatusCell<OutboxStats>;

/// A caller that waits for the state machine.
enum Caller {
    Put(Reply<PutResult>, RequestContext),
    Watermark(Reply<Result<Version, OutboxError>>),
}

pub struct OutboxActor {
    driver: Driver<outbox::Outbox>,
    args: OutboxArgs,
    /// Counters of earlier generations.
    stats_before: OutboxStats,
    callers: FxHashMap<OpId, Caller>,
    next_op: OpId,
}

struct StoreEnv<'a>(&'a dyn ObjectStore);

impl OutboxEnv for StoreEnv<'_> {
    fn entry(&self, id: &ObjectId) -> Result<Option<Value>, String> {
        self.0.outbox_entry(id).map_err(|error| {
            if matches!(error, StoreError::Damaged { .. }) {
                warn!(%error, "a fast write cannot be replicated");
            }
            error.to_string()
        })
    }

    fn latest_version(&self) -> Version {
        self.0.latest_version()
    }
}

type OutboxCx<'a> = ActorContext<'a, OutboxMsg>;

impl Worker for OutboxActor {
    type Msg = OutboxMsg;
    type Args = OutboxArgs;

    fn start(args: &OutboxArgs, cx: &OutboxCx<'_>) -> Result<Self, String> {
        let machine =
            outbox::Outbox::new(args.node_tag, args.limits).with_batch_window(BATCH_DELAY_US);
        let mut actor = Self {
            driver: Driver::new(cx, machine),
            args: args.clone(),
            stats_before: args.status_cell.read(),
            callers: FxHashMap::default(),
            next_op: 0,
        };
        actor.step(cx, OutboxEvent::Tick);
        Ok(actor)
    }

    fn handle(&mut self, cx: &OutboxCx<'_>, message: OutboxMsg) -> HandlerResult {
        let event = match message {
            OutboxMsg::Put { id, write, reply } => {
                let op = self.register_caller(Caller::Put(reply, cx.request));
                OutboxEvent::Put { op, id, write, trace: cx.request.trace }
            }
            OutboxMsg::Salvage { id, value, version_vector, reply } => {
                let op = self.register_caller(Caller::Put(reply, cx.request));
                OutboxEvent::Salvage { op, id, value: Box::new(value), version_vector }
            }
            OutboxMsg::Watermark { reply } => {
                OutboxEvent::Watermark { op: self.register_caller(Caller::Watermark(reply)) }
            }
            OutboxMsg::Close { until, reply } => {
                self.step(cx, OutboxEvent::Close { until });
                return Ok(reply.end(self.driver.machine().undrained(), Outcome::Done("closed")));
            }
            OutboxMsg::Reopen { until } => OutboxEvent::Reopen { until },
            OutboxMsg::RetryNow => OutboxEvent::RetryNow,
            OutboxMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message) {
                Err(outcome) => return Ok(outcome),
                Ok(DriverEvent::Completed(OutboxCompletion { event, .. })) => event,
                Ok(DriverEvent::Due | DriverEvent::ViewChanged) => OutboxEvent::Tick,
            },
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }
}

impl OutboxActor {
    fn register_caller(&mut self, caller: Caller) -> OpId {
        self.next_op += 1;
        self.callers.insert(self.next_op, caller);
        self.next_op
    }

    fn step(&mut self, cx: &OutboxCx<'_>, event: OutboxEvent) {
        let store = Arc::clone(&self.args.store);
        for effect in self.driver.step(cx, event, &StoreEnv(&*store)) {
            self.execute(cx, effect);
        }
        let mut stats = self.driver.machine().stats();
        stats.drained += self.stats_before.drained;
        stats.retried += self.stats_before.retried;
        self.args.status_cell.set(stats);
    }

    fn execute(&mut self, cx: &OutboxCx<'_>, effect: OutboxEffect) {
        match effect {
            OutboxEffect::Persist { ticket, reply, id, value, version_vector, replaces } => {
                let done = match reply {
                    Some((op, written)) => self.put_callback(cx, (ticket, op), id.clone(), written),
                    None => self.persist_callback(cx, Some(id.clone()), ticket),
                };
                let salvaged = match version_vector.is_empty() {
                    true => Vec::new(),
                    false => vec![(id.clone(), version_vector)],
                };
                let remove = replaces.map(|version| (id.clone(), version)).into_iter().collect();
                let put = vec![(id, value)];
                self.submit(
                    OutboxChange { put, version_vectors: salvaged, remove, watermark: None },
                    done,
                );
            }
            OutboxEffect::Remove { ticket, entries } => {
                let done = self.persist_callback(cx, None, ticket);
                self.submit(OutboxChange { remove: entries, ..OutboxChange::default() }, done);
            }
            OutboxEffect::RaiseWatermark { ticket, watermark } => {
                let done = self.persist_callback(cx, None, ticket);
                self.submit(
                    OutboxChange { watermark: Some(watermark), ..OutboxChange::default() },
                    done,
                );
            }
            OutboxEffect::Load { after } => self.load(cx, after),
            OutboxEffect::Merge { id, value, trace } => {
                let trace = trace.unwrap_or_else(|| cx.system.recorder.new_trace());
                self.merge(cx, trace, id, value);
            }
            OutboxEffect::Refuse { op, refused } => self.refuse(op, refused),
            OutboxEffect::Promised { op, watermark } => {
                if let Some(Caller::Watermark(reply)) = self.callers.remove(&op) {
                    reply.send(Ok(watermark));
                }
            }
        }
    }

    fn submit(&self, change: OutboxChange, done: JobDone) {
        self.args.store.submit(StoreJob::Outbox(OutboxJob { change, done }));
    }

    fn refuse(&mut self, op: OpId, refused: OutboxRefusal) {
        match (self.callers.remove(&op), refused) {
            (Some(Caller::Put(reply, _)), OutboxRefusal::Condition(refusal)) => {
                reply.send(Ok(Err(refusal)));
            }
            (Some(Caller::Put(reply, _)), refused) => {
                reply.send(Err(OutboxError::Refused(refused)))
            }
            (Some(Caller::Watermark(reply)), refused) => {
                reply.send(Err(OutboxError::Refused(refused)))
            }
            (None, _) => {}
        }
    }

    /// Returns the callback with which the store's writer replies to a put and records its commit.
    fn put_callback(
        &mut self,
        cx: &OutboxCx<'_>,
        (ticket, op): (Ticket, OpId),
        id: ObjectId,
        written: Written,
    ) -> JobDone {
        let caller = self.callers.remove(&op);
        let request = match &caller {
            Some(Caller::Put(_, request)) => *request,
            _ => RequestContext::default(),
        };
        let cx = cx.with_request(request);
        let commit = CommitSpan::begin(&cx, Some(id.clone()));
        let stored = self.persist_callback(&cx, Some(id), ticket);
        Box::new(move |result| {
            if let Some(Caller::Put(reply, _)) = caller {
                commit.end(0, Outcome::from_result(&result, "queued in the outbox"));
                reply.send(result.clone().map(|()| Ok(written)).map_err(OutboxError::Store));
            }
            stored(result);
        })
    }

    fn persist_callback(
        &self,
        cx: &OutboxCx<'_>,
        object_id: Option<ObjectId>,
        ticket: Ticket,
    ) -> JobDone {
        let completion = move |is_durable| OutboxCompletion {
            object_id: object_id.clone(),
            event: OutboxEvent::Stored { ticket, is_durable },
        };
        let guard = self.driver.completion_guard(cx, completion(false));
        Box::new(move |result| guard.complete(completion(result.is_ok())))
    }

    /// Loads one page of the persisted entries.
    fn load(&self, cx: &OutboxCx<'_>, after: Option<ObjectId>) {
        let store = Arc::clone(&self.args.store);
        let read = move || {
            let entries = store.outbox(after.as_ref(), PAGE_SIZE).map_err(|_| NoResponse)?;
            let page = entries.into_iter().filter_map(|(id, value)| {
                let bytes = value.len_bytes();
                value.version().map(|version| LoadedEntry { id, version, bytes })
            });
            Ok::<Vec<_>, NoResponse>(page.collect())
        };
        let completion = |page: Result<_, NoResponse>| {
            page.map_or(OutboxEvent::LoadFailed, |page| OutboxEvent::Loaded { page }).into()
        };
        self.driver.spawn_blocking(cx, read, completion);
    }

    fn merge(&self, cx: &OutboxCx<'_>, trace: TraceContext, id: ObjectId, value: Value) {
        let deadline = Some(cx.system.clock.monotonic().plus_us(MERGE_TIMEOUT_US));
        let context = RequestContext { trace, deadline };
        let guard = self.driver.completion_guard(
            &cx.with_request(context),
            in_flight::merge_completion(&id, MergeOutcome::Busy),
        );
        if let Some(pending_merge) =
            PendingMerge::begin(&self.args.active_merges, guard, id.clone())
        {
            self.args.merge_sink.merge(cx.tasks, context, id, value, pending_merge);
        }
    }
}
