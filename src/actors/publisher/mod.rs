//! The `publisher` actor: publishes the group's objects to their DHT holders, and drops the copies
//! that this node no longer needs as a holder.
//!
//! Drives [`Publisher`], which decides what is sent and when. The actor reads the objects, signs
//! one batch for each holder with the group's key, and scans the store.

mod arrivals;
mod batch;
mod refresh;
mod requests;
mod scans;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures::FutureExt as _;
use tokio::sync::watch;
use tracing::warn;

use self::arrivals::{Arrivals, SentArrivals};
use super::{
    rpc::{group_client::LocalGroup, handler},
    shared::primary_replica::PAGE_SIZE,
};
use crate::messages::publisher::{PublisherMsg, UPTIME_TIMEOUT};
use nomad_core::{
    group::{
        table::GroupIncarnation,
        view::{Liveness, View},
    },
    home::{
        known_peers::KnownPeers,
        publisher::{
            Backlog, FederatedGroup, OverlayMode, PublishResult, Publisher, PublisherEffect,
            PublisherEvent, PublisherStats,
        },
    },
    model::{node_id::NodeId, work_budget::Work},
};
use nomad_ports::{
    Holders, LocationStore, PeerTransport, RegisterClient,
    holders::CheckpointJob,
    object_store::{StoreError, StoreJob},
};
use nomad_runtime::{
    ActorContext, HandlerResult, Outcome, RequestContext, StatusCell, Worker,
    driver::{Driver, DriverEvent},
};

#[derive(Clone)]
pub struct PublisherArgs {
    /// The store, including the records that this node has as a holder.
    pub store: Arc<dyn LocationStore>,
    pub holders: Arc<dyn Holders>,
    pub transport: Arc<dyn PeerTransport>,
    pub registers: Arc<dyn RegisterClient>,
    /// The group, and its credentials for signing.
    pub own: LocalGroup,
    /// Tells the zones of other groups' members.
    pub tables: Arc<crate::handles::network::TableStore>,
    pub mode: OverlayMode,
    /// Whether reports wait as moves do (home rule 23).
    pub defers_reports: bool,
    /// Size of the largest value that is published within a batch.
    pub inline_bytes: u64,
    /// Send limit in bytes per second.
    pub bandwidth: u64,
    pub status: Arc<PublisherStatus>,
}

/// The publisher's status, shared with other parts of the node.
#[derive(Debug, Default)]
pub struct PublisherStatus {
    pub stats: StatusCell<PublisherStats>,
    /// The group and epoch since which this node has published everything.
    pub complete: watch::Sender<Option<(String, u64)>>,
    sent_arrivals: SentArrivals,
    silent: requests::SilentNodes,
}

pub struct PublisherActor {
    driver: Driver<Publisher>,
    args: PublisherArgs,
    arrivals: Arrivals,
    stats_before: PublisherStats,
    membership: Option<GroupIncarnation>,
}

type PublisherCx<'a> = ActorContext<'a, PublisherMsg>;

impl Worker for PublisherActor {
    type Msg = PublisherMsg;
    type Args = PublisherArgs;

    fn start(args: &PublisherArgs, cx: &PublisherCx<'_>) -> Result<Self, String> {
        // Without a checkpoint, everything is published again.
        let checkpoint = args.store.publish_checkpoint().unwrap_or_default();
        let tag = args.own.view.load().this.node.tag();
        let last_stored = args.store.latest_version();
        let publisher = Publisher::new(args.mode, args.bandwidth, tag, checkpoint, last_stored)
            .with_deferred_reports(args.defers_reports);
        let mut driver = Driver::new(cx, publisher);
        driver.watch_view(cx, args.own.view.watch());
        let mut nodes = args.holders.known_peers();
        nodes.mark_unchanged();
        driver.watch(cx, nodes, PublisherMsg::PeersChanged);
        let stats_before = args.status.stats.read();
        let mut actor = Self {
            driver,
            args: args.clone(),
            arrivals: Arrivals::default(),
            stats_before,
            membership: args.membership(),
        };
        actor.step(cx, actor.outsiders_event());
        actor.step(cx, actor.group_event());
        actor.step(cx, actor.members_event());
        Ok(actor)
    }

