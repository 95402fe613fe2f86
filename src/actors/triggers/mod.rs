//! The `triggers` actor: keeps this node's fences current, delivers the events of its replicas, and flushes
//! their pending lists.
//!
//! Drives [`Dispatcher`]. Events are in the subjects' registers, so a killed actor loses only leases: their
//! events are delivered again.

mod follower;
mod peers;
mod readiness;
mod records;
mod replicas;
mod retention;
mod rules;
mod unindexed;

use std::sync::Arc;

use futures::{FutureExt as _, future::BoxFuture, stream::BoxStream};

pub use self::{peers::TriggerPeers, records::load_catalog, rules::RulesMsg};
use crate::{
    handles::shard_router::ShardRouter,
    home_path::HomePath,
    messages::triggers::{Completion, TriggersMsg},
    shared::store_job::submit,
};
use nomad_core::{
    access::IdSet,
    history::Pending,
    history_jobs::{Subject, Update},
    model::{
        object::{Object, ObjectId, Version},
        time::MonotonicUs,
    },
    register::RegisterOp,
    replicated_set::Peer,
    state_machine::NoResponse,
    trigger::{
        Coverage, Dispatcher, DispatcherEffect, DispatcherEvent, Doubt, Event, PAGE_EVENTS_MAX,
        PostFailure, RULES_MAX, Rule, ScanCursor, SubjectEvent, Sweep, TriggerReport,
        TriggerRequest, TriggerResponse, TriggerStep,
    },
    watch::WatchEvent,
};
use nomad_ports::{object_store::StoreJob, spawn_blocking};
use nomad_runtime::{
    ActorContext, HandlerResult, Outcome, Reply, RequestContext, StatusCell, Worker,
    driver::{Driver, DriverEvent},
};

/// The longest wait of a request for events, and the number of those that wait.
const WAIT_MS_MAX: u64 = 1_000;
const WAITERS_MAX: usize = 4_096;
const STATUS_INTERVAL_US: u64 = 1_000_000;
/// While subjects keep being written, the actor looks for them at this interval.
const POLL_INTERVAL_US: u64 = 20_000;
const FLUSH_TIMEOUT_US: u64 = 15_000_000;

/// The way to the fences.
pub trait FencePaths: Send + Sync + 'static {
    /// Watches a prefix, with values. The stream ends on any failure.
    fn watch(&self, prefix: String) -> BoxStream<'static, Vec<WatchEvent>>;

    /// Runs a safe read at the object's home, within a deadline; `None` on any failure.
    fn read(&self, id: ObjectId) -> BoxFuture<'static, Option<Option<Object>>>;
}

/// Sends events to the receivers of webhooks. Errors are for people.
pub trait Webhooks: Send + Sync + 'static {
    /// Checks that this node may send to a URL.
    fn check(&self, url: &str) -> Result<(), String>;

    /// Sends one event, within a deadline.
    fn post(
        &self,
        rule: &Rule,
        event: &SubjectEvent,
    ) -> BoxFuture<'static, Result<(), PostFailure>>;
}

/// This node's report on each trigger and history rule.
pub type TriggerStatusCell = StatusCell<Vec<(Arc<Rule>, TriggerReport)>>;

#[derive(Clone)]
pub struct TriggersArgs {
    pub peers: TriggerPeers,
    pub router: ShardRouter,
    pub homes: HomePath,
    pub paths: Arc<dyn FencePaths>,
    pub webhooks: Arc<dyn Webhooks>,
    pub status_cell: Arc<TriggerStatusCell>,
}

struct Waiter {
    trigger: Version,
    subjects: IdSet,
    until: MonotonicUs,
    reply: Reply<Option<TriggerResponse>>,
}

pub struct TriggersActor {
    driver: Driver<Dispatcher>,
    args: TriggersArgs,
    waiters: Vec<Waiter>,
    /// The epoch and the live members, as the dispatcher knows them.
    members: (u64, Vec<Peer>),
    status_at: MonotonicUs,
    /// Set while written subjects wait for the actor's poll.
    poll_at: Option<MonotonicUs>,
}

type TriggersCx<'a> = ActorContext<'a, TriggersMsg>;

impl Worker for TriggersActor {
    type Msg = TriggersMsg;
    type Args = TriggersArgs;

