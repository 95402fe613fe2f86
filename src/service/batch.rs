//! Batches: many operations in one request.
//!
//! A batch is not a transaction: each operation succeeds or fails on its own, and other clients see
//! the intermediate states. Operations on the same object run in order; all others in any order.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicI64, AtomicU32, Ordering::Relaxed},
};

use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, FuturesUnordered},
};

use super::{
    DurabilityGuarantee, DurabilityScope, ServiceCall, ServiceError, writes::WriteOutcome,
};
use crate::RecordedMove;
use nomad_core::{
    access::Verb,
    group::{RetrievalMode, StorageMode},
    model::{
        change::{Change, Written},
        object::{Object, ObjectId, Tier, Version},
        position::Spot,
        time::Expiry,
    },
};

/// The maximum number of operations in a batch.
pub const BATCH_MAX: usize = 1_000;

/// The number of objects processed concurrently, so that one client cannot monopolise the node.
const CONCURRENCY: usize = 128;
/// The number of values of a page that are read concurrently.
const VALUE_READS_MAX: usize = 16;
/// The allowance for a hit's versions, position and home. With it, a page stays within the default
/// message limit of gRPC clients.
const HIT_OVERHEAD_BYTES: usize = 256;

/// One operation of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BatchOperation {
    Get,
    Change(Change),
    /// Moves the object and replaces its expiry. That is a new version of its value.
    MoveAndExpire(Option<Spot>, Option<Expiry>),
    /// See [`ServiceCall::move_or_create`].
    MoveOrCreate(Spot, Option<Option<Expiry>>),
    /// See [`ServiceCall::move_recorded`].
    Recorded(RecordedMove),
}

/// The output of a successful operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BatchOutput {
    /// `None` if the object does not exist.
    Read(Option<Object>),
    Written(Written),
    /// A recorded move has changed nothing, because the object's position has this newer version.
    Ignored(Version),
}

/// The result of an operation, and its durability.
pub type BatchResult = (Result<BatchOutput, ServiceError>, DurabilityGuarantee);

/// The value bytes that the response may still hold. Negative once a value did not fit.
struct ResponseBudget {
    left: AtomicI64,
    max_bytes: u64,
}

impl ResponseBudget {
    fn new(max_bytes: u64) -> Self {
        Self { left: AtomicI64::new(max_bytes as i64), max_bytes }
    }

    fn check(&self) -> Result<(), ServiceError> {
        let full = ServiceError::BatchFull { max_bytes: self.max_bytes };
        if self.left.load(Relaxed) < 0 { Err(full) } else { Ok(()) }
    }

    fn take(&self, object: Option<&Object>) -> Result<(), ServiceError> {
        let bytes = object.map_or(0, |object| object.value.len() as i64);
        self.left.fetch_sub(bytes, Relaxed);
        self.check()
    }
}

impl ServiceCall {
    /// Executes up to [`BATCH_MAX`] operations and returns their results in order. `mode` overrides
    /// the node's modes for all of them.
    ///
    /// # Errors
    /// Fails if the idempotency key belongs to another request. No operation has started then.
    pub async fn batch(
        &mut self,
        operations: Vec<(ObjectId, BatchOperation)>,
        mode: Option<StorageMode>,
    ) -> Result<Vec<BatchResult>, ServiceError> {
        // A read-only batch ignores its idempotency key.
        if operations.iter().any(|(_, operation)| *operation != BatchOperation::Get) {
            self.register_idempotency_key(self.cx)?;
        }
        let budget = ResponseBudget::new(self.service.limits.object_bytes_max);
        let mut queues = BTreeMap::<ObjectId, Vec<(usize, BatchOperation)>>::new();
        for (index, (id, operation)) in operations.into_iter().enumerate() {
            queues.entry(id).or_default().push((index, operation));
        }
        let (mut done, replicas) = (Vec::new(), AtomicU32::new(u32::MAX));
        {
            let (call, mut running) = (&*self, FuturesUnordered::new());
            let mut waiting = queues.into_iter();
            loop {
                let free = CONCURRENCY - running.len();
                running.extend(
                    waiting
                        .by_ref()
                        .take(free)
                        .map(|queue| call.run_queue(queue, mode, &budget, &replicas)),
                );
                let Some(results) = running.next().await else { break };
                done.extend(results);
            }
        }
        done.sort_unstable_by_key(|(index, ..)| *index);
        let is_quorum =
            !done.is_empty() && done.iter().all(|(_, _, scope)| *scope == DurabilityScope::Quorum);
        self.scope = if is_quorum { DurabilityScope::Quorum } else { DurabilityScope::Local };
        self.replicas = Some(replicas.into_inner()).filter(|count| *count != u32::MAX);
        let with_guarantee = |(_, result, scope)| (result, self.service.durability(scope));
        Ok(done.into_iter().map(with_guarantee).collect())
    }