    fn handle(&mut self, cx: &PublisherCx<'_>, message: PublisherMsg) -> HandlerResult {
        let event = match message {
            PublisherMsg::Confirm { id, reply } => {
                let guard = self.driver.optional_guard(cx);
                let (args, clock) = (self.args.clone(), Arc::clone(&cx.system.clock));
                cx.tasks.spawn_to_completion(async move {
                    let (bytes, is_done) = args.confirm(&*clock, id).await;
                    guard.complete(PublisherEvent::BytesSent { bytes });
                    reply.send(is_done);
                });
                return Ok(Outcome::Done("started"));
            }
            PublisherMsg::Changed { id, committed } => PublisherEvent::Changed { id, committed },
            PublisherMsg::Moved { id, versions } => PublisherEvent::Moved { id, versions },
            PublisherMsg::Expedite => PublisherEvent::Expedite,
            PublisherMsg::Reported { id, versions } => PublisherEvent::Reported { id, versions },
            PublisherMsg::Arrived { id, state, reply } => {
                match self.args.arrival_record(&*cx.system.clock, &id, *state) {
                    Some(record) => self.arrivals.push(record, reply),
                    None => reply.send(true),
                }
                self.send_arrivals(cx);
                return Ok(Outcome::Done("queued"));
            }
            PublisherMsg::ArrivalsSent { results, bytes } => {
                self.stats_before.bytes += bytes;
                self.arrivals.finish(results);
                self.send_arrivals(cx);
                PublisherEvent::Tick
            }
            PublisherMsg::Uptime { from, uptime_us } => PublisherEvent::Uptime { from, uptime_us },
            PublisherMsg::PeersChanged(_) => self.outsiders_event(),
            PublisherMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message) {
                Err(outcome) => return Ok(outcome),
                Ok(DriverEvent::Completed(event)) => event,
                Ok(DriverEvent::ViewChanged) => {
                    // The view between two memberships may go unnoticed. Waiting changes would be read from the former replicas.
                    let former = std::mem::replace(&mut self.membership, self.args.membership());
                    if former.is_some() && former != self.membership {
                        self.step(cx, PublisherEvent::Group(None));
                    }
                    self.step(cx, self.group_event());
                    self.step(cx, self.outsiders_event());
                    self.members_event()
                }
                Ok(DriverEvent::Due) => PublisherEvent::Tick,
            },
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }
}

impl PublisherActor {
    fn send_arrivals(&mut self, cx: &PublisherCx<'_>) {
        while let Some(batch) = self.arrivals.take_batch() {
            let (args, clock, me) =
                (self.args.clone(), Arc::clone(&cx.system.clock), cx.me.clone());
            cx.tasks.spawn(async move {
                let (results, bytes) = args.send_arrivals(&*clock, batch).await;
                let sent = PublisherMsg::ArrivalsSent { results, bytes };
                me.tell(me.name(), RequestContext::default(), sent);
            });
        }
    }

    fn group_event(&self) -> PublisherEvent {
        let view = self.args.own.view.load();
        let table = view.group().filter(|table| table.configuration().is_federated());
        PublisherEvent::Group(table.map(|table| FederatedGroup {
            name: table.name.as_str().into(),
            epoch: table.configuration().epoch,
            layout_epoch: table.federated_layout_epoch(),
            is_published: table.is_published,
            is_draining: table.draining_into.is_some(),
        }))
    }

    fn outsiders_event(&self) -> PublisherEvent {
        PublisherEvent::Outsiders(Arc::new(self.args.outsiders()))
    }

    fn members_event(&self) -> PublisherEvent {
        let view = self.args.own.view.load();
        let nodes = view.members().map(|member| member.node);
        let alive = nodes.filter(|node| view.observation(node).liveness == Liveness::Alive);
        PublisherEvent::Members(alive.collect())
    }

    fn step(&mut self, cx: &PublisherCx<'_>, event: PublisherEvent) {
        for effect in self.driver.step(cx, event, &()) {
            self.execute(cx, effect);
        }
        let (stats, before) = (self.driver.machine().stats(), &self.stats_before);
        self.args.status.stats.set(PublisherStats {
            published: before.published + stats.published,
            failed: before.failed + stats.failed,
            handoffs: before.handoffs + stats.handoffs,
            bytes: before.bytes + stats.bytes,
            ..stats
        });
    }

