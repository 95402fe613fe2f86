//! The publisher: the shell around `core::home::publisher`, which decides what is sent to the holders of objects, and when. It reads
//! what is to be published from a quorum of the group, signs it in the group's name, and looks through what this node holds for others.

mod sending;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};

use tokio::sync::watch;
use tracing::warn;

use super::{
    driver::{DrivenMessage, Driver, News, Told},
    gauge::Gauge,
    group_view::GroupView,
    neighbours::OwnGroup,
    own_objects::{own_page, page_of},
    recorder::Outcome,
    shell::{ActorMessage, Address, Context, Described, Handled, Handling, Reply, Worker},
};
use nomad_core::{
    group::view::Liveness,
    home::{
        publisher::{
            Backlog, Legacy, OpenGroup, OverlayMode, Publisher, PublisherEffect, PublisherEvent,
            PublisherFigures,
        },
        roster::Roster,
    },
    model::{object::ObjectId, time::UnixMs},
};
use nomad_ports::{
    HolderBook, Holders, Rounds,
    holders::{Tidy, TidyJob},
    object_store::{RegisterHead, StoreError, StoreJob},
};

/// The most objects, or pages of objects, that are read at a time.
const PAGE: usize = 256;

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
    Nodes(Arc<Roster>),
    /// Tell: what its own work has brought.
    Told(Told<PublisherEvent>),
}

impl Described for PublisherEvent {
    fn kind(&self) -> &'static str {
        match self {
            Self::Published { .. } => "Published",
            Self::Walked { .. } => "Walked",
            Self::HandedOver { .. } => "HandedOver",
            Self::Searched { .. } | Self::SearchFailed => "Searched",
            _ => "Listed",
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Published { id, .. } => Some(id),
            Self::HandedOver { legacy, .. } => Some(&legacy.id),
            _ => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Published { bytes, is_done, .. } => format!("{bytes} bytes, done: {is_done}"),
            Self::HandedOver { legacy, bytes } => {
                format!("{bytes} bytes, {} nodes have not answered", legacy.to.len())
            }
            _ => self.kind().to_owned(),
        }
    }
}

impl Described for PublisherMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Changed(_) => "Changed",
            Self::Confirm { .. } => "Confirm",
            Self::Nodes(_) => "Nodes",
            Self::Told(told) => told.kind(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Changed(id) | Self::Confirm { id, .. } => Some(id),
            Self::Nodes(_) => None,
            Self::Told(told) => told.object(),
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Changed(_) | Self::Confirm { .. } => self.kind().to_owned(),
            Self::Nodes(nodes) => format!("{} nodes", nodes.count()),
            Self::Told(told) => told.detail(),
        }
    }
}

impl ActorMessage for PublisherMsg {
    fn is_abandoned(&self) -> bool {
        matches!(self, Self::Confirm { reply, .. } if reply.is_closed())
    }
}

impl DrivenMessage for PublisherMsg {
    type News = PublisherEvent;

    fn told(told: Told<PublisherEvent>) -> Self {
        Self::Told(told)
    }
}

/// The way to the publisher, for those who change objects. While the group is alone, or there is no publisher, it costs a look.
#[derive(Clone, Default)]
pub struct Publications(Arc<OnceLock<(Address<PublisherMsg>, GroupView)>>);

impl Publications {
    /// Says who publishes. The first one does.
    pub fn lead_to(&self, publisher: Address<PublisherMsg>, view: GroupView) {
        let _ = self.0.set((publisher, view));
    }

    /// Returns the publisher if an object is to be published at all.
    fn of(&self, id: &ObjectId) -> Option<&Address<PublisherMsg>> {
        let (publisher, view) = self.0.get()?;
        (view.load().is_open() && !id.is_hidden()).then_some(publisher)
    }

    /// Takes note that this node has changed an object, or may have.
    pub fn changed(&self, from: &Arc<str>, id: &ObjectId) {
        if let Some(publisher) = self.of(id) {
            publisher.tell(from, Context::default(), PublisherMsg::Changed(id.clone()));
        }
    }

    /// Publishes an object now. Returns whether enough of its holders have it as it is, or need not.
    pub async fn confirm(&self, from: &Arc<str>, cx: Context, id: &ObjectId) -> bool {
        let Some(publisher) = self.of(id) else { return true };
        let make = |reply| PublisherMsg::Confirm { id: id.clone(), reply };
        publisher.ask(from, cx, make).await.unwrap_or(false)
    }
}

// ---- arguments ----

