//! The `watcher` actors: each serves the watches of some of this node's streams, independently of the others.
//!
//! Drives [`Watcher`], sends its requests through a [`WatchSources`], and puts its events into the
//! clients' channels. If the actor is killed, their streams end and they resume from a bookmark.

use std::sync::Arc;

use futures::{FutureExt as _, future::BoxFuture};
use rustc_hash::FxHashMap;

use crate::{
    group_view::GroupView,
    messages::watcher::{ClientSink, WatcherCompletion, WatcherMsg},
};
use nomad_core::{
    feed::{FeedRequest, FeedResponse, ScopeRange},
    home::{GroupName, remote_groups::Contact},
    model::{object::ObjectId, time::MonotonicUs},
    state_machine::NoResponse,
    watch::{
        ConnectionId, FoundObject, ScopePage, Topology, WatchCommand, WatchError, Watcher,
        WatcherEffect, WatcherEnv, WatcherEvent, WatcherOptions, WatcherStats,
    },
    world::Area,
};
use nomad_runtime::{
    ActorContext, HandlerResult, Outcome, RequestContext, StatusCell, Worker,
    driver::{Driver, DriverEvent},
};

/// The interval at which the groups and their extents are read.
const TOPOLOGY_INTERVAL_US: u64 = 250_000;

/// The way to the groups. Each future ends by a deadline of its own, with `None` on any failure.
pub trait WatchSources: Send + Sync + 'static {
    fn topology(&self) -> Topology;

    /// Executes [`WatcherEffect::Ask`].
    fn ask(
        &self,
        group: GroupName,
        member: Option<Contact>,
        request: FeedRequest,
    ) -> BoxFuture<'static, Option<FeedResponse>>;

    /// Executes [`WatcherEffect::Query`].
    fn query(
        &self,
        group: GroupName,
        range: ScopeRange,
        after: Option<ObjectId>,
    ) -> BoxFuture<'static, Option<ScopePage>>;

    /// Executes [`WatcherEffect::Read`].
    fn read(&self, id: ObjectId) -> BoxFuture<'static, Option<FoundObject>>;

    /// Executes [`WatcherEffect::LoadGeofence`].
    fn load_geofence(&self, id: ObjectId) -> BoxFuture<'static, Option<Result<Area, String>>>;
}

#[derive(Clone)]
pub struct WatcherArgs {
    pub options: WatcherOptions,
    pub view: GroupView,
    pub sources: Arc<dyn WatchSources>,
    pub status_cell: Arc<StatusCell<WatcherStats>>,
    /// The status of the node's other watchers, whose watches count towards its limit.
    pub others: Vec<Arc<StatusCell<WatcherStats>>>,
}

#[derive(Default)]
struct Sinks {
    by_connection: FxHashMap<ConnectionId, ClientSink>,
    is_stopped: bool,
}

impl WatcherEnv for Sinks {
    fn is_writable(&self, connection: ConnectionId) -> bool {
        // The last slot is reserved for the bookmark of a stopping node.
        let reserved = usize::from(!self.is_stopped);
        self.by_connection.get(&connection).is_some_and(|sink| sink.batches.capacity() > reserved)
    }
}

pub struct WatcherActor {
    driver: Driver<Watcher>,
    args: WatcherArgs,
    sinks: Sinks,
    topology_at: MonotonicUs,
    stats_before: WatcherStats,
}

type WatcherCx<'a> = ActorContext<'a, WatcherMsg>;

impl Worker for WatcherActor {
    type Msg = WatcherMsg;
    type Args = WatcherArgs;

    fn start(args: &WatcherArgs, cx: &WatcherCx<'_>) -> Result<Self, String> {
        let mut driver = Driver::new(cx, Watcher::new(args.options, args.sources.topology()));
        driver.watch_view(cx, args.view.watch());
        let mut actor = Self {
            driver,
            args: args.clone(),
            sinks: Sinks::default(),
            topology_at: MonotonicUs(0),
            stats_before: args.status_cell.read(),
        };
        actor.step(cx, WatcherEvent::Tick);
        Ok(actor)
    }

