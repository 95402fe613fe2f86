//! Batches: many operations in one request.
//!
//! A batch is not a transaction: each operation succeeds or fails on its own, and other clients see
//! the intermediate states. Operations on the same object run in order; all others in any order.
//! Only adjacent reports with a time are sorted by it. After a move has failed transiently, the object's later
//! moves fail too, so that a client can repeat them in order.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use nomad_core::{
    access::Verb,
    group::RetrievalMode,
    model::{change::Change, object::ObjectId},
    write::{MoveSequence, Op, OpMode, Plan, TrackRound, Write, track_rounds},
};
use nomad_runtime::RequestContext;

use super::{DurabilityScope, Outcome, ServiceCall, ServiceError, execute::PreparedWrite};
use crate::response_budget::ResponseBudget;

/// The maximum number of operations in a batch.
pub const BATCH_MAX: usize = 1_000;

/// The number of objects processed concurrently, so that one client cannot monopolise the node.
const CONCURRENCY: usize = 128;
/// The number of values of a page that are read concurrently.
const VALUE_READS_MAX: usize = 16;
/// The allowance for a hit's versions, position and home. With it, a page stays within the default
/// message limit of gRPC clients.
const HIT_OVERHEAD_BYTES: usize = 256;

/// A move of a track. Those of one round differ only in their index.
struct TrackItem {
    index: usize,
    plan: Plan,
    is_creation_denied: bool,
}

/// Returns the context of an operation. Its idempotency key is the same in a retry of the batch.
fn part_context(mut cx: RequestContext, index: usize) -> RequestContext {
    cx.trace.idempotency_key = cx.trace.idempotency_key.map(|key| key.part(index));
    cx
}

impl ServiceCall {
    /// Like [`execute`](Self::execute) for each operation. Returns their outcomes in order.
    ///
    /// # Errors
    /// Fails if the idempotency key belongs to another request, or if the node takes no live moves. No
    /// operation has started then.
    pub async fn execute_all(
        &mut self,
        items: Vec<(ObjectId, Op)>,
        mode: Option<OpMode>,
    ) -> Result<Vec<Outcome>, ServiceError> {
        let mode = mode.map(|mode| mode.of_batch(items.iter().map(|(_, op)| op)));
        if mode == Some(OpMode::Live) {
            if let [(id, _)] = &items[..] {
                self.set_object(id);
            }
            return self.execute_live(items).await;
        }
        // A read-only batch ignores its idempotency key.
        if items.iter().any(|(_, op)| op.as_write().is_some()) {
            self.register_idempotency_key(self.cx)?;
        }
        let outcomes = self.run_queues(items, mode).await;
        let is_quorum = !outcomes.is_empty()
            && outcomes.iter().all(|it| it.durability.reach == DurabilityScope::Quorum);
        self.scope = if is_quorum { DurabilityScope::Quorum } else { DurabilityScope::Local };
        self.replicas = outcomes.iter().filter_map(|outcome| outcome.replicas).min();
        Ok(outcomes)
    }

    /// Makes the request's one write the first of a batch, so that a retry may come in either form.
    ///
    /// # Errors
    /// Fails if the idempotency key belongs to another request.
    pub fn enter_batch(&mut self) -> Result<(), ServiceError> {
        self.register_idempotency_key(self.cx)?;
        self.cx = part_context(self.cx, 0);
        Ok(())
    }

    async fn run_queues(&self, items: Vec<(ObjectId, Op)>, mode: Option<OpMode>) -> Vec<Outcome> {
        let budget = ResponseBudget::new(self.service.limits.object_bytes_max);
        let mut queues = BTreeMap::<ObjectId, Vec<(usize, Op)>>::new();
        for (index, (id, op)) in items.into_iter().enumerate() {
            queues.entry(id).or_insert_with(|| Vec::with_capacity(1)).push((index, op));
        }
        let run = |(id, queue)| Box::pin(self.run_queue(id, queue, mode, &budget));
        let mut waiting = queues.into_iter().map(run);
        let mut done = match waiting.len() {
            1 if let Some(only) = waiting.next() => only.await,
            _ => stream::iter(waiting).buffer_unordered(CONCURRENCY).concat().await,
        };
        done.sort_unstable_by_key(|(index, _)| *index);
        done.drain(..).map(|(_, outcome)| outcome).collect()
    }

