//! One shard within its actor: drives [`Registers`], and executes its effects.

use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use rustc_hash::FxHashMap;
use tracing::warn;

use super::{ReplicaWriterArgs, WriterCx, purge::Purge};
use crate::messages::{
    membership::MembershipMsg,
    repair_sweeper::RepairSweeperMsg,
    replica_writer::{CommitKind, IdPage, PendingCommit, ReplicaWriterMsg, WriterCompletion},
};
use nomad_core::{
    group::table::GroupIncarnation,
    model::{
        node_id::NodeId, object::ObjectId, time::MonotonicUs, trace::TraceContext,
        work_budget::Work,
    },
    register::{
        Ballot, Declined, OpId, Register, RegisterEffect, RegisterEnv, RegisterEvent,
        RegisterMessage, RegisterOp, RegisterOutcome, RegisterWrites, Registers, ShardState,
    },
    trigger::Catalog,
    trigger::CatalogWait,
};
use nomad_ports::{
    ObjectStore, PeerTransport,
    object_store::{ShardWrites, StoreError},
};
use nomad_runtime::{
    Outcome, Pacer, Reply, RequestContext,
    commit_span::CommitSpan,
    driver::{CompletionGuard, Driver, DriverEvent, DriverMessage},
};

/// Delay before the store is checked again after a failure.
pub(super) const STORE_RETRY_DELAY_US: u64 = 200_000;
/// Interval between checks for operations whose caller has gone, while any are in flight.
const ABANDON_CHECK_INTERVAL_US: u64 = 50_000;
/// Interval at which a deferred change of a subject checks whether its fences are loaded.
const FENCES_RETRY_DELAY_US: u64 = 5_000;
/// Maximum requests deferred until the registers are ready.
const DEFERRED_MAX: usize = 1_024;
/// The capacity that the buffers of effects and output retain.
pub(super) const BUFFER_LEN_MAX: usize = 32;

/// Gives the state machine access to the store and to the link status.
struct StoreEnv<'a> {
    store: &'a dyn ObjectStore,
    transport: &'a dyn PeerTransport,
    catalog: Option<&'a Catalog>,
    pacer: &'a Pacer,
}

impl RegisterEnv for StoreEnv<'_> {
    fn register(&self, id: &ObjectId) -> Result<Option<Register>, String> {
        self.store.register(id).map_err(|error| error.to_string())
    }

    fn accepted_ballot(&self, id: &ObjectId) -> Option<Ballot> {
        self.store.register_head(id).ok()?.filter(|head| !head.is_damaged).map(|head| head.accepted)
    }

    fn store_refusal(&self) -> Option<(Declined, String)> {
        let health = self.store.health();
        let reason = health.refusal()?.to_owned();
        let declined = match health.refusal_of_deletions() {
            None => Declined::Objects,
            Some(_) => Declined::Writes,
        };
        Some((declined, reason))
    }

    fn is_reachable(&self, node: NodeId) -> bool {
        self.transport.is_connected(node)
    }

    fn catalog(&self) -> Option<&Catalog> {
        self.catalog
    }

    fn spend_on_bulk_copy(&self, objects: usize) -> u64 {
        self.pacer.spend(Work::BulkCopy, objects)
    }
}

pub(super) enum WriterState {
    /// The node has no group, or the store has failed.
    Idle,
    /// The registers of a former membership are being salvaged or removed. Holds the listed registers that are left.
    Clearing(IdPage),
    /// The shard takes part in rounds.
    Active(GroupIncarnation),
}

/// A local operation that has not started yet.
pub(super) struct PendingOp {
    pub trace: TraceContext,
    /// The time at which the round is given up.
    pub round_deadline: MonotonicUs,
    pub id: ObjectId,
    pub operation: RegisterOp,
    pub reply: Reply<RegisterOutcome>,
}

/// What a shard leaves to its actor, which batches it with that of the others.
pub(super) enum ShardOutput {
    Commit(ShardWrites, PendingCommit),
    Message(NodeId, TraceContext, RegisterMessage),
}

pub(super) struct Shard {
    pub number: u8,
    pub args: Arc<ReplicaWriterArgs>,
    name: Arc<str>,
    /// Holds the state machine while the shard is active.
    pub driver: Driver<Option<Registers>>,
    pub state: WriterState,
    ops: FxHashMap<OpId, Reply<RegisterOutcome>>,
    next_op: OpId,
    /// Time of the last check for abandoned operations.
    abandon_checked_at: MonotonicUs,
    pub deferred: Vec<PendingOp>,
    /// Commits that have not ended, including those of the driver's earlier generations.
    pub writes_in_flight: usize,
    /// Whether commits of the actor's earlier generations may still be in flight.
    pub needs_barrier: bool,
    /// A configuration to install once `writes_in_flight` is 0.
    pub pending_configuration: Option<ShardState>,
    pub purge: Purge,
    /// Empty between steps.
    effects: Vec<RegisterEffect>,
    pub output: Vec<ShardOutput>,
}

