//! The publisher: the shell around `core::home::publisher`, which decides what is sent to the holders of objects, and when. It reads
//! what is to be published from a quorum of the group, signs it in the group's name, and looks through what this node holds for others.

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

/// The most objects, or pages of objects, that are read at a time.
const PAGE_SIZE: usize = 256;

// ---- messages ----

/// What the publisher is told.
#[derive(Debug)]
pub enum PublisherMsg {
    /// Tell: this node has changed an object of its group, or may have.
    Changed(ObjectId),
    /// Ask: publish an object now. Answered with whether enough of its holders have it as it is.
    Confirm {
        /// The object.
        id: ObjectId,
        /// Takes the answer.
        reply: Reply<bool>,
    },
    /// Tell: these nodes are there.
    PeersChanged(Arc<KnownPeers>),
    /// Tell: what its own work has brought.
    Driver(DriverMessage<PublisherEvent>),
}

impl Traceable for PublisherMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Changed(_) => "Changed",
            Self::Confirm { .. } => "Confirm",
            Self::PeersChanged(_) => "Nodes",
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

/// The way to the publisher, for those who change objects. While the group is alone, or there is no publisher, it costs a look.
#[derive(Clone, Default)]
pub struct PublisherHandle(Arc<OnceLock<(Address<PublisherMsg>, GroupView)>>);

impl PublisherHandle {
    /// Says who publishes. The first one does.
    pub fn bind(&self, publisher: Address<PublisherMsg>, view: GroupView) {
        let _ = self.0.set((publisher, view));
    }

    /// Returns the publisher if an object is to be published at all.
    fn publisher(&self, id: &ObjectId) -> Option<&Address<PublisherMsg>> {
        let (publisher, view) = self.0.get()?;
        (view.load().is_federated() && !id.is_hidden()).then_some(publisher)
    }

    /// Takes note that this node has changed an object, or may have.
    pub fn changed(&self, from: &Arc<str>, id: &ObjectId) {
        if let Some(publisher) = self.publisher(id) {
            publisher.tell(from, RequestContext::default(), PublisherMsg::Changed(id.clone()));
        }
    }

    /// Publishes an object now. Returns whether enough of its holders have it as it is, or need not.
    pub async fn confirm(&self, from: &Arc<str>, cx: RequestContext, id: &ObjectId) -> bool {
        let Some(publisher) = self.publisher(id) else { return true };
        let make = |reply| PublisherMsg::Confirm { id: id.clone(), reply };
        publisher.ask(from, cx, make).await.unwrap_or(false)
    }
}

// ---- arguments ----

/// What the actor is started with.
#[derive(Clone)]
pub struct PublisherArgs {
    /// The store, with what this node keeps as a holder.
    pub store: Arc<dyn LocationStore>,
    /// The holders of all objects.
    pub holders: Arc<dyn Holders>,
    /// The way to the registers of the group.
    pub registers: Arc<dyn RegisterClient>,
    /// The node, its group, and the deed to sign with.
    pub own: LocalGroup,
    /// What is published.
    pub mode: OverlayMode,
    /// The longest value that is.
    pub inline_bytes: u64,
    /// The most bytes that may be sent in a second.
    pub bandwidth: u64,
    /// Where others read what it has done.
    pub status: Arc<PublisherStatus>,
}

/// What the publisher shows of itself.
#[derive(Debug, Default)]
pub struct PublisherStatus {
    /// What it has done.
    pub stats: StatusCell<PublisherStats>,
    /// The group and the epoch since which all that this node publishes of it has been published.
    pub complete: watch::Sender<Option<(String, u64)>>,
}

// ---- state ----

/// The actor.
pub struct PublisherActor {
    driver: Driver<Publisher>,
    args: PublisherArgs,
    stats_before: PublisherStats,
}

// ---- handler ----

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
                return Ok(Outcome::Done("begun"));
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
                    let (handoff, bytes) = args.hand_off(handoff).await;
                    guard.complete(PublisherEvent::HandoffDone { handoff, bytes });
                });
            }
            PublisherEffect::List { sweep, after } => {
                let failed = PublisherEvent::ListFailed { sweep };
                let (guard, args) = (self.driver.completion_guard(cx, failed), self.args.clone());
                cx.tasks.spawn_blocking(move || match args.own(after) {
                    Ok((ids, next)) => guard.complete(PublisherEvent::Listed { sweep, ids, next }),
                    Err(error) => warn!(%error, "the objects to publish cannot be read"),
                });
            }
            PublisherEffect::Search { backlog, after } => {
                let guard = self.driver.completion_guard(cx, PublisherEvent::SearchFailed);
                let args = self.args.clone();
                cx.tasks.spawn_blocking(move || match args.scan_backlog(&backlog, after) {
                    Ok((ids, next)) => guard.complete(PublisherEvent::Searched { ids, next }),
                    Err(error) => warn!(%error, "the objects to publish cannot be read"),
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
                            warn!(%error, "what this node holds for others cannot be read");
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
                "other groups do not have what has changed in this one: overlay.bandwidth is too low, or too few nodes answer"
            ),
        }
    }
}

impl PublisherArgs {
    /// Reads a page of the objects that this node publishes, and where the next one begins.
    fn own(
        &self,
        after: Option<ObjectId>,
    ) -> Result<(Vec<ObjectId>, Option<ObjectId>), StoreError> {
        let view = self.own.view.load();
        let is_closing = view.group().is_some_and(|table| table.draining_into.is_some());
        let (heads, next) = primary_page(&*self.store, &view, after)?;
        // Of those that have gone, others may have still to hear.
        let needs_publishing = |head: &RegisterHead| {
            let is_unsettled = head.forgotten_from.is_none() && !head.is_damaged;
            head.version.is_some() || (is_closing && is_unsettled)
        };
        let own = heads.into_iter().filter(needs_publishing);
        Ok((own.map(|head| head.id).collect(), next))
    }

    /// Reads a page of what a member that has gone may have left, and where the next one begins.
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

    /// Looks through a part of what this node holds for others. Drops what need not stay.
    fn scan_location_records(
        &self,
        at: UnixMs,
        after: Option<&ObjectId>,
        before: &KnownPeers,
        now: &KnownPeers,
    ) -> Result<(Vec<HandoffRecord>, Option<ObjectId>), StoreError> {
        let me = self.own.view.load().this.node;
        let pages = self.store.location_records(after, PAGE_SIZE)?;
        let (held, max_bytes) = self.store.location_usage();
        // With an eighth of the room left there is time to make some.
        let is_low_on_space = held.bytes > max_bytes - max_bytes / 8;
        let (mut expired, mut evictable, mut handoffs) = (Vec::new(), Vec::new(), Vec::new());
        for (id, page) in &pages {
            if page.without_expired(at).is_some() {
                expired.push(id.clone());
            } else if is_low_on_space && page.record.is_some() && !now.holders(id).contains(&me) {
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
        Ok((handoffs, pages.last().map(|(id, _)| id.clone())))
    }
}