    /// Like [`batch`](Self::batch), for a single operation.
    pub async fn batch_of_one(
        &mut self,
        (id, operation): (ObjectId, BatchOperation),
        mode: Option<StorageMode>,
    ) -> BatchResult {
        if operation != BatchOperation::Get
            && let Err(error) = self.register_idempotency_key(self.cx)
        {
            return (Err(error.into()), self.durability());
        }
        let (budget, replicas) =
            (ResponseBudget::new(self.service.limits.object_bytes_max), AtomicU32::new(0));
        let (result, scope) =
            self.run_operation(&id, (0, operation), mode, &budget, &replicas).await;
        (result, self.service.durability(scope))
    }

    /// Executes the operations on one object, in order. Each write lowers `replicas` to its own
    /// number of replicas.
    async fn run_queue(
        &self,
        (id, operations): (ObjectId, Vec<(usize, BatchOperation)>),
        mode: Option<StorageMode>,
        budget: &ResponseBudget,
        replicas: &AtomicU32,
    ) -> Vec<(usize, Result<BatchOutput, ServiceError>, DurabilityScope)> {
        let mut done = Vec::with_capacity(operations.len());
        for (index, operation) in operations {
            let (result, scope) =
                self.run_operation(&id, (index, operation), mode, budget, replicas).await;
            done.push((index, result, scope));
        }
        done
    }

    async fn run_operation(
        &self,
        id: &ObjectId,
        (index, operation): (usize, BatchOperation),
        mode: Option<StorageMode>,
        budget: &ResponseBudget,
        replicas: &AtomicU32,
    ) -> (Result<BatchOutput, ServiceError>, DurabilityScope) {
        // Each operation derives its own idempotency key, which is the same in a retry of the
        // batch.
        let mut cx = self.cx;
        cx.trace.idempotency_key = cx.trace.idempotency_key.map(|key| key.part(index));
        let written = |((written, provenance), scope): (WriteOutcome, DurabilityScope)| {
            if written.is_ok() {
                replicas.fetch_min(self.count_replicas(id, provenance.as_ref()), Relaxed);
            }
            (written.map(BatchOutput::Written).map_err(Into::into), scope)
        };
        let checked = match &operation {
            BatchOperation::Get => self.check(Verb::Read, id),
            BatchOperation::Change(change) => self.check_change(id, change),
            BatchOperation::MoveAndExpire(..) => self.check_expiring_move(id),
            BatchOperation::MoveOrCreate(_, expiry)
            | BatchOperation::Recorded(RecordedMove { expiry, .. }) => {
                self.check_upsert(id, *expiry)
            }
        };
        if let Err(denied) = checked {
            return (Err(denied), DurabilityScope::Local);
        }
        let ended = match operation {
            BatchOperation::Get => {
                let read = self.get_one(id, mode, budget).await;
                read.map(|(object, scope)| (Ok(BatchOutput::Read(object)), scope))
            }
            BatchOperation::Change(change) => {
                let is_conditional = !change.is_unconditional() && !change.is_move();
                let mode = if is_conditional { self.conditional_mode(mode) } else { mode };
                self.change(cx, Tier::Group, id, change, mode).await.map(written)
            }
            BatchOperation::MoveAndExpire(spot, expires_at) => {
                Box::pin(self.move_and_expire(cx, id, spot, expires_at)).await.map(written)
            }
            BatchOperation::Recorded(recorded) => {
                let own = Some(recorded.version());
                let ended = Box::pin(self.record(cx, id, recorded, mode)).await.map(written);
                ended.map(|ended| match ended {
                    (Ok(BatchOutput::Written(it)), scope) if it.version() != own => {
                        (Ok(BatchOutput::Ignored(it.version().unwrap_or_default())), scope)
                    }
                    ended => ended,
                })
            }
            BatchOperation::MoveOrCreate(spot, expiry) => {
                Box::pin(self.upsert(cx, id, spot, expiry, mode)).await.map(written)
            }
        };
        ended.unwrap_or_else(|error| (Err(error), DurabilityScope::Local))
    }

    /// Reads the values of the objects in order, until the next one would not fit into a response.
    /// The first always fits. `None` stands for an object that no longer exists.
    pub async fn read_values(
        &self,
        ids: Vec<ObjectId>,
        mode: Option<RetrievalMode>,
    ) -> Result<Vec<Option<Bytes>>, ServiceError> {
        ids.iter().try_for_each(|id| self.check(Verb::Read, id))?;
        let read = |id: ObjectId| async move { self.fetch(Tier::Group, &id, mode).await };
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

    async fn get_one(
        &self,
        id: &ObjectId,
        mode: Option<StorageMode>,
        budget: &ResponseBudget,
    ) -> Result<(Option<Object>, DurabilityScope), ServiceError> {
        let mode = mode.map(|mode| match mode {
            StorageMode::Fast => RetrievalMode::Fast,
            StorageMode::Safe => RetrievalMode::Safe,
        });
        budget.check()?;
        let ((mut object, _), scope) = self.fetch(Tier::Group, id, mode).await?;
        self.hide_position(&mut object).await?;
        budget.take(object.as_ref())?;
        Ok((object, scope))
    }
}
