//! The `outbox` actor: the durable queue of this node's fast writes.
//!
//! Drives [`outbox::Outbox`]. A fast write is persisted here before it is acknowledged, and merged
//! into its register in the background. The entries are in the store; the actor tracks their
//! versions and reads them back to merge them. The writes that arrive together are one job of the store, whose
//! writer thread replies to their callers, even if the actor is killed in the meantime.

#[cfg(test)]
mod tests;

use std::{mem, sync::Arc};

use futures::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};
use rustc_hash::FxHashMap;
use tracing::warn;

use crate::{
    handles::{
        catalog::SharedCatalog,
        merges::{ActiveMerges, MergeSink, PendingMerge},
        shared_state::HardStateCell,
    },
    messages::outbox::{OutboxCompletion, OutboxError, OutboxMsg, PutResult},
    write_order::SharedOrder,
};
use nomad_core::trigger::Catalog;

use nomad_core::{
    model::{
        change::Applied,
        object::{ObjectId, Version},
        time::UnixMs,
        trace::TraceContext,
    },
    outbox::{
        self, LoadedEntry, MergeOutcome, OutboxEffect, OutboxEnv, OutboxEvent, OutboxLimits,
        OutboxRefusal, OutboxStats, SALVAGE_WINDOW_LEN,
    },
    register::{OpId, ReplacedWrites, Value},
    state_machine::{NoResponse, Ticket},
};
use nomad_ports::{
    ObjectStore,
    object_store::{OutboxChange, OutboxJob, StoreError, StoreJob},
    page_len,
};
use nomad_runtime::{
    ActorContext, HandlerResult, Outcome, Reply, RequestContext, StatusCell, Worker,
    commit_span::CommitSpan,
    driver::{Driver, DriverEvent},
};

/// Timeout of one merge.
const MERGE_TIMEOUT_US: u64 = 10_000_000;
/// Delay for batching new merges while others are in flight.
const BATCH_DELAY_US: u64 = 5_000;
/// A job is submitted once its values have this size.
const JOB_BYTES_MAX: usize = 1 << 20;
/// Entries loaded per page.
const PAGE_SIZE: usize = 256;

#[derive(Clone)]
pub struct OutboxArgs {
    pub store: Arc<dyn ObjectStore>,
    pub merge_sink: Arc<dyn MergeSink>,
    pub catalog: SharedCatalog,
    pub order: SharedOrder,
    pub hard_state: Arc<HardStateCell>,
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
    Flush(Reply<bool>),
    Watermark(Reply<Result<Version, OutboxError>>),
}

/// A write that is not submitted yet, and its caller.
struct BufferedPut {
    ticket: Ticket,
    caller: Option<(Reply<PutResult>, Applied, CommitSpan)>,
}

pub struct OutboxActor {
    driver: Driver<outbox::Outbox>,
    args: OutboxArgs,
    /// Counters of earlier generations.
    stats_before: OutboxStats,
    callers: FxHashMap<OpId, Caller>,
    next_op: OpId,
    /// The next job, its writes, and the size of their values.
    change: OutboxChange,
    puts: Vec<BufferedPut>,
    put_bytes: usize,
    /// The merges that have not started yet.
    merges: Vec<BoxFuture<'static, ()>>,
}

struct StoreEnv<'a> {
    args: &'a OutboxArgs,
    catalog: Option<&'a Catalog>,
}

impl OutboxEnv for StoreEnv<'_> {
    fn entry(&self, id: &ObjectId) -> Result<Option<Value>, String> {
        self.args.store.outbox_entry(id).map_err(|error| {
            if matches!(error, StoreError::Damaged { .. }) {
                warn!(%error, "a fast write cannot be replicated");
            }
            error.to_string()
        })
    }

    fn is_corrupt(&self, id: &ObjectId) -> bool {
        matches!(self.args.store.outbox_entry(id), Err(StoreError::Damaged { .. }))
    }

    fn latest_version(&self) -> Version {
        self.args.store.latest_version().max(self.args.order.latest_write())
    }

    fn is_merging(&self, now: UnixMs) -> bool {
        self.args.hard_state.read().is_merging(now)
    }

    fn catalog(&self) -> Option<&Catalog> {
        self.catalog
    }
}

type OutboxCx<'a> = ActorContext<'a, OutboxMsg>;

impl Worker for OutboxActor {
    type Msg = OutboxMsg;
    type Args = OutboxArgs;

