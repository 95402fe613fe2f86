//! The `homes` actor: object location and transfer between groups.
//!
//! Drives [`HomeCoordinator`], which looks up an object's home group, claims a home for a new
//! object, forwards operations and transfers objects. It handles local requests for objects whose
//! home is not (or not yet) this group, and requests from other groups. A standalone group never
//! uses it.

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

/// Timeout of a request to a holder, which must persist a claim before it responds.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(2);
/// Deadline of a request from another group; its sender waits no longer.
const REQUEST_TIMEOUT_US: u64 = 5_000_000;
/// Interval between refreshes of the known groups when no advertisement changes.
const GROUP_REFRESH_INTERVAL_US: u64 = 1_000_000;
/// Maximum retries of a request to a group whose response was lost with a link.
const RETRIES_MAX: u32 = 4;
/// Interval between checks for operations whose caller has gone.
const ABANDON_CHECK_INTERVAL_US: u64 = 100_000;

#[derive(Debug)]
pub enum HomesMsg {
    /// Ask: a local operation on an object whose home is not (or not yet) this group.
    Begin {
        id: ObjectId,
        operation: ObjectOp,
        /// The ownership in this group's register, if the caller has read it.
        ownership: Option<Box<Ownership>>,
        reply: Reply<HomeOutcome>,
    },
    /// Ask: a request from another group.
    GroupRequest { from: GroupName, request: Box<GroupRequest>, reply: Reply<GroupResponse> },
    /// Tell: resumes incoming and outgoing transfers that other groups have yet to learn of, and
    /// that may have been interrupted.
    ResumeTransfers {
        /// All such objects for which this node is responsible.
        ids: Vec<ObjectId>,
    },
    /// Tell: holders have a copy of the object from another home, which may still be live.
    ForkSuspected { id: ObjectId, home: HomeClaim },
    /// Tell: a completion, view change or tick.
    Driver(DriverMessage<HomeEvent>),
}

impl Traceable for HomesMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Begin { operation, .. } => match operation {
                ObjectOp::Change(_) => "Change",
                ObjectOp::Read => "Read",
                ObjectOp::Merge(_) => "Merge",
                ObjectOp::Salvage(_) => "Salvage",
                ObjectOp::Transfer { .. } => "Transfer",
            },
            Self::GroupRequest { request, .. } => match &**request {
                GroupRequest::Execute { .. } => "Execute",
                GroupRequest::ExecuteOrCreate { .. } => "ExecuteOrCreate",
                GroupRequest::QueryOwnership { .. } => "QueryOwnership",
                GroupRequest::Install(_) => "Install",
                GroupRequest::Release { .. } => "Release",
            },
            Self::ResumeTransfers { .. } => "ResumeTransfers",
            Self::ForkSuspected { .. } => "ForkSuspected",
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

/// The two sides of a resolved fork.
pub struct ForkedObject {
    pub id: ObjectId,
    /// The losing value.
    pub value: Value,
    /// The value that is retained.
    pub winner: Value,
    /// The group that has the winner.
    pub home: GroupName,
}

/// Stores the loser of a fork in the lost-and-found. Returns whether it is durable.
pub type SaveForkLoser = Arc<dyn Fn(ForkedObject) -> BoxFuture<'static, bool> + Send + Sync>;

#[derive(Clone)]
pub struct HomesArgs {
    pub own: LocalGroup,
    pub router: ShardRouter,
    pub groups: GroupClient,
    pub holders: Arc<dyn Holders>,
    pub overlay: Arc<dyn Overlay>,
    pub cells: CellsProvider,
    pub lost: watch::Receiver<Arc<LostGroups>>,
    pub save_fork_loser: SaveForkLoser,
    pub status_cell: Arc<HomesStatusCell>,
}

