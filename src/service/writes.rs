//! Writes objects of the group: safe ones by a quorum of their replicas, fast ones into this node's outbox, from where they
//! reach the replicas by themselves.

use std::sync::Arc;

use super::{
    HomePath, Provenance, ReadPath, ServiceError, Source,
    idempotency::{IdempotencyCache, IdempotencyState},
};
use nomad_actors::{
    outbox::OutboxMsg, repair_sweeper::RepairStatusCell, settler::TransferFn,
    shared::group_view::GroupView,
};
use nomad_core::{
    group::StorageMode,
    home::group_message::ObjectOp,
    model::{
        change::{Change, Condition, WriteRefusal, Written},
        object::ObjectId,
    },
    register::{
        Value,
        error::{self, ReplicationError},
    },
};
use nomad_ports::{ObjectStore, object_store::StoreError};
use nomad_runtime::{Address, RequestContext};

/// What a write did, or why it did nothing; and where, if there are several groups.
pub type WriteOutcome = (Result<Written, WriteRefusal>, Option<Provenance>);

/// The way to write objects of the group. Cheap to clone.
#[derive(Clone)]
pub struct WritePath {
    /// What this node keeps.
    pub(super) store: Arc<dyn ObjectStore>,
    /// The node and its group.
    pub(super) view: GroupView,
    /// The way to the registers, wherever they are.
    pub(super) homes: HomePath,
    /// Who keeps fast writes.
    pub(super) outbox: Address<OutboxMsg>,
    /// How to see what is there.
    pub(super) reads: ReadPath,
    /// Whether this node's replicas have what the others have.
    pub(super) repair: Arc<RepairStatusCell>,
    /// The writes that clients gave a name.
    pub(super) idempotency: IdempotencyCache,
}

impl WritePath {
    /// Returns how objects are taken to other groups.
    pub fn transfer_fn(&self) -> TransferFn {
        self.homes.transfer_fn()
    }

    /// Writes an object. The inner error is a refusal that left everything as it was.
    ///
    /// # Errors
    /// When it is not done, or not known to be.
    pub async fn write(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: Change,
        mode: StorageMode,
    ) -> Result<WriteOutcome, ServiceError> {
        let health = self.store.health();
        let refusal =
            if change.is_delete() { health.refusal_of_deletions() } else { health.refusal() };
        if let Some(reason) = refusal {
            return Err(StoreError::ReadOnly { reason: reason.to_owned() }.into());
        }
        // Alone, this node is every quorum there is: one fsync either way.
        let is_standalone = {
            let view = self.view.load();
            view.is_single_member() && !view.is_federated()
        };
        if mode == StorageMode::Safe || is_standalone {
            return self.write_safe(from, cx, id, change).await;
        }
        // Boxed: it is some kilobytes, which every future around it would copy.
        Box::pin(self.write_fast(from, cx, id, change)).await
    }

    async fn write_safe(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: Change,
    ) -> Result<WriteOutcome, ServiceError> {
        let (ended, provenance) = self.homes.run(from, cx, id, ObjectOp::Change(change)).await?;
        Ok((ended.written()?, provenance))
    }

    async fn write_fast(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: Change,
    ) -> Result<WriteOutcome, ServiceError> {
        let guard = match cx.trace.idempotency_key.map(|name| self.idempotency.begin(name)) {
            Some(IdempotencyState::Done(written)) => return Ok((Ok(written), None)),
            Some(IdempotencyState::Running) => return Err(ReplicationError::Running.into()),
            Some(IdempotencyState::First(guard)) => Some(guard),
            None => None,
        };
        let current = match self.current_value(from, cx, id, &change).await {
            // This node's copy does not read back: a round knows what the others have, and mends it.
            Err(ServiceError::Store(StoreError::Damaged { .. })) => {
                return Box::pin(self.write_safe(from, cx, id, change)).await;
            }
            current => current?,
        };
        let (current_version, is_move) = (current.version(), change.is_move());
        let make = |reply| OutboxMsg::Put { id: id.clone(), change, current, reply };
        let ended = self.outbox.ask(from, cx, make).await??;
        if let Ok(written) = &ended
            && !is_move
        {
            self.reads.record_own_write(id, *written, current_version);
        }
        if let (Some(guard), Ok(written)) = (guard, &ended) {
            guard.complete(*written);
        }
        // It is on this disk; where it goes from here is found out later.
        let is_federated = self.view.load().is_federated();
        Ok((ended, is_federated.then_some(Provenance::new(None, Source::Local))))
    }

    /// Looks up what a fast write is decided by.
    async fn current_value(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: &Change,
    ) -> Result<Value, ServiceError> {
        let must_confirm = match change {
            Change::Write { condition: Condition::Any, .. } => false,
            // A replica that is known to lack nothing knows by itself whether an object is there.
            Change::Write { condition: Condition::Absent, .. } => !self.repair.read().is_current,
            _ => true,
        };
        // Whoever moves an object again and again need not look for it each time.
        if change.is_move()
            && let Some(object) = self.homes.location_cache.recent(id)
        {
            return Ok(Value::Live(object));
        }
        let current = self.reads.read_for_write(from, cx, id, must_confirm).await;
        let requires_existing = change.check(None).is_err();
        match current {
            // Fast writes go on when none of the replicas can be seen: what would create the object here is kept as the
            // newest of it. What needs one to be there cannot be decided.
            Err(
                ServiceError::NotDone(ReplicationError::NoReplica { .. }) | ServiceError::Home(_),
            ) if !requires_existing => Ok(Value::Absent),
            Ok(current) if requires_existing && current.object().is_none() => {
                Box::pin(self.confirm_absent(from, cx, id, current)).await
            }
            current => current,
        }
    }

    /// Asks the home of an object of which nothing was found but that it has gone, if at all: in a network of several groups that can be wrong
    /// while it changes its home, or nodes their groups.
    async fn confirm_absent(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        current: Value,
    ) -> Result<Value, ServiceError> {
        let is_federated = {
            let view = self.view.load();
            error::ensure_serving(&view)?;
            view.is_federated()
        };
        if !is_federated || id.is_hidden() {
            return Ok(current);
        }
        match self.homes.run(from, cx, id, ObjectOp::Read).await {
            Ok((ended, _)) => Ok(ended.read()?.map_or(current, Value::Live)),
            // Somebody knows that it was deleted.
            Err(_) if current != Value::Absent => Ok(current),
            Err(error) => Err(error),
        }
    }
}
