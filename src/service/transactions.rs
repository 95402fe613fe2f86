//! Transactions: validates a request and passes it to the `transactions` actor.

use std::{collections::BTreeSet, sync::Arc};

use futures::future::try_join_all;

use crate::{DurabilityScope, ServiceCall, ServiceError};
use nomad_actors::messages::transactions::TransactionsMsg;
use nomad_core::{
    access::Verb,
    filter::Filter,
    group::StorageMode,
    model::{
        change::{Change, WriteRefusal},
        near::NearCheck,
        object::ObjectId,
        wire::Feature,
    },
    order::Dependency,
    transaction::{
        Committed, OPERATIONS_MAX, Operation, OperationOutput, RefusalCause, StepError,
        TRANSACTION_BYTES_MAX, TransactionError, TransactionFailure,
    },
    write::{Op, OpMode, Requirements, Write},
};

impl ServiceCall {
    /// Executes operations on several objects atomically.
    ///
    /// # Errors
    /// Nothing has changed, unless the error's outcome is unknown. Then all of it may take effect.
    pub async fn transaction(
        &mut self,
        items: Vec<(ObjectId, Op)>,
    ) -> Result<Committed, ServiceError> {
        (self.scope, self.provenance) = (DurabilityScope::Local, None);
        if !(1..=OPERATIONS_MAX).contains(&items.len()) {
            return Err(TransactionError::Count { count: items.len() }.into());
        }
        let service = Arc::clone(&self.service);
        service.await_group(self.cx).await?;
        let (mut operations, mut sent_bytes) = (Vec::with_capacity(items.len()), 0);
        for (index, (id, op)) in items.into_iter().enumerate() {
            match self.check_operation(&id, op, &mut sent_bytes).await {
                Ok(operation) => operations.push((id, operation)),
                Err(cause) => {
                    return Err(ServiceError::Operation {
                        index,
                        id,
                        current: None,
                        cause: cause.into(),
                    });
                }
            }
        }
        let changes = operations.iter().filter_map(|(id, it)| Some((id, it.change()?)));
        let (mut replicas, mut dependency) = (None, Dependency::Preferred);
        for (id, change) in changes {
            if change.is_delete() {
                dependency = Dependency::of(change, None);
            }
            service.writes.check_store(change)?;
            service.writes.homes.location_cache.forget_object(id);
            replicas = replicas.into_iter().chain([self.count_replicas(id, None)]).min();
        }
        if replicas.is_some() {
            self.register_idempotency_key(self.cx)?;
        }
        let ids: Vec<_> = operations.iter().map(|(id, _)| id.clone()).collect();
        let earlier = |id| service.writes.earlier.replicate(self.from, self.cx, id, dependency);
        let distinct: Vec<_> = BTreeSet::from_iter(&ids).into_iter().map(earlier).collect();
        try_join_all(distinct).await.map_err(|it| service.with_outage(ServiceError::Outbox(it)))?;

        let start = service.system.clock.monotonic();
        let make = |reply| TransactionsMsg::Begin { operations, reply };
        let asked = service.writes.homes.transactions.ask(self.from, self.cx, make).await;
        let now = service.system.clock.monotonic();
        service.latencies.on_write(StorageMode::Safe, now.since(start));
        let result = asked.map_err(ServiceError::of_change)?;
        if matches!(result, Ok(_) | Err(TransactionFailure::Refused { .. })) {
            self.scope = DurabilityScope::Quorum;
        }
        let mut committed = result.map_err(|failure| service.with_outage(failure))?;
        self.replicas = replicas;
        for (id, output) in ids.into_iter().zip(&mut committed.outputs) {
            if let OperationOutput::Written(written) = output {
                written.version().inspect(|it| service.writes.earlier.order.observe(*it));
                if written.version().is_none() {
                    self.on_deleted(&id);
                }
                service.reads.session.lock_for_commit(now).on_committed(id, *written, now);
            }
            // The transaction has committed, so a bound that cannot be read hides the position.
            if let OperationOutput::Read(object) = output
                && self.hide_position(object).await.is_err()
            {
                object.iter_mut().for_each(|object| object.position = None);
            }
        }
        Ok(committed)
    }

