//! Homes: the shell around `core::home`, which finds the group where an object lives, and moves objects between groups. Comes in
//! where an object does not live in this node's group, or not yet, and where other groups ask.
//!
//! Alone, a group never speaks to it.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use tokio::sync::watch;
use tracing::{debug, info, warn};

use super::{
    replica_writer::ShardRouter,
    rpc::group_client::{GroupCallError, GroupClient, GroupService, LocalGroup},
    settler::CellsProvider,
};
use nomad_core::{
    group::credentials::GroupCredentials,
    home::{
        Adopted, GroupName, HomeEpoch, Ownership,
        coordinator::{HomeCoordinator, HomeOpStats},
        event::{GroupRpcError, HomeEffect, HomeEnv, HomeEvent, HomeOptions, HomeOutcome},
        group_message::{GroupRequest, GroupResponse, HomeError, ObjectOp},
        holder_message::{HolderRequest, HolderResponse, HomeClaim},
        lost_groups::LostGroups,
    },
    model::{
        log_limiter::LogLimiter,
        node_id::NodeId,
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
        trace::TraceContext,
    },
    register::{OpId, RegisterOutcome, Value},
    state_machine::{NoResponse, Ticket},
    world::{Cells, Position},
};
use nomad_ports::{Holders, Overlay};
use nomad_runtime::{
    ActorContext, ActorMessage, ActorSystem, Address, HandlerResult, Outcome, Reply,
    RequestContext, StatusCell, Traceable, Worker,
    driver::{DrivenMessage, Driver, DriverEvent, DriverMessage},
};

/// How long a holder has to answer. It has to write a claim to its disk first.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long another group's question is of use; its sender waits no longer.
const REQUEST_TIMEOUT_US: u64 = 5_000_000;
/// How often it looks which groups there are, if it hears of none.
const GROUP_REFRESH_INTERVAL_US: u64 = 1_000_000;
/// How often a group is asked again whose answer was lost with a link.
const RETRIES_MAX: u32 = 4;
/// How often the actor looks whether somebody still waits for what it does.
const ABANDON_CHECK_INTERVAL_US: u64 = 100_000;

// ---- messages ----

/// What can be asked about homes.
#[derive(Debug)]
pub enum HomesMsg {
    /// Ask: somebody here wants something of an object that does not live in this group, or not yet.
    Begin {
        /// The object.
        id: ObjectId,
        /// What is wanted.
        operation: ObjectOp,
        /// What the object's register in this group has said, if it was asked.
        ownership: Option<Box<Ownership>>,
        /// Takes how it ended.
        reply: Reply<HomeOutcome>,
    },
    /// Ask: another group wants something.
    GroupRequest {
        /// The group.
        from: GroupName,
        /// What it wants.
        request: Box<GroupRequest>,
        /// Takes the answer.
        reply: Reply<GroupResponse>,
    },
    /// Tell: other groups have still to hear of these objects, which are on their way from here or have come from there, and perhaps nobody
    /// sees to it.
    ResumeTransfers {
        /// The objects: all that this node looks after.
        ids: Vec<ObjectId>,
    },
    /// Tell: holders have a copy of this object from another home, which may live too.
    ForkSuspected {
        /// The object.
        id: ObjectId,
        /// That home.
        home: HomeClaim,
    },
    /// Tell: what its own work has brought.
    Driver(DriverMessage<HomeEvent>),
}

