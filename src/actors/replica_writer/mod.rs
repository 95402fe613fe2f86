//! The `replica_writer-N` actors: the CASPaxos proposer and acceptor for the registers of shard N.
//!
//! Each drives [`Registers`]: it coordinates this node's rounds and responds to those of other
//! members. There is one actor per shard, so that rounds on different objects do not wait for each
//! other.
//!
//! Nothing is sent before the state it depends on is durable: the state machine holds it back until
//! the [`RegisterEffect::Persist`] completes. A killed actor loses its rounds and restarts from the
//! persisted state; their callers get an unknown outcome.

pub(crate) mod codec;
mod reconfiguration;
mod rescan_progress;
mod router;
mod rpc;
mod salvage;
mod stats;
#[cfg(test)]
mod tests;

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use bytes::Bytes;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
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
    feed::ChangeFeed,
    outbox::OutboxMsg,
    shared::group_view::GroupView,
    starts::{BootAcks, BootEvent},
};
use nomad_core::{
    group::table::{Configuration, GroupIncarnation},
    model::{
        change::Change, node_id::NodeId, object::ObjectId, time::MonotonicUs, trace::TraceContext,
    },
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

/// Delay before the store is checked again after a failure.
const STORE_RETRY_DELAY_US: u64 = 200_000;
/// Interval between checks for operations whose caller has gone, while any are in flight.
const ABANDON_CHECK_INTERVAL_US: u64 = 50_000;
/// Maximum requests deferred until the registers are ready.
const DEFERRED_MAX: usize = 1_024;

#[derive(Debug)]
pub enum ReplicaWriterMsg {
    /// Ask: starts an operation on an object, with this node as the proposer.
    Begin {
        id: ObjectId,
        operation: RegisterOp,
        /// The time at which the round is given up.
        round_deadline: MonotonicUs,
        reply: Reply<RegisterOutcome>,
    },
    /// Tell: a protocol message from another member.
    PeerMessage {
        /// The authenticated sender.
        from: NodeId,
        message: register::RegisterMessage,
    },
    /// Tell: an event of rollback and clone detection.
    Boot(BootEvent),
    /// Tell: a completion, view change or tick.
    Driver(DriverMessage<WriterCompletion>),
}

/// The result of an effect.
#[derive(Debug)]
pub enum WriterCompletion {
    /// A commit is durable.
    Persisted(ShardCommit),
    /// The reconfiguration plan for this shard is ready.
    Planned(Box<ReconfigurationPlan>),
    /// The objects to rescan in this epoch.
    Listed(u64, Vec<ObjectId>),
    /// This many objects of a former group were put into the outbox.
    Salvaged(usize),
    /// The store refused a commit and applied none of it.
    Refused(Ticket, StoreError),
    /// One of the above has failed.
    Failed {
        /// The trace kind of the completion that was expected.
        kind: &'static str,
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
            Self::Persisted(ShardCommit::Ticket(_)) => "Persisted",
            Self::Persisted(ShardCommit::Reconfiguration(..)) => "Reconfiguration",
            Self::Persisted(ShardCommit::Wipe) => "Wipe",
            Self::Planned(_) => "Planned",
            Self::Listed(..) => "Listed",
            Self::Salvaged(_) => "Salvaged",
            Self::Refused(..) => "Refused",
            Self::Failed { kind, .. } => kind,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Persisted(_) => self.kind().to_owned(),
            Self::Planned(plan) => format!("{} to purge", plan.purge.len()),
            Self::Listed(_, ids) => format!("{} to rescan", ids.len()),
            Self::Salvaged(count) => format!("{count} objects"),
            Self::Refused(_, error) | Self::Failed { error, .. } => error.to_string(),
        }
    }
}

/// The purpose of a commit to the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShardCommit {
    /// A persist effect of the state machine.
    Ticket(Ticket),
    /// The installation of a configuration.
    Reconfiguration(Box<Configuration>),
    /// The removal of all registers of a former membership.
    Wipe,
}

/// The effect of a new configuration on the registers of a shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReconfigurationPlan {
    /// The shard state to persist.
    state: ShardState,
    /// Registers of which this node is no longer a replica.
    purge: Vec<ObjectId>,
    /// The number of rescanned objects that lost the majority of their old replicas, and the first
    /// few ids (rule 14).
    forced: (u64, Vec<ObjectId>),
}

