//! The registers of one shard: the shell around `machine::register`. Coordinates this node's rounds, and answers those of
//! other members. One worker per shard, so that rounds of different objects do not wait for each other.
//!
//! Nothing leaves before it is durable: the core holds back what depends on a [`RegisterEffect::Persist`] until the store has it.
//! Killed, a worker forgets its rounds and begins again from what is kept; whoever waited learns that the outcome is
//! unknown.

pub(crate) mod codec;
mod reconfiguration;
mod rescan_progress;
mod router;
mod rpc;
mod salvage;
mod stats;
#[cfg(test)]
mod tests;

use std::{
    collections::HashMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{error, warn};

pub use self::{
    rescan_progress::RescanProgress,
    router::{QUORUM_TIMEOUT, ShardRouter},
    rpc::ReplicaRpcHandler,
    salvage::FormerGroups,
    stats::RoundStats,
};
use super::{
    ledger::InventoryListener,
    outbox::OutboxMsg,
    shared::group_view::GroupView,
    starts::{BootAcks, BootEvent},
};
use nomad_core::{
    group::table::GroupIncarnation,
    ledger::LedgerChange,
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs, trace::TraceContext},
    register::{
        self, Declined, OpId, Register, RegisterEffect, RegisterEnv, RegisterEvent, RegisterOp,
        RegisterOutcome, Registers, ShardState,
    },
    state_machine::Ticket,
};
use nomad_ports::{
    ObjectStore, PeerTransport,
    object_store::{RegisterJob, StoreError, StoreJob},
    peer_transport::Service,
};
use nomad_runtime::{
    ActorContext, ActorMessage, Address, HandlerResult, Outcome, Reply, RequestContext, Traceable,
    Worker,
    commit_span::CommitSpan,
    driver::{CompletionGuard, DrivenMessage, Driver, DriverEvent, DriverMessage},
};

/// How long a worker whose store has failed waits before it looks again.
const STORE_RETRY_DELAY_US: u64 = 200_000;
/// How often a worker looks whether those who gave its orders still wait for them, while it has some in hand.
const ABANDON_CHECK_INTERVAL_US: u64 = 50_000;
/// The most requests that wait for the worker to be ready.
const DEFERRED_MAX: usize = 1_024;

// ---- messages ----

/// What a worker can be asked and told.
#[derive(Debug)]
pub enum ReplicaWriterMsg {
    /// Ask: this node wants something of an object.
    Begin {
        /// The object.
        id: ObjectId,
        /// What is wanted.
        operation: RegisterOp,
        /// When it is given up.
        round_deadline: MonotonicUs,
        /// Takes how it ended.
        reply: Reply<RegisterOutcome>,
    },
    /// Tell: another member says something.
    PeerMessage {
        /// The member; it has proved that.
        from: NodeId,
        /// What it says.
        message: register::RegisterMessage,
    },
    /// Tell: what has become of the starts of members.
    Boot(BootEvent),
    /// Tell: what its own work has brought.
    Driver(DriverMessage<WriterCompletion>),
}

/// What a worker's own work brings.
#[derive(Debug)]
pub enum WriterCompletion {
    /// The store has kept something durably.
    Persisted(ShardCommit),
    /// What a configuration means for the registers of this shard is known.
    Planned(Box<ReconfigurationPlan>),
    /// The objects of a group that is no more are in the outbox; so many.
    Salvaged(usize),
    /// The store has refused to keep something: nothing of it was done.
    Refused(Ticket, StoreError),
    /// One of these has failed.
    Failed {
        /// Which one.
        kind: &'static str,
        /// Why.
        error: StoreError,
    },
}

impl WriterCompletion {
    fn from_result<T>(
        kind: &'static str,
        result: Result<T, StoreError>,
        on_ok: impl FnOnce(T) -> Self,
    ) -> Self {
        result.map_or_else(|error| Self::Failed { kind, error }, on_ok)
    }
}