impl Drop for Shard {
    fn drop(&mut self) {
        self.fail_all(&RegisterOutcome::Busy);
    }
}

impl Shard {
    pub fn new(cx: &WriterCx<'_>, number: u8, args: Arc<ReplicaWriterArgs>) -> Self {
        Self {
            number,
            args,
            name: Arc::clone(cx.me.name()),
            driver: Driver::new(cx, None),
            state: WriterState::Idle,
            ops: FxHashMap::default(),
            next_op: 0,
            abandon_checked_at: MonotonicUs(0),
            deferred: Vec::new(),
            writes_in_flight: 0,
            needs_barrier: true,
            pending_configuration: None,
            purge: Purge::None,
            effects: Vec::new(),
            output: Vec::new(),
        }
    }

    /// Returns the time of the last version that this shard assigned in this process; 0 if none.
    pub fn last_version_time(&self) -> &AtomicU64 {
        let time = self.args.last_version_times.get(usize::from(self.number));
        time.unwrap_or_else(|| unreachable!("every shard has one"))
    }

    pub fn on_driver_message(
        &mut self,
        cx: &WriterCx<'_>,
        message: DriverMessage<WriterCompletion>,
    ) -> Outcome {
        match self.driver.accept(cx, message) {
            Err(outcome) => return outcome,
            Ok(DriverEvent::Completed(WriterCompletion::Failed { error, .. })) => {
                self.on_store_failed(cx, &error);
                return Outcome::Failed(error.to_string().into());
            }
            Ok(DriverEvent::Completed(WriterCompletion::Planned(plan))) => {
                self.on_planned(cx, plan)
            }
            Ok(DriverEvent::Completed(WriterCompletion::Listed(epoch, IdPage { ids, next }))) => {
                self.step(cx, RegisterEvent::RescanListed { epoch, ids, next })
            }
            Ok(DriverEvent::Completed(WriterCompletion::ListedToPurge(page))) => {
                self.on_listed_to_purge(cx, page)
            }
            Ok(DriverEvent::Completed(WriterCompletion::ListedToWipe(page))) => {
                self.on_listed_to_wipe(cx, page)
            }
            Ok(DriverEvent::Completed(WriterCompletion::Salvaged(count))) => {
                self.on_salvaged(cx, count)
            }
            Ok(DriverEvent::Due) if self.driver.machine().is_some() => {
                self.step(cx, RegisterEvent::Tick);
                self.cancel_abandoned(cx);
                self.begin_deferred(cx);
                self.expire_deferred(cx);
            }
            Ok(DriverEvent::Due | DriverEvent::ViewChanged) => self.on_view_changed(cx),
        }
        Outcome::Done("stepped")
    }

    pub fn on_begin(&mut self, cx: &WriterCx<'_>, request: PendingOp) -> Outcome {
        if self.is_ready() && !self.lacks_fences(&request) {
            self.begin(cx, request);
            return Outcome::Done("started");
        }
        if let Some(reason) = self.store_refusal() {
            // The shard is not opened while the store fails, so deferring would not help.
            let refused = Outcome::Refused("the store refuses writes");
            return request.reply.end(RegisterOutcome::Declined { reason }, refused);
        }
        if self.args.view.load().group().is_none() || self.deferred.len() >= DEFERRED_MAX {
            let refused = Outcome::Refused("the node's registers are not ready");
            return request.reply.end(RegisterOutcome::NotReady, refused);
        }
        self.deferred.push(request);
        if self.is_ready() {
            self.driver.wake_after(cx, FENCES_RETRY_DELAY_US);
        }
        self.expire_deferred(cx);
        Outcome::Done("deferred until the registers are ready")
    }

    /// Passes the boot acknowledgements to the state machine, if this boot needs any.
    pub fn sync_boot_acks(&mut self, cx: &WriterCx<'_>) {
        let boot_acks = self.args.boot_acks.borrow().clone();
        if let Some(nodes) = boot_acks {
            self.step(cx, RegisterEvent::BootAcknowledged { nodes: (*nodes).clone() });
        }
    }

    fn catalog_wait(&self, PendingOp { id, operation, .. }: &PendingOp) -> Option<CatalogWait> {
        operation.wait(&*self.args.catalog.read()?, id)
    }

    /// Returns whether the catalog holds an operation up for a moment. One that lacks a group is refused at once.
    fn lacks_fences(&self, request: &PendingOp) -> bool {
        self.catalog_wait(request).is_some_and(|it| !matches!(it, CatalogWait::Unreachable { .. }))
    }