impl Traceable for HomesMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Begin { operation, .. } => match operation {
                ObjectOp::Change(_) => "WriteElsewhere",
                ObjectOp::Read => "ReadElsewhere",
                ObjectOp::Merge(_) => "MergeElsewhere",
                ObjectOp::Salvage(_) => "CarryElsewhere",
                ObjectOp::Transfer { .. } => "Move",
            },
            Self::GroupRequest { request, .. } => match &**request {
                GroupRequest::Execute { .. } => "RunForGroup",
                GroupRequest::ExecuteOrCreate { .. } => "Host",
                GroupRequest::QueryOwnership { .. } => "Stand",
                GroupRequest::Install(_) => "Install",
                GroupRequest::Release { .. } => "Release",
            },
            Self::ResumeTransfers { .. } => "Unsettled",
            Self::ForkSuspected { .. } => "Rival",
            Self::Driver(driver_message) => driver_message.kind(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Begin { id, .. } | Self::ForkSuspected { id, .. } => Some(id),
            Self::GroupRequest { request, .. } => Some(request.id()),
            Self::ResumeTransfers { .. } | Self::Driver(_) => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::GroupRequest { from, .. } => format!("from {from}"),
            Self::ForkSuspected { home, .. } => format!("in {}", home.group),
            Self::ResumeTransfers { ids } => format!("{} objects", ids.len()),
            Self::Driver(driver_message) => driver_message.detail(),
            _ => self.kind().to_owned(),
        }
    }
}

impl ActorMessage for HomesMsg {
    fn is_abandoned(&self) -> bool {
        match self {
            Self::Begin { reply, .. } => reply.is_closed(),
            Self::GroupRequest { reply, .. } => reply.is_closed(),
            Self::ResumeTransfers { .. } | Self::ForkSuspected { .. } | Self::Driver(_) => false,
        }
    }
}

impl DrivenMessage for HomesMsg {
    type Completion = HomeEvent;

    fn from_driver(driver_message: DriverMessage<HomeEvent>) -> Self {
        Self::Driver(driver_message)
    }
}

// ---- arguments ----

/// What is kept of an object that had two homes: the value that has to go, the one that stays, and the group that has it.
pub struct ForkedObject {
    /// The object.
    pub id: ObjectId,
    /// What goes.
    pub value: Value,
    /// What stays.
    pub winner: Value,
    /// Where.
    pub home: GroupName,
}

/// Keeps such a value. Says whether it is on disk.
pub type SaveForkLoser = Arc<dyn Fn(ForkedObject) -> BoxFuture<'static, bool> + Send + Sync>;

/// What the actor is started with.
#[derive(Clone)]
pub struct HomesArgs {
    /// The node's group, and its deed.
    pub own: LocalGroup,
    /// The way to the registers of the group.
    pub router: ShardRouter,
    /// The way to other groups.
    pub groups: GroupClient,
    /// The way to the holders of objects.
    pub holders: Arc<dyn Holders>,
    /// The groups that are known.
    pub overlay: Arc<dyn Overlay>,
    /// Returns the groups' cells.
    pub cells: CellsProvider,
    /// Which groups were declared lost.
    pub lost: watch::Receiver<Arc<LostGroups>>,
    /// The way to the lost-and-found.
    pub save_fork_loser: SaveForkLoser,
    /// Where others read what has come of it.
    pub status_cell: Arc<HomesStatusCell>,
}

/// What has come of it, since the node's start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HomeStats {
    /// How many requests are in hand.
    pub in_flight: u64,
    /// Requests of this node that another group has done.
    pub forwarded: u64,
    /// Those that ended in this node's group, as births do, and those of objects that there are not.
    pub completed_locally: u64,
    /// Requests that came to nothing: no home was found in time, say.
    pub refused: u64,
    /// Requests of other groups.
    pub requests_received: u64,
    /// Questions to holders.
    pub holder_requests: u64,
    /// Questions to other groups.
    pub group_requests: u64,
    /// Those of them without an answer.
    pub group_requests_failed: u64,
    /// Objects that this group has taken over from lost ones.
    pub adoptions: u64,
    /// Those of them of which nobody had a copy.
    pub adopted_without_copy: u64,
    /// Objects that had a home in this group, and another one that goes before it.
    pub forks: u64,
    /// Look-ups, claims and moves.
    pub operations: HomeOpStats,
}

/// Where they stand.
pub type HomesStatusCell = StatusCell<HomeStats>;

// ---- state ----