    fn start(args: &TriggersArgs, cx: &TriggersCx<'_>) -> Result<Self, String> {
        let mut driver = Driver::new(cx, Dispatcher::default());
        driver.watch_view(cx, args.peers.client.view.watch());
        cx.tasks.spawn(args.peers.clone().check_readiness());
        cx.tasks.spawn(follower::follow_all(args.clone(), cx.tasks.clone()));
        cx.tasks.spawn(unindexed::check_prefixes(args.peers.clone(), cx.system.clone()));
        let from = Arc::clone(cx.me.name());
        cx.tasks.spawn(
            retention::Extender { args: args.clone(), system: cx.system.clone(), from }.run(),
        );
        let (waiters, members, status_at) = Default::default();
        let mut actor =
            Self { driver, args: args.clone(), waiters, members, status_at, poll_at: None };
        actor.poll_written(cx, false);
        actor.arm_poll(cx);
        actor.update_availability(cx);
        actor.sweep_all(cx);
        Ok(actor)
    }

    fn handle(&mut self, cx: &TriggersCx<'_>, message: TriggersMsg) -> HandlerResult {
        if self.args.peers.catalog.take_dropped() {
            self.sweep_all(cx);
        }
        self.poll_written(cx, matches!(message, TriggersMsg::Changed(DispatcherEvent::Stored(_))));
        match message {
            TriggersMsg::Changed(event) => self.step(cx, event),
            TriggersMsg::Forget(id) => {
                self.driver.with_machine(cx, |machine, _| machine.forget_recent(&id))
            }
            TriggersMsg::Request { request, reply } => self.on_request(cx, request, reply),
            TriggersMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message) {
                Err(outcome) => return Ok(outcome),
                Ok(DriverEvent::Completed(Completion(event))) => self.step(cx, event),
                Ok(DriverEvent::Due) => self.step(cx, DispatcherEvent::Tick),
                Ok(DriverEvent::ViewChanged) => self.on_view_changed(cx),
            },
        }
        self.arm_poll(cx);
        self.wake_waiters(cx);
        self.update_status(cx);
        Ok(Outcome::Done("stepped"))
    }
}

impl TriggersActor {
    /// Examines the subjects that wait for a poll. The polling ends after an interval without a write.
    fn poll_written(&mut self, cx: &TriggersCx<'_>, expects_writes: bool) {
        let now = cx.system.clock.monotonic();
        self.poll_at.take_if(|at| *at <= now);
        let subjects =
            self.args.peers.catalog.poll_written(expects_writes || self.poll_at.is_some());
        if expects_writes || !subjects.is_empty() {
            self.poll_at.get_or_insert(now.plus_us(POLL_INTERVAL_US));
        }
        if !subjects.is_empty() {
            self.step(cx, DispatcherEvent::Stored(subjects));
        }
    }

    fn arm_poll(&mut self, cx: &TriggersCx<'_>) {
        if let Some(at) = self.poll_at {
            self.driver.wake_after(cx, at.since(cx.system.clock.monotonic()));
        }
    }

    fn sweep_all(&mut self, cx: &TriggersCx<'_>) {
        let rules =
            self.args.peers.catalog.with(|catalog| Vec::from_iter(catalog.active_rules().cloned()));
        self.step(cx, DispatcherEvent::Rules(rules));
        self.step(cx, DispatcherEvent::Members);
    }

    fn update_availability(&self, cx: &TriggersCx<'_>) {
        let TriggerPeers { catalog, client, .. } = &self.args.peers;
        let has_majority = client.view.load().has_majority;
        catalog.update(|it| it.set_available(has_majority, cx.system.clock.wall()));
    }

    fn on_view_changed(&mut self, cx: &TriggersCx<'_>) {
        self.update_availability(cx);
        let (client, roster) = (&self.args.peers.client, self.args.peers.client.roster());
        let alive = roster.members().filter(|peer| roster.is_reachable(peer));
        let members = (client.view.load().epoch(), alive.cloned().collect());
        let before = std::mem::replace(&mut self.members, members);
        // Without a group, no object counts as a replica.
        if before.0 == 0 && self.members.0 > 0 {
            self.sweep_all(cx);
        } else if before != self.members {
            self.step(cx, DispatcherEvent::Members);
        }
    }