impl Traceable for WriterCompletion {
    fn kind(&self) -> &'static str {
        match self {
            Self::Persisted(ShardCommit::Ticket(_)) => "Kept",
            Self::Persisted(ShardCommit::Reconfiguration(..)) => "Adopted",
            Self::Persisted(ShardCommit::Wipe) => "Wiped",
            Self::Planned(_) => "Listed",
            Self::Salvaged(_) => "Carried",
            Self::Refused(..) => "Kept",
            Self::Failed { kind, .. } => kind,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Persisted(_) => self.kind().to_owned(),
            Self::Planned(plan) => {
                let ReconfigurationPlan { purge, rescan, .. } = &**plan;
                format!("{} to purge, {} to rescan", purge.len(), rescan.len())
            }
            Self::Salvaged(count) => format!("{count} objects"),
            Self::Refused(_, error) | Self::Failed { error, .. } => error.to_string(),
        }
    }
}

/// What the store was to keep.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShardCommit {
    /// What the core has named so.
    Ticket(Ticket),
    /// A configuration, with its epoch and the objects to rescan.
    Reconfiguration(u64, Vec<ObjectId>),
    /// Nothing of an earlier group any more.
    Wipe,
}

/// What a configuration means for the registers of a shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReconfigurationPlan {
    /// What is kept with it.
    state: ShardState,
    /// Registers that are not this node's any more.
    purge: Vec<ObjectId>,
    /// Objects to rescan.
    rescan: Vec<ObjectId>,
    /// How many of those have lost the majority of their old replicas, and the first of them (rule 14).
    forced: (u64, Vec<ObjectId>),
}

impl Traceable for ReplicaWriterMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Begin { operation, .. } => match operation {
                RegisterOp::Change(change) if change.is_delete() => "Delete",
                RegisterOp::Change(_) => "Write",
                RegisterOp::Read => "SafeRead",
                RegisterOp::Merge(_) => "Merge",
                RegisterOp::Salvage(_) => "Carry",
                RegisterOp::Expire => "Expire",
                RegisterOp::PurgeTombstone(_) => "Clear",
                RegisterOp::Repair => "Repair",
                RegisterOp::ChangeOwnership(_) => "Home",
                RegisterOp::Create { .. } => "Born",
            },
            Self::PeerMessage { message, .. } => (&message.body).into(),
            Self::Boot(_) => "Starts",
            Self::Driver(driver_message) => driver_message.kind(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Begin { id, .. } => Some(id),
            Self::PeerMessage { message, .. } => Some(message.body.object()),
            _ => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Begin { .. } => self.kind().to_owned(),
            Self::PeerMessage { from, message } => {
                format!("from {from} in epoch {}: {}", message.epoch, self.kind())
            }
            Self::Boot(event) => format!("{event:?}"),
            Self::Driver(driver_message) => driver_message.detail(),
        }
    }
}

impl ActorMessage for ReplicaWriterMsg {
    fn is_abandoned(&self) -> bool {
        matches!(self, Self::Begin { reply, .. } if reply.is_closed())
    }
}

impl DrivenMessage for ReplicaWriterMsg {
    type Completion = WriterCompletion;

    fn from_driver(driver_message: DriverMessage<WriterCompletion>) -> Self {
        Self::Driver(driver_message)
    }
}

// ---- arguments ----

/// What a worker is started with.
#[derive(Clone)]
pub struct ReplicaWriterArgs {
    /// Which shard it works for.
    pub shard: u8,
    /// The store.
    pub store: Arc<dyn ObjectStore>,
    /// The way to the other members.
    pub transport: Arc<dyn PeerTransport>,
    /// The node and its group.
    pub view: GroupView,
    /// Who has taken note of this node's start (rule 18).
    pub boot_acks: watch::Receiver<BootAcks>,
    /// Who is told which rescans are done.
    pub rescans: Arc<RescanProgress>,
    /// Which groups are no more.
    pub former_groups: Arc<FormerGroups>,
    /// Who takes over what was kept of a group that is no more; set once it is there.
    pub outbox: Arc<OnceLock<Address<OutboxMsg>>>,
    /// Is told that the node has to come back under a new claim.
    pub on_left_behind: Arc<dyn Fn() + Send + Sync>,
    /// Is told what this node holds after each change.
    pub inventory_listener: InventoryListener,
    /// The time of the last version that the worker has given in this process; 0 = none. It outlives the worker.
    pub last_version_time: Arc<AtomicU64>,
    /// Where others read what has become of the rounds.
    pub stats: Arc<RoundStats>,
}

