//! Many operations in one request. It is no transaction: each one is done or refused by itself, and others see what lies between.
//! Those on the same object are done one after the other, in their order; the rest in any order.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicI64, Ordering::Relaxed},
};

use futures::{StreamExt as _, stream::FuturesUnordered};

use super::{Assurance, Reach, ServiceCall, ServiceError};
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
const AT_ONCE: usize = 128;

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
pub enum BatchDone {
    /// The object; `None` = there is none.
    Read(Option<Object>),
    /// What the write did.
    Written(Written),
}

/// How an operation has ended, and how durable what that tells is.
pub type BatchResult = (Result<BatchDone, ServiceError>, Assurance);

/// The bytes of value that the answer may still carry; below 0 once something had no room.
struct AnswerRoom {
    left: AtomicI64,
    max_bytes: u64,
}

impl AnswerRoom {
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
            self.note(self.cx)?;
        }
        let max_bytes = self.service.limits.object_bytes_max;
        let room = AnswerRoom { left: AtomicI64::new(max_bytes as i64), max_bytes };
        let mut lines = BTreeMap::<ObjectId, Vec<(usize, BatchOperation)>>::new();
        for (place, (id, operation)) in operations.into_iter().enumerate() {
            lines.entry(id).or_default().push((place, operation));
        }
        let mut done = Vec::new();
        {
            let (call, mut running) = (&*self, FuturesUnordered::new());
            let mut waiting = lines.into_iter();
            loop {
                let free = AT_ONCE - running.len();
                running
                    .extend(waiting.by_ref().take(free).map(|line| call.line(line, mode, &room)));
                let Some(results) = running.next().await else { break };
                done.extend(results);
            }
        }
        done.sort_unstable_by_key(|(place, ..)| *place);
        let is_agreed =
            !done.is_empty() && done.iter().all(|(_, _, reach)| *reach == Reach::Quorum);
        self.reach = if is_agreed { Reach::Quorum } else { Reach::Local };
        let assured = |(_, result, reach)| (result, self.service.assurance(reach));
        Ok(done.into_iter().map(assured).collect())
    }

    /// Does the operations on one object.
    async fn line(
        &self,
        (id, operations): (ObjectId, Vec<(usize, BatchOperation)>),
        mode: Option<StorageMode>,
        room: &AnswerRoom,
    ) -> Vec<(usize, Result<BatchDone, ServiceError>, Reach)> {
        let mut done = Vec::with_capacity(operations.len());
        for (place, operation) in operations {
            let (result, reach) = match operation {
                BatchOperation::Get => match self.get_one(&id, mode, room).await {
                    Ok((object, reach)) => (Ok(BatchDone::Read(object)), reach),
                    Err(error) => (Err(error), Reach::Local),
                },
                BatchOperation::Change(change) => {
                    // Each has a name of its own, which is the same when the batch is tried again.
                    let mut cx = self.cx;
                    cx.trace.name = cx.trace.name.map(|name| name.part(place));
                    match self.change(cx, Tier::Group, &id, change, mode).await {
                        Ok(((Ok(written), _), reach)) => (Ok(BatchDone::Written(written)), reach),
                        Ok(((Err(refusal), _), reach)) => (Err(refusal.into()), reach),
                        Err(error) => (Err(error), Reach::Local),
                    }
                }
            };
            done.push((place, result, reach));
        }
        done
    }

    async fn get_one(
        &self,
        id: &ObjectId,
        mode: Option<StorageMode>,
        room: &AnswerRoom,
    ) -> Result<(Option<Object>, Reach), ServiceError> {
        let mode = mode.map(|mode| match mode {
            StorageMode::Fast => RetrievalMode::Fast,
            StorageMode::Safe => RetrievalMode::Safe,
        });
        room.check()?;
        let ((object, _), reach) = self.fetch(Tier::Group, id, mode).await?;
        room.take(object.as_ref())?;
        Ok((object, reach))
    }
}
