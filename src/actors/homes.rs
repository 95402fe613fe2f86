//! Homes: the shell around `core::home`, which finds the group where an object lives, and moves objects between groups. Comes in
//! where an object does not live in this node's group, or not yet, and where other groups ask.
//!
//! Alone, a group never speaks to it.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use tokio::sync::watch;
use tracing::{debug, info, warn};

use super::{
    driver::{DrivenMessage, Driver, News, Told},
    gauge::Gauge,
    neighbours::{GroupAsker, NeighbourService, NoReply, OwnGroup},
    recorder::Outcome,
    replica_writer::Writers,
    settler::CellsOfGroups,
    shell::{ActorMessage, Address, Context, Described, Handled, Handling, Kit, Reply, Worker},
};
use nomad_core::{
    group::deed::GroupDeed,
    home::{
        Adopted, GroupName, HomeEpoch, Tenure,
        desk::{ErrandCounts, HomeDesk},
        event::{GroupSilence, HomeEffect, HomeEnd, HomeEvent, HomeOptions, HomeShelf},
        losses::LostGroups,
        message::{Entry, HolderAnswer, HolderRequest},
        request::{GroupAnswer, GroupRequest, HomeOrder, HomeRefusal},
    },
    machine::{NoAnswer, Ticket},
    model::{
        node_id::NodeId,
        object::ObjectId,
        sparing::Sparing,
        time::{MonotonicUs, UnixMs},
        trace::TraceContext,
    },
    register::{OpId, RegisterOutcome, Value},
    world::{Cells, Position},
};
use nomad_ports::{Holders, Overlay};

/// How long a holder has to answer. It has to write a claim to its disk first.
const HOLDER_LIMIT: Duration = Duration::from_secs(2);
/// How long another group's question is of use; its sender waits no longer.
const ASKED_US: u64 = 5_000_000;
/// How often it looks which groups there are, if it hears of none.
const AROUND_US: u64 = 1_000_000;
/// How often a group is asked again whose answer was lost with a link.
const AGAIN_MAX: u32 = 4;
/// How often the actor looks whether somebody still waits for what it does.
const LOOK_US: u64 = 100_000;

// ---- messages ----

/// What can be asked about homes.
#[derive(Debug)]
pub enum HomesMsg {
    /// Ask: somebody here wants something of an object that does not live in this group, or not yet.
    Begin {
        /// The object.
        id: ObjectId,
        /// What is wanted.
        order: HomeOrder,
        /// What the object's register in this group has said, if it was asked.
        tenure: Option<Box<Tenure>>,
        /// Takes how it ended.
        reply: Reply<HomeEnd>,
    },
    /// Ask: another group wants something.
    Asked {
        /// The group.
        from: GroupName,
        /// What it wants.
        request: Box<GroupRequest>,
        /// Takes the answer.
        reply: Reply<GroupAnswer>,
    },
    /// Tell: other groups have still to hear of these objects, which are on their way from here or have come from there, and perhaps nobody
    /// sees to it.
    Unsettled {
        /// The objects: all that this node looks after.
        ids: Vec<ObjectId>,
    },
    /// Tell: holders have a copy of this object from another home, which may live too.
    Rival {
        /// The object.
        id: ObjectId,
        /// That home.
        home: Entry,
    },
    /// Tell: what its own work has brought.
    Told(Told<HomeEvent>),
}

impl Described for HomeEvent {
    fn kind(&self) -> &'static str {
        match self {
            Self::HoldersFound { .. } => "HoldersFound",
            Self::HolderAnswered { .. } => "HolderAnswered",
            Self::GroupAnswered { .. } => "GroupAnswered",
            Self::Ran { .. } => "Ran",
            Self::Kept { .. } => "ForkKept",
            _ => "Other",
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::HoldersFound { nodes, .. } => format!("{} nodes", nodes.len()),
            Self::HolderAnswered { answer: Err(_), .. } => "no answer".to_owned(),
            Self::GroupAnswered { answer: Err(silence), .. } => format!("{silence:?}"),
            _ => self.kind().to_owned(),
        }
    }
}

