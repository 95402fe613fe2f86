//! The write path: safe writes go to a quorum of the object's replicas, and fast writes to this
//! node's outbox, which replicates them in the background.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use tokio::time::{sleep, timeout};

use super::{
    ErrorKind, HomePath, Provenance, ReadPath, ServiceError, Source,
    idempotency::{IdempotencyCache, IdempotencyState},
};
use nomad_actors::{
    conflicts::ConflictResolver,
    outbox::{OutboxError, OutboxMsg},
    shared::group_view::GroupView,
    triggers::SharedCatalog,
};
use nomad_core::{
    group::{StorageMode, view::RoleState},
    home::group_message::ObjectOp,
    model::{
        change::{Change, Condition, WriteRefusal, Written},
        object::ObjectId,
    },
    outbox::{FastWrite, OutboxRefusal},
    register::{
        Value,
        error::{self, ReplicationError},
    },
};
use nomad_ports::{ObjectStore, object_store::StoreError};
use nomad_runtime::{Address, RequestContext};

/// The time that a fast write which may create its object waits for other groups.
const REMOTE_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a safe write waits for this node's fast write of the same object, and how often it looks.
const OWN_WRITE_TIMEOUT: Duration = Duration::from_millis(500);
const OWN_WRITE_INTERVAL: Duration = Duration::from_millis(1);
/// The same for any change of a subject. A move may stay in the outbox for half a second before its merge.
const SUBJECT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The result or refusal of a write, and its provenance if there are several groups.
pub type WriteOutcome = (Result<Written, WriteRefusal>, Option<Provenance>);

/// Writes objects. Cheap to clone.
#[derive(Clone)]
pub struct WritePath {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) view: GroupView,
    pub(super) homes: HomePath,
    pub(super) outbox: Address<OutboxMsg>,
    /// Reads the current value for a fast write.
    pub(super) reads: ReadPath,
    pub(super) conflicts: ConflictResolver,
    pub(super) catalog: SharedCatalog,
    pub(super) idempotency: IdempotencyCache,
}

/// Waits for the earlier changes of a subject.
async fn await_order(is_pending: impl Fn() -> bool) -> Result<(), ServiceError> {
    let replicated = async {
        while is_pending() {
            sleep(OWN_WRITE_INTERVAL).await;
        }
    };
    timeout(SUBJECT_TIMEOUT, replicated)
        .await
        .map_err(|_| ServiceError::Outbox(OutboxRefusal::Unordered))
}

impl WritePath {
    /// Writes an object. The inner error is a refusal that changed nothing. After an outer error,
    /// the outcome may be unknown.
    pub async fn write(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: Change,
        mode: StorageMode,
    ) -> Result<WriteOutcome, ServiceError> {
        self.check_store(&change)?;
        // A standalone single node is its own quorum, so both modes cost one fsync.
        let is_standalone = {
            let view = self.view.load();
            view.is_single_member() && !view.is_federated()
        };
        let (is_move, is_subject) = (change.is_move(), self.catalog.is_subject(id));
        if is_subject && self.catalog.has_live_crossings(id) {
            Box::pin(await_order(|| self.catalog.has_live_crossings(id))).await?;
        }
        let outcome = if mode == StorageMode::Safe || is_standalone {
            if is_subject {
                Box::pin(self.await_subject(id)).await?;
            } else if change.reads_value() && !is_move && self.has_fast_write(id) {
                Box::pin(self.await_fast_writes([id].into_iter())).await;
            }
            let outcome = self.write_safe(from, cx, id, change).await?;
            // A single node's reads already show a salvaged object, which its register lacks until
            // the outbox has merged it.
            if is_standalone
                && outcome.0 == Err(WriteRefusal::Missing)
                && matches!(self.store.outbox_entry(id)?, Some(Value::Live(_)))
            {
                return Err(ReplicationError::NotReady.into());
            }
            outcome
        } else {
            // Boxed, because the future takes kilobytes, which every enclosing future would copy.
            Box::pin(self.write_fast(from, cx, id, change)).await?
        };
        if let (Ok(written), false) = (&outcome.0, is_standalone || is_move) {
            self.reads.own_writes.record(id.clone(), *written, self.reads.system.clock.monotonic());
        }
        Ok(outcome)
    }