    fn execute(&self, cx: &PublisherCx<'_>, effect: PublisherEffect) {
        match effect {
            PublisherEffect::Publish(batch) => {
                let is_large = batch.is_large;
                let failed =
                    batch.tasks.iter().map(|task| (task.id.clone(), PublishResult::Failed));
                let failed =
                    PublisherEvent::Published { results: failed.collect(), bytes: 0, is_large };
                let guard = self.driver.completion_guard(cx, failed);
                let (args, clock) = (self.args.clone(), Arc::clone(&cx.system.clock));
                cx.tasks.spawn_to_completion(async move {
                    let (results, bytes) = args.publish(&*clock, batch).await;
                    guard.complete(PublisherEvent::Published { results, bytes, is_large });
                });
            }
            PublisherEffect::List { sweep, after } => {
                let view = self.args.own.view.load();
                let is_draining = view.group().is_some_and(|table| table.draining_into.is_some());
                let work = if is_draining { Work::Transfer } else { Work::Publication };
                self.scan(cx, Some(work), PublisherEvent::ListFailed { sweep }, move |args| {
                    let (ids, next) = args.scan_primary(after)?;
                    Ok(PublisherEvent::Listed { sweep, ids, next })
                });
            }
            PublisherEffect::Search { search, backlog, after } => {
                // The other searches find new writes.
                let work = matches!(backlog, Backlog::Handoff { .. }).then_some(Work::Publication);
                self.scan(cx, work, PublisherEvent::SearchFailed { search }, move |args| {
                    let (ids, next) = args.scan_backlog(&backlog, after)?;
                    Ok(PublisherEvent::Searched { search, ids, next })
                });
            }
            PublisherEffect::Cleanup { after } => {
                let now = cx.system.clock.wall();
                let failure = PublisherEvent::Cleaned { next: None, held_bytes: 0 };
                self.scan(cx, Some(Work::Publication), failure, move |args| {
                    let next = args.clean_up(now, after.as_ref())?;
                    Ok(PublisherEvent::Cleaned {
                        next,
                        held_bytes: args.store.location_usage().0.bytes,
                    })
                });
            }
            PublisherEffect::ReportUptime { to, uptime_us } => {
                // If the link or that publisher fails instead, the member searches anyway.
                let (transport, trace) = (&self.args.transport, cx.request.trace);
                let sent =
                    handler::ask::<PublisherMsg>(transport, to, trace, &uptime_us, UPTIME_TIMEOUT);
                cx.tasks.spawn(sent.map(drop));
            }
            PublisherEffect::Checkpoint(checkpoint) => {
                let done = Box::new(|_| {});
                self.args.store.submit(StoreJob::Checkpoint(CheckpointJob { checkpoint, done }));
            }
            PublisherEffect::AllPublished { epoch } => {
                let view = self.args.own.view.load();
                if let Some(table) = view.group() {
                    self.args.status.complete.send_replace(Some((table.name.clone(), epoch)));
                }
            }
            PublisherEffect::Lagging { behind_us, waiting } => warn!(
                behind_s = behind_us / 1_000_000,
                waiting,
                "publishing to other groups is lagging: overlay.bandwidth is too low, or too few nodes respond"
            ),
        }
    }

    /// Reads a page of the store on a blocking thread. With `work`, the page is delivered once the budget has
    /// paid for the read, and for that work on each object found.
    fn scan(
        &self,
        cx: &PublisherCx<'_>,
        work: Option<Work>,
        failure: PublisherEvent,
        read: impl FnOnce(&PublisherArgs) -> Result<PublisherEvent, StoreError> + Send + 'static,
    ) {
        let (guard, args) = (self.driver.completion_guard(cx, failure), self.args.clone());
        let pacer = Arc::clone(&cx.system.pacer);
        cx.tasks.spawn(async move {
            let page = match nomad_ports::spawn_blocking(move || read(&args)).await {
                Ok(Ok(page)) => page,
                Ok(Err(error)) => {
                    return warn!(%error, "cannot read the objects to publish or the copies to drop");
                }
                Err(_) => return,
            };
            if let Some(work) = work {
                pacer.pace(Work::Scan, PAGE_SIZE).await;
                if let PublisherEvent::Listed { ids, .. } | PublisherEvent::Searched { ids, .. } = &page {
                    pacer.pace(work, ids.len()).await;
                }
            }
            guard.complete(page);
        });
    }
}

impl PublisherArgs {
    /// Returns the known nodes that can hold this group's copies.
    fn outsiders(&self) -> KnownPeers {
        let (view, known_peers) = (self.own.view.load(), self.holders.known_peers());
        let known_peers = Arc::clone(&known_peers.borrow());
        known_peers.outside(|node| is_member(&view, node))
    }
}

fn is_member(view: &View, node: &NodeId) -> bool {
    *node == view.this.node || view.group().is_some_and(|table| table.entries.contains_key(node))
}