impl Described for HomesMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Begin { order, .. } => match order {
                HomeOrder::Change(_) => "WriteElsewhere",
                HomeOrder::Read => "ReadElsewhere",
                HomeOrder::Merge(_) => "MergeElsewhere",
                HomeOrder::Carry(_) => "CarryElsewhere",
                HomeOrder::Move { .. } => "Move",
            },
            Self::Asked { request, .. } => match &**request {
                GroupRequest::Run { .. } => "RunForGroup",
                GroupRequest::Host { .. } => "Host",
                GroupRequest::Stand { .. } => "Stand",
                GroupRequest::Install(_) => "Install",
                GroupRequest::Release { .. } => "Release",
            },
            Self::Unsettled { .. } => "Unsettled",
            Self::Rival { .. } => "Rival",
            Self::Told(told) => told.kind(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Begin { id, .. } | Self::Rival { id, .. } => Some(id),
            Self::Asked { request, .. } => Some(request.id()),
            Self::Unsettled { .. } | Self::Told(_) => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Asked { from, .. } => format!("from {from}"),
            Self::Rival { home, .. } => format!("in {}", home.group),
            Self::Unsettled { ids } => format!("{} objects", ids.len()),
            Self::Told(told) => told.detail(),
            _ => self.kind().to_owned(),
        }
    }
}

impl ActorMessage for HomesMsg {
    fn is_abandoned(&self) -> bool {
        match self {
            Self::Begin { reply, .. } => reply.is_closed(),
            Self::Asked { reply, .. } => reply.is_closed(),
            Self::Unsettled { .. } | Self::Rival { .. } | Self::Told(_) => false,
        }
    }
}

impl DrivenMessage for HomesMsg {
    type News = HomeEvent;

    fn told(told: Told<HomeEvent>) -> Self {
        Self::Told(told)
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
    pub stays: Value,
    /// Where.
    pub home: GroupName,
}

/// Keeps such a value. Says whether it is on disk.
pub type KeepForked = Arc<dyn Fn(ForkedObject) -> BoxFuture<'static, bool> + Send + Sync>;

/// What the actor is started with.
#[derive(Clone)]
pub struct HomesArgs {
    /// The node's group, and its deed.
    pub own: OwnGroup,
    /// The way to the registers of the group.
    pub writers: Writers,
    /// The way to other groups.
    pub groups: GroupAsker,
    /// The way to the holders of objects.
    pub holders: Arc<dyn Holders>,
    /// The groups that are known.
    pub overlay: Arc<dyn Overlay>,
    /// Returns the groups' cells.
    pub cells: CellsOfGroups,
    /// Which groups were declared lost.
    pub lost: watch::Receiver<Arc<LostGroups>>,
    /// The way to the lost-and-found.
    pub keep: KeepForked,
    /// Where others read what has come of it.
    pub gauge: Arc<HomesGauge>,
}

/// What has come of it, since the node's start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HomeFigures {
    /// How many requests are in hand.
    pub in_hand: u64,
    /// Requests of this node that another group has done.
    pub forwarded: u64,
    /// Those that ended in this node's group, as births do, and those of objects that there are not.
    pub ended_here: u64,
    /// Requests that came to nothing: no home was found in time, say.
    pub refused: u64,
    /// Requests of other groups.
    pub asked: u64,
    /// Questions to holders.
    pub holders_asked: u64,
    /// Questions to other groups.
    pub groups_asked: u64,
    /// Those of them without an answer.
    pub groups_silent: u64,
    /// Objects that this group has taken over from lost ones.
    pub adoptions: u64,
    /// Those of them of which nobody had a copy.
    pub adopted_without_copy: u64,
    /// Objects that had a home in this group, and another one that goes before it.
    pub forks: u64,
    /// Look-ups, claims and moves.
    pub errands: ErrandCounts,
}

/// Where they stand.
pub type HomesGauge = Gauge<HomeFigures>;

// ---- state ----

/// Who waits.
enum Waiter {
    Here(Reply<HomeEnd>),
    Group(Reply<GroupAnswer>),
}

impl Waiter {
    fn is_closed(&self) -> bool {
        match self {
            Self::Here(reply) => reply.is_closed(),
            Self::Group(reply) => reply.is_closed(),
        }
    }
}

/// What the desk knows of the world.
struct Shelf {
    deed: Option<Arc<GroupDeed>>,
    /// This node's group.
    group: GroupName,
    heir: Option<GroupName>,
    cells: Arc<Cells>,
    implied: Arc<[Entry]>,
    lost: Arc<LostGroups>,
}

impl HomeShelf for Shelf {
    fn lost(&self, group: &str) -> Option<UnixMs> {
        self.lost.since(group)
    }

    fn has_ended(&self, group: &str) -> bool {
        self.lost.has_ended(group)
    }

    fn heir(&self) -> Option<GroupName> {
        self.heir.clone()
    }

