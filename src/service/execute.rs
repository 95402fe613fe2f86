//! Executes an [`Op`]: the one way in which a request writes an object.

use crate::{
    DurabilityGuarantee, DurabilityScope, ErrorKind, NodeService, Provenance, ServiceCall,
    ServiceError, response_budget::ResponseBudget, shape_input::ShapeInput, writes::ChangeEnd,
};
use nomad_core::{
    access::Verb,
    group::{RetrievalMode, StorageMode},
    model::{
        change::{Change, Condition, ContentError, WriteRefusal, Written},
        edit::Edit,
        near::Near,
        object::{Object, ObjectId},
        position::Spot,
        wire::Feature,
    },
    register::error::ReplicationError,
    world::Geometry,
    write::{DeviceClock, MoveOutcome, Op, OpMode, Plan, Write, WriteDefaults},
};
use nomad_runtime::RequestContext;

/// What an operation has given.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// `None` if the object does not exist.
    Read(Option<Box<Object>>),
    /// For a move, the version is that of the position.
    Written(Written),
}

/// The end of an operation.
#[derive(Debug, Clone, PartialEq)]
pub struct Outcome {
    /// After [`ServiceError::Refused`], nothing has changed.
    pub output: Result<Output, ServiceError>,
    pub durability: DurabilityGuarantee,
    /// Whether the operation was a live move, which has no durability beyond this node's memory.
    pub is_live: bool,
    /// Set if there are several groups, and the caller may know.
    pub provenance: Option<Box<Provenance>>,
    /// The number of replicas of a written object.
    pub replicas: Option<u32>,
}

impl Outcome {
    /// Returns the result of a write.
    pub fn written(self) -> Result<Written, ServiceError> {
        match self.output? {
            Output::Written(written) => Ok(written),
            Output::Read(_) => unreachable!("a write reads nothing"),
        }
    }

    /// Like [`written`](Self::written), with a refusal whose outcome is known as the inner error.
    pub fn written_or_refused(self) -> Result<Result<Written, WriteRefusal>, ServiceError> {
        match self.written() {
            Err(ServiceError::Refused(refusal)) if refusal != WriteRefusal::LateResend => {
                Ok(Err(refusal))
            }
            written => written.map(Ok),
        }
    }
}

impl MoveOutcome for Outcome {
    fn is_transient_failure(&self) -> bool {
        use ErrorKind::{Busy, OutcomeUnknown, Unavailable};
        self.output
            .as_ref()
            .is_err_and(|error| matches!(error.kind(), Busy | Unavailable | OutcomeUnknown))
    }
}

/// A write that is authorized and valid.
pub(crate) struct PreparedWrite {
    pub change: Change,
    pub plan: Plan,
    /// Whether a move was to create its object, but the caller may not.
    pub is_creation_denied: bool,
}

impl ServiceCall {
    /// Executes an operation in `mode`, or by default in the node's mode. The response gets the outcome's
    /// durability, provenance and number of replicas.
    pub async fn execute(&mut self, id: &ObjectId, op: Op, mode: Option<OpMode>) -> Outcome {
        self.set_object(id);
        let outcome = match mode.map(|mode| mode.of_batch([&op].into_iter())) {
            Some(OpMode::Live) => match Box::pin(self.execute_live(vec![(id.clone(), op)])).await {
                Ok(mut outcomes) => outcomes.swap_remove(0),
                Err(error) => Outcome { is_live: true, ..self.local_outcome(Err(error)) },
            },
            mode => {
                let budget = ResponseBudget::new(self.service.limits.object_bytes_max);
                self.run_op(self.cx, id, op, mode, &budget).await
            }
        };
        self.record(&outcome);
        outcome
    }

    pub(crate) fn record(&mut self, outcome: &Outcome) {
        (self.scope, self.replicas) = (outcome.durability.reach, outcome.replicas);
        self.provenance = outcome.provenance.as_deref().cloned();
    }

    /// Returns an outcome that no other node has had a part in.
    pub(crate) fn local_outcome(&self, output: Result<Output, ServiceError>) -> Outcome {
        let durability = self.service.durability(DurabilityScope::Local);
        Outcome { output, durability, is_live: false, provenance: None, replicas: None }
    }