    /// Checks an operation's grants and content, and adds its value's size to `sent_bytes`.
    async fn check_operation(
        &self,
        id: &ObjectId,
        op: Op,
        sent_bytes: &mut u64,
    ) -> Result<Operation, ServiceError> {
        let change = match op {
            Op::Get(condition) => {
                return self.check(Verb::Read, id).map(|()| Operation::Get(condition));
            }
            Op::Check(condition) => {
                return self.check(Verb::Read, id).map(|()| Operation::Check(condition));
            }
            Op::GetIf(condition, required) => {
                return Ok(match self.check_read(id, required).await? {
                    (Some(near), filter) => Operation::GetNear(condition, near, filter),
                    (None, Some(filter)) => Operation::GetIf(condition, filter),
                    (None, None) => Operation::Get(condition),
                });
            }
            Op::CheckIf(condition, required) => {
                return Ok(match self.check_read(id, required).await? {
                    (Some(near), filter) => Operation::CheckNear(condition, near, filter),
                    (None, Some(filter)) => Operation::CheckIf(condition, filter),
                    (None, None) => Operation::Check(condition),
                });
            }
            Op::Write(write) if write.is_move() => Box::pin(self.check_move(id, write)).await?,
            Op::Write(write) => self.prepare(id, write, Some(OpMode::Safe)).await?.change,
        };
        *sent_bytes += change.value_bytes() as u64;
        match *sent_bytes {
            len_bytes if len_bytes > TRANSACTION_BYTES_MAX => {
                Err(TransactionError::TooLarge { len_bytes }.into())
            }
            _ => Ok(Operation::Change(change)),
        }
    }

    async fn check_read(
        &self,
        id: &ObjectId,
        Requirements { filter, near }: Requirements,
    ) -> Result<(Option<Box<NearCheck>>, Option<Filter>), ServiceError> {
        self.check(Verb::Read, id)?;
        let Some(near) = near else { return Ok((None, filter)) };
        Ok((Some(Box::new(Box::pin(self.check_of_condition(id, *near)).await?)), filter))
    }

    async fn check_move(&self, id: &ObjectId, write: Write) -> Result<Change, ServiceError> {
        self.authorize(|access| access.check_unlimited("move an object in a transaction"))?;
        if write.creates() {
            self.authorize(|access| access.check_upsert(id))?;
        }
        let change = self.prepare(id, write, Some(OpMode::Safe)).await?.change;
        if !change.fits_transaction() {
            return Err(TransactionError::Move.into());
        }
        self.require(Feature::Guards, "a move in a transaction").await.map(|()| change)
    }
}

impl From<StepError> for ServiceError {
    fn from(error: StepError) -> Self {
        match error {
            StepError::Replication(error) => error.into(),
            StepError::Home(error) => error.into(),
        }
    }
}

impl From<TransactionFailure> for ServiceError {
    fn from(failure: TransactionFailure) -> Self {
        let (index, id, current, cause) = match failure {
            TransactionFailure::Whole(error) => return error.into(),
            TransactionFailure::Unavailable { index, id, error } => (index, id, None, error.into()),
            TransactionFailure::Refused { index, id, current, cause } => match cause {
                RefusalCause::Write(
                    whole @ (WriteRefusal::IdempotencyKeyReused { .. } | WriteRefusal::LateResend),
                ) => {
                    return whole.into();
                }
                RefusalCause::Write(refusal) => (index, id, current, refusal.into()),
                RefusalCause::TooLarge { len_bytes } => {
                    (index, id, None, TransactionError::TooLarge { len_bytes }.into())
                }
            },
        };
        Self::Operation { index, id, current, cause: Box::new(cause) }
    }
}