impl Traceable for ReplicaWriterMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Begin { operation, .. } => match operation {
                RegisterOp::Change(change) if change.is_delete() => "Delete",
                RegisterOp::Change(Change::Edit(_)) => "Edit",
                RegisterOp::Change(_) => "Write",
                RegisterOp::Read => "Read",
                RegisterOp::Merge(_) => "Merge",
                RegisterOp::Salvage(_) => "Salvage",
                RegisterOp::Expire => "Expire",
                RegisterOp::PurgeTombstone(_) => "PurgeTombstone",
                RegisterOp::Repair => "Repair",
                RegisterOp::ChangeOwnership(_) => "ChangeOwnership",
                RegisterOp::Transaction(step) => (&**step).into(),
                RegisterOp::Create { .. } => "Create",
                RegisterOp::Granted { .. } => "Granted",
            },
            Self::PeerMessage { message, .. } => (&message.body).into(),
            Self::Boot(_) => "Boot",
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

#[derive(Clone)]
pub struct ReplicaWriterArgs {
    pub shard: u8,
    pub store: Arc<dyn ObjectStore>,
    pub transport: Arc<dyn PeerTransport>,
    pub view: GroupView,
    /// The members that have acknowledged this node's boot (rule 18).
    pub boot_acks: watch::Receiver<BootAcks>,
    /// Receives this shard's finished rescans.
    pub rescans: Arc<RescanProgress>,
    /// Decides whether the registers of a former group are salvaged.
    pub former_groups: Arc<FormerGroups>,
    /// Receives salvaged objects. Set once the outbox has been created.
    pub outbox: Arc<OnceLock<Address<OutboxMsg>>>,
    /// Called when the node must rejoin under a new incarnation.
    pub on_left_behind: Arc<dyn Fn() + Send + Sync>,
    /// Called with an object of which the replica may have missed a write, and the size of its value.
    pub on_missed: Arc<dyn Fn(ObjectId, u64) + Send + Sync>,
    /// Receives the ends of the rounds.
    pub feed: ChangeFeed,
    /// Time of the last version that this shard assigned in this process; 0 if none. Survives
    /// restarts of the actor.
    pub last_version_time: Arc<AtomicU64>,
    pub stats: Arc<RoundStats>,
}

/// Gives the state machine access to the store and to the link status.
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

enum WriterState {
    /// The node has no group, or the store has failed.
    Idle,
    /// The registers of a former membership are being salvaged or removed.
    Clearing,
    /// The shard takes part in rounds.
    Active(GroupIncarnation),
}

/// The reply to an operation. Shared with the store's writer thread, which learns of durability
/// first and can reply sooner.
#[derive(Clone)]
struct OpCaller(Arc<Mutex<Option<Reply<RegisterOutcome>>>>);

impl OpCaller {
    fn new(reply: Reply<RegisterOutcome>) -> Self {
        Self(Arc::new(Mutex::new(Some(reply))))
    }

    /// Replies, unless a reply was already sent.
    fn respond(&self, ended: RegisterOutcome) {
        if let Some(reply) = self.0.lock().take() {
            reply.send(ended);
        }
    }

    fn is_abandoned(&self) -> bool {
        self.0.lock().as_ref().is_some_and(Reply::is_closed)
    }
}

/// The last message sent in a step, with its encoding.
type EncodedMessage = (register::RegisterMessage, Bytes);

/// A local operation that has not started yet.
struct PendingOp {
    trace: TraceContext,
    /// The time at which the round is given up.
    round_deadline: MonotonicUs,
    id: ObjectId,
    operation: RegisterOp,
    reply: Reply<RegisterOutcome>,
}

pub struct ReplicaWriter {
    args: ReplicaWriterArgs,
    name: Arc<str>,
    /// Holds the state machine while the shard is active.
    driver: Driver<Option<Registers>>,
    state: WriterState,
    ops: FxHashMap<OpId, OpCaller>,
    next_op: OpId,
    /// Time of the last check for abandoned operations.
    abandon_checked_at: MonotonicUs,
    deferred: Vec<PendingOp>,
    /// Commits submitted to the store and not yet completed.
    writes_in_flight: usize,
    /// A configuration to install once `writes_in_flight` is 0.
    pending_configuration: Option<ShardState>,
}