    fn handle(&mut self, cx: &WatcherCx<'_>, message: WatcherMsg) -> HandlerResult {
        match message {
            WatcherMsg::Open { sink, .. } if self.sinks.is_stopped => {
                sink.close(WatchError::Stopping)
            }
            WatcherMsg::Open { connection, sink } => {
                drop(self.sinks.by_connection.insert(connection, sink))
            }
            WatcherMsg::Command { connection, watch, command, reply } => {
                reply.send(self.command(cx, (connection, watch), command));
                self.step(cx, WatcherEvent::Tick);
            }
            WatcherMsg::Close { connection } => {
                self.sinks.by_connection.remove(&connection);
                self.step(cx, WatcherEvent::Disconnected(connection));
            }
            WatcherMsg::Stop { reply } => {
                self.sinks.is_stopped = true;
                self.step(cx, WatcherEvent::Stop);
                self.sinks
                    .by_connection
                    .drain()
                    .for_each(|(_, sink)| sink.close(WatchError::Stopping));
                reply.send(());
            }
            WatcherMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message) {
                Err(outcome) => return Ok(outcome),
                Ok(DriverEvent::Completed(WatcherCompletion(event))) => self.step(cx, event),
                Ok(DriverEvent::Due) => self.step(cx, WatcherEvent::Tick),
                Ok(DriverEvent::ViewChanged) => self.topology_at = MonotonicUs(0),
            },
        }
        if self.driver.machine().is_active() {
            self.update_topology(cx);
        }
        Ok(Outcome::Done("stepped"))
    }
}

impl WatcherActor {
    fn command(
        &mut self,
        cx: &WatcherCx<'_>,
        watch: (ConnectionId, u32),
        command: WatchCommand,
    ) -> Result<(), WatchError> {
        if !self.sinks.by_connection.contains_key(&watch.0) {
            return Err(if self.sinks.is_stopped {
                WatchError::Stopping
            } else {
                WatchError::Interrupted
            });
        }
        self.update_topology(cx);
        let others: u64 = self.args.others.iter().map(|it| it.read().watches).sum();
        self.driver.with_machine(cx, |machine, now| {
            machine.set_other_watches(others as usize);
            machine.command(now, watch, command)
        })
    }

    fn update_topology(&mut self, cx: &WatcherCx<'_>) {
        let now = cx.system.clock.monotonic();
        if self.topology_at <= now {
            self.topology_at = now.plus_us(TOPOLOGY_INTERVAL_US);
            self.driver.wake_after(cx, TOPOLOGY_INTERVAL_US);
            self.step(cx, WatcherEvent::Topology(self.args.sources.topology()));
        }
    }

    fn step(&mut self, cx: &WatcherCx<'_>, event: WatcherEvent) {
        for effect in self.driver.step(cx, event, &self.sinks) {
            self.execute(cx, effect);
        }
        let (stats, before) = (self.driver.machine().stats(), &self.stats_before);
        self.args.status_cell.set(WatcherStats {
            connections: self.sinks.by_connection.len() as u64,
            events: before.events + stats.events,
            gaps: before.gaps + stats.gaps,
            stalls: before.stalls + stats.stalls,
            resyncs: before.resyncs + stats.resyncs,
            ..stats
        });
    }

    fn execute(&mut self, cx: &WatcherCx<'_>, effect: WatcherEffect) {
        let sources = &self.args.sources;
        match effect {
            WatcherEffect::Ask { ticket, group, member, request } => {
                let asked = sources.ask(group, member, request);
                self.spawn(cx, asked, move |response| WatcherEvent::Responded { ticket, response });
            }
            WatcherEffect::Query { ticket, group, range, after } => {
                let queried = sources.query(group, range, after);
                self.spawn(cx, queried, move |page| WatcherEvent::Queried { ticket, page });
            }
            WatcherEffect::Read { ticket, id } => {
                self.spawn(cx, sources.read(id), move |found| WatcherEvent::Read { ticket, found });
            }
            WatcherEffect::LoadGeofence { ticket, id } => {
                let loaded = sources.load_geofence(id);
                self.spawn(cx, loaded, move |loaded| WatcherEvent::GeofenceLoaded {
                    ticket,
                    loaded,
                });
            }
            WatcherEffect::Deliver { connection, events } => {
                // There is capacity, so this fails only if the client has gone.
                self.sinks.by_connection.get(&connection).map(|sink| sink.batches.try_send(events));
            }
            WatcherEffect::Close { connection, reason } => {
                if let Some(sink) = self.sinks.by_connection.remove(&connection) {
                    sink.close(reason);
                }
            }
        }
    }

    fn spawn<T: Send + 'static>(
        &self,
        cx: &WatcherCx<'_>,
        result: BoxFuture<'static, Option<T>>,
        to_event: impl Fn(Option<T>) -> WatcherEvent + Send + 'static,
    ) {
        // Subscriptions are shared, and outlive the request that caused them.
        let cx = &cx.with_request(RequestContext::default());
        let result = result.map(|result| result.ok_or(NoResponse));
        self.driver.spawn(cx, result, move |result| WatcherCompletion(to_event(result.ok())));
    }
}