    /// Fails an operation that was deferred until its deadline.
    pub(super) fn expire(&self, request: PendingOp) {
        let outcome = self.catalog_wait(&request).map_or(RegisterOutcome::NotReady, Into::into);
        request.reply.send(outcome);
    }

    fn is_ready(&self) -> bool {
        self.driver.machine().as_ref().is_some_and(|machine| machine.epoch().is_some())
    }

    fn begin(&mut self, cx: &WriterCx<'_>, request: PendingOp) {
        let PendingOp { trace, round_deadline: deadline, id, operation, reply } = request;
        // A deferred operation belongs to its own trace, not to that of the message that unblocked
        // it.
        let cx = &cx.with_request(RequestContext { trace, deadline: None });
        self.next_op += 1;
        let op = self.next_op;
        self.ops.insert(op, reply);
        self.step(cx, RegisterEvent::Begin { op, id, operation, deadline, trace });
    }

    /// Starts the deferred operations if the registers are ready.
    pub fn begin_deferred(&mut self, cx: &WriterCx<'_>) {
        if !self.is_ready() || self.deferred.is_empty() {
            return;
        }
        let now = cx.system.clock.monotonic();
        for request in std::mem::take(&mut self.deferred) {
            if request.reply.is_closed() {
                continue;
            }
            if now >= request.round_deadline {
                self.expire(request);
            } else if self.lacks_fences(&request) {
                self.deferred.push(request);
                self.driver.wake_after(cx, FENCES_RETRY_DELAY_US);
            } else {
                self.begin(cx, request);
            }
        }
    }

    /// Cancels the operations whose caller has gone; a round without a quorum would otherwise run
    /// until its deadline.
    fn cancel_abandoned(&mut self, cx: &WriterCx<'_>) {
        let now = cx.system.clock.monotonic();
        if now.since(self.abandon_checked_at) < ABANDON_CHECK_INTERVAL_US {
            return;
        }
        self.abandon_checked_at = now;
        let gone = self.ops.extract_if(|_, caller| caller.is_closed());
        let gone: Vec<_> = gone.map(|(op, _)| op).collect();
        for op in gone {
            self.step(cx, RegisterEvent::Abandon { op });
        }
    }

    pub fn step(&mut self, cx: &WriterCx<'_>, event: RegisterEvent) {
        let mut effects = mem::take(&mut self.effects);
        self.driver.with_machine(cx, |machine, now| {
            if let Some(machine) = machine {
                let catalog = self.args.catalog.read();
                let env = StoreEnv {
                    store: &*self.args.store,
                    transport: &*self.args.transport,
                    catalog: catalog.as_deref(),
                    pacer: &cx.system.pacer,
                };
                machine.step_into(now, event, &env, &mut effects);
            }
        });
        let Some(machine) = self.driver.machine() else { return };
        self.last_version_time().fetch_max(machine.last_version().time, Relaxed);
        self.args.stats.set(self.number, &machine.counts());
        effects.drain(..).for_each(|effect| self.execute(cx, effect));
        effects.shrink_to(BUFFER_LEN_MAX);
        self.effects = effects;
    }

    fn execute(&mut self, cx: &WriterCx<'_>, effect: RegisterEffect) {
        match effect {
            RegisterEffect::Persist { ticket, state, writes } => {
                self.persist(cx, CommitKind::Ticket(ticket), state, writes);
            }
            RegisterEffect::InstallConfiguration { state } => {
                self.pending_configuration = Some(state);
                self.plan_when_idle(cx);
            }
            RegisterEffect::Send { to, message, trace } => {
                self.output.push(ShardOutput::Message(to, trace, message))
            }
            RegisterEffect::End { op, ended } => {
                if let Some(caller) = self.ops.remove(&op) {
                    caller.send(ended);
                }
            }
            RegisterEffect::Changed(change) => self.args.feed.report(&self.name, change),
            RegisterEffect::Learned(chosen) => self.args.catalog.on_chosen(chosen),
            RegisterEffect::Missed { id, value_bytes } => {
                let missed = RepairSweeperMsg::Missed { id, value_bytes };
                self.args.sweeper.tell(cx.me.name(), RequestContext::default(), missed);
            }
            RegisterEffect::LeftBehind { epoch, oldest } => self.on_left_behind(epoch, oldest),
            RegisterEffect::ListRescan { epoch, after } => {
                self.list_to_rescan(cx, epoch, Some(after))
            }
            RegisterEffect::Rescanned { epoch } => {
                if let WriterState::Active(membership) = &self.state {
                    self.args.rescans.done(self.number, &membership.group, epoch);
                }
            }
        }
    }