    /// Fails if this node's store would refuse a change.
    pub(crate) fn check_store(&self, change: &Change) -> Result<(), ServiceError> {
        let health = self.store.health();
        let refusal =
            if change.is_delete() { health.refusal_of_deletions() } else { health.refusal() };
        if let Some(reason) = refusal {
            return Err(StoreError::ReadOnly { reason: reason.to_owned() }.into());
        }
        Ok(())
    }

    fn has_fast_write(&self, id: &ObjectId) -> bool {
        matches!(self.store.outbox_entry(id), Ok(Some(_)))
    }

    /// Waits until this node's fast writes of objects are replicated, so that a client's condition or
    /// edit which follows one finds it in the register. Without a quorum, the round fails anyway.
    pub(crate) async fn await_fast_writes(&self, ids: impl Iterator<Item = &ObjectId>) {
        let replicated = async {
            for id in ids {
                let has_moves =
                    || self.catalog.has_live_crossings(id) || self.has_fast_write(&id.of_move());
                while self.has_fast_write(id) || self.catalog.is_subject(id) && has_moves() {
                    sleep(OWN_WRITE_INTERVAL).await;
                }
            }
        };
        let _ = timeout(OWN_WRITE_TIMEOUT, replicated).await;
    }

    /// Waits until this node's fast changes of a subject are replicated, so that a safe one does not overtake
    /// them (trigger rule 4).
    pub(crate) async fn await_subject(&self, id: &ObjectId) -> Result<(), ServiceError> {
        let moved = id.of_move();
        await_order(|| self.has_fast_write(id) || self.has_fast_write(&moved)).await
    }

    fn write_safe(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: Change,
    ) -> impl Future<Output = Result<WriteOutcome, ServiceError>> {
        // Boxed, because each of the six enclosing futures would copy it twice.
        Box::pin(self.homes.run(from, cx, id, ObjectOp::Change(change))).map(|ended| {
            let (ended, provenance) = ended?;
            Ok((ended.written()?, provenance))
        })
    }

    async fn write_fast(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: Change,
    ) -> Result<WriteOutcome, ServiceError> {
        let guard = match cx.trace.idempotency_key.map(|key| self.idempotency.begin(key)) {
            Some(IdempotencyState::Done(written)) => return Ok((Ok(written), None)),
            Some(IdempotencyState::Running) => return Err(ReplicationError::Running.into()),
            Some(IdempotencyState::First(guard)) => Some(guard),
            None => None,
        };
        let current = match self.current_value(from, cx, id, &change).await {
            // The local copy is corrupt. A round reads the other replicas and repairs it. Only a
            // round can replace a value that is lost, too.
            Err(
                ServiceError::Store(StoreError::Damaged { .. })
                | ServiceError::NotDone(ReplicationError::Unrecoverable),
            ) => {
                return self.write_safe(from, cx, id, change).await;
            }
            current => current?,
        };
        let (current_version, is_move) = (current.version(), change.is_move());
        let queued = match self.needs_quorum(from, cx, id, (&change, &current)).await {
            true => None,
            false => self.enqueue(from, cx, id, (&change, current)).await?,
        };
        let Some(ended) = queued else {
            match self.catalog.is_subject(id) {
                true => Box::pin(self.await_subject(id)).await?,
                false => Box::pin(self.await_fast_writes([id].into_iter())).await,
            }
            let outcome = self.write_safe(from, cx, id, change).await?;
            if let Ok(written) = outcome.0 {
                // The replicas that lag lack this write, too.
                if !is_move {
                    self.reads.commits.supersede(id, written);
                }
                guard.into_iter().for_each(|guard| guard.complete(written));
            }
            return Ok(outcome);
        };
        if let Ok(written) = &ended
            && !is_move
        {
            self.reads.record_own_write(id, *written, current_version);
        }
        if let (Some(guard), Ok(written)) = (guard, &ended) {
            guard.complete(*written);
        }
        // The write is on the local disk. Its home is determined later.
        let is_federated = self.view.load().is_federated();
        Ok((ended, is_federated.then_some(Provenance::new(None, Source::Local))))
    }

