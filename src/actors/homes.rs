//! The `homes` actor: object location and transfer between groups.
//!
//! Drives [`HomeCoordinator`], which looks up an object's home group, claims a home for a new
//! object, forwards operations, transfers objects and serves the group's directory slots. It handles local requests for objects whose
//! home is not (or not yet) this group, and requests from other groups. A standalone group never
//! uses it.

use std::{sync::Arc, time::Duration};

use rustc_hash::FxHashMap;
use tokio::sync::watch;
use tracing::{debug, info, warn};

use super::{
    conflicts::ConflictResolver,
    rpc::group_client::{GroupCallError, GroupClient, GroupService, LocalGroup},
    shared::{primary_replica::is_primary, published_copies::read_copies},
};
use crate::{
    conflicts::ForkedObject,
    handles::{
        network::NetworkHandle, publisher::PublisherHandle, shard_router::ShardRouter,
        shared_state::SelectorProvider,
    },
    messages::homes::HomesMsg,
    rpc::group_client::LINK,
};
use nomad_core::{
    group::table::GroupTable,
    home::{
        GroupName,
        batching::BatchKind,
        coordinator::{HomeCoordinator, HomeOpStats},
        event::{
            Adoption, FoundValue, GroupRpcError, HomeEffect, HomeEnv, HomeEvent, HomeOptions,
            HomeOutcome,
        },
        group_message::{GroupRequest, GroupResponse, HomeError, ObjectOp},
        holder_message::HomeClaim,
        resumption::{SEAL_CHECK_INTERVAL_US, SealAges},
    },
    model::{
        log_limiter::LogLimiter, object::ObjectId, time::MonotonicUs, trace::TraceContext,
        work_budget::Work,
    },
    network::{TableVersion, status::NetworkStatus, table::NetworkTable},
    register::{OpId, RegisterOutcome},
    state_machine::{NoResponse, Ticket},
    world::Position,
};
use nomad_ports::{Holders, ObjectStore, Overlay, object_store::ListingQuery};
use nomad_runtime::{
    ActorContext, ActorSystem, Address, HandlerResult, Outcome, Reply, RequestContext, StatusCell,
    Worker,
    driver::{Driver, DriverEvent},
};

/// An operation ends this long before its caller stops waiting, so that the caller learns why.
const RESPONSE_MARGIN_US: u64 = 100_000;
/// Deadline of a request from another group; its sender waits no longer.
const REQUEST_TIMEOUT_US: u64 = 5_000_000;
/// The longest that such a request waits for the work budget.
const RECEIVER_PAUSE_US_MAX: u64 = 500_000;
/// Interval between refreshes of the known groups when no advertisement changes.
const GROUP_REFRESH_INTERVAL_US: u64 = 1_000_000;
/// Maximum retries of a request to a group whose response was lost with a link.
const RETRIES_MAX: u32 = 4;
/// Interval between checks for operations whose caller has gone.
const ABANDON_CHECK_INTERVAL_US: u64 = 100_000;

#[derive(Clone)]
pub struct HomesArgs {
    pub own: LocalGroup,
    pub router: ShardRouter,
    pub store: Arc<dyn ObjectStore>,
    pub groups: GroupClient,
    pub holders: Arc<dyn Holders>,
    pub publisher: PublisherHandle,
    pub overlay: Arc<dyn Overlay>,
    pub selector: SelectorProvider,
    pub network: NetworkHandle,
    pub conflicts: ConflictResolver,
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
    /// Reads of published copies.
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
    /// With whether the operation may change the object.
    Local(Reply<HomeOutcome>, bool),
    Group(Reply<GroupResponse>),
}

impl Waiter {
    fn is_closed(&self) -> bool {
        match self {
            Self::Local(reply, _) => reply.is_closed(),
            Self::Group(reply) => reply.is_closed(),
        }
    }
}

/// The coordinator's view of this group and the network.
struct CoordinatorEnv {
    own: Arc<GroupTable>,
    network: Arc<NetworkStatus>,
    selector: SelectorProvider,
    unpublished: Arc<[HomeClaim]>,
}