// ---- state ----

/// Reads registers for the core, and knows the links.
struct StoreEnv<'a>(&'a dyn ObjectStore, &'a dyn PeerTransport);

impl RegisterEnv for StoreEnv<'_> {
    fn register(&self, id: &ObjectId) -> Result<Option<Register>, String> {
        self.0.register(id).map_err(|error| error.to_string())
    }

    fn store_refusal(&self) -> Option<(Declined, String)> {
        let health = self.0.health();
        let reason = health.refusal()?.to_owned();
        let declined = match health.refusal_of_deletions() {
            None => Declined::Objects,
            Some(_) => Declined::Writes,
        };
        Some((declined, reason))
    }

    fn is_reachable(&self, node: NodeId) -> bool {
        self.1.is_connected(node)
    }
}

/// Where a worker stands.
enum WriterState {
    /// There is no group, or the store does not work.
    Idle,
    /// The registers of an earlier group are carried over, or removed.
    Clearing,
    /// It takes part.
    Active(GroupIncarnation),
}

/// Who waits for a request: the worker answers, or the store's writer, which knows earlier that something is durable.
#[derive(Clone)]
struct OpCaller(Arc<Mutex<Option<Reply<RegisterOutcome>>>>);

impl OpCaller {
    fn new(reply: Reply<RegisterOutcome>) -> Self {
        Self(Arc::new(Mutex::new(Some(reply))))
    }

    /// Answers, unless that was done.
    fn respond(&self, ended: RegisterOutcome) {
        if let Some(reply) = self.0.lock().take() {
            reply.send(ended);
        }
    }

    fn is_abandoned(&self) -> bool {
        self.0.lock().as_ref().is_some_and(Reply::is_closed)
    }
}

/// The message that was sent last in a step, and how it is written.
type EncodedMessage = (register::RegisterMessage, Bytes);

/// A request of this node.
struct PendingOp {
    trace: TraceContext,
    /// When it is given up.
    round_deadline: MonotonicUs,
    id: ObjectId,
    operation: RegisterOp,
    reply: Reply<RegisterOutcome>,
}

/// The worker.
pub struct ReplicaWriter {
    args: ReplicaWriterArgs,
    /// Has registers while the worker takes part.
    driver: Driver<Option<Registers>>,
    state: WriterState,
    ops: HashMap<OpId, OpCaller>,
    next_op: OpId,
    /// When it last looked whether somebody waits for them.
    abandon_checked_at: MonotonicUs,
    deferred: Vec<PendingOp>,
    /// How many keeps are on their way to the disk.
    writes_in_flight: usize,
    /// A configuration that waits for them.
    pending_configuration: Option<ShardState>,
}

impl Drop for ReplicaWriter {
    fn drop(&mut self) {
        self.fail_all(&RegisterOutcome::Busy);
    }
}

// ---- handler ----

/// What a step of this actor has at hand.
type WriterCx<'a> = ActorContext<'a, ReplicaWriterMsg>;

impl Worker for ReplicaWriter {
    type Msg = ReplicaWriterMsg;
    type Args = ReplicaWriterArgs;

    fn start(args: &ReplicaWriterArgs, cx: &WriterCx<'_>) -> Result<Self, String> {
        let mut driver = Driver::new(cx, None);
        driver.watch_view(cx, args.view.watch());
        let view_changed = ReplicaWriterMsg::from_driver(DriverMessage::ViewChanged);
        cx.me.tell(cx.me.name(), RequestContext::default(), view_changed);
        Ok(Self {
            args: args.clone(),
            driver,
            state: WriterState::Idle,
            ops: HashMap::new(),
            next_op: 0,
            abandon_checked_at: MonotonicUs(0),
            deferred: Vec::new(),
            writes_in_flight: 0,
            pending_configuration: None,
        })
    }