    /// Executes the operations on one object, in order.
    async fn run_queue(
        &self,
        id: ObjectId,
        queue: Vec<(usize, Op)>,
        mode: Option<OpMode>,
        budget: &ResponseBudget,
    ) -> Vec<(usize, Outcome)> {
        let (mut done, mut track) = (Vec::with_capacity(queue.len()), Vec::new());
        let mut queue = queue.into_iter().peekable();
        let is_timed = |op: &Op| op.as_write().is_some_and(|write| write.recorded_at().is_some());
        let mut sequence = MoveSequence::default();
        while let Some((index, op)) = queue.next() {
            let (is_move, start) = (op.as_write().is_some_and(Write::is_move), done.len());
            match op {
                _ if is_move && let Some(failure) = sequence.failure() => {
                    done.push((index, failure))
                }
                Op::Write(write) if write.recorded_at().is_some() => track.push((index, write)),
                op => {
                    let cx = part_context(self.cx, index);
                    done.push((index, Box::pin(self.run_op(cx, &id, op, mode, budget)).await));
                }
            }
            if !track.is_empty() && !queue.peek().is_some_and(|(_, next)| is_timed(next)) {
                let track = std::mem::take(&mut track);
                done.extend(self.run_track(self.cx, &id, track, mode).await);
            }
            if is_move {
                done.iter().skip(start).for_each(|(_, outcome)| sequence.record(outcome));
            }
        }
        done
    }

    /// Executes moves of one object in the order of their times, in as few rounds as possible.
    pub(crate) async fn run_track(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        track: Vec<(usize, Write)>,
        mode: Option<OpMode>,
    ) -> Vec<(usize, Outcome)> {
        let (mut done, mut valid) =
            (Vec::with_capacity(track.len()), Vec::with_capacity(track.len()));
        for (index, write) in track {
            match self.prepare(id, write, mode).await {
                Ok(PreparedWrite {
                    change: Change::Moves(mut moves),
                    plan,
                    is_creation_denied,
                }) => {
                    valid.extend(
                        moves
                            .list
                            .pop()
                            .map(|it| (TrackItem { index, plan, is_creation_denied }, it)),
                    );
                }
                Ok(_) => unreachable!("a track has only moves"),
                Err(error) => done.push((index, self.local_outcome(Err(error)))),
            }
        }
        let mut sequence = MoveSequence::default();
        done.iter().for_each(|(_, outcome)| sequence.record(outcome));
        for TrackRound { labels, moves } in track_rounds(valid) {
            let Some(&TrackItem { index, plan, is_creation_denied }) = labels.first() else {
                continue;
            };
            let write =
                PreparedWrite { change: Change::Moves(moves.into()), plan, is_creation_denied };
            let outcomes = match sequence.failure() {
                Some(failure) => vec![failure; labels.len()],
                None => self.run_write(part_context(cx, index), id, write).await,
            };
            outcomes.iter().for_each(|outcome| sequence.record(outcome));
            done.extend(labels.iter().map(|item| item.index).zip(outcomes));
        }
        done
    }

    /// Reads the values of the objects in order, until the next one would not fit into a response.
    /// The first always fits. `None` stands for an object that no longer exists.
    pub async fn read_values(
        &self,
        ids: Vec<ObjectId>,
        mode: Option<RetrievalMode>,
    ) -> Result<Vec<Option<Bytes>>, ServiceError> {
        ids.iter().try_for_each(|id| self.check(Verb::Read, id))?;
        let mode = Some(self.query_mode(mode));
        let read = |id: ObjectId| async move { self.fetch(&id, mode).await };
        let mut reads = stream::iter(ids).map(read).buffered(VALUE_READS_MAX);
        let (mut values, mut size_bytes) = (Vec::new(), 0);
        while let Some(read) = reads.next().await {
            let ((object, _), _) = read?;
            size_bytes += object.as_ref().map_or(0, |it| it.value.len() + it.id.as_str().len());
            size_bytes += HIT_OVERHEAD_BYTES;
            if size_bytes as u64 > self.service.limits.object_bytes_max && !values.is_empty() {
                break;
            }
            values.push(object.map(|object| object.value));
        }
        Ok(values)
    }
}