    /// Executes an operation that is not live.
    pub(crate) async fn run_op(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        op: Op,
        mode: Option<OpMode>,
        budget: &ResponseBudget,
    ) -> Outcome {
        let ended = match op {
            Op::Get(condition) | Op::Check(condition) => {
                Box::pin(self.run_read(id, condition, mode, budget)).await
            }
            Op::GetIf(..) | Op::CheckIf(..) => unreachable!("only a transaction has such a read"),
            Op::Write(write) => match self.prepare(id, write, mode).await {
                Ok(prepared) => Ok(self.run_write(cx, id, prepared).await.swap_remove(0)),
                Err(error) => Err(error),
            },
        };
        ended.unwrap_or_else(|error| self.local_outcome(Err(error)))
    }

    async fn run_read(
        &self,
        id: &ObjectId,
        condition: Condition,
        mode: Option<OpMode>,
        budget: &ResponseBudget,
    ) -> Result<Outcome, ServiceError> {
        self.check(Verb::Read, id)?;
        budget.check()?;
        let mode = mode.map(|mode| match mode {
            OpMode::Live | OpMode::Fast => RetrievalMode::Fast,
            OpMode::Safe => RetrievalMode::Safe,
        });
        let ((mut object, _), scope) = self.fetch_current(id, mode).await?;
        condition.check(object.as_ref())?;
        self.hide_position(&mut object).await?;
        budget.take(object.as_ref())?;
        let outcome = self.local_outcome(Ok(Output::Read(object.map(Box::new))));
        Ok(Outcome { durability: self.service.durability(scope), ..outcome })
    }

    /// Returns the plan of a write in any mode, if the caller may make it.
    pub(crate) fn plan(
        &self,
        id: &ObjectId,
        write: &Write,
        requested: Option<OpMode>,
    ) -> Result<Plan, ServiceError> {
        let defaults = WriteDefaults {
            mode: self.service.view.load().settings.storage_mode,
            has_safe_conditions: self.service.limits.has_safe_conditions,
        };
        let catalog = &self.service.writes.catalog;
        let is_covered = || {
            self.reach(id).is_some() || catalog.read().is_some_and(|catalog| catalog.is_subject(id))
        };
        let plan = write.plan(requested, defaults, is_covered);
        plan.grants.iter().try_for_each(|verb| self.check(*verb, id))?;
        if let Some(access) = &self.access {
            write.check_evasion(id, access)?;
        }
        write.recorded_at().map_or(Ok(()), |at| self.device_clock().check(at))?;
        Ok(plan)
    }

    fn reach(&self, id: &ObjectId) -> Option<Near> {
        self.access.as_ref()?.reach(id)
    }

    /// Returns what a device's time is compared with.
    pub fn device_clock(&self) -> DeviceClock {
        let clock = &self.service.system.clock;
        let tolerance_ms = self.service.limits.device_skew.as_millis() as u64;
        DeviceClock { now: clock.wall(), skew: clock.skew(), tolerance_ms }
    }

    /// Checks a write's grants and content, independently of the stored object.
    pub(crate) async fn prepare(
        &self,
        id: &ObjectId,
        write: Write,
        requested: Option<OpMode>,
    ) -> Result<PreparedWrite, ServiceError> {
        // The group has the default mode.
        let joined = self.service.await_group(self.cx).await;
        let plan = self.plan(id, &write, requested)?;
        joined?;
        let is_creation_denied =
            write.creates() && self.authorize(|access| access.check_upsert(id)).is_err();
        let is_checked =
            !self.allows_long_sides && self.service.view.load().world.geometry == Geometry::Earth;
        let shape = is_checked.then(|| ShapeInput::of(&write)).flatten();
        let (near, reach, clamps) = (write.near().cloned(), self.reach(id), write.clamps());
        let mut change = write.into_change();
        self.validate(&mut change)?;
        if clamps {
            Box::pin(self.require(Feature::Guards, "clamp")).await?;
        }
        if near.is_some() || reach.is_some() {
            change = change.guarded(Box::pin(self.near_guards(id, near, reach)).await?);
        }
        if let Some(shape) = shape {
            Box::pin(shape.check_long_sides()).await?;
        }
        if let Change::Moves(moves) = &mut change {
            moves.list.iter_mut().for_each(|moved| moved.creates &= !is_creation_denied);
        }
        Ok(PreparedWrite { change, plan, is_creation_denied })
    }