    fn handle(&mut self, cx: &WriterCx<'_>, message: ReplicaWriterMsg) -> HandlerResult {
        match message {
            ReplicaWriterMsg::Begin { id, operation, round_deadline, reply } => {
                let request =
                    PendingOp { trace: cx.request.trace, round_deadline, id, operation, reply };
                return Ok(self.on_begin(cx, request));
            }
            ReplicaWriterMsg::PeerMessage { from, message } => {
                let trace = cx.request.trace;
                self.step(cx, RegisterEvent::Received { from, message, trace });
            }
            ReplicaWriterMsg::Boot(BootEvent::Overtaken(node)) => {
                self.step(cx, RegisterEvent::ResponsesInvalidated { node });
            }
            ReplicaWriterMsg::Boot(BootEvent::AcksChanged(_)) => self.sync_boot_acks(cx),
            ReplicaWriterMsg::Driver(driver_message) => {
                match self.driver.accept(cx, driver_message) {
                    Err(outcome) => return Ok(outcome),
                    Ok(DriverEvent::Completed(WriterCompletion::Refused(ticket, error))) => {
                        self.on_refused(cx, ticket, &error);
                        return Ok(Outcome::Failed(error.to_string().into()));
                    }
                    Ok(DriverEvent::Completed(WriterCompletion::Failed { error, .. })) => {
                        self.on_store_failed(cx, &error);
                        return Ok(Outcome::Failed(error.to_string().into()));
                    }
                    Ok(DriverEvent::Completed(WriterCompletion::Persisted(commit_kind))) => {
                        self.on_persisted(cx, commit_kind)
                    }
                    Ok(DriverEvent::Completed(WriterCompletion::Planned(plan))) => {
                        self.on_planned(cx, plan)
                    }
                    Ok(DriverEvent::Completed(WriterCompletion::Salvaged(count))) => {
                        self.on_salvaged(cx, count)
                    }
                    Ok(DriverEvent::Due) if self.driver.machine().is_some() => {
                        self.step(cx, RegisterEvent::Tick);
                        self.cancel_abandoned(cx);
                        self.expire_deferred(cx);
                    }
                    Ok(DriverEvent::Due | DriverEvent::ViewChanged) => self.on_view_changed(cx),
                }
            }
        }
        Ok(Outcome::Done("stepped"))
    }
}

impl ReplicaWriter {
    fn on_begin(&mut self, cx: &WriterCx<'_>, request: PendingOp) -> Outcome {
        if self.is_ready() {
            self.begin(cx, request);
            return Outcome::Done("begun");
        }
        if let Some(reason) = self.store_refusal() {
            // The registers are not taken up while the store fails: nothing is gained by a wait.
            let refused = Outcome::Refused("the store fails");
            return request.reply.end(RegisterOutcome::Declined { reason }, refused);
        }
        if self.args.view.load().group().is_none() || self.deferred.len() >= DEFERRED_MAX {
            let refused = Outcome::Refused("the node's registers are not ready");
            return request.reply.end(RegisterOutcome::NotReady, refused);
        }
        self.deferred.push(request);
        self.expire_deferred(cx);
        Outcome::Done("waits until the registers are ready")
    }

    /// Tells the registers who has taken note of this node's start, if that is wanted.
    fn sync_boot_acks(&mut self, cx: &WriterCx<'_>) {
        let boot_acks = self.args.boot_acks.borrow().clone();
        if let Some(nodes) = boot_acks {
            self.step(cx, RegisterEvent::BootAcknowledged { nodes: (*nodes).clone() });
        }
    }

    fn is_ready(&self) -> bool {
        self.driver.machine().as_ref().is_some_and(|machine| machine.epoch().is_some())
    }

    fn begin(&mut self, cx: &WriterCx<'_>, request: PendingOp) {
        let PendingOp { trace, round_deadline: deadline, id, operation, reply } = request;
        // One that has waited belongs to its own request, not to the message that ended its wait.
        let cx = &cx.with_request(RequestContext { trace, deadline: None });
        self.next_op += 1;
        let op = self.next_op;
        self.ops.insert(op, OpCaller::new(reply));
        self.step(cx, RegisterEvent::Begin { op, id, operation, deadline, trace });
    }

    /// Begins what has waited for the registers to be ready.
    fn begin_deferred(&mut self, cx: &WriterCx<'_>) {
        if !self.is_ready() || self.deferred.is_empty() {
            return;
        }
        let now = cx.system.clock.monotonic();
        for request in std::mem::take(&mut self.deferred) {
            if request.reply.is_closed() {
                continue;
            }
            if now < request.round_deadline {
                self.begin(cx, request);
            } else {
                request.reply.send(RegisterOutcome::NotReady);
            }
        }
    }