    fn cell_of(&self, place: Position) -> Option<GroupName> {
        self.cells.beyond(&self.group, place, 0.0).map(|site| site.group.as_str().into())
    }

    fn implied(&self) -> Vec<Entry> {
        self.implied.to_vec()
    }

    fn deed(&self) -> Option<&GroupDeed> {
        self.deed.as_deref()
    }
}

/// The groups that may be the home of any object, as they were known last.
struct Unpublished {
    entries: Arc<[Entry]>,
    heard: watch::Receiver<u64>,
    at: MonotonicUs,
}

/// The actor.
pub struct HomesActor {
    args: HomesArgs,
    /// Has a desk while the node has a group.
    driver: Driver<Option<HomeDesk>>,
    group: Option<GroupName>,
    waiting: HashMap<OpId, Waiter>,
    next_op: OpId,
    looked: MonotonicUs,
    unpublished: Unpublished,
    figures: HomeFigures,
    log: Sparing,
}

// ---- handler ----

type HomesCx<'a> = Handling<'a, HomesMsg>;

impl Worker for HomesActor {
    type Msg = HomesMsg;
    type Args = HomesArgs;

    fn start(args: &HomesArgs, cx: &HomesCx<'_>) -> Result<Self, String> {
        let mut driver = Driver::new(cx, None);
        driver.watch_view(cx, &args.own.view);
        let mut actor = Self {
            args: args.clone(),
            driver,
            group: None,
            waiting: HashMap::new(),
            next_op: 0,
            looked: MonotonicUs(0),
            unpublished: Unpublished {
                entries: Arc::default(),
                heard: args.overlay.heard(),
                at: MonotonicUs(0),
            },
            figures: args.gauge.read(),
            log: Sparing::default(),
        };
        actor.follow_group(cx);
        Ok(actor)
    }

    fn handle(&mut self, cx: &HomesCx<'_>, message: HomesMsg) -> Handled {
        let now = cx.kit.clock.monotonic();
        let event = match message {
            HomesMsg::Begin { reply, .. } if self.group.is_none() => {
                let end = HomeEnd::refused(HomeRefusal::NotReady);
                return Ok(reply.end(end, Outcome::Refused("the node has no group")));
            }
            HomesMsg::Asked { reply, .. } if self.group.is_none() => {
                let answer = GroupAnswer::NotDone(HomeRefusal::NotReady);
                return Ok(reply.end(answer, Outcome::Refused("the node has no group")));
            }
            HomesMsg::Begin { id, order, tenure, reply } => {
                let op = self.wait(Waiter::Here(reply));
                let deadline = cx.cx.deadline.unwrap_or(now.plus_us(ASKED_US));
                HomeEvent::Begin { op, id, order, name: cx.cx.trace.name, tenure, deadline }
            }
            HomesMsg::Asked { from, request, reply } => {
                self.figures.asked += 1;
                let op = self.wait(Waiter::Group(reply));
                let deadline = cx.cx.deadline.unwrap_or(now.plus_us(ASKED_US));
                HomeEvent::Asked { op, from, request, deadline }
            }
            HomesMsg::Unsettled { ids } => HomeEvent::Unsettled { ids },
            HomesMsg::Rival { id, home } => HomeEvent::Rival { id, home },
            HomesMsg::Told(told) => match self.driver.take(cx, told) {
                Err(outcome) => return Ok(outcome),
                Ok(News::Happened(event)) => event,
                Ok(News::Due) => HomeEvent::Tick,
                Ok(News::ViewChanged) => {
                    self.follow_group(cx);
                    HomeEvent::Tick
                }
            },
        };
        if matches!(event, HomeEvent::GroupAnswered { answer: Err(_), .. }) {
            self.figures.groups_silent += 1;
        }
        self.step(cx, event);
        self.abandon(cx);
        Ok(Outcome::Done("stepped"))
    }
}

impl HomesActor {
    /// Opens a desk for the group that the node has now. What was under way for an earlier one has an unknown outcome.
    fn follow_group(&mut self, cx: &HomesCx<'_>) {
        let view = self.args.own.view.load_full();
        let group = view.group().map(|table| table.name.as_str());
        if self.group.as_deref() == group {
            return;
        }
        self.group = group.map(GroupName::from);
        // Dropped, their askers learn that nothing is known.
        self.waiting.clear();
        let tag = cx.kit.entropy.next_u64();
        let options = self.group.clone().map(|group| HomeOptions::new(group, tag));
        let desk = |options| HomeDesk::new(options).counting_from(self.figures.errands);
        self.driver.start_over(cx, options.map(desk));
    }