    fn start(args: &OutboxArgs, cx: &OutboxCx<'_>) -> Result<Self, String> {
        let machine = outbox::Outbox::new(args.node_tag, args.limits)
            .with_batch_window(BATCH_DELAY_US)
            .with_salvage_window(page_len(SALVAGE_WINDOW_LEN));
        let mut actor = Self {
            driver: Driver::new(cx, machine),
            args: args.clone(),
            stats_before: args.status_cell.read(),
            callers: FxHashMap::default(),
            next_op: 0,
            change: OutboxChange::default(),
            puts: Vec::new(),
            put_bytes: 0,
            merges: Vec::new(),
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
            OutboxMsg::Salvage { id, value, version_vector, carried, reply } => {
                let op = self.register_caller(Caller::Put(reply, cx.request));
                OutboxEvent::Salvage { op, id, value: Box::new(value), version_vector, carried }
            }
            OutboxMsg::Flush { id, until, reply } => {
                let op = self.register_caller(Caller::Flush(reply));
                OutboxEvent::Flush { op, id, until }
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
                Ok(DriverEvent::Completed(OutboxCompletion { events, .. })) => {
                    events.into_iter().for_each(|event| self.step(cx, event));
                    return Ok(Outcome::Done("stepped"));
                }
                Ok(DriverEvent::Due | DriverEvent::ViewChanged) => OutboxEvent::Tick,
            },
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }

    fn has_buffered(&self) -> bool {
        !self.puts.is_empty() || !self.merges.is_empty()
    }

    fn flush(&mut self, cx: &OutboxCx<'_>) {
        self.submit_puts(cx);
        if !self.merges.is_empty() {
            cx.tasks.spawn_to_completion(join_all(self.merges.drain(..)).map(drop));
        }
    }
}

impl OutboxActor {
    fn register_caller(&mut self, caller: Caller) -> OpId {
        self.next_op += 1;
        self.callers.insert(self.next_op, caller);
        self.next_op
    }

    fn step(&mut self, cx: &OutboxCx<'_>, event: OutboxEvent) {
        let catalog = self.args.catalog.read();
        let env = StoreEnv { args: &self.args, catalog: catalog.as_deref() };
        let effects = self.driver.step(cx, event, &env);
        drop(catalog);
        for effect in effects {
            self.execute(cx, effect);
        }
        let mut stats = self.driver.machine().stats();
        stats.drained += self.stats_before.drained;
        stats.retried += self.stats_before.retried;
        self.args.status_cell.set(stats);
    }

    fn execute(&mut self, cx: &OutboxCx<'_>, effect: OutboxEffect) {
        match effect {
            OutboxEffect::Persist {
                ticket,
                reply,
                id,
                value,
                version_vector,
                carried,
                replaces,
            } => {
                // A full disk refuses a whole job, and the parts of a job are not applied in order.
                let is_alone =
                    value.object().is_none() || replaces.is_some() || !version_vector.is_empty();
                if is_alone {
                    self.submit_puts(cx);
                }
                let caller = reply.and_then(|(op, written)| {
                    let Caller::Put(reply, request) = self.callers.remove(&op)? else {
                        return None;
                    };
                    Some((
                        reply,
                        written,
                        CommitSpan::begin(&cx.with_request(request), Some(id.clone())),
                    ))
                });
                self.puts.push(BufferedPut { ticket, caller });
                self.put_bytes += value.len_bytes();
                if !version_vector.is_empty() {
                    self.change.version_vectors.push((id.clone(), version_vector));
                }
                self.change.carried.extend(carried.map(|carried| (id.clone(), *carried)));
                self.change.remove.extend(replaces.map(|version| (id.clone(), version)));
                self.change.put.push((id, value));
                if is_alone || self.put_bytes >= JOB_BYTES_MAX {
                    self.submit_puts(cx);
                }
            }
            OutboxEffect::Remove { ticket, entries } => {
                self.submit(
                    cx,
                    ticket,
                    OutboxChange { remove: entries, ..OutboxChange::default() },
                );
            }
            OutboxEffect::RaiseWatermark { ticket, watermark } => {
                self.submit(
                    cx,
                    ticket,
                    OutboxChange { watermark: Some(watermark), ..OutboxChange::default() },
                );
            }
            OutboxEffect::Load { after } => self.load(cx, after),
            OutboxEffect::Merge { id, value, replaced, trace } => {
                let trace = trace.unwrap_or_else(|| cx.system.recorder.new_trace());
                self.merge(cx, trace, id, value, replaced);
            }
            OutboxEffect::Flushed { op } => {
                if let Some(Caller::Flush(reply)) = self.callers.remove(&op) {
                    reply.send(true);
                }
            }
            OutboxEffect::Refuse { op, refused } => self.refuse(op, refused),
            OutboxEffect::Promised { op, watermark } => {
                if let Some(Caller::Watermark(reply)) = self.callers.remove(&op) {
                    reply.send(Ok(watermark));
                }
            }
        }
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
            (Some(Caller::Flush(reply)), _) => reply.send(false),
            (None, _) => {}
        }
    }