    /// Gives up the orders that nobody waits for any more: a round that finds no quorum would go on until its deadline.
    fn cancel_abandoned(&mut self, cx: &WriterCx<'_>) {
        let now = cx.system.clock.monotonic();
        if now.since(self.abandon_checked_at) < ABANDON_CHECK_INTERVAL_US {
            return;
        }
        self.abandon_checked_at = now;
        let gone = self.ops.extract_if(|_, caller| caller.is_abandoned());
        let gone: Vec<_> = gone.map(|(op, _)| op).collect();
        for op in gone {
            self.step(cx, RegisterEvent::Abandon { op });
        }
    }

    fn step(&mut self, cx: &WriterCx<'_>, event: RegisterEvent) {
        let env = StoreEnv(&*self.args.store, &*self.args.transport);
        let effects = self.driver.step(cx, event, &env);
        let Some(machine) = self.driver.machine() else { return };
        self.args.last_version_time.fetch_max(machine.last_version().time, Relaxed);
        self.args.stats.set(self.args.shard, machine.counts());
        let mut last = None;
        for effect in effects {
            self.execute(cx, effect, &mut last);
        }
    }

    fn execute(
        &mut self,
        cx: &WriterCx<'_>,
        effect: RegisterEffect,
        last: &mut Option<EncodedMessage>,
    ) {
        match effect {
            RegisterEffect::Persist { ticket, state, writes, ends } => {
                let caller = |(op, ended)| Some((self.ops.get(&op)?.clone(), ended));
                let callers = ends.into_iter().filter_map(caller).collect();
                self.persist(cx, ShardCommit::Ticket(ticket), callers, state, writes);
            }
            RegisterEffect::InstallConfiguration { state } => {
                self.pending_configuration = Some(state);
                self.plan_when_idle(cx);
            }
            RegisterEffect::Send { to, message, trace } => self.send(to, message, trace, last),
            RegisterEffect::End { op, ended } => {
                if let Some(caller) = self.ops.remove(&op) {
                    caller.respond(ended);
                }
            }
            RegisterEffect::LeftBehind { epoch, oldest } => self.on_left_behind(epoch, oldest),
            RegisterEffect::Rescanned { epoch } => {
                if let WriterState::Active(membership) = &self.state {
                    self.args.rescans.done(self.args.shard, &membership.group, epoch);
                }
            }
        }
    }

    /// The table does not go back as far as this shard: what it keeps cannot be trusted any more (rule 3).
    fn on_left_behind(&self, epoch: u64, oldest: u64) {
        warn!(
            shard = self.args.shard,
            epoch,
            oldest,
            "the registers are too far behind their group: the node comes back as a new member"
        );
        (self.args.on_left_behind)();
    }

    /// Sends a message. All replicas are asked the same: it is encoded once.
    fn send(
        &self,
        to: NodeId,
        message: register::RegisterMessage,
        trace: TraceContext,
        last: &mut Option<EncodedMessage>,
    ) {
        let encoded = last.take().filter(|(same, _)| *same == message).map(|(_, body)| Ok(body));
        match encoded.unwrap_or_else(|| codec::encode(self.args.shard, &message)) {
            Ok(body) => {
                *last = Some((message, body.clone()));
                // What is lost is sent again by whoever waits for the answer.
                drop(self.args.transport.tell(to, Service::Replica, trace, body));
            }
            Err(reason) => error!(%to, reason, "a message to a member cannot be encoded"),
        }
    }