/// What the actor is started with.
#[derive(Clone)]
pub struct PublisherArgs {
    /// The store, with what this node keeps as a holder.
    pub store: Arc<dyn HolderBook>,
    /// The holders of all objects.
    pub holders: Arc<dyn Holders>,
    /// The way to the registers of the group.
    pub rounds: Arc<dyn Rounds>,
    /// The node, its group, and the deed to sign with.
    pub own: OwnGroup,
    /// What is published.
    pub mode: OverlayMode,
    /// The longest value that is.
    pub inline_bytes: u64,
    /// The most bytes that may be sent in a second.
    pub bandwidth: u64,
    /// Where others read what it has done.
    pub gauge: Arc<PublisherGauge>,
}

/// What the publisher shows of itself.
#[derive(Debug, Default)]
pub struct PublisherGauge {
    /// What it has done.
    pub figures: Gauge<PublisherFigures>,
    /// The group and the epoch since which all that this node publishes of it has been published.
    pub complete: watch::Sender<Option<(String, u64)>>,
}

// ---- state ----

/// The actor.
pub struct PublisherActor {
    driver: Driver<Publisher>,
    args: PublisherArgs,
    before: PublisherFigures,
}

// ---- handler ----

type PublisherCx<'a> = Handling<'a, PublisherMsg>;

impl Worker for PublisherActor {
    type Msg = PublisherMsg;
    type Args = PublisherArgs;

    fn start(args: &PublisherArgs, cx: &PublisherCx<'_>) -> Result<Self, String> {
        let mut driver = Driver::new(cx, Publisher::new(args.mode, args.bandwidth));
        driver.watch_view(cx, &args.own.view);
        let mut nodes = args.holders.roster();
        let known = Arc::clone(&nodes.borrow_and_update());
        driver.watch(cx, nodes, PublisherMsg::Nodes);
        let before = args.gauge.figures.read();
        let mut actor = Self { driver, args: args.clone(), before };
        actor.step(cx, PublisherEvent::Nodes(known));
        actor.step(cx, actor.group());
        actor.step(cx, actor.members());
        Ok(actor)
    }

    fn handle(&mut self, cx: &PublisherCx<'_>, message: PublisherMsg) -> Handled {
        let event = match message {
            PublisherMsg::Confirm { id, reply } => {
                let spent = self.driver.optional(cx);
                let (args, clock) = (self.args.clone(), Arc::clone(&cx.kit.clock));
                tokio::spawn(async move {
                    let (bytes, is_done) = args.publish(&*clock, &id).await;
                    spent.pay(PublisherEvent::Spent { bytes });
                    reply.send(is_done);
                });
                return Ok(Outcome::Done("begun"));
            }
            PublisherMsg::Changed(id) => PublisherEvent::Changed(id),
            PublisherMsg::Nodes(nodes) => PublisherEvent::Nodes(nodes),
            PublisherMsg::Told(told) => match self.driver.take(cx, told) {
                Err(outcome) => return Ok(outcome),
                Ok(News::Happened(event)) => event,
                Ok(News::ViewChanged) => {
                    self.step(cx, self.group());
                    self.members()
                }
                Ok(News::Due) => PublisherEvent::Tick,
            },
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }
}

impl PublisherActor {
    fn group(&self) -> PublisherEvent {
        let view = self.args.own.view.load();
        let table = view.group().filter(|table| table.configuration().is_open());
        PublisherEvent::Group(table.map(|table| OpenGroup {
            epoch: table.configuration().epoch,
            is_published: table.is_published,
            is_closing: table.closing.is_some(),
        }))
    }

    fn members(&self) -> PublisherEvent {
        let view = self.args.own.view.load();
        let nodes = view.members().map(|member| member.node);
        let there = nodes.filter(|node| view.sighting(node).liveness == Liveness::Alive);
        PublisherEvent::Members(there.collect())
    }

    fn step(&mut self, cx: &PublisherCx<'_>, event: PublisherEvent) {
        for effect in self.driver.step(cx, event, &()) {
            self.perform(cx, effect);
        }
        let (figures, before) = (self.driver.core().figures(), &self.before);
        self.args.gauge.figures.set(PublisherFigures {
            published: before.published + figures.published,
            failed: before.failed + figures.failed,
            handed_over: before.handed_over + figures.handed_over,
            bytes: before.bytes + figures.bytes,
            ..figures
        });
    }