impl Drop for ReplicaWriter {
    fn drop(&mut self) {
        self.fail_all(&RegisterOutcome::Busy);
    }
}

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
            name: Arc::clone(cx.me.name()),
            driver,
            state: WriterState::Idle,
            ops: FxHashMap::default(),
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
                    Ok(DriverEvent::Completed(WriterCompletion::Listed(epoch, ids))) => {
                        self.step(cx, RegisterEvent::RescanListed { epoch, ids })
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
        self.expire_deferred(cx);
        Outcome::Done("deferred until the registers are ready")
    }

    /// Passes the boot acknowledgements to the state machine, if this boot needs any.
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
        // A deferred operation belongs to its own trace, not to that of the message that unblocked
        // it.
        let cx = &cx.with_request(RequestContext { trace, deadline: None });
        self.next_op += 1;
        let op = self.next_op;
        self.ops.insert(op, OpCaller::new(reply));
        self.step(cx, RegisterEvent::Begin { op, id, operation, deadline, trace });
    }

    /// Starts the deferred operations if the registers are ready.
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

    /// Cancels the operations whose caller has gone; a round without a quorum would otherwise run
    /// until its deadline.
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
            RegisterEffect::Changed(change) => self.args.feed.report(&self.name, change),
            RegisterEffect::Missed { id, value_bytes } => (self.args.on_missed)(id, value_bytes),
            RegisterEffect::LeftBehind { epoch, oldest } => self.on_left_behind(epoch, oldest),
            RegisterEffect::Rescanned { epoch } => {
                if let WriterState::Active(membership) = &self.state {
                    self.args.rescans.done(self.args.shard, &membership.group, epoch);
                }
            }
        }
    }

    /// The table's configuration history no longer reaches back to this shard's epoch, so its
    /// registers cannot be trusted (rule 3).
    fn on_left_behind(&self, epoch: u64, oldest: u64) {
        warn!(
            shard = self.args.shard,
            epoch,
            oldest,
            "the registers are too far behind the group; the node rejoins as a new member"
        );
        (self.args.on_left_behind)();
    }

    /// Sends a message. Consecutive identical messages, as sent to all replicas, are encoded once.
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
                // The side that waits for a response retransmits after a loss.
                drop(self.args.transport.tell(to, Service::Replica, trace, body));
            }
            Err(reason) => error!(%to, reason, "cannot encode a message to a member"),
        }
    }

    /// Submits registers to the store's writer thread, which replies to `callers` once they are
    /// durable.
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
        let commit = CommitSpan::begin(cx, writes.first().map(|(id, _)| id.clone()));
        let batch_len = writes.len() as u32;
        let guard = self.completion_guard(cx, "Persisted");
        let done = Box::new(move |result: Result<(), StoreError>| {
            commit.end(batch_len, Outcome::from_result(&result, "persisted"));
            if result.is_ok() {
                callers.into_iter().for_each(|(caller, ended)| caller.respond(ended));
            }
            guard.complete(match (result, commit_kind) {
                (Err(error), ShardCommit::Ticket(ticket)) if error.is_refusal() => {
                    WriterCompletion::Refused(ticket, error)
                }
                (result, commit_kind) => WriterCompletion::from_result("Persisted", result, |()| {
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
            ShardCommit::Reconfiguration(configuration) => {
                self.on_configuration_installed(cx, *configuration)
            }
            ShardCommit::Wipe => self.on_wiped(cx),
        }
        self.begin_deferred(cx);
    }

    /// Discards all volatile state, and reopens the shard once the store works again.
    fn on_store_failed(&mut self, cx: &WriterCx<'_>, reason: &StoreError) {
        warn!(shard = self.args.shard, %reason, "cannot persist registers; the shard reopens once the store recovers");
        self.reset(cx, &RegisterOutcome::Declined { reason: reason.to_string() });
        self.driver.wake_after(cx, STORE_RETRY_DELAY_US);
    }

    fn on_refused(&mut self, cx: &WriterCx<'_>, ticket: Ticket, error: &StoreError) {
        self.writes_in_flight = self.writes_in_flight.saturating_sub(1);
        let reason = error.to_string();
        self.step(cx, RegisterEvent::PersistRefused { ticket, reason });
        self.plan_when_idle(cx);
    }

    /// Starts a new generation. Operations already proposed end with an unknown outcome; the others
    /// were certainly not applied and end with `not_applied`.
    fn reset(&mut self, cx: &WriterCx<'_>, not_applied: &RegisterOutcome) {
        self.fail_all(not_applied);
        self.driver.reset(cx, None);
        self.state = WriterState::Idle;
        self.writes_in_flight = 0;
        self.pending_configuration = None;
    }

    fn fail_all(&mut self, not_applied: &RegisterOutcome) {
        let machine = self.driver.machine().as_ref();
        for change in machine.map(Registers::unreported_changes).unwrap_or_default() {
            self.args.feed.report(&self.name, Box::new(change));
        }
        for (op, caller) in self.ops.drain() {
            let is_proposed = machine.is_none_or(|machine| machine.is_proposed(op));
            caller.respond(if is_proposed {
                RegisterOutcome::Unknown
            } else {
                not_applied.clone()
            });
        }
    }

    /// Returns the reason if the store refuses all writes, including deletions.
    fn store_refusal(&self) -> Option<String> {
        self.args.store.health().refusal_of_deletions().map(str::to_owned)
    }
}