/// Counters since the node started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HomeStats {
    pub in_flight: u64,
    /// Local requests executed by another group.
    pub forwarded: u64,
    /// Local requests that ended in this group, such as creates, or found that the object does not
    /// exist.
    pub completed_locally: u64,
    /// Local requests that failed, for example because no home was found in time.
    pub refused: u64,
    /// Requests from other groups.
    pub requests_received: u64,
    /// Requests to holders.
    pub holder_requests: u64,
    /// Requests to other groups.
    pub group_requests: u64,
    /// Requests to other groups that got no response.
    pub group_requests_failed: u64,
    /// Objects adopted from lost groups.
    pub adoptions: u64,
    /// Adopted objects of which no copy was found.
    pub adopted_without_copy: u64,
    /// Objects whose home in this group yielded to another home that takes precedence.
    pub forks: u64,
    /// Lookups, claims and transfers.
    pub operations: HomeOpStats,
}

pub type HomesStatusCell = StatusCell<HomeStats>;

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

/// The coordinator's view of this group and the network.
struct CoordinatorEnv {
    credentials: Option<Arc<GroupCredentials>>,
    /// This node's group.
    group: GroupName,
    successor: Option<GroupName>,
    cells: Arc<Cells>,
    implied: Arc<[HomeClaim]>,
    lost: Arc<LostGroups>,
}

impl HomeEnv for CoordinatorEnv {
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

/// Cached list of the groups that have not published all their objects, and so may be the home of
/// any object.
struct UnpublishedGroups {
    entries: Arc<[HomeClaim]>,
    advert_changes: watch::Receiver<u64>,
    refreshed_at: MonotonicUs,
}

pub struct HomesActor {
    args: HomesArgs,
    /// Holds a coordinator while the node has a group.
    driver: Driver<Option<HomeCoordinator>>,
    group: Option<GroupName>,
    waiting: HashMap<OpId, Waiter>,
    next_op: OpId,
    abandon_checked_at: MonotonicUs,
    unpublished: UnpublishedGroups,
    stats: HomeStats,
    log_limiter: LogLimiter,
}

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
    /// Replaces the coordinator if the node's group has changed. Operations in flight for the
    /// former group have an unknown outcome.
    fn sync_group(&mut self, cx: &HomesCx<'_>) {
        let view = self.args.own.view.load_full();
        let group = view.group().map(|table| table.name.as_str());
        if self.group.as_deref() == group {
            return;
        }
        self.group = group.map(GroupName::from);
        // Dropping the replies tells the callers that the outcome is unknown.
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

    /// Refreshes the list after a change, and periodically, because advertisements also expire
    /// silently.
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
        let env = CoordinatorEnv { credentials, group, successor, cells, implied, lost };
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
                    warn!(object = %id, %home, count, "an object had two homes; the other group is now its only home");
                }
            }
            HomeEffect::Adopted { id, adopted } => {
                self.stats.adoptions += 1;
                let Adopted { group, epoch, version } = &adopted;
                let has_copy = *epoch != HomeEpoch::NONE;
                self.stats.adopted_without_copy += u64::from(!has_copy);
                let (now, log_key) = (cx.system.clock.monotonic(), format!("{group} {has_copy}"));
                // Rate-limited: there may be thousands.
                if let Some(count) = self.log_limiter.admit(now, &log_key) {
                    match has_copy {
                        true => {
                            info!(object = %id, %group, %version, count, "adopted an object of a lost group")
                        }
                        false => {
                            warn!(object = %id, %group, count, "found no copy of an object of a lost group; it is treated as deleted")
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
                debug!(holder = %node, reason, "request to a holder failed");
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
            // A node that has just left that group still has links that its former peers are
            // closing.
            for _ in 0..RETRIES_MAX {
                if !matches!(response, Err(GroupCallError::NoResponse(_)))
                    || !request.is_repeatable()
                {
                    break;
                }
                response = groups.ask(request_cx, &group, &*request).await;
            }
            Ok(response.map_err(|error| {
                debug!(%group, reason = %error, "request to another group failed");
                match error {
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

    /// Cancels the operations whose caller has gone.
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

/// RPC handler that passes other groups' requests to the actor.
pub struct HomesRpcHandler {
    system: ActorSystem,
    homes: Address<HomesMsg>,
    from: Arc<str>,
}

impl HomesRpcHandler {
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