    fn perform(&self, cx: &PublisherCx<'_>, effect: PublisherEffect) {
        match effect {
            PublisherEffect::Publish(id) => {
                let failed = PublisherEvent::Published { id: id.clone(), bytes: 0, is_done: false };
                let owed = self.driver.owed(cx, failed);
                let (args, clock) = (self.args.clone(), Arc::clone(&cx.kit.clock));
                tokio::spawn(async move {
                    let (bytes, is_done) = args.publish(&*clock, &id).await;
                    owed.pay(PublisherEvent::Published { id, bytes, is_done });
                });
            }
            PublisherEffect::HandOver(legacy) => {
                let failed = PublisherEvent::HandedOver { legacy: legacy.clone(), bytes: 0 };
                let (owed, args) = (self.driver.owed(cx, failed), self.args.clone());
                tokio::spawn(async move {
                    let (legacy, bytes) = args.hand_over(legacy).await;
                    owed.pay(PublisherEvent::HandedOver { legacy, bytes });
                });
            }
            PublisherEffect::List { sweep, after } => {
                let failed = PublisherEvent::ListFailed { sweep };
                let (owed, args) = (self.driver.owed(cx, failed), self.args.clone());
                tokio::task::spawn_blocking(move || match args.own(after) {
                    Ok((ids, next)) => owed.pay(PublisherEvent::Listed { sweep, ids, next }),
                    Err(error) => warn!(%error, "the objects to publish cannot be read"),
                });
            }
            PublisherEffect::Search { backlog, after } => {
                let owed = self.driver.owed(cx, PublisherEvent::SearchFailed);
                let args = self.args.clone();
                tokio::task::spawn_blocking(move || match args.search(&backlog, after) {
                    Ok((ids, next)) => owed.pay(PublisherEvent::Searched { ids, next }),
                    Err(error) => warn!(%error, "the objects to publish cannot be read"),
                });
            }
            PublisherEffect::Walk { after, before, now } => {
                let ended = PublisherEvent::Walked { legacies: Vec::new(), next: None };
                let (owed, args) = (self.driver.owed(cx, ended), self.args.clone());
                let at = cx.kit.clock.wall();
                tokio::task::spawn_blocking(move || {
                    match args.walk(at, after.as_ref(), &before, &now) {
                        Ok((legacies, next)) => owed.pay(PublisherEvent::Walked { legacies, next }),
                        Err(error) => {
                            warn!(%error, "what this node holds for others cannot be read");
                        }
                    }
                });
            }
            PublisherEffect::AllPublished { epoch } => {
                let view = self.args.own.view.load();
                if let Some(table) = view.group() {
                    self.args.gauge.complete.send_replace(Some((table.name.clone(), epoch)));
                }
            }
            PublisherEffect::Lags { behind_us, waiting } => warn!(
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
        let is_closing = view.group().is_some_and(|table| table.closing.is_some());
        let (heads, next) = own_page(&*self.store, &view, after)?;
        // Of those that have gone, others may have still to hear.
        let is_there = |head: &RegisterHead| {
            let is_unsettled = head.forgotten_from.is_none() && !head.is_damaged;
            head.version.is_some() || (is_closing && is_unsettled)
        };
        let own = heads.into_iter().filter(is_there);
        Ok((own.map(|head| head.id).collect(), next))
    }

    /// Reads a page of what a member that has gone may have left, and where the next one begins.
    fn search(
        &self,
        backlog: &Backlog,
        after: Option<ObjectId>,
    ) -> Result<(Vec<ObjectId>, Option<ObjectId>), StoreError> {
        let is_left = |head: &RegisterHead| {
            !head.id.is_hidden()
                && head.version.is_some_and(|version| backlog.has(version, head.accepted))
        };
        let (heads, next) = page_of(&*self.store, after, is_left)?;
        Ok((heads.into_iter().map(|head| head.id).collect(), next))
    }

    /// Looks through a part of what this node holds for others. Drops what need not stay.
    fn walk(
        &self,
        at: UnixMs,
        after: Option<&ObjectId>,
        before: &Roster,
        now: &Roster,
    ) -> Result<(Vec<Legacy>, Option<ObjectId>), StoreError> {
        let me = self.own.view.load().this.node;
        let pages = self.store.pages(after, PAGE)?;
        let (held, most) = self.store.held();
        // With an eighth of the room left there is time to make some.
        let is_short = held.bytes > most - most / 8;
        let (mut old, mut spare, mut legacies) = (Vec::new(), Vec::new(), Vec::new());
        for (id, page) in &pages {
            if page.aged(at).is_some() {
                old.push(id.clone());
            } else if is_short && page.record.is_some() && !now.holders(id).contains(&me) {
                spare.push(id.clone());
            }
            legacies.extend(Legacy::of(id, me, before, now));
        }
        for (ids, is_short) in [(old, false), (spare, true)] {
            if !ids.is_empty() {
                let done = Box::new(|_| {});
                self.store.submit(StoreJob::Tidy(TidyJob { tidy: Tidy { ids, is_short }, done }));
            }
        }
        Ok((legacies, pages.last().map(|(id, _)| id.clone())))
    }
}