/// Who waits.
enum Waiter {
    Local(Reply<HomeOutcome>),
    Group(Reply<GroupResponse>),
}

impl Waiter {
    fn is_closed(&self) -> bool {
        match self {
            Self::Local(reply) => reply.is_closed(),
            Self::Group(reply) => reply.is_closed(),
        }
    }
}

/// What the desk knows of the world.
struct WorldEnv {
    credentials: Option<Arc<GroupCredentials>>,
    /// This node's group.
    group: GroupName,
    successor: Option<GroupName>,
    cells: Arc<Cells>,
    implied: Arc<[HomeClaim]>,
    lost: Arc<LostGroups>,
}

impl HomeEnv for WorldEnv {
    fn lost_at(&self, group: &str) -> Option<UnixMs> {
        self.lost.lost_at(group)
    }

    fn has_ended(&self, group: &str) -> bool {
        self.lost.has_ended(group)
    }

    fn successor(&self) -> Option<GroupName> {
        self.successor.clone()
    }

    fn cell_owner(&self, position: Position) -> Option<GroupName> {
        self.cells.better_owner(&self.group, position, 0.0).map(|site| site.group.as_str().into())
    }

    fn implied_claims(&self) -> Vec<HomeClaim> {
        self.implied.to_vec()
    }

    fn credentials(&self) -> Option<&GroupCredentials> {
        self.credentials.as_deref()
    }
}

/// The groups that may be the home of any object, as they were known last.
struct UnpublishedGroups {
    entries: Arc<[HomeClaim]>,
    advert_changes: watch::Receiver<u64>,
    refreshed_at: MonotonicUs,
}

/// The actor.
pub struct HomesActor {
    args: HomesArgs,
    /// Has a desk while the node has a group.
    driver: Driver<Option<HomeCoordinator>>,
    group: Option<GroupName>,
    waiting: HashMap<OpId, Waiter>,
    next_op: OpId,
    abandon_checked_at: MonotonicUs,
    unpublished: UnpublishedGroups,
    stats: HomeStats,
    log_limiter: LogLimiter,
}

// ---- handler ----

type HomesCx<'a> = ActorContext<'a, HomesMsg>;

impl Worker for HomesActor {
    type Msg = HomesMsg;
    type Args = HomesArgs;

    fn start(args: &HomesArgs, cx: &HomesCx<'_>) -> Result<Self, String> {
        let mut driver = Driver::new(cx, None);
        driver.watch_view(cx, args.own.view.watch());
        let mut actor = Self {
            args: args.clone(),
            driver,
            group: None,
            waiting: HashMap::new(),
            next_op: 0,
            abandon_checked_at: MonotonicUs(0),
            unpublished: UnpublishedGroups {
                entries: Arc::default(),
                advert_changes: args.overlay.advert_changes(),
                refreshed_at: MonotonicUs(0),
            },
            stats: args.status_cell.read(),
            log_limiter: LogLimiter::default(),
        };
        actor.sync_group(cx);
        Ok(actor)
    }