    /// Applies a change. Returns an outcome for each of its moves, or one for any other change.
    pub(crate) async fn run_write(
        &self,
        mut cx: RequestContext,
        id: &ObjectId,
        PreparedWrite { mut change, plan, is_creation_denied }: PreparedWrite,
    ) -> Vec<Outcome> {
        let count = if let Change::Moves(moves) = &change { moves.list.len() } else { 1 };
        let failed = |outcome| vec![outcome; count];
        cx.trace.idempotency_key.take_if(|_| change.is_repeatable());
        if let Err(refusal) = self.register_idempotency_key(cx) {
            return failed(self.local_outcome(Err(refusal.into())));
        }
        if let Change::Moves(moves) = &mut change
            && let Some(limit) = self.speed_limit()
        {
            match Box::pin(self.speed_check(id, limit)).await {
                Ok(check) => moves.speed = Some(Box::new(check)),
                Err(error) => return failed(self.local_outcome(Err(error))),
            }
        }
        let (service, is_safe) = (&self.service, plan.mode == OpMode::Safe);
        let (mode, scope) = match is_safe {
            true => (StorageMode::Safe, DurabilityScope::Quorum),
            false => (StorageMode::Fast, DurabilityScope::Local),
        };
        let start = service.system.clock.monotonic();
        let write = || async {
            let written = service.writes.write(self.from, cx, id, &change, plan).await;
            written.map_err(ServiceError::of_change)
        };
        let ended = service.in_any_group(cx, write).await;
        service.latencies.on_write(mode, service.system.clock.monotonic().since(start));
        let ChangeEnd { result, provenance } = match ended {
            Ok(end) => end,
            Err(error) => return failed(self.local_outcome(Err(error))),
        };
        if result.is_ok() && change.is_delete() {
            self.on_deleted(id);
        }
        let replicas = result.is_ok().then(|| self.count_replicas(id, provenance.as_ref()));
        let provenance = provenance.filter(|_| self.may_locate(id)).map(Box::new);
        let outcome = |output| {
            let (durability, provenance) = (service.durability(scope), provenance.clone());
            Outcome { output, durability, is_live: false, provenance, replicas }
        };
        match result {
            // The results may come from another group.
            Ok(applied) if applied.results.len() != count => {
                failed(self.local_outcome(Err(ReplicationError::Unknown.into())))
            }
            Ok(applied) => {
                applied.results.iter().map(|it| outcome(Ok(Output::Written(*it)))).collect()
            }
            Err(WriteRefusal::Missing) if is_creation_denied => {
                let denied = self.authorize(|access| access.check_upsert(id)).err();
                failed(self.local_outcome(Err(denied.unwrap_or(WriteRefusal::Missing.into()))))
            }
            Err(late @ WriteRefusal::LateResend) => failed(self.local_outcome(Err(late.into()))),
            Err(refusal) => failed(outcome(Err(refusal.into()))),
        }
    }

    /// Validates a change, and gives an edit its size limit.
    fn validate(&self, change: &mut Change) -> Result<(), ServiceError> {
        let NodeService { system, limits, .. } = &*self.service;
        change.spot().map_or(Ok(()), |spot| self.check_spot(spot))?;
        let now = system.clock.wall();
        // First, because an expiry that a wrong clock has derived from a duration is no client's error.
        if let Some(fault) = change.expires_at().and_then(|_| system.clock.fault()) {
            return Err(ServiceError::Clock(fault));
        }
        let check_edit = |edit: &mut Edit| {
            edit.max_bytes = limits.object_bytes_max;
            edit.check()?;
            Ok(ContentError::check_expiry(edit.expiry.flatten(), now)?)
        };
        match change {
            Change::Write { content, .. } => Ok(content.check(now, limits.object_bytes_max)?),
            Change::Edit(edit) => check_edit(edit),
            Change::If(conditional) => self.validate(&mut conditional.change),
            Change::Restore(_) => unreachable!("a restore is validated as a write"),
            Change::MergeSegment(_) => unreachable!("only a flush merges a segment"),
            Change::Moves(moves) => moves
                .list
                .iter_mut()
                .filter_map(|it| it.edit.as_deref_mut())
                .try_for_each(check_edit),
            Change::Delete { .. } => Ok(()),
            Change::Move(retired) | Change::CreateAt(retired) => match *retired {},
        }
    }

    pub(crate) fn check_spot(&self, spot: &Spot) -> Result<(), ServiceError> {
        spot.check()?;
        self.service.view.load().world.position(spot.at.x, spot.at.y)?;
        Ok(())
    }
}