    fn on_request(
        &mut self,
        cx: &TriggersCx<'_>,
        request: TriggerRequest,
        reply: Reply<Option<TriggerResponse>>,
    ) {
        let (now, mut response) = (cx.system.clock.monotonic(), TriggerResponse::default());
        let (request, subjects) = request.with_subjects();
        match request {
            TriggerRequest::Restricted(..) => unreachable!("its subjects are split off"),
            TriggerRequest::Exchange(request) => {
                let peers = self.args.peers.clone();
                return cx.reply_later(reply, async move {
                    peers.serve_exchange(request, true).await.ok()
                });
            }
            TriggerRequest::Wait { .. } if self.waiters.len() >= WAITERS_MAX => {
                return reply.send(None);
            }
            TriggerRequest::Wait { trigger, wait_ms } => {
                let until = now.plus_us(wait_ms.min(WAIT_MS_MAX) * 1_000);
                return self.waiters.push(Waiter { trigger, subjects, until, reply });
            }
            TriggerRequest::Report(retired) => match retired {},
            TriggerRequest::Status { triggers, roster } => {
                response.reports = self.reports(
                    &triggers,
                    &subjects,
                    roster == self.args.peers.client.roster().digest,
                );
            }
            TriggerRequest::Release { trigger, ids } => {
                self.driver.with_machine(cx, |machine, _| machine.release(now, trigger, &ids));
            }
            TriggerRequest::Take { trigger, limit, lease_ms } => {
                let lease = (lease_ms > 0).then(|| now.plus_us(lease_ms.saturating_mul(1_000)));
                let limit = PAGE_EVENTS_MAX.min(limit as usize);
                response.events = self
                    .driver
                    .with_machine(cx, |machine, _| machine.take(trigger, &subjects, limit, lease));
            }
            TriggerRequest::Deleted { trigger, after } => {
                let found = self.driver.machine().deleted_subjects(
                    trigger,
                    after.as_ref(),
                    cx.system.clock.wall(),
                );
                let Some(events) = found else { return reply.send(None) };
                response.events = events;
            }
            TriggerRequest::Unreachable(members) => {
                let roster = self.args.peers.client.roster();
                response.missing = Coverage::not_replaced(&roster, &members);
            }
            TriggerRequest::Recent { trigger, since } => {
                response.events = self.driver.machine().recent(trigger, since)
            }
        }
        reply.send(Some(response));
    }

    fn reports(
        &self,
        triggers: &[Version],
        subjects: &IdSet,
        is_same_roster: bool,
    ) -> Vec<TriggerReport> {
        let report = |trigger: &Version| {
            let queue = self.driver.machine().status(*trigger, subjects);
            self.args
                .peers
                .catalog
                .with(|it| TriggerReport::new(it, *trigger, is_same_roster, queue))
        };
        triggers.iter().take(RULES_MAX).map(report).collect()
    }

    fn wake_waiters(&mut self, cx: &TriggersCx<'_>) {
        if self.waiters.is_empty() {
            return;
        }
        let (now, machine) = (cx.system.clock.monotonic(), self.driver.machine());
        let is_over = |it: &mut Waiter| {
            it.until <= now || it.reply.is_closed() || machine.has_ready(it.trigger, &it.subjects)
        };
        let client = &self.args.peers.client;
        let own_name = || client.roster().name(&Peer::Member(client.view.load().this.node));
        for Waiter { trigger, subjects, reply, .. } in self.waiters.extract_if(.., is_over) {
            reply.send(Some(TriggerResponse {
                is_ready: machine.has_ready(trigger, &subjects),
                missing: Vec::from_iter(machine.has_handovers().then(own_name)),
                ..TriggerResponse::default()
            }));
        }
        if let Some(until) = self.waiters.iter().map(|waiter| waiter.until).min() {
            self.driver.wake_after(cx, until.since(now));
        }
    }

    fn update_status(&mut self, cx: &TriggersCx<'_>) {
        let now = cx.system.clock.monotonic();
        let Some(has_rules) =
            self.args.peers.catalog.read().map(|it| it.active_rules().next().is_some())
        else {
            return;
        };
        if self.status_at <= now || !has_rules {
            let rules = self
                .args
                .peers
                .catalog
                .with(|catalog| Vec::from_iter(catalog.active_rules().cloned()));
            let reports = self.reports(
                &Vec::from_iter(rules.iter().map(|rule| rule.created)),
                &IdSet::all(),
                true,
            );

            self.args.status_cell.set(rules.into_iter().zip(reports).collect());
            self.status_at = now.plus_us(STATUS_INTERVAL_US);
        }
        if has_rules {
            self.driver.wake_after(cx, self.status_at.since(now));
        }
    }

    fn step(&mut self, cx: &TriggersCx<'_>, event: DispatcherEvent) {
        let TriggerPeers { catalog, store, client, .. } = &self.args.peers;
        let view = client.view.load();
        let step = |catalog: &_| {
            self.driver.step(
                cx,
                event,
                &replicas::StoreEnv { catalog, store: &**store, view: &view },
            )
        };
        // The work belongs to no request.
        let cx = &cx.with_request(RequestContext::default());
        for effect in catalog.with(step) {
            match effect {
                DispatcherEffect::Scan(sweep, cursor) => self.scan(cx, sweep, cursor),
                DispatcherEffect::Run(id, step) => self.run(cx, id, RegisterOp::Trigger(step)),
                DispatcherEffect::Repair { id, responsible } => {
                    self.run(cx, id, RegisterOp::RepairReplica(responsible))
                }
                DispatcherEffect::Confirm(id, doubt) => self.confirm(cx, id, doubt),
                DispatcherEffect::CatchUp(id) => self.catch_up(cx, id),
                DispatcherEffect::Flush { rule, id, chosen } => {
                    self.flush_list(cx, &rule, id, chosen)
                }
                DispatcherEffect::Post { rule, id, events } => self.post(cx, rule, id, events),
            }
        }
    }