    fn handle(&mut self, cx: &HomesCx<'_>, message: HomesMsg) -> HandlerResult {
        let now = cx.system.clock.monotonic();
        let event = match message {
            HomesMsg::Begin { reply, .. } if self.group.is_none() => {
                let end = HomeOutcome::refused(HomeError::NotReady);
                return Ok(reply.end(end, Outcome::Refused("the node has no group")));
            }
            HomesMsg::GroupRequest { reply, .. } if self.group.is_none() => {
                let response = GroupResponse::Failed(HomeError::NotReady);
                return Ok(reply.end(response, Outcome::Refused("the node has no group")));
            }
            HomesMsg::Begin { id, operation, ownership, reply } => {
                let op = self.register_waiter(Waiter::Local(reply));
                let deadline = cx.request.deadline.unwrap_or(now.plus_us(REQUEST_TIMEOUT_US));
                HomeEvent::Begin {
                    op,
                    id,
                    operation,
                    idempotency_key: cx.request.trace.idempotency_key,
                    ownership,
                    deadline,
                }
            }
            HomesMsg::GroupRequest { from, request, reply } => {
                self.stats.requests_received += 1;
                let op = self.register_waiter(Waiter::Group(reply));
                let deadline = cx.request.deadline.unwrap_or(now.plus_us(REQUEST_TIMEOUT_US));
                HomeEvent::GroupRequest { op, from, request, deadline }
            }
            HomesMsg::ResumeTransfers { ids } => HomeEvent::UnfinishedTransfers { ids },
            HomesMsg::ForkSuspected { id, home } => HomeEvent::RivalHome { id, home },
            HomesMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message) {
                Err(outcome) => return Ok(outcome),
                Ok(DriverEvent::Completed(event)) => event,
                Ok(DriverEvent::Due) => HomeEvent::Tick,
                Ok(DriverEvent::ViewChanged) => {
                    self.sync_group(cx);
                    HomeEvent::Tick
                }
            },
        };
        if matches!(event, HomeEvent::GroupResponded { response: Err(_), .. }) {
            self.stats.group_requests_failed += 1;
        }
        self.step(cx, event);
        self.cancel_abandoned(cx);
        Ok(Outcome::Done("stepped"))
    }
}

impl HomesActor {
    /// Opens a desk for the group that the node has now. What was under way for an earlier one has an unknown outcome.
    fn sync_group(&mut self, cx: &HomesCx<'_>) {
        let view = self.args.own.view.load_full();
        let group = view.group().map(|table| table.name.as_str());
        if self.group.as_deref() == group {
            return;
        }
        self.group = group.map(GroupName::from);
        // Dropped, their askers learn that nothing is known.
        self.waiting.clear();
        let tag = cx.system.entropy.next_u64();
        let options = self.group.clone().map(|group| HomeOptions::new(group, tag));
        let coordinator = |options| HomeCoordinator::new(options).with_stats(self.stats.operations);
        self.driver.reset(cx, options.map(coordinator));
    }

    fn register_waiter(&mut self, waiter: Waiter) -> OpId {
        self.next_op += 1;
        self.waiting.insert(self.next_op, waiter);
        self.next_op
    }

    /// Looks which groups there are, if that may have changed: offers also end by silence.
    fn refresh_unpublished(&mut self, now: MonotonicUs) {
        let UnpublishedGroups { advert_changes, refreshed_at, .. } = &mut self.unpublished;
        if now.since(*refreshed_at) < GROUP_REFRESH_INTERVAL_US
            && !advert_changes.has_changed().unwrap_or(false)
        {
            return;
        }
        advert_changes.mark_unchanged();
        *refreshed_at = now;
        let own = self.group.as_ref();
        let unpublished = self.args.overlay.unpublished().into_iter();
        self.unpublished.entries = unpublished.filter(|entry| Some(&entry.group) != own).collect();
    }

    fn step(&mut self, cx: &HomesCx<'_>, event: HomeEvent) {
        self.refresh_unpublished(cx.system.clock.monotonic());
        let credentials = self.args.own.log.borrow().credentials.clone();
        let view = self.args.own.view.load();
        let successor =
            view.group().and_then(|table| table.draining_into.as_deref()).map(GroupName::from);
        let lost = Arc::clone(&self.args.lost.borrow());
        let (cells, implied) = ((self.args.cells)(), Arc::clone(&self.unpublished.entries));
        let group = self.group.clone().unwrap_or_else(|| "".into());
        let env = WorldEnv { credentials, group, successor, cells, implied, lost };
        let effects = self.driver.step(cx, event, &env);
        for effect in effects {
            self.execute(cx, effect);
        }
        let coordinator = self.driver.machine().as_ref();
        self.stats.operations = coordinator.map_or(self.stats.operations, HomeCoordinator::stats);
        self.stats.in_flight = coordinator.map_or(0, |coordinator| coordinator.len() as u64);
        self.args.status_cell.set(self.stats);
    }

