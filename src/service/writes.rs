//! The write path: safe writes go to a quorum of the object's replicas, and fast writes to this
//! node's outbox, which replicates them in the background.

use std::{sync::Arc, time::Duration};

use nomad_actors::{
    conflicts::ConflictResolver,
    group_view::GroupView,
    handles::catalog::SharedCatalog,
    messages::outbox::{OutboxError, OutboxMsg},
    write_order::EarlierWrites,
};
use nomad_core::{
    group::view::RoleState,
    history_jobs::{Subject, Update},
    home::group_message::ObjectOp,
    model::{
        change::{Applied, Change, WriteRefusal},
        hlc,
        object::ObjectId,
        position::is_from_clock,
    },
    order::Dependency,
    outbox::{FastWrite, OutboxRefusal},
    register::{RegisterOutcome, Value, error, error::ReplicationError},
    session::{Found, Freshness},
    write::{
        Confirmation, Fallback, FastCircumstances, FastEnd, LookupFailure, OpMode, Plan,
        ValueLookup,
    },
};
use nomad_ports::{ObjectStore, object_store::StoreError};
use nomad_runtime::RequestContext;
use tokio::time::timeout;

use super::{
    ErrorKind, HomePath, Provenance, ReadPath, ServiceError, Source,
    idempotency::{IdempotencyCache, IdempotencyState},
};

/// The time that a fast write which may create its object waits for other groups.
const REMOTE_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// The time that a fast write waits for the outcome of an earlier delete before it is refused.
const DELETE_TIMEOUT: Duration = Duration::from_millis(250);
/// How often a round is repeated for a write that waits in another member's outbox.
const MEMBER_FLUSHES_MAX: u32 = 4;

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
    pub earlier: Arc<EarlierWrites>,
    /// Reads the current value for a fast write.
    pub(super) reads: ReadPath,
    pub conflicts: ConflictResolver,
    pub publisher: nomad_actors::handles::publisher::PublisherHandle,
    pub catalog: SharedCatalog,
    pub(super) idempotency: IdempotencyCache,
}

