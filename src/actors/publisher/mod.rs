//! The `publisher` actor: publishes the group's objects to their DHT holders, and hands off this
//! node's location records when the holders change.
//!
//! Drives [`Publisher`], which decides what is sent and when. The actor reads each object from a
//! quorum of the group, signs it with the group's key, and scans the records that this node stores
//! as a holder.

mod requests;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};

use tokio::sync::watch;
use tracing::warn;

use super::{
    rpc::group_client::LocalGroup,
    shared::{
        group_view::GroupView,
        primary_replica::{filtered_page, primary_page},
    },
};
use nomad_core::{
    group::view::Liveness,
    home::{
        known_peers::KnownPeers,
        publisher::{
            Backlog, FederatedGroup, HandoffRecord, OverlayMode, Publisher, PublisherEffect,
            PublisherEvent, PublisherStats,
        },
    },
    model::{object::ObjectId, time::UnixMs},
};
use nomad_ports::{
    Holders, LocationStore, RegisterClient,
    holders::{CleanupJob, LocationCleanup},
    object_store::{RegisterHead, StoreError, StoreJob},
};
use nomad_runtime::{
    ActorContext, ActorMessage, Address, HandlerResult, Outcome, Reply, RequestContext, StatusCell,
    Traceable, Worker,
    driver::{DrivenMessage, Driver, DriverEvent, DriverMessage},
};

/// Objects or location records read per page.
const PAGE_SIZE: usize = 256;

#[derive(Debug)]
pub enum PublisherMsg {
    /// Tell: this node has, or may have, changed an object of its group.
    Changed(ObjectId),
    /// Ask: publishes an object now. Replies whether enough holders have its current state.
    Confirm { id: ObjectId, reply: Reply<bool> },
    /// Tell: the new set of known nodes.
    PeersChanged(Arc<KnownPeers>),
    /// Tell: a completion, view change or tick.
    Driver(DriverMessage<PublisherEvent>),
}

impl Traceable for PublisherMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Changed(_) => "Changed",
            Self::Confirm { .. } => "Confirm",
            Self::PeersChanged(_) => "PeersChanged",
            Self::Driver(driver_message) => driver_message.kind(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Changed(id) | Self::Confirm { id, .. } => Some(id),
            Self::PeersChanged(_) => None,
            Self::Driver(driver_message) => driver_message.object(),
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Changed(_) | Self::Confirm { .. } => self.kind().to_owned(),
            Self::PeersChanged(nodes) => format!("{} nodes", nodes.count()),
            Self::Driver(driver_message) => driver_message.detail(),
        }
    }
}

impl ActorMessage for PublisherMsg {
    fn is_abandoned(&self) -> bool {
        matches!(self, Self::Confirm { reply, .. } if reply.is_closed())
    }
}

impl DrivenMessage for PublisherMsg {
    type Completion = PublisherEvent;

    fn from_driver(driver_message: DriverMessage<PublisherEvent>) -> Self {
        Self::Driver(driver_message)
    }
}

/// Handle through which writers notify the publisher. If the group is standalone or no publisher is
/// bound, a call costs only a check.
#[derive(Clone, Default)]
pub struct PublisherHandle(Arc<OnceLock<(Address<PublisherMsg>, GroupView)>>);

impl PublisherHandle {
    /// Binds the publisher. Later calls are ignored.
    pub fn bind(&self, publisher: Address<PublisherMsg>, view: GroupView) {
        let _ = self.0.set((publisher, view));
    }

    /// Returns the publisher if the object is to be published.
    fn publisher(&self, id: &ObjectId) -> Option<&Address<PublisherMsg>> {
        let (publisher, view) = self.0.get()?;
        (view.load().is_federated() && !id.is_hidden()).then_some(publisher)
    }

    /// Reports that this node has, or may have, changed an object.
    pub fn changed(&self, from: &Arc<str>, id: &ObjectId) {
        if let Some(publisher) = self.publisher(id) {
            publisher.tell(from, RequestContext::default(), PublisherMsg::Changed(id.clone()));
        }
    }

