//! The write path: safe writes go to a quorum of the object's replicas, and fast writes to this
//! node's outbox, which replicates them in the background.

use std::{sync::Arc, time::Duration};

use tokio::time::timeout;

use super::{
    ErrorKind, HomePath, Provenance, ReadPath, ServiceError, Source,
    idempotency::{IdempotencyCache, IdempotencyState},
};
use nomad_actors::{
    conflicts::ConflictResolver,
    outbox::{OutboxError, OutboxMsg},
    shared::group_view::GroupView,
    triggers::SharedCatalog,
    write_order::EarlierWrites,
};
use nomad_core::{
    group::{StorageMode, view::RoleState},
    history::FULL_REASON,
    home::group_message::ObjectOp,
    model::{
        change::{Applied, Change, Condition, WriteRefusal, Written},
        object::ObjectId,
    },
    order::{Dependency, OrderStep, Writer},
    outbox::{FastWrite, OutboxRefusal},
    register::{
        RegisterOutcome, Value,
        error::{self, ReplicationError},
    },
};
use nomad_ports::{ObjectStore, object_store::StoreError};
use nomad_runtime::RequestContext;

/// The time that a fast write which may create its object waits for other groups.
const REMOTE_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval at which a write is repeated while the pending list of its history is full.
const FULL_LIST_INTERVAL: Duration = Duration::from_millis(50);

/// The results of a change, or its refusal, which has changed nothing.
pub(crate) struct ChangeEnd {
    pub result: Result<Applied, WriteRefusal>,
    /// Set if there are several groups.
    pub provenance: Option<Provenance>,
}

/// Writes objects. Cheap to clone.
#[derive(Clone)]
pub struct WritePath {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) view: GroupView,
    pub(super) homes: HomePath,
    pub(super) earlier: Arc<EarlierWrites>,
    /// Reads the current value for a fast write.
    pub(super) reads: ReadPath,
    pub(super) conflicts: ConflictResolver,
    pub(super) catalog: SharedCatalog,
    pub(super) idempotency: IdempotencyCache,
}

fn creates_by_moving(change: &Change) -> bool {
    matches!(change, Change::Moves(moves) if moves.creates())
}