    fn execute(&mut self, cx: &HomesCx<'_>, effect: HomeEffect) {
        match effect {
            HomeEffect::FindHolders { ticket, id } => {
                let holders = Arc::clone(&self.args.holders);
                let found =
                    async move { Ok((holders.closest(&id).await, holders.recently_changed(&id))) };
                let event = move |found: Result<(Vec<NodeId>, bool), NoResponse>| {
                    let (nodes, are_new) = found.unwrap_or_default();
                    HomeEvent::HoldersFound { ticket, nodes, are_new }
                };
                self.driver.spawn(cx, found, event);
            }
            HomeEffect::AskHolder { ticket, node, request } => {
                self.stats.holder_requests += 1;
                let response = self.ask_holder(cx, node, request);
                let event = move |response| HomeEvent::HolderResponded { ticket, response };
                self.driver.spawn(cx, response, event);
            }
            HomeEffect::AskGroup { ticket, group, request, deadline } => {
                self.stats.group_requests += 1;
                self.ask_group(cx, (ticket, group, request), deadline);
            }
            HomeEffect::Execute { ticket, id, operation, idempotency_key, deadline } => {
                let (router, from) = (self.args.router.clone(), Arc::clone(cx.me.name()));
                let trace = TraceContext { idempotency_key, ..cx.request.trace };
                let round_cx = RequestContext { trace, deadline: Some(deadline) };
                let ran =
                    async move { Ok(router.run_to_outcome(&from, round_cx, &id, operation).await) };
                let event = move |outcome: Result<_, NoResponse>| HomeEvent::Executed {
                    ticket,
                    outcome: outcome.unwrap_or(RegisterOutcome::Unknown),
                };
                self.driver.spawn(cx, ran, event);
            }
            HomeEffect::PersistLoser { ticket, id, value, winner, home } => {
                let saved = (self.args.save_fork_loser)(ForkedObject { id, value, winner, home });
                let event = move |saved: Result<bool, NoResponse>| HomeEvent::LoserPersisted {
                    ticket,
                    is_persisted: saved.unwrap_or(false),
                };
                self.driver.spawn(cx, async move { Ok(saved.await) }, event);
            }
            HomeEffect::Yielded { id, home } => {
                self.stats.forks += 1;
                let now = cx.system.clock.monotonic();
                if let Some(count) = self.log_limiter.admit(now, &format!("fork {home}")) {
                    warn!(object = %id, %home, count, "an object lived in two groups: from now on it lives in the other one");
                }
            }
            HomeEffect::Adopted { id, adopted } => {
                self.stats.adoptions += 1;
                let Adopted { group, epoch, version } = &adopted;
                let has_copy = *epoch != HomeEpoch::NONE;
                self.stats.adopted_without_copy += u64::from(!has_copy);
                let (now, log_key) = (cx.system.clock.monotonic(), format!("{group} {has_copy}"));
                // There may be thousands.
                if let Some(count) = self.log_limiter.admit(now, &log_key) {
                    match has_copy {
                        true => {
                            info!(object = %id, %group, %version, count, "an object of a lost group was taken over")
                        }
                        false => {
                            warn!(object = %id, %group, count, "nobody has a copy of an object of a lost group: it counts as deleted")
                        }
                    }
                }
            }
            HomeEffect::Complete { op, outcome: end } => {
                let is_here = end.home.is_none() || end.home == self.group;
                match &end.result {
                    Err(_) => self.stats.refused += 1,
                    Ok(_) if is_here => self.stats.completed_locally += 1,
                    Ok(_) => self.stats.forwarded += 1,
                }
                if let Some(Waiter::Local(reply)) = self.waiting.remove(&op) {
                    reply.send(end);
                }
            }
            HomeEffect::Respond { op, response } => {
                if let Some(Waiter::Group(reply)) = self.waiting.remove(&op) {
                    reply.send(response);
                }
            }
        }
    }