    fn wait(&mut self, waiter: Waiter) -> OpId {
        self.next_op += 1;
        self.waiting.insert(self.next_op, waiter);
        self.next_op
    }

    /// Looks which groups there are, if that may have changed: offers also end by silence.
    fn look_around(&mut self, now: MonotonicUs) {
        let Unpublished { heard, at, .. } = &mut self.unpublished;
        if now.since(*at) < AROUND_US && !heard.has_changed().unwrap_or(false) {
            return;
        }
        heard.mark_unchanged();
        *at = now;
        let own = self.group.as_ref();
        let unpublished = self.args.overlay.unpublished().into_iter();
        self.unpublished.entries = unpublished.filter(|entry| Some(&entry.group) != own).collect();
    }

    fn step(&mut self, cx: &HomesCx<'_>, event: HomeEvent) {
        self.look_around(cx.kit.clock.monotonic());
        let deed = self.args.own.log.borrow().deed.clone();
        let view = self.args.own.view.load();
        let heir = view.group().and_then(|table| table.closing.as_deref()).map(GroupName::from);
        let lost = Arc::clone(&self.args.lost.borrow());
        let (cells, implied) = ((self.args.cells)(), Arc::clone(&self.unpublished.entries));
        let group = self.group.clone().unwrap_or_else(|| "".into());
        let shelf = Shelf { deed, group, heir, cells, implied, lost };
        let effects = self.driver.step(cx, event, &shelf);
        for effect in effects {
            self.carry_out(cx, effect);
        }
        let desk = self.driver.core().as_ref();
        self.figures.errands = desk.map_or(self.figures.errands, HomeDesk::counts);
        self.figures.in_hand = desk.map_or(0, |desk| desk.len() as u64);
        self.args.gauge.set(self.figures);
    }