    /// Hands registers to the store's writer. It tells `callers` how their requests have ended once they are durable.
    fn persist(
        &mut self,
        cx: &WriterCx<'_>,
        commit_kind: ShardCommit,
        callers: Vec<(OpCaller, RegisterOutcome)>,
        state: Option<ShardState>,
        writes: Vec<(ObjectId, Option<Register>)>,
    ) {
        self.writes_in_flight += 1;
        let wipe = commit_kind == ShardCommit::Wipe;
        let change = |(id, register): &(ObjectId, Option<Register>)| {
            LedgerChange::of(id, register.as_ref().map(|register| &register.value))
        };
        let visible = writes.iter().filter(|(id, _)| !wipe && !id.is_hidden());
        let changes: Vec<_> = visible.map(change).collect();
        let inventory_listener = Arc::clone(&self.args.inventory_listener);
        let commit = CommitSpan::begin(cx, writes.first().map(|(id, _)| id.clone()));
        let batch_len = writes.len() as u32;
        let guard = self.completion_guard(cx, "Kept");
        let done = Box::new(move |result: Result<(), StoreError>| {
            commit.end(batch_len, Outcome::from_result(&result, "kept"));
            if result.is_ok() {
                if wipe || !changes.is_empty() {
                    inventory_listener(changes);
                }
                callers.into_iter().for_each(|(caller, ended)| caller.respond(ended));
            }
            guard.complete(match (result, commit_kind) {
                (Err(error), ShardCommit::Ticket(ticket)) if error.is_refusal() => {
                    WriterCompletion::Refused(ticket, error)
                }
                (result, commit_kind) => WriterCompletion::from_result("Kept", result, |()| {
                    WriterCompletion::Persisted(commit_kind)
                }),
            });
        });
        let shard = self.args.shard;
        self.args.store.submit(StoreJob::Registers(RegisterJob {
            shard,
            wipe,
            state,
            writes,
            done,
        }));
    }

    fn completion_guard(
        &self,
        cx: &WriterCx<'_>,
        kind: &'static str,
    ) -> CompletionGuard<ReplicaWriterMsg> {
        self.driver
            .completion_guard(cx, WriterCompletion::Failed { kind, error: StoreError::Closed })
    }

    fn on_persisted(&mut self, cx: &WriterCx<'_>, commit_kind: ShardCommit) {
        self.writes_in_flight = self.writes_in_flight.saturating_sub(1);
        match commit_kind {
            ShardCommit::Ticket(ticket) => {
                self.step(cx, RegisterEvent::Persisted { ticket });
                self.plan_when_idle(cx);
            }
            ShardCommit::Reconfiguration(epoch, rescan) => {
                self.on_configuration_installed(cx, epoch, rescan)
            }
            ShardCommit::Wipe => self.on_wiped(cx),
        }
        self.begin_deferred(cx);
    }

    /// Forgets everything that is not on disk, and begins again once the store works.
    fn on_store_failed(&mut self, cx: &WriterCx<'_>, reason: &StoreError) {
        warn!(shard = self.args.shard, %reason, "the store did not keep registers; they are taken up again once it does");
        self.reset(cx, &RegisterOutcome::Declined { reason: reason.to_string() });
        self.driver.wake_after(cx, STORE_RETRY_DELAY_US);
    }

    /// The store has refused to keep what a ticket stands for.
    fn on_refused(&mut self, cx: &WriterCx<'_>, ticket: Ticket, error: &StoreError) {
        self.writes_in_flight = self.writes_in_flight.saturating_sub(1);
        let reason = error.to_string();
        self.step(cx, RegisterEvent::PersistRefused { ticket, reason });
        self.plan_when_idle(cx);
    }

    /// Begins another life. What the present one has offered may or may not have happened; of the rest it is known that it did
    /// not: `not_applied` is said then.
    fn reset(&mut self, cx: &WriterCx<'_>, not_applied: &RegisterOutcome) {
        self.fail_all(not_applied);
        self.driver.reset(cx, None);
        self.state = WriterState::Idle;
        self.writes_in_flight = 0;
        self.pending_configuration = None;
    }

    /// Ends all requests in hand.
    fn fail_all(&mut self, not_applied: &RegisterOutcome) {
        let machine = self.driver.machine().as_ref();
        for (op, caller) in self.ops.drain() {
            let is_proposed = machine.is_none_or(|machine| machine.is_proposed(op));
            caller.respond(if is_proposed {
                RegisterOutcome::Unknown
            } else {
                not_applied.clone()
            });
        }
    }

    /// Says why the store keeps nothing now, not even deletions; `None` = it does.
    fn store_refusal(&self) -> Option<String> {
        self.args.store.health().refusal_of_deletions().map(str::to_owned)
    }
}