    fn scan(&self, cx: &TriggersCx<'_>, sweep: Sweep, cursor: ScanCursor) {
        let (store, now) = (Arc::clone(&self.args.peers.store), cx.system.clock.wall());
        // Writes that were submitted before the rule was known are not reported, so they must end first.
        let is_first = sweep.within.is_none() && cursor == (0, None);
        let barrier = is_first.then(|| submit(&*store, StoreJob::Flush));
        let page = async move {
            if let Some(barrier) = barrier {
                let _ = barrier.await;
            }
            let scan = spawn_blocking(move || replicas::scan(&*store, (sweep, cursor), now));
            scan.await.unwrap_or(Err(NoResponse))
        };
        self.driver.spawn(cx, page, |page| Completion(DispatcherEvent::Scanned(page)));
    }

    fn run(&self, cx: &TriggersCx<'_>, id: ObjectId, operation: RegisterOp) {
        let is_task = !matches!(operation, RegisterOp::Trigger(TriggerStep::Acknowledge { .. }));
        let (router, me, subject) = (self.args.router.clone(), cx.me.clone(), id.clone());
        let request = cx.system.new_context();
        let round = async move { router.run(me.name(), request, &subject, operation).await };
        let round = round.map(|ended| ended.map_err(|_| NoResponse)?.into_tracking());
        self.driver.spawn(cx, round, move |result| {
            Completion(match is_task {
                true => DispatcherEvent::Finished { id: id.clone(), result },
                false => {
                    DispatcherEvent::Acknowledged { id: id.clone(), chosen: result.ok().flatten() }
                }
            })
        });
    }

    fn catch_up(&self, cx: &TriggersCx<'_>, id: ObjectId) {
        let router = self.args.router.clone();
        let me = cx.me.clone();
        let request = cx.system.new_context();
        cx.tasks.spawn(async move {
            drop(router.run(me.name(), request, &id, RegisterOp::Repair).await)
        });
    }

    fn flush_list(&self, cx: &TriggersCx<'_>, rule: &Rule, id: ObjectId, chosen: Option<Pending>) {
        let clock = &cx.system.clock;
        // A wrong clock would take samples for expired.
        let subject = match clock.fault() {
            Some(fault) => Err(fault.to_string()),
            None => Subject::new(&id, Some(rule), clock.wall()).map_err(|error| error.to_string()),
        };
        let deadline = Some(clock.monotonic().plus_us(FLUSH_TIMEOUT_US));
        let request = RequestContext { deadline, ..cx.system.new_context() };
        let homes = self.args.homes.clone();
        let me = cx.me.clone();
        let flushed = async move {
            homes
                .run_job(me.name(), request, &mut Update::flush(subject?).with_chosen(chosen))
                .await
                .map_err(|error| error.to_string())
        };
        let guard = self.driver.optional_guard(cx);
        cx.tasks.spawn(flushed.map(move |result| {
            guard.complete(Completion(DispatcherEvent::Flushed { id, error: result.err() }));
        }));
    }

    fn confirm(&self, cx: &TriggersCx<'_>, id: ObjectId, Doubt { prefix, fence, version }: Doubt) {
        let (read, catalog) =
            (self.args.paths.read(fence.clone()), self.args.peers.catalog.clone());
        let confirmed = async move {
            let found = read.await.ok_or(NoResponse)?.map(|object| object.version);
            catalog
                .update(|it| it.fences_mut(&prefix).map(|set| set.confirm(&fence, version, found)));
            Ok(None)
        };
        self.driver.spawn(cx, confirmed, move |result| {
            Completion(DispatcherEvent::Finished { id: id.clone(), result })
        });
    }

    fn post(&self, cx: &TriggersCx<'_>, rule: Arc<Rule>, id: ObjectId, events: Vec<Event>) {
        let (webhooks, trigger, subject) =
            (Arc::clone(&self.args.webhooks), rule.created, id.clone());
        let posted = async move {
            let mut accepted = Vec::new();
            for event in
                events.into_iter().map(|event| SubjectEvent { subject: subject.clone(), event })
            {
                if let Err(failure) = webhooks.post(&rule, &event).await {
                    return (accepted, Some(failure));
                }
                accepted.push(event.event);
            }
            (accepted, None)
        };
        // Unlike a round, it may take minutes, so it ends with the actor.
        let guard = self.driver.optional_guard(cx);
        cx.tasks.spawn(posted.map(move |(accepted, failure)| {
            guard.complete(Completion(DispatcherEvent::Posted { trigger, id, accepted, failure }));
        }));
    }
}