    /// Publishes an object now. Returns whether enough holders have its current state, or it needs
    /// no publishing.
    pub async fn confirm(&self, from: &Arc<str>, cx: RequestContext, id: &ObjectId) -> bool {
        let Some(publisher) = self.publisher(id) else { return true };
        let make = |reply| PublisherMsg::Confirm { id: id.clone(), reply };
        publisher.ask(from, cx, make).await.unwrap_or(false)
    }
}

#[derive(Clone)]
pub struct PublisherArgs {
    /// The store, including the records that this node has as a holder.
    pub store: Arc<dyn LocationStore>,
    pub holders: Arc<dyn Holders>,
    pub registers: Arc<dyn RegisterClient>,
    /// The group, and its credentials for signing.
    pub own: LocalGroup,
    pub mode: OverlayMode,
    /// Size of the largest value that is published inline.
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
}

pub struct PublisherActor {
    driver: Driver<Publisher>,
    args: PublisherArgs,
    stats_before: PublisherStats,
}

type PublisherCx<'a> = ActorContext<'a, PublisherMsg>;

impl Worker for PublisherActor {
    type Msg = PublisherMsg;
    type Args = PublisherArgs;

    fn start(args: &PublisherArgs, cx: &PublisherCx<'_>) -> Result<Self, String> {
        let mut driver = Driver::new(cx, Publisher::new(args.mode, args.bandwidth));
        driver.watch_view(cx, args.own.view.watch());
        let mut nodes = args.holders.known_peers();
        let known = Arc::clone(&nodes.borrow_and_update());
        driver.watch(cx, nodes, PublisherMsg::PeersChanged);
        let stats_before = args.status.stats.read();
        let mut actor = Self { driver, args: args.clone(), stats_before };
        actor.step(cx, PublisherEvent::Nodes(known));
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
                    let (bytes, is_done) = args.publish(&*clock, &id).await;
                    guard.complete(PublisherEvent::BytesSent { bytes });
                    reply.send(is_done);
                });
                return Ok(Outcome::Done("started"));
            }
            PublisherMsg::Changed(id) => PublisherEvent::Changed(id),
            PublisherMsg::PeersChanged(nodes) => PublisherEvent::Nodes(nodes),
            PublisherMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message) {
                Err(outcome) => return Ok(outcome),
                Ok(DriverEvent::Completed(event)) => event,
                Ok(DriverEvent::ViewChanged) => {
                    self.step(cx, self.group_event());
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
    fn group_event(&self) -> PublisherEvent {
        let view = self.args.own.view.load();
        let table = view.group().filter(|table| table.configuration().is_federated());
        PublisherEvent::Group(table.map(|table| FederatedGroup {
            epoch: table.configuration().epoch,
            is_published: table.is_published,
            is_draining: table.draining_into.is_some(),
        }))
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
            PublisherEffect::Publish(id) => {
                let failed = PublisherEvent::Published { id: id.clone(), bytes: 0, is_done: false };
                let guard = self.driver.completion_guard(cx, failed);
                let (args, clock) = (self.args.clone(), Arc::clone(&cx.system.clock));
                cx.tasks.spawn_to_completion(async move {
                    let (bytes, is_done) = args.publish(&*clock, &id).await;
                    guard.complete(PublisherEvent::Published { id, bytes, is_done });
                });
            }
            PublisherEffect::Handoff(handoff) => {
                let failed = PublisherEvent::HandoffDone { handoff: handoff.clone(), bytes: 0 };
                let (guard, args) = (self.driver.completion_guard(cx, failed), self.args.clone());
                cx.tasks.spawn_to_completion(async move {
                    let (handoff, bytes) = args.send_handoff(handoff).await;
                    guard.complete(PublisherEvent::HandoffDone { handoff, bytes });
                });
            }
            PublisherEffect::List { sweep, after } => {
                let failed = PublisherEvent::ListFailed { sweep };
                let (guard, args) = (self.driver.completion_guard(cx, failed), self.args.clone());
                cx.tasks.spawn_blocking(move || match args.scan_primary(after) {
                    Ok((ids, next)) => guard.complete(PublisherEvent::Listed { sweep, ids, next }),
                    Err(error) => warn!(%error, "cannot read the objects to publish"),
                });
            }
            PublisherEffect::Search { backlog, after } => {
                let guard = self.driver.completion_guard(cx, PublisherEvent::SearchFailed);
                let args = self.args.clone();
                cx.tasks.spawn_blocking(move || match args.scan_backlog(&backlog, after) {
                    Ok((ids, next)) => guard.complete(PublisherEvent::Searched { ids, next }),
                    Err(error) => warn!(%error, "cannot read the objects to publish"),
                });
            }
            PublisherEffect::HolderScan { after, before, now } => {
                let ended = PublisherEvent::HolderScanned { handoffs: Vec::new(), next: None };
                let (guard, args) = (self.driver.completion_guard(cx, ended), self.args.clone());
                let at = cx.system.clock.wall();
                cx.tasks.spawn_blocking(move || {
                    match args.scan_location_records(at, after.as_ref(), &before, &now) {
                        Ok((handoffs, next)) => {
                            guard.complete(PublisherEvent::HolderScanned { handoffs, next })
                        }
                        Err(error) => {
                            warn!(%error, "cannot read this node's location records");
                        }
                    }
                });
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
}

impl PublisherArgs {
    /// Reads one page of the ids that this node publishes, and the cursor of the next page.
    fn scan_primary(
        &self,
        after: Option<ObjectId>,
    ) -> Result<(Vec<ObjectId>, Option<ObjectId>), StoreError> {
        let view = self.own.view.load();
        let is_draining = view.group().is_some_and(|table| table.draining_into.is_some());
        let (heads, next) = primary_page(&*self.store, &view, after)?;
        // Other groups may still have to learn of objects that were transferred away.
        let needs_publishing = |head: &RegisterHead| {
            let has_pending_transfer = head.forgotten_from.is_none() && !head.is_damaged;
            head.version.is_some() || (is_draining && has_pending_transfer)
        };
        let own = heads.into_iter().filter(needs_publishing);
        Ok((own.map(|head| head.id).collect(), next))
    }

    /// Reads one page of the ids that a departed member may have left unpublished, and the cursor
    /// of the next page.
    fn scan_backlog(
        &self,
        backlog: &Backlog,
        after: Option<ObjectId>,
    ) -> Result<(Vec<ObjectId>, Option<ObjectId>), StoreError> {
        let is_in_backlog = |head: &RegisterHead| {
            !head.id.is_hidden()
                && head.version.is_some_and(|version| backlog.contains(version, head.accepted))
        };
        let (heads, next) = filtered_page(&*self.store, after, is_in_backlog)?;
        Ok((heads.into_iter().map(|head| head.id).collect(), next))
    }

    /// Scans one page of location records for handoffs, and cleans up those that are expired or
    /// evictable.
    fn scan_location_records(
        &self,
        at: UnixMs,
        after: Option<&ObjectId>,
        before: &KnownPeers,
        now: &KnownPeers,
    ) -> Result<(Vec<HandoffRecord>, Option<ObjectId>), StoreError> {
        let me = self.own.view.load().this.node;
        let records = self.store.location_records(after, PAGE_SIZE)?;
        let (held, max_bytes) = self.store.location_usage();
        // Start evicting early, while an eighth of the space is still free.
        let is_low_on_space = held.bytes > max_bytes - max_bytes / 8;
        let (mut expired, mut evictable, mut handoffs) = (Vec::new(), Vec::new(), Vec::new());
        for (id, location) in &records {
            if location.without_expired(at).is_some() {
                expired.push(id.clone());
            } else if is_low_on_space && location.record.is_some() && !now.holders(id).contains(&me)
            {
                evictable.push(id.clone());
            }
            handoffs.extend(HandoffRecord::compute(id, me, before, now));
        }
        for (ids, is_low_on_space) in [(expired, false), (evictable, true)] {
            if !ids.is_empty() {
                let done = Box::new(|_| {});
                self.store.submit(StoreJob::Cleanup(CleanupJob {
                    cleanup: LocationCleanup { ids, is_low_on_space },
                    done,
                }));
            }
        }
        Ok((handoffs, records.last().map(|(id, _)| id.clone())))
    }
}