impl WritePath {
    /// Applies a change. After an error, the outcome may be unknown.
    pub(crate) async fn write(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: Change,
        mode: StorageMode,
    ) -> Result<ChangeEnd, ServiceError> {
        self.check_store(&change)?;
        // A standalone single node is its own quorum, so both modes cost one fsync.
        let is_standalone = {
            let view = self.view.load();
            view.is_single_member() && !view.is_federated()
        };
        // A device's time says nothing about the nodes' clocks.
        let is_timed = change.is_timed();
        // Boxed, because the futures take kilobytes, which every enclosing future would copy.
        let end = match mode == StorageMode::Safe || is_standalone {
            true => Box::pin(self.write_safe(from, cx, id, change, false)).await?,
            false => Box::pin(self.write_fast(from, cx, id, change)).await?,
        };
        match &end.result {
            Ok(applied) => {
                let last = applied.results.last().filter(|_| !is_timed).or(applied.value.as_ref());
                last.and_then(|it| it.version()).inspect(|it| self.earlier.order.observe(*it));
                if let Some(written) = applied.value.filter(|_| !is_standalone) {
                    let now = self.reads.system.clock.monotonic();
                    self.reads.own_writes.record(id.clone(), written, now);
                }
            }
            // A single node's reads already show a salvaged object, which its register lacks until the
            // outbox has merged it.
            Err(WriteRefusal::Missing)
                if is_standalone
                    && matches!(self.store.outbox_entry(id)?, Some(Value::Live(_))) =>
            {
                return Err(ReplicationError::NotReady.into());
            }
            Err(_) => {}
        }
        Ok(end)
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

    /// Runs a round, after the earlier writes on which it depends.
    async fn write_safe(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: Change,
        was_fast: bool,
    ) -> Result<ChangeEnd, ServiceError> {
        let earlier = self.earlier.replicate(from, cx, id, Dependency::of(&change, was_fast));
        earlier.await.map_err(ServiceError::Outbox)?;
        let is_recorded = self.catalog.read().is_some_and(|it| it.history_of(id).is_some());
        let clock = &self.reads.system.clock;
        let until = cx.deadline.filter(|_| is_recorded).map(|end| {
            let now = clock.monotonic();
            now.plus_us(end.since(now) / 2)
        });
        let mut operation = ObjectOp::Change(change);
        loop {
            let again = until.filter(|until| clock.monotonic() < *until).map(|_| operation.clone());
            let (ended, provenance) = self.homes.run(from, cx, id, operation).await?;
            let is_full =
                matches!(&ended, RegisterOutcome::Declined { reason } if reason == FULL_REASON);
            let Some(again) = again.filter(|_| is_full) else {
                return Ok(ChangeEnd { result: ended.applied()?, provenance });
            };
            operation = again;
            tokio::time::sleep(FULL_LIST_INTERVAL).await;
        }
    }

    async fn write_fast(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: Change,
    ) -> Result<ChangeEnd, ServiceError> {
        let guard = match cx.trace.idempotency_key.map(|key| self.idempotency.begin(key)) {
            Some(IdempotencyState::Done(written)) => {
                let applied = Applied { results: vec![written], value: None };
                return Ok(ChangeEnd { result: Ok(applied), provenance: None });
            }
            Some(IdempotencyState::Running) => return Err(ReplicationError::Running.into()),
            Some(IdempotencyState::First(guard)) => Some(guard),
            None => None,
        };
        let end = match self.try_fast(from, cx, id, &change).await? {
            Some(result) => {
                // The write is on the local disk. Its home is determined later, so a client gets only a hint.
                let is_federated = self.view.load().is_federated();
                let provenance = is_federated
                    .then(|| Provenance::new(self.homes.remote_hint(id), Source::Local));
                ChangeEnd { result, provenance }
            }
            None => {
                let end = Box::pin(self.write_safe(from, cx, id, change, true)).await?;
                // The replicas that lag lack this write, too.
                if let Ok(Applied { value: Some(written), .. }) = end.result {
                    self.reads.commits.supersede(id, written);
                }
                end
            }
        };
        let last = end.result.as_ref().ok().and_then(|applied| applied.results.last());
        if let Some((guard, written)) = guard.zip(last) {
            guard.complete(*written);
        }
        Ok(end)
    }

    /// Puts a write into the outbox, after the subject's live moves. Returns `None` if it must run as a
    /// safe one.
    async fn try_fast(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: &Change,
    ) -> Result<Option<Result<Applied, WriteRefusal>>, ServiceError> {
        let current = match self.current_value(from, cx, id, change).await {
            // The local copy is corrupt. A round reads the other replicas and repairs it. Only a
            // round can replace a value that is lost, too.
            Err(
                ServiceError::Store(StoreError::Damaged { .. })
                | ServiceError::NotDone(ReplicationError::Unrecoverable),
            ) => return Ok(None),
            current => current?,
        };
        if self.needs_quorum(from, cx, id, (change, &current)).await {
            return Ok(None);
        }
        for step in self.earlier.begin(id, Writer::Fast).unwrap_or_default() {
            let OrderStep::Enqueue(moves) = step else {
                unreachable!("a fast write runs no round")
            };
            let (mut cx, live) = (cx, Change::Moves(moves.clone()));
            cx.trace.idempotency_key = None;
            match Box::pin(self.enqueue(from, cx, id, live, current.clone())).await? {
                Some(Ok(_)) => self.earlier.order.lock().on_stored(id, &moves),
                Some(Err(_)) | None => return Ok(None),
            }
        }
        let seen = current.version();
        match self.enqueue(from, cx, id, change.clone(), current).await? {
            // A fast create would replace, with its empty value, one that this node has not received yet.
            Some(Err(WriteRefusal::Missing)) if creates_by_moving(change) => Ok(None),
            queued => {
                if let Some(Ok(Applied { value: Some(written), .. })) = queued {
                    self.reads.record_own_write(id, written, seen);
                }
                Ok(queued)
            }
        }
    }

    /// Asks the outbox. Returns `None` if the node is leaving, or if the write would hide a visit.
    async fn enqueue(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: Change,
        seen: Value,
    ) -> Result<Option<Result<Applied, WriteRefusal>>, ServiceError> {
        if self.view.load().state == RoleState::Leaving {
            return Ok(None);
        }
        let unreachable_home = self.homes.unreachable_home(id, &seen);
        let count = if let Change::Moves(moves) = &change { moves.list.len() } else { 1 };
        let write = Box::new(FastWrite { change, seen, unreachable_home });
        let make = |reply| OutboxMsg::Put { id: id.clone(), write, reply };
        match self.earlier.outbox.ask(from, cx, make).await? {
            Err(OutboxError::Refused(OutboxRefusal::Closed | OutboxRefusal::Unordered)) => Ok(None),
            Err(OutboxError::Refused(OutboxRefusal::Late(version))) => {
                Ok(Some(Ok(Applied { results: vec![Written::Late(version); count], value: None })))
            }
            ended => Ok(Some(ended?)),
        }
    }

    /// Returns whether a fast write must run as a safe one: it would be evaluated against the value from
    /// before this node's transaction, or depends on the value from before another of its writes.
    /// A quorum has to confirm the latter, because fast writes continue without one.
    pub(crate) async fn needs_quorum(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        (change, current): (&Change, &Value),
    ) -> bool {
        let (version, object) = (current.version(), current.object());
        let now = self.reads.system.clock.monotonic();
        // The outbox orders a put by what the filters say of the current value, unless that is empty.
        let is_filtered = || {
            object.is_some_and(|object| !object.value.is_empty())
                && self.catalog.read().is_some_and(|catalog| catalog.has_filter(id))
        };
        let depends_on_value = change.check(object).is_err()
            || !change.is_move() && (change.check(None).is_err() || is_filtered());
        self.reads.commits.is_missed_by(id, version, object.is_some(), now)
            || depends_on_value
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
        let requires_existing = change.is_move() || change.check(None).is_err();
        let may_be_remote = self.view.load().is_federated() && !id.is_hidden();
        let moved_to = change.spot().filter(|_| change.is_move()).map(|spot| spot.at);
        let read = self.reads.read_for_write(from, cx, id, must_confirm, moved_to);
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
            // The round that creates the object confirms its absence.
            Ok(current) if creates_by_moving(change) => Ok(current),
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
