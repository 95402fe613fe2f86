//! Many operations in one request. It is no transaction: each one is done or refused by itself, and others see what lies between.
//! Those on the same object are done one after the other, in their order; the rest in any order.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicI64, Ordering::Relaxed},
};

use futures::{StreamExt as _, stream::FuturesUnordered};

use super::{DurabilityGuarantee, DurabilityScope, ServiceCall, ServiceError};
use nomad_core::{
    group::{RetrievalMode, StorageMode},
    model::{
        change::{Change, Written},
        object::{Object, ObjectId, Tier},
    },
};

/// The most operations of a batch.
pub const BATCH_MAX: usize = 1_000;

/// How many objects of a batch are worked on at once, so that one client does not take the node.
const CONCURRENCY: usize = 128;

/// One operation of a batch, on an object of the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BatchOperation {
    /// Read it.
    Get,
    /// Write or remove it.
    Change(Change),
}

/// What an operation has brought.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BatchOutput {
    /// The object; `None` = there is none.
    Read(Option<Object>),
    /// What the write did.
    Written(Written),
}

/// How an operation has ended, and how durable what that tells is.
pub type BatchResult = (Result<BatchOutput, ServiceError>, DurabilityGuarantee);

/// The bytes of value that the answer may still carry; below 0 once something had no room.
struct ResponseBudget {
    left: AtomicI64,
    max_bytes: u64,
}

impl ResponseBudget {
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
    /// Does up to [`BATCH_MAX`] operations, in the node's modes unless the request names one for all. Returns their results in
    /// their order.
    ///
    /// # Errors
    /// When the request has the name of another one: then none of them was begun.
    pub async fn batch(
        &mut self,
        operations: Vec<(ObjectId, BatchOperation)>,
        mode: Option<StorageMode>,
    ) -> Result<Vec<BatchResult>, ServiceError> {
        // A read may have any name.
        if operations.iter().any(|(_, operation)| *operation != BatchOperation::Get) {
            self.register_idempotency_key(self.cx)?;
        }
        let max_bytes = self.service.limits.object_bytes_max;
        let budget = ResponseBudget { left: AtomicI64::new(max_bytes as i64), max_bytes };
        let mut queues = BTreeMap::<ObjectId, Vec<(usize, BatchOperation)>>::new();
        for (index, (id, operation)) in operations.into_iter().enumerate() {
            queues.entry(id).or_default().push((index, operation));
        }
        let mut done = Vec::new();
        {
            let (call, mut running) = (&*self, FuturesUnordered::new());
            let mut waiting = queues.into_iter();
            loop {
                let free = CONCURRENCY - running.len();
                running.extend(
                    waiting.by_ref().take(free).map(|queue| call.run_queue(queue, mode, &budget)),
                );
                let Some(results) = running.next().await else { break };
                done.extend(results);
            }
        }
        done.sort_unstable_by_key(|(index, ..)| *index);
        let is_quorum =
            !done.is_empty() && done.iter().all(|(_, _, scope)| *scope == DurabilityScope::Quorum);
        self.scope = if is_quorum { DurabilityScope::Quorum } else { DurabilityScope::Local };
        let with_guarantee = |(_, result, scope)| (result, self.service.durability(scope));
        Ok(done.into_iter().map(with_guarantee).collect())
    }

    /// Does the operations on one object.
    async fn run_queue(
        &self,
        (id, operations): (ObjectId, Vec<(usize, BatchOperation)>),
        mode: Option<StorageMode>,
        budget: &ResponseBudget,
    ) -> Vec<(usize, Result<BatchOutput, ServiceError>, DurabilityScope)> {
        let mut done = Vec::with_capacity(operations.len());
        for (index, operation) in operations {
            let (result, scope) = match operation {
                BatchOperation::Get => match self.get_one(&id, mode, budget).await {
                    Ok((object, scope)) => (Ok(BatchOutput::Read(object)), scope),
                    Err(error) => (Err(error), DurabilityScope::Local),
                },
                BatchOperation::Change(change) => {
                    // Each has a name of its own, which is the same when the batch is tried again.
                    let mut cx = self.cx;
                    cx.trace.idempotency_key =
                        cx.trace.idempotency_key.map(|name| name.part(index));
                    match self.change(cx, Tier::Group, &id, change, mode).await {
                        Ok(((Ok(written), _), scope)) => (Ok(BatchOutput::Written(written)), scope),
                        Ok(((Err(refusal), _), scope)) => (Err(refusal.into()), scope),
                        Err(error) => (Err(error), DurabilityScope::Local),
                    }
                }
            };
            done.push((index, result, scope));
        }
        done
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
        let ((object, _), scope) = self.fetch(Tier::Group, id, mode).await?;
        budget.take(object.as_ref())?;
        Ok((object, scope))
    }
}