    /// The table's configuration history no longer reaches back to this shard's epoch, so its
    /// registers cannot be trusted (rule 3).
    fn on_left_behind(&self, epoch: u64, oldest: u64) {
        warn!(
            shard = self.number,
            epoch,
            oldest,
            "the registers are too far behind the group; the node rejoins as a new member"
        );
        let from = "replica_writer".into();
        self.args.membership.tell(&from, RequestContext::default(), MembershipMsg::LeftBehind);
    }

    /// Queues a commit for the actor's next job.
    pub fn persist(
        &mut self,
        cx: &WriterCx<'_>,
        kind: CommitKind,
        state: Option<ShardState>,
        writes: RegisterWrites,
    ) {
        self.writes_in_flight += 1;
        let shard = self.number;
        let removes_state = kind == CommitKind::LastWipe;
        let span = CommitSpan::begin(cx, writes.first().map(|(id, _)| id.clone()));
        let commit = PendingCommit { shard, generation: self.driver.generation(), kind, span };
        let writes = ShardWrites { shard, removes_state, state: state.map(Box::new), writes };
        self.output.push(ShardOutput::Commit(writes, commit));
    }

    pub fn completion_guard(
        &self,
        cx: &WriterCx<'_>,
        kind: &'static str,
    ) -> CompletionGuard<ReplicaWriterMsg> {
        self.driver
            .completion_guard(cx, WriterCompletion::Failed { kind, error: StoreError::Closed })
    }

    /// Handles the end of a commit that a generation of the driver has made.
    pub fn on_committed(
        &mut self,
        cx: &WriterCx<'_>,
        (generation, kind): (u64, CommitKind),
        result: Result<(), StoreError>,
    ) {
        self.writes_in_flight -= 1;
        match (kind, result) {
            (CommitKind::Barrier, Ok(())) => {
                self.needs_barrier = false;
                self.on_view_changed(cx);
            }
            (CommitKind::Barrier, Err(_)) => self.retry_later(cx),
            // The shard may have waited for this before it opens again.
            (_, Ok(())) if generation != self.driver.generation() => self.on_view_changed(cx),
            (_, Err(_)) if generation != self.driver.generation() => self.retry_later(cx),
            (CommitKind::Ticket(ticket), Ok(())) => {
                self.step(cx, RegisterEvent::Persisted { ticket })
            }
            (CommitKind::Ticket(ticket), Err(error)) if error.is_refusal() => {
                self.step(cx, RegisterEvent::PersistRefused { ticket, reason: error.to_string() });
            }
            (CommitKind::Reconfiguration(configuration), Ok(())) => {
                self.on_configuration_installed(cx, *configuration);
            }
            (CommitKind::Purge, Ok(())) => self.continue_purge(cx),
            (CommitKind::Wipe, Ok(())) => self.continue_wipe(cx),
            (CommitKind::LastWipe, Ok(())) => self.on_wiped(cx),
            (_, Err(error)) => self.on_store_failed(cx, &error),
        }
        self.plan_when_idle(cx);
        self.begin_deferred(cx);
    }

    /// Discards all volatile state, and reopens the shard once the store works again.
    fn on_store_failed(&mut self, cx: &WriterCx<'_>, reason: &StoreError) {
        warn!(shard = self.number, %reason, "cannot persist registers; the shard reopens once the store recovers");
        self.reset(cx, &RegisterOutcome::Declined { reason: reason.to_string() });
        self.driver.wake_after(cx, STORE_RETRY_DELAY_US);
    }

    /// Starts a new generation. Operations already proposed end with an unknown outcome; the others
    /// were certainly not applied and end with `not_applied`.
    pub fn reset(&mut self, cx: &WriterCx<'_>, not_applied: &RegisterOutcome) {
        self.fail_all(not_applied);
        self.driver.reset(cx, None);
        self.state = WriterState::Idle;
        self.args.stats.set_clearing_since(self.number, None);
        (self.pending_configuration, self.purge) = (None, Purge::None);
    }

    fn fail_all(&mut self, not_applied: &RegisterOutcome) {
        let machine = self.driver.machine().as_ref();
        for change in machine.map(Registers::unreported_changes).unwrap_or_default() {
            self.args.feed.report(&self.name, Box::new(change));
        }
        for (op, caller) in self.ops.drain() {
            let is_proposed = machine.is_none_or(|machine| machine.may_have_taken_effect(op));
            caller.send(if is_proposed { RegisterOutcome::Unknown } else { not_applied.clone() });
        }
    }

    /// Returns the reason if the store refuses all writes, including deletions.
    pub fn store_refusal(&self) -> Option<String> {
        self.args.store.health().refusal_of_deletions().map(str::to_owned)
    }
}