impl WritePath {
    /// Applies a change. After an error, the outcome may be unknown.
    pub(crate) async fn write(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: &Change,
        Plan { mode, is_promoted, .. }: Plan,
    ) -> Result<ChangeEnd, ServiceError> {
        self.check_store(change)?;
        let circumstances = self.circumstances();
        let is_standalone = circumstances.is_sole_member;
        // The rare ones are boxed, because their futures take kilobytes, which every enclosing future would copy.
        let end = match mode {
            OpMode::Safe if is_promoted && !is_standalone => {
                Box::pin(self.fall_back(from, cx, id, change.clone(), Fallback::Promoted)).await?
            }
            OpMode::Safe => self.write_safe(from, cx, id, change.clone(), None).await?,
            OpMode::Fast | OpMode::Live => {
                Box::pin(self.write_fast(from, cx, id, change.clone(), circumstances)).await?
            }
        };
        match &end.result {
            Ok(applied) => {
                // A device's time says nothing about the nodes' clocks.
                let is_clock = |it: &_| {
                    !change.has_heartbeat()
                        && (!change.is_move() || is_from_clock(change.spot(), *it))
                };
                let last =
                    applied.results.last().filter(|it| !it.is_late()).and_then(|it| it.version());
                let last = last.filter(is_clock).or(applied.value.and_then(|it| it.version()));
                last.inspect(|it| self.earlier.order.observe(*it));
                if let Some(written) = applied.value.filter(|_| !is_standalone) {
                    let clock = &self.reads.system.clock;
                    let latest =
                        || self.store.latest_version().max(hlc::last_version_at(clock.wall()));
                    let now = clock.monotonic();
                    self.reads.session.lock_for_write(now).on_written(id, written, now, latest);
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

    fn circumstances(&self) -> FastCircumstances {
        let view = self.view.load();
        FastCircumstances {
            is_sole_member: view.is_single_member() && !view.is_federated(),
            is_leaving: view.state == RoleState::Leaving,
        }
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

    /// Runs a round, after the earlier writes on which it depends. `fallback` is set for a write in mode fast.
    async fn write_safe(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: Change,
        fallback: Option<Fallback>,
    ) -> Result<ChangeEnd, ServiceError> {
        let earlier = self.earlier.replicate(from, cx, id, Dependency::of(&change, fallback));
        earlier.await.map_err(ServiceError::Outbox)?;
        let operation = ObjectOp::Change(change);
        let (mut ended, mut provenance) = self.homes.run(from, cx, id, &operation).await?;
        if ended == RegisterOutcome::HistoryFull && Box::pin(self.flush_history(from, cx, id)).await
        {
            (ended, provenance) = Box::pin(self.homes.run(from, cx, id, operation)).await?;
        }
        Ok(ChangeEnd { result: ended.applied()?, provenance })
    }

    /// Makes room in a subject's pending list, within half of the remaining time (history rule 4). Returns whether that
    /// has succeeded.
    async fn flush_history(&self, from: &Arc<str>, cx: RequestContext, id: &ObjectId) -> bool {
        let clock = &self.reads.system.clock;
        let rule = self.catalog.with(|catalog| catalog.history_of(id).cloned());
        let Ok(subject) = Subject::new(id, rule.as_deref(), clock.wall()) else {
            return false;
        };
        let now = clock.monotonic();
        let cx = RequestContext {
            deadline: cx.deadline.map(|end| now.plus_us(end.since(now) / 2)),
            ..cx
        };
        self.homes.run_job(from, cx, &mut Update::flush(subject)).await.is_ok()
    }

    async fn write_fast(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: Change,
        circumstances: FastCircumstances,
    ) -> Result<ChangeEnd, ServiceError> {
        // A sole member's registers have the records of all its writes.
        let key = cx.trace.idempotency_key.filter(|_| !circumstances.is_sole_member);
        let guard = match key.map(|key| self.idempotency.begin(key)) {
            Some(IdempotencyState::Done(written)) => {
                let applied = Applied { results: vec![written], value: None };
                return Ok(ChangeEnd { result: Ok(applied), provenance: None });
            }
            Some(IdempotencyState::Running) => return Err(ReplicationError::Running.into()),
            Some(IdempotencyState::First(guard)) => Some(guard),
            None => None,
        };
        let tried = match circumstances.check() {
            Ok(()) => self.try_fast(from, cx, id, &change).await?,
            Err(fallback) => Err(fallback),
        };
        let end = match tried {
            Ok(result) => self.end_in_outbox(id, result),
            Err(fallback) => Box::pin(self.fall_back(from, cx, id, change, fallback)).await?,
        };
        let last = end.result.as_ref().ok().and_then(|applied| applied.results.last());
        if let Some((guard, written)) = guard.zip(last) {
            guard.complete(*written);
        }
        Ok(end)
    }

    /// The write is on the local disk. Its home is determined later, so a client gets only a hint.
    fn end_in_outbox(&self, id: &ObjectId, result: Result<Applied, WriteRefusal>) -> ChangeEnd {
        let is_federated = self.view.load().is_federated();
        let provenance =
            is_federated.then(|| Provenance::new(self.homes.remote_hint(id), Source::Local));
        ChangeEnd { result, provenance }
    }

    /// Runs a fast write as a safe one. The write must not miss a fast one that another member has acknowledged (rule 29).
    async fn fall_back(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: Change,
        fallback: Fallback,
    ) -> Result<ChangeEnd, ServiceError> {
        tracing::trace!(%id, ?fallback, "a fast write runs as a safe one");
        // An upsert is not refused, but would create the object.
        if change.is_upsert() && self.reads.lacks(id) {
            Box::pin(self.reads.flush_members(cx, id)).await;
        }
        let has_position = change.is_move() && !change.has_heartbeat() || change.spot().is_some();
        let run = || self.write_safe(from, cx, id, change.clone(), Some(fallback));
        let mut end = Box::pin(run()).await?;
        let (mut flushes, mut may_pass) = (0, true);
        while may_pass && end.result.as_ref().is_err_and(WriteRefusal::depends_on_outboxes) {
            if flushes == MEMBER_FLUSHES_MAX {
                let reason =
                    "a fast write of it still waits at another member; try again in a moment";
                return Err(ReplicationError::Declined { reason: reason.into() }.into());
            }
            flushes += 1;
            let Some(is_flushed) = Box::pin(self.reads.flush_members(cx, id)).await else { break };
            let newest = || Box::pin(self.reads.read_members(cx, id, Value::Absent, |_| false));
            may_pass = !is_flushed && change.passes_after(&newest().await);
            end = Box::pin(run()).await?;
        }
        if let Ok(Applied { value: Some(written), .. }) = &end.result {
            self.reads.session.lock().on_chosen(id, *written);
        }
        let is_here = end.provenance.as_ref().is_none_or(|it| it.source != Source::Home);
        let last = end.result.as_ref().ok().and_then(|applied| applied.results.last()?.version());
        if let Some(version) = last.filter(|_| has_position && is_here) {
            self.reads.await_position(id, version).await;
        }
        Ok(end)
    }

    /// Puts a write into the outbox.
    async fn try_fast(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: &Change,
    ) -> Result<FastEnd, ServiceError> {
        let seen = match self.current_value(from, cx, id, change).await {
            Err(
                ServiceError::Store(StoreError::Damaged { .. })
                | ServiceError::NotDone(ReplicationError::Unrecoverable),
            ) => return Ok(Err(Fallback::Unreadable)),
            current => current?,
        };
        if self.is_stale(from, cx, id, change, &seen).await {
            return Ok(Err(Fallback::StaleValue));
        }
        // The leave may have begun during the lookup, and a restarted outbox has forgotten that it was closed.
        if let Err(fallback) = self.circumstances().check() {
            return Ok(Err(fallback));
        }
        let (seen_version, unreachable_home) =
            (seen.version(), self.homes.unreachable_home(id, &seen));
        let write = Box::new(FastWrite { change: change.clone(), seen, unreachable_home });
        let make = |reply| OutboxMsg::Put { id: id.clone(), write, reply };
        let result = match self.earlier.outbox.ask(from, cx, make).await? {
            Err(OutboxError::Refused(OutboxRefusal::Closed)) => return Ok(Err(Fallback::Leaving)),
            result => result?,
        };
        if let Ok(Applied { value: Some(written), .. }) = result {
            self.reads.record_own_write(id, written, seen_version);
        }
        Ok(Ok(result))
    }

    /// Returns whether a fast write would be evaluated against the value from before another write of this node.
    pub(crate) async fn is_stale(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: &Change,
        current: &Value,
    ) -> bool {
        let found = Found { version: current.version(), is_live: current.object().is_some() };
        let now = self.reads.system.clock.monotonic();
        let is_needed = change.depends_on(current);
        match self.reads.session.ask_about_writes(now, |it| it.freshness(id, found, is_needed, now))
        {
            Freshness::Current => false,
            Freshness::Suspect => {
                Box::pin(self.reads.read_own_write(from, cx, id, found.version)).await.is_some()
            }
            Freshness::Stale => true,
        }
    }

    /// Returns the current value, against which a fast write or a live move is evaluated.
    pub(crate) async fn current_value(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: &Change,
    ) -> Result<Value, ServiceError> {
        // Repeated live moves of an object skip the lookup.
        if change.is_move()
            && let Some(object) = self.homes.location_cache.recent(id)
            && !matches!(self.store.outbox_entry(id)?, Some(Value::Tombstone(_)))
        {
            return Ok(Value::Live(object));
        }
        let may_be_remote = self.view.load().is_federated() && !id.is_hidden();
        let lookup =
            ValueLookup::new(change, may_be_remote, || self.reads.repair.read().is_current);
        let read = self.reads.read_for_write(from, cx, id, lookup.needs_value);
        let current = match lookup.is_time_limited() {
            true => timeout(REMOTE_LOOKUP_TIMEOUT, read).await.unwrap_or(Ok(Value::Absent)),
            false => read.await,
        };
        let current = match current {
            Err(error) if lookup_failure(&error).is_some_and(|it| lookup.is_absent_after(it)) => {
                return Ok(Value::Absent);
            }
            current => current?,
        };
        match lookup.confirmation(change, &current) {
            None => Ok(current),
            Some(Confirmation::Existence) => {
                let exists = |value: &Value| value.object().is_some();
                Ok(Box::pin(self.reads.read_members(cx, id, current, exists)).await)
            }
            Some(Confirmation::Refusal) => {
                Box::pin(self.confirm(from, cx, id, change, current)).await
            }
        }
    }

    /// Returns the chosen object if it has moved after another member's delete. An upsert outlasts that delete, but until the
    /// delete is merged, the object's version does not show it (rule 29).
    async fn moved_after_delete(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        current: &Value,
    ) -> Option<Value> {
        let deleted = current.version()?;
        if matches!(self.store.outbox_entry(id).ok()?, Some(Value::Tombstone(_))) {
            return None;
        }
        let read = timeout(DELETE_TIMEOUT, self.reads.read_safe(from, cx, id)).await;
        let chosen = Value::Live(read.ok()?.ok()?.0?);
        (chosen.latest_version() > Some(deleted)).then_some(chosen)
    }

    /// Looks for a value that lets a write pass which `current` would refuse (rule 29). A fast write is in its member's
    /// outbox until a quorum has it, so the members are asked first, and the replicas or the home after them.
    async fn confirm(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        change: &Change,
        current: Value,
    ) -> Result<Value, ServiceError> {
        // This node's delete hides the object until the home has compared it with the later upserts.
        if matches!(self.store.outbox_entry(id)?, Some(Value::Tombstone(_))) {
            let flush = self.earlier.replicate(from, cx, id, Dependency::Preferred);
            let _ = timeout(DELETE_TIMEOUT, flush).await;
        }
        let current =
            self.reads.read_members(cx, id, current, |it| !change.needs_confirmation(it)).await;
        if !change.needs_confirmation(&current) || current.object().is_some() {
            return Ok(current);
        }
        if let Some(chosen) = Box::pin(self.moved_after_delete(from, cx, id, &current)).await {
            return Ok(chosen);
        }
        let is_federated = {
            let view = self.view.load();
            error::ensure_serving(&view)?;
            view.is_federated()
        };
        if !is_federated || id.is_hidden() {
            return Ok(current);
        }
        // A lookup can miss an object while it is transferred, or while nodes switch groups.
        match self.homes.run(from, cx, id, ObjectOp::Read).await {
            Ok((ended, _)) => Ok(ended.read()?.map_or(Value::Absent, Value::Live).merged(current)),
            // The home is unreachable, but a tombstone was found.
            Err(_) if current != Value::Absent => Ok(current),
            Err(error) => Err(error.into()),
        }
    }
}

fn lookup_failure(error: &ServiceError) -> Option<LookupFailure> {
    match error {
        ServiceError::NotDone(ReplicationError::NoReplica { .. }) | ServiceError::Home(_) => {
            Some(LookupFailure::Unreachable)
        }
        ServiceError::NotDone(_) if error.kind() != ErrorKind::Defect => {
            Some(LookupFailure::NoQuorum)
        }
        _ => None,
    }
}