    fn ask_holder(
        &self,
        cx: &HomesCx<'_>,
        node: NodeId,
        request: HolderRequest,
    ) -> impl Future<Output = Result<HolderResponse, NoResponse>> + Send + 'static {
        let (id, holders) = (request.id().cloned(), Arc::clone(&self.args.holders));
        let now = cx.system.clock.wall();
        async move {
            let response = holders.ask(node, request, HOLDER_TIMEOUT).await;
            let checked = response.and_then(|response| {
                let checked = id.map_or(Ok(()), |id| response.check(&id, now));
                checked.map(|()| response).map_err(|fault| {
                    holders.report_invalid(node, fault);
                    fault.to_string()
                })
            });
            checked.map_err(|reason| {
                debug!(holder = %node, reason, "a holder has not answered");
                NoResponse
            })
        }
    }

    fn ask_group(
        &self,
        cx: &HomesCx<'_>,
        (ticket, group, request): (Ticket, GroupName, Box<GroupRequest>),
        deadline: MonotonicUs,
    ) {
        let groups = self.args.groups.clone();
        let request_cx = RequestContext { deadline: Some(deadline), ..cx.request };
        let asked = async move {
            let mut response = groups.ask(request_cx, &group, &*request).await;
            // A node that has just come from that group still has links which its former members are closing.
            for _ in 0..RETRIES_MAX {
                if !matches!(response, Err(GroupCallError::NoResponse(_)))
                    || !request.is_repeatable()
                {
                    break;
                }
                response = groups.ask(request_cx, &group, &*request).await;
            }
            Ok(response.map_err(|silence| {
                debug!(%group, reason = %silence, "another group has not answered");
                match silence {
                    GroupCallError::Unreachable(_) => GroupRpcError::NotDelivered,
                    GroupCallError::NoResponse(_) => GroupRpcError::NoResponse,
                }
            }))
        };
        let event = move |response: Result<_, NoResponse>| HomeEvent::GroupResponded {
            ticket,
            response: response.unwrap_or(Err(GroupRpcError::NoResponse)),
        };
        self.driver.spawn(cx, asked, event);
    }

    /// Gives up what nobody waits for any more.
    fn cancel_abandoned(&mut self, cx: &HomesCx<'_>) {
        let now = cx.system.clock.monotonic();
        if now.since(self.abandon_checked_at) < ABANDON_CHECK_INTERVAL_US {
            return;
        }
        self.abandon_checked_at = now;
        let gone = self.waiting.extract_if(|_, waiter| waiter.is_closed());
        let gone: Vec<_> = gone.map(|(op, _)| op).collect();
        for op in gone {
            self.step(cx, HomeEvent::Abandon { op });
        }
    }
}

/// Hands what other groups want to the actor.
pub struct HomesRpcHandler {
    system: ActorSystem,
    homes: Address<HomesMsg>,
    from: Arc<str>,
}

impl HomesRpcHandler {
    /// Makes the way in.
    pub fn new(system: ActorSystem, homes: Address<HomesMsg>) -> Self {
        Self { system, homes, from: "link".into() }
    }
}

impl GroupService for HomesRpcHandler {
    type Request = Box<GroupRequest>;
    type Response = GroupResponse;

    fn serve(
        &self,
        from: GroupName,
        trace: TraceContext,
        request: Box<GroupRequest>,
    ) -> BoxFuture<'static, Result<GroupResponse, String>> {
        let deadline = Some(self.system.clock.monotonic().plus_us(REQUEST_TIMEOUT_US));
        let (homes, sender) = (self.homes.clone(), Arc::clone(&self.from));
        Box::pin(async move {
            let make = |reply| HomesMsg::GroupRequest { from, request, reply };
            let asked = homes.ask(&sender, RequestContext { trace, deadline }, make).await;
            asked.map_err(|error| error.to_string())
        })
    }
}