    fn carry_out(&mut self, cx: &HomesCx<'_>, effect: HomeEffect) {
        match effect {
            HomeEffect::FindHolders { ticket, id } => {
                let holders = Arc::clone(&self.args.holders);
                let found = async move { Ok((holders.closest(&id).await, holders.are_new(&id))) };
                let event = move |found: Result<(Vec<NodeId>, bool), NoAnswer>| {
                    let (nodes, are_new) = found.unwrap_or_default();
                    HomeEvent::HoldersFound { ticket, nodes, are_new }
                };
                self.driver.wait_for(cx, found, event);
            }
            HomeEffect::AskHolder { ticket, node, request } => {
                self.figures.holders_asked += 1;
                let answer = self.ask_holder(cx, node, request);
                let event = move |answer| HomeEvent::HolderAnswered { ticket, answer };
                self.driver.wait_for(cx, answer, event);
            }
            HomeEffect::AskGroup { ticket, group, request, deadline } => {
                self.figures.groups_asked += 1;
                self.ask_group(cx, (ticket, group, request), deadline);
            }
            HomeEffect::Run { ticket, id, order, name, deadline } => {
                let (writers, from) = (self.args.writers.clone(), Arc::clone(cx.me.name()));
                let trace = TraceContext { name, ..cx.cx.trace };
                let cx_of_round = Context { trace, deadline: Some(deadline) };
                let ran = async move { Ok(writers.outcome(&from, cx_of_round, &id, order).await) };
                let event = move |outcome: Result<_, NoAnswer>| HomeEvent::Ran {
                    ticket,
                    outcome: outcome.unwrap_or(RegisterOutcome::Unknown),
                };
                self.driver.wait_for(cx, ran, event);
            }
            HomeEffect::Keep { ticket, id, value, stays, home } => {
                let kept = (self.args.keep)(ForkedObject { id, value, stays, home });
                let event = move |kept: Result<bool, NoAnswer>| HomeEvent::Kept {
                    ticket,
                    is_kept: kept.unwrap_or(false),
                };
                self.driver.wait_for(cx, async move { Ok(kept.await) }, event);
            }
            HomeEffect::Yielded { id, home } => {
                self.figures.forks += 1;
                let now = cx.kit.clock.monotonic();
                if let Some(count) = self.log.count(now, &format!("fork {home}")) {
                    warn!(object = %id, %home, count, "an object lived in two groups: from now on it lives in the other one");
                }
            }
            HomeEffect::Adopted { id, adopted } => {
                self.figures.adoptions += 1;
                let Adopted { group, epoch, version } = &adopted;
                let has_copy = *epoch != HomeEpoch::NONE;
                self.figures.adopted_without_copy += u64::from(!has_copy);
                let (now, line) = (cx.kit.clock.monotonic(), format!("{group} {has_copy}"));
                // There may be thousands.
                if let Some(count) = self.log.count(now, &line) {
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
            HomeEffect::End { op, end } => {
                let is_here = end.home.is_none() || end.home == self.group;
                match &end.ended {
                    Err(_) => self.figures.refused += 1,
                    Ok(_) if is_here => self.figures.ended_here += 1,
                    Ok(_) => self.figures.forwarded += 1,
                }
                if let Some(Waiter::Here(reply)) = self.waiting.remove(&op) {
                    reply.send(end);
                }
            }
            HomeEffect::Answer { op, answer } => {
                if let Some(Waiter::Group(reply)) = self.waiting.remove(&op) {
                    reply.send(answer);
                }
            }
        }
    }

    fn ask_holder(
        &self,
        cx: &HomesCx<'_>,
        node: NodeId,
        request: HolderRequest,
    ) -> impl Future<Output = Result<HolderAnswer, NoAnswer>> + Send + 'static {
        let (id, holders) = (request.id().cloned(), Arc::clone(&self.args.holders));
        let now = cx.kit.clock.wall();
        async move {
            let answer = holders.ask(node, request, HOLDER_LIMIT).await;
            let checked = answer.and_then(|answer| {
                let checked = id.map_or(Ok(()), |id| answer.check(&id, now));
                checked.map(|()| answer).map_err(|fault| {
                    holders.doubt(node, fault);
                    fault.to_string()
                })
            });
            checked.map_err(|reason| {
                debug!(holder = %node, reason, "a holder has not answered");
                NoAnswer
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
        let cx_of_question = Context { deadline: Some(deadline), ..cx.cx };
        let asked = async move {
            let mut answer = groups.ask(cx_of_question, &group, &*request).await;
            // A node that has just come from that group still has links which its former members are closing.
            for _ in 0..AGAIN_MAX {
                if !matches!(answer, Err(NoReply::Unanswered(_))) || !request.is_repeatable() {
                    break;
                }
                answer = groups.ask(cx_of_question, &group, &*request).await;
            }
            Ok(answer.map_err(|silence| {
                debug!(%group, reason = %silence, "another group has not answered");
                match silence {
                    NoReply::Unheard(_) => GroupSilence::Unheard,
                    NoReply::Unanswered(_) => GroupSilence::Unanswered,
                }
            }))
        };
        let event = move |answer: Result<_, NoAnswer>| HomeEvent::GroupAnswered {
            ticket,
            answer: answer.unwrap_or(Err(GroupSilence::Unanswered)),
        };
        self.driver.wait_for(cx, asked, event);
    }

    /// Gives up what nobody waits for any more.
    fn abandon(&mut self, cx: &HomesCx<'_>) {
        let now = cx.kit.clock.monotonic();
        if now.since(self.looked) < LOOK_US {
            return;
        }
        self.looked = now;
        let gone = self.waiting.extract_if(|_, waiter| waiter.is_closed());
        let gone: Vec<_> = gone.map(|(op, _)| op).collect();
        for op in gone {
            self.step(cx, HomeEvent::Abandon { op });
        }
    }
}

/// Hands what other groups want to the actor.
pub struct HomesDoor {
    kit: Kit,
    homes: Address<HomesMsg>,
    from: Arc<str>,
}

impl HomesDoor {
    /// Makes the way in.
    pub fn new(kit: Kit, homes: Address<HomesMsg>) -> Self {
        Self { kit, homes, from: "link".into() }
    }
}

impl NeighbourService for HomesDoor {
    type Question = Box<GroupRequest>;
    type Answer = GroupAnswer;

    fn serve(
        &self,
        from: GroupName,
        trace: TraceContext,
        request: Box<GroupRequest>,
    ) -> BoxFuture<'static, Result<GroupAnswer, String>> {
        let deadline = Some(self.kit.clock.monotonic().plus_us(ASKED_US));
        let (homes, sender) = (self.homes.clone(), Arc::clone(&self.from));
        Box::pin(async move {
            let make = |reply| HomesMsg::Asked { from, request, reply };
            let asked = homes.ask(&sender, Context { trace, deadline }, make).await;
            asked.map_err(|error| error.to_string())
        })
    }
}