    /// Submits a change after the buffered writes.
    fn submit(&mut self, cx: &OutboxCx<'_>, ticket: Ticket, change: OutboxChange) {
        self.submit_puts(cx);
        self.puts.push(BufferedPut { ticket, caller: None });
        self.change = change;
        self.submit_puts(cx);
    }

    /// Submits the buffered writes as one job, in the trace of the first.
    fn submit_puts(&mut self, cx: &OutboxCx<'_>) {
        let Some(first) = self.puts.first() else { return };
        let trace = first.caller.as_ref().map_or(cx.request.trace, |(.., commit)| commit.trace);
        let (change, puts) = (mem::take(&mut self.change), mem::take(&mut self.puts));
        self.put_bytes = 0;
        let object_id = change.put.first().map(|(id, _)| id.clone());
        let stored = move |puts: &[BufferedPut], is_durable| OutboxCompletion {
            object_id: object_id.clone(),
            events: puts
                .iter()
                .map(|it| OutboxEvent::Stored { ticket: it.ticket, is_durable })
                .collect(),
        };
        let cx = cx.with_request(RequestContext { trace, deadline: None });
        let (guard, system) =
            (self.driver.completion_guard(&cx, stored(&puts, false)), cx.system.clone());
        let done = Box::new(move |result: Result<(), StoreError>| {
            let (completion, batch_len) = (stored(&puts, result.is_ok()), puts.len() as u32);
            let now = system.clock.monotonic();
            for (reply, written, commit) in puts.into_iter().filter_map(|put| put.caller) {
                commit.end(
                    &system,
                    now,
                    batch_len,
                    Outcome::from_result(&result, "queued in the outbox"),
                );
                reply.send(result.clone().map(|()| Ok(written)).map_err(OutboxError::Store));
            }
            guard.complete(completion);
        });
        self.args.store.submit(StoreJob::Outbox(OutboxJob { change, done }));
    }

    /// Loads one page of the persisted entries.
    fn load(&self, cx: &OutboxCx<'_>, after: Option<ObjectId>) {
        let store = Arc::clone(&self.args.store);
        let read = move || {
            let entries =
                store.outbox(after.as_ref(), page_len(PAGE_SIZE)).map_err(|_| NoResponse)?;
            let page = entries.into_iter().filter_map(|(id, value)| LoadedEntry::of(id, &value));
            let page = page.map(|entry| LoadedEntry {
                is_salvaged: store.outbox_version_vector(&entry.id).is_ok_and(|it| !it.is_empty()),
                ..entry
            });
            Ok::<Vec<_>, NoResponse>(page.collect())
        };
        let completion = |page: Result<_, NoResponse>| {
            page.map_or(OutboxEvent::LoadFailed, |page| OutboxEvent::Loaded { page }).into()
        };
        self.driver.spawn_blocking(cx, read, completion);
    }

    fn merge(
        &mut self,
        cx: &OutboxCx<'_>,
        trace: TraceContext,
        id: ObjectId,
        value: Value,
        replaced: ReplacedWrites,
    ) {
        let deadline = Some(cx.system.clock.monotonic().plus_us(MERGE_TIMEOUT_US));
        let context = RequestContext { trace, deadline };
        let guard = self.driver.completion_guard(
            &cx.with_request(context),
            crate::handles::merges::merge_completion(&id, MergeOutcome::Busy),
        );
        if let Some(pending_merge) =
            PendingMerge::begin(&self.args.active_merges, guard, id.clone())
        {
            self.merges.push(self.args.merge_sink.merge(
                context,
                id,
                value,
                replaced,
                pending_merge,
            ));
        }
    }
}