impl HomeEnv for CoordinatorEnv {
    fn table(&self) -> Option<&Arc<NetworkTable>> {
        self.network.table.as_ref()
    }

    fn is_unreachable(&self, group: &str) -> bool {
        self.network.unreachable.contains_key(group)
    }

    fn floor(&self) -> Option<TableVersion> {
        self.own.configuration().table_floor
    }

    fn forced(&self) -> u64 {
        self.own.forced
    }

    fn is_undersized(&self) -> bool {
        self.own.count() < self.own.configuration().replication_factor && !self.own.is_permanent()
    }

    fn successor(&self) -> Option<GroupName> {
        self.own.draining_into.as_deref().map(GroupName::from)
    }

    fn host_for(&self, id: &ObjectId, position: Option<Position>) -> Option<GroupName> {
        (self.selector)().host(&self.own.name, id, position)
    }

    fn unlisted_claims(&self) -> Vec<HomeClaim> {
        let is_listed = |group: &str| self.table().is_some_and(|it| it.entry(group).is_some());
        self.unpublished.iter().filter(|claim| !is_listed(&claim.group)).cloned().collect()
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
    /// The last table of the coordinator's group.
    table: Option<Arc<GroupTable>>,
    waiting: FxHashMap<OpId, Waiter>,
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
        cx.tasks.spawn(resume_old_seals(args.clone(), cx.me.clone()));
        let mut actor = Self {
            args: args.clone(),
            driver,
            group: None,
            table: None,
            waiting: FxHashMap::default(),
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
        self.sync_group(cx);
        let now = cx.system.clock.monotonic();
        let left_us = cx.request.deadline.map_or(REQUEST_TIMEOUT_US, |at| at.since(now));
        let deadline = now.plus_us(left_us - RESPONSE_MARGIN_US.min(left_us / 10));
        let event = match message {
            HomesMsg::Begin { reply, .. } | HomesMsg::RecordDelete { reply, .. }
                if self.group.is_none() =>
            {
                let end = HomeOutcome::refused(HomeError::NotReady);
                return Ok(reply.end(end, Outcome::Refused("the node has no group")));
            }
            HomesMsg::GroupRequest { reply, .. } if self.group.is_none() => {
                let response = GroupResponse::Failed(HomeError::NotReady);
                return Ok(reply.end(response, Outcome::Refused("the node has no group")));
            }
            HomesMsg::Begin { id, operation, ownership, hint, reply } => {
                let op = self.register_waiter(Waiter::Local(reply, operation != ObjectOp::Read));
                HomeEvent::Begin {
                    op,
                    id,
                    operation,
                    trace: cx.request.trace,
                    ownership,
                    hint,
                    deadline,
                }
            }
            HomesMsg::GroupRequest { from, request, reply } => {
                self.stats.requests_received += 1;
                let op = self.register_waiter(Waiter::Group(reply));
                HomeEvent::GroupRequest { op, from, request, deadline }
            }
            HomesMsg::RecordDelete { id, epoch, version, reply } => {
                let op = self.register_waiter(Waiter::Local(reply, false));
                HomeEvent::RecordDelete { op, id, epoch, version, deadline }
            }
            HomesMsg::Purged { id, epoch } => HomeEvent::Purged { id, epoch },
            HomesMsg::ResumeTransfers { transfers } => HomeEvent::UnfinishedTransfers { transfers },
            HomesMsg::ForkSuspected { id, home } => HomeEvent::RivalHome { id, home },
            HomesMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message) {
                Err(outcome) => return Ok(outcome),
                Ok(DriverEvent::Completed(event)) => event,
                Ok(DriverEvent::Due | DriverEvent::ViewChanged) => HomeEvent::Tick,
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
        let next = self.args.own.view.load().group().cloned();
        let is_draining = self.table.as_ref().is_some_and(|table| table.draining_into.is_some());
        if next.is_none() && is_draining && self.args.own.view.is_switching() {
            // The group can become no home. So the operations that it has forwarded may still get
            // their responses.
            self.group = None;
            return;
        }
        let is_same = match (&self.table, &next) {
            (Some(own), Some(next)) => own.name == next.name,
            (own, next) => own.is_none() && next.is_none(),
        };
        self.table = next;
        if is_same {
            return;
        }
        self.group = self.table.as_ref().map(|table| table.name.as_str().into());
        // Another group sees a dropped reply as a lost response.
        for (_, waiter) in self.waiting.drain() {
            let Waiter::Local(reply, may_change) = waiter else { continue };
            let result =
                if may_change { Ok(RegisterOutcome::Unknown) } else { Err(HomeError::NotReady) };
            reply.send(HomeOutcome { home: None, result, adopted: None });
        }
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
        let Some(own) = self.table.clone() else { return };
        let (selector, unpublished) =
            (Arc::clone(&self.args.selector), Arc::clone(&self.unpublished.entries));
        let env =
            CoordinatorEnv { own, network: self.args.network.status(), selector, unpublished };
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
            HomeEffect::ReadCopies { ticket, id, required } => {
                self.stats.holder_requests += 1;
                let (holders, now) = (Arc::clone(&self.args.holders), cx.system.clock.wall());
                let read = async move {
                    read_copies(&*holders, &id, required, now).await.ok_or(NoResponse)
                };
                let event =
                    move |read: Result<_, _>| HomeEvent::CopiesRead { ticket, copies: read.ok() };
                self.driver.spawn(cx, read, event);
            }
            HomeEffect::CheckGroup(group) => self.args.network.report_unreachable(&group),
            HomeEffect::AskGroup { ticket, group, request, deadline, trace } => {
                self.stats.group_requests += 1;
                self.ask_group(&in_trace(cx, trace), (ticket, group, request), deadline);
            }
            HomeEffect::Execute { ticket, id, operation, idempotency_key, deadline, trace } => {
                let cx = &in_trace(cx, trace);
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
            HomeEffect::PersistLoser { ticket, id, value, tracking, winner, home } => {
                let conflicts = self.args.conflicts.clone();
                let fork = ForkedObject { id, value, tracking, winner, home };
                let saved = async move { conflicts.record_fork_loser(fork).await };
                self.await_persisted(cx, ticket, saved);
            }
            HomeEffect::Publish { ticket, id, state } => {
                let (publisher, from) = (self.args.publisher.clone(), Arc::clone(cx.me.name()));
                let deadline = Some(cx.system.clock.monotonic().plus_us(REQUEST_TIMEOUT_US));
                let request_cx = RequestContext { deadline, ..cx.request };
                let sent = async move { publisher.arrived(&from, request_cx, id, state).await };
                self.await_persisted(cx, ticket, sent);
            }
            HomeEffect::Yielded { id, home } => {
                self.stats.forks += 1;
                let now = cx.system.clock.monotonic();
                if let Some(count) = self.log_limiter.admit(now, &format!("fork {home}")) {
                    warn!(object = %id, %home, count, "an object had two homes; the other group is now its only home");
                }
            }
            HomeEffect::Adopted { ticket, adoption } => {
                self.count_adoption(cx, &adoption);
                let conflicts = self.args.conflicts.clone();
                let saved = async move { conflicts.record_adoption(adoption).await };
                self.await_persisted(cx, ticket, saved);
            }
            HomeEffect::Complete { op, outcome: end } => {
                let is_here = end.home.is_none() || end.home == self.group;
                match &end.result {
                    Err(_) => self.stats.refused += 1,
                    Ok(_) if is_here => self.stats.completed_locally += 1,
                    Ok(_) => self.stats.forwarded += 1,
                }
                if let Some(Waiter::Local(reply, _)) = self.waiting.remove(&op) {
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

    fn await_persisted(
        &self,
        cx: &HomesCx<'_>,
        ticket: Ticket,
        work: impl Future<Output = bool> + Send + 'static,
    ) {
        let event = move |result: Result<bool, NoResponse>| HomeEvent::Persisted {
            ticket,
            is_persisted: result.unwrap_or(false),
        };
        self.driver.spawn(cx, async move { Ok(work.await) }, event);
    }

    fn count_adoption(&mut self, cx: &HomesCx<'_>, Adoption { id, lost, found, .. }: &Adoption) {
        let has_copy = *found != FoundValue::Nothing;
        self.stats.adoptions += 1;
        self.stats.adopted_without_copy += u64::from(!has_copy);
        let (now, log_key) = (cx.system.clock.monotonic(), format!("{lost} {has_copy}"));
        // Rate-limited: there may be thousands.
        let Some(count) = self.log_limiter.admit(now, &log_key) else { return };
        match has_copy {
            true => info!(object = %id, group = %lost, count, "adopted an object of a lost group"),
            false => warn!(
                object = %id, group = %lost, count,
                "found no copy of an object of a lost group; it is treated as deleted. `nomad adopt --report` lists all"
            ),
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

/// Returns the context of an effect, which may have another trace than the step.
fn in_trace<'a>(cx: &'a HomesCx<'_>, trace: Option<TraceContext>) -> HomesCx<'a> {
    cx.with_request(RequestContext { trace: trace.unwrap_or(cx.request.trace), ..cx.request })
}

/// Resumes the transfers whose seals outlast a check: their initiators may have stopped (home rule 4).
async fn resume_old_seals(args: HomesArgs, homes: Address<HomesMsg>) {
    let all = ListingQuery { prefix: String::new(), after: None, limit: usize::MAX };
    let mut ages = SealAges::default();
    loop {
        tokio::time::sleep(Duration::from_micros(SEAL_CHECK_INTERVAL_US)).await;
        let (seals, mut earlier) = (args.store.seals(&all), std::mem::take(&mut ages));
        if seals.is_empty() {
            continue;
        }
        let (view, store) = (args.own.view.load_full(), Arc::clone(&args.store));
        let check = nomad_ports::spawn_blocking(move || {
            let read_target =
                |id: &_| store.register(id).ok()??.lineage.ownership()?.sealed_for().cloned();
            let transfers = earlier.check(seals, |id| is_primary(&view, id), read_target);
            (earlier, transfers)
        });
        let Ok((checked, transfers)) = check.await else { continue };
        ages = checked;
        if !transfers.is_empty() {
            let message = HomesMsg::ResumeTransfers { transfers };
            homes.tell(homes.name(), RequestContext::default(), message);
        }
    }
}

/// RPC handler that passes other groups' requests to the actor.
pub struct HomesRpcHandler {
    pub system: ActorSystem,
    pub homes: Address<HomesMsg>,
}

impl HomesRpcHandler {
    /// Charges another group's background work to this node's budget. Transfers wait at their probes, because
    /// clients cannot use an object once it is sealed. A single probe may be a client's lookup.
    async fn pace(&self, request: &GroupRequest) {
        let pacer = &self.system.pacer;
        match request {
            GroupRequest::Batch(batch) if batch.kind == BatchKind::Probes => {
                pacer.wait(Work::Transfer, RECEIVER_PAUSE_US_MAX).await;
            }
            GroupRequest::Batch(batch) if batch.kind == BatchKind::Installs => {
                pacer.spend(Work::Transfer, batch.count());
            }
            GroupRequest::FirstInstall(_)
            | GroupRequest::SecondInstall(_)
            | GroupRequest::Install(_) => {
                pacer.spend(Work::Transfer, 1);
            }
            GroupRequest::Directory(_) if request.directory_entries() > 0 => {
                pacer.spend(Work::DirectoryEntry, request.directory_entries());
            }
            _ => {}
        }
    }
}

impl GroupService for HomesRpcHandler {
    type Request = Box<GroupRequest>;
    type Response = GroupResponse;

    async fn serve(
        &self,
        from: GroupName,
        cx: RequestContext,
        request: Box<GroupRequest>,
    ) -> Result<GroupResponse, String> {
        self.pace(&request).await;
        let deadline = Some(self.system.clock.monotonic().plus_us(REQUEST_TIMEOUT_US));
        let make = |reply| HomesMsg::GroupRequest { from, request, reply };
        let asked = self.homes.ask(&LINK, RequestContext { deadline, ..cx }, make).await;
        asked.map_err(|error| error.to_string())
    }
}