    /// Puts a write into the outbox. Returns `None` if it must run as a safe one: the node is leaving, or
    /// the write would hide a visit.
    async fn enqueue(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        (change, seen): (&Change, Value),
    ) -> Result<Option<Result<Written, WriteRefusal>>, ServiceError> {
        if self.view.load().state == RoleState::Leaving {
            return Ok(None);
        }
        let unreachable_home = self.homes.unreachable_home(id, &seen);
        let write = Box::new(FastWrite { change: change.clone(), seen, unreachable_home });
        let make = |reply| OutboxMsg::Put { id: id.clone(), write, reply };
        match self.outbox.ask(from, cx, make).await? {
            Err(OutboxError::Refused(OutboxRefusal::Closed | OutboxRefusal::Unordered)) => Ok(None),
            Err(OutboxError::Refused(OutboxRefusal::Late(version))) => {
                Ok(Some(Ok(Written::Stored { version, created: false })))
            }
            ended => Ok(Some(ended?)),
        }
    }

    /// Returns whether a fast write must run as a safe one: it would be evaluated against the value from
    /// before this node's transaction, or refused because of the value from before another of its writes.
    /// A quorum has to confirm the latter, because fast writes continue without one.
    async fn needs_quorum(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        (change, current): (&Change, &Value),
    ) -> bool {
        let (version, object) = (current.version(), current.object());
        let now = self.reads.system.clock.monotonic();
        self.reads.commits.is_missed_by(id, version, object.is_some(), now)
            || change.check(object).is_err()
                && self.reads.own_writes.is_missed_by(id, version, object.is_some(), now)
                && Box::pin(self.reads.read_own_write(from, cx, id, version)).await.is_some()
    }

    /// Returns the current value, against which a fast write is evaluated.
    pub(crate) async fn current_value(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: &Change,
    ) -> Result<Value, ServiceError> {
        let must_confirm = match change {
            Change::Write { condition: Condition::Any, .. } => false,
            // An up-to-date replica knows by itself whether an object exists.
            Change::Write { condition: Condition::Absent, .. } => {
                !self.reads.repair.read().is_current
            }
            _ => true,
        };
        // Repeated moves of an object skip the lookup.
        if change.is_move()
            && let Some(object) = self.homes.location_cache.recent(id)
        {
            return Ok(Value::Live(object));
        }
        let requires_existing = change.check(None).is_err();
        let may_be_remote = self.view.load().is_federated() && !id.is_hidden();
        let read = self.reads.read_for_write(from, cx, id, must_confirm);
        let current = match may_be_remote && !requires_existing {
            true => timeout(REMOTE_LOOKUP_TIMEOUT, read).await.unwrap_or(Ok(Value::Absent)),
            false => read.await,
        };
        match current {
            // Fast writes stay available when no replica is reachable: a write that may create the
            // object is accepted as its newest version. One that requires an existing object cannot
            // be decided.
            Err(
                ServiceError::NotDone(ReplicationError::NoReplica { .. }) | ServiceError::Home(_),
            ) if !requires_existing => Ok(Value::Absent),
            // The home, or the group of the object's directory slot, has no quorum.
            Err(error @ ServiceError::NotDone(_))
                if may_be_remote && !requires_existing && error.kind() != ErrorKind::Defect =>
            {
                Ok(Value::Absent)
            }
            Ok(current) if requires_existing && current.object().is_none() => {
                Box::pin(self.confirm_absent(from, cx, id, current)).await
            }
            current => current,
        }
    }

    /// Confirms with the home that an object is absent. With several groups, a lookup can miss an
    /// object while it is transferred or while nodes switch groups.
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
            // The home is unreachable, but a tombstone was found.
            Err(_) if current != Value::Absent => Ok(current),
            Err(error) => Err(error.into()),
        }
    }
}
