//! All errands of a node: what it does about objects that do not live in its group, or not yet, and what other groups ask of it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{
    GroupName,
    errand::{Carrying, Errand, ErrandContext, ErrandEnd, ErrandJob, Input},
    event::{HomeEffect, HomeEnd, HomeEvent, HomeOptions, HomeShelf},
    request::{GroupAnswer, GroupRequest, HomeOrder, HomeRefusal},
    serving,
    silence::SilentGroups,
};
use crate::{
    home::Stance,
    machine::{Core, Now, Ticket},
    model::{hlc::HybridClock, object::ObjectId, time::MonotonicUs},
    register::{OpId, RegisterOutcome},
};

/// How many objects of which nobody has asked for anything are seen to at a time.
const UNASKED_MAX: usize = 32;

/// Names an errand.
type Number = u64;

/// The desk.
#[derive(Debug)]
pub struct HomeDesk {
    options: HomeOptions,
    clock: HybridClock,
    tickets: Ticket,
    numbers: Number,
    errands: BTreeMap<Number, (Errand, Asker)>,
    /// The errand of each request.
    requests: BTreeMap<OpId, Number>,
    /// What each question is for.
    asked: BTreeMap<Ticket, For>,
    timers: BTreeSet<(MonotonicUs, Number)>,
    /// The objects that are seen to on their way from here.
    carried: BTreeMap<ObjectId, Number>,
    /// Those that wait for that.
    unsettled: VecDeque<ObjectId>,
    known: KnownHomes,
    silent: SilentGroups,
    counts: ErrandCounts,
}

/// What the errands of a desk have done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ErrandCounts {
    /// Errands that had to ask the holders where their object lives (home rule 10), and have ended.
    pub look_ups: u64,
    /// How often these have waited for other nodes from then on: for the holders, or for a group.
    pub look_up_hops: u64,
    /// How long they took from then on.
    pub look_up_us: u64,
    /// Times that another group was taken for the home, and the object had gone on.
    pub redirects: u64,
    /// Claims that enough holders have granted.
    pub claims_granted: u64,
    /// Claims that they have not.
    pub claims_denied: u64,
    /// Objects that were taken to another group.
    pub moves: u64,
}

/// Who waits for an errand.
#[derive(Debug, Clone)]
enum Asker {
    Nobody,
    Request(OpId),
    Group(OpId),
}

/// What a question is for.
#[derive(Debug)]
enum For {
    Errand(Number),
    /// The answer to another group.
    Answer(OpId, Box<GroupRequest>),
}

/// Where objects were found last. It may be wrong: that costs one question more.
#[derive(Debug, Default)]
struct KnownHomes {
    /// Each with its place in the order.
    homes: BTreeMap<ObjectId, (u64, GroupName)>,
    /// The oldest first.
    order: BTreeMap<u64, ObjectId>,
    last: u64,
}

impl KnownHomes {
    fn note(&mut self, id: &ObjectId, home: Option<GroupName>, most: usize) {
        if let Some((place, _)) = self.homes.remove(id) {
            self.order.remove(&place);
        }
        let Some(home) = home else { return };
        self.last += 1;
        self.order.insert(self.last, id.clone());
        self.homes.insert(id.clone(), (self.last, home));
        while self.order.len() > most {
            self.order.pop_first().map(|(_, oldest)| self.homes.remove(&oldest));
        }
    }
}

impl HomeDesk {
    /// Opens the desk of a node.
    pub fn new(options: HomeOptions) -> Self {
        Self {
            clock: HybridClock::new(options.tag, None),
            options,
            tickets: Ticket::default(),
            numbers: 0,
            errands: BTreeMap::new(),
            requests: BTreeMap::new(),
            asked: BTreeMap::new(),
            timers: BTreeSet::new(),
            carried: BTreeMap::new(),
            unsettled: VecDeque::new(),
            known: KnownHomes::default(),
            silent: SilentGroups::default(),
            counts: ErrandCounts::default(),
        }
    }

    /// Returns the same, which counts on from what earlier desks have done.
    #[must_use]
    pub fn counting_from(self, counts: ErrandCounts) -> Self {
        Self { counts, ..self }
    }

    /// Returns what its errands have done.
    pub fn counts(&self) -> ErrandCounts {
        self.counts
    }

    /// Returns how many errands are under way.
    pub fn len(&self) -> usize {
        self.errands.len()
    }

    /// Tells whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.errands.is_empty()
    }
}

impl Core for HomeDesk {
    type Event = HomeEvent;
    type Effect = HomeEffect;
    type Shelf<'a> = dyn HomeShelf + 'a;

    fn step(&mut self, now: Now, event: HomeEvent, shelf: &Self::Shelf<'_>) -> Vec<HomeEffect> {
        let mut desk = DeskStep { desk: self, now, shelf, out: Vec::new() };
        match event {
            HomeEvent::Begin { op, id, order, name, tenure, deadline } => {
                let known = desk.desk.known.homes.get(&id).map(|(_, home)| home.clone());
                let errand = Errand::new(id, ErrandJob::Order(order), name, known, deadline);
                desk.start(errand, Asker::Request(op), |errand, cx| match &tenure {
                    Some(tenure) => errand.go_on_from(cx, tenure),
                    None => errand.begin_there(cx),
                });
            }
            HomeEvent::Abandon { op } => desk.abandon(op),
            HomeEvent::Asked { op, from, request, deadline } => {
                desk.asked(op, &from, request, deadline);
            }
            HomeEvent::Unsettled { ids } => desk.desk.unsettled = ids.into(),
            HomeEvent::Rival { id, home } if !desk.desk.options.faults().forks_go_on => {
                desk.carry(&id, Carrying::compares(home));
            }
            HomeEvent::Kept { ticket, is_kept } => desk.hear(ticket, Input::Kept(is_kept)),
            HomeEvent::HoldersFound { ticket, nodes, are_new } => {
                desk.hear(ticket, Input::Holders { nodes, are_new });
            }
            HomeEvent::HolderAnswered { ticket, answer } => {
                desk.hear(ticket, Input::Holder(answer));
            }
            HomeEvent::GroupAnswered { ticket, answer } => desk.hear(ticket, Input::Group(answer)),
            HomeEvent::Ran { ticket, outcome } => desk.hear(ticket, Input::Own(outcome)),
            HomeEvent::Rival { .. } | HomeEvent::Tick => {}
        }
        desk.run_timers();
        desk.go_on_unasked();
        desk.out
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        self.timers.first().map(|(due, _)| *due)
    }
}

/// One step of the desk.
struct DeskStep<'a> {
    desk: &'a mut HomeDesk,
    now: Now,
    shelf: &'a dyn HomeShelf,
    out: Vec<HomeEffect>,
}

impl DeskStep<'_> {
    /// Begins an errand, if there is room.
    fn start(
        &mut self,
        errand: Errand,
        asker: Asker,
        begin: impl FnOnce(&mut Errand, &mut ErrandContext<'_>) -> Option<ErrandEnd>,
    ) {
        if self.desk.errands.len() >= self.desk.options.in_hand_max {
            let end = ErrandEnd::Order(HomeEnd::refused(HomeRefusal::Busy));
            return self.end(errand.id(), &asker, end);
        }
        self.desk.numbers += 1;
        let number = self.desk.numbers;
        if let Asker::Request(op) | Asker::Group(op) = asker {
            self.desk.requests.insert(op, number);
        }
        self.advance(number, errand, asker, begin);
    }

    /// Lets an errand do a step, and keeps it unless it has ended.
    fn advance(
        &mut self,
        number: Number,
        mut errand: Errand,
        asker: Asker,
        step: impl FnOnce(&mut Errand, &mut ErrandContext<'_>) -> Option<ErrandEnd>,
    ) {
        let desk = &mut *self.desk;
        let mut cx = ErrandContext {
            now: self.now,
            shelf: self.shelf,
            options: &desk.options,
            clock: &mut desk.clock,
            tickets: &mut desk.tickets,
            silent: &mut desk.silent,
            counts: &mut desk.counts,
            out: &mut self.out,
            asked: Vec::new(),
            besides: Vec::new(),
        };
        let end = step(&mut errand, &mut cx);
        let (asked, besides) = (cx.asked, cx.besides);
        let id = errand.id().clone();
        match end {
            None => {
                desk.asked.extend(asked.into_iter().map(|ticket| (ticket, For::Errand(number))));
                desk.timers.insert((errand.next_due(), number));
                desk.errands.insert(number, (errand, asker));
            }
            Some(end) => {
                errand.count_look_up(self.now.monotonic, &mut desk.counts);
                if let Asker::Request(op) | Asker::Group(op) = asker {
                    desk.requests.remove(&op);
                }
                if desk.carried.get(&id) == Some(&number) {
                    desk.carried.remove(&id);
                }
                self.end(&id, &asker, end);
            }
        }
        for job in besides {
            self.see_to(&id, job);
        }
    }

    fn take(&mut self, number: Number) -> Option<(Errand, Asker)> {
        let (errand, asker) = self.desk.errands.remove(&number)?;
        self.desk.timers.remove(&(errand.next_due(), number));
        Some((errand, asker))
    }

    fn end(&mut self, id: &ObjectId, asker: &Asker, end: ErrandEnd) {
        if let ErrandEnd::Order(HomeEnd { home, ended: Ok(_), .. }) = &end {
            let home = home.clone().filter(|home| *home != self.desk.options.group);
            self.desk.known.note(id, home, self.desk.options.known_max);
        }
        match (asker, end) {
            (Asker::Request(op), ErrandEnd::Order(end)) => {
                self.out.push(HomeEffect::End { op: *op, end });
            }
            (Asker::Group(op), ErrandEnd::Order(HomeEnd { ended, .. })) => {
                let answer = match ended {
                    Ok(outcome) => GroupAnswer::Ran(Box::new(outcome)),
                    Err(refusal) => GroupAnswer::NotDone(refusal),
                };
                self.out.push(HomeEffect::Answer { op: *op, answer });
            }
            (Asker::Group(op), ErrandEnd::Arrival(answer)) => {
                self.out.push(HomeEffect::Answer { op: *op, answer });
            }
            _ => {}
        }
    }

    fn hear(&mut self, ticket: Ticket, input: Input) {
        match self.desk.asked.remove(&ticket) {
            Some(For::Errand(number)) => {
                if let Some((errand, asker)) = self.take(number) {
                    self.advance(number, errand, asker, |errand, cx| {
                        errand.hear(cx, ticket, input)
                    });
                }
            }
            Some(For::Answer(op, request)) => {
                let Input::Own(outcome) = input else { return };
                self.answer(op, &request, outcome);
            }
            // An errand that has ended.
            None => {}
        }
    }

    fn run_timers(&mut self) {
        // What begins anew now wants to be woken later.
        while let Some((due, number)) = self.desk.timers.first().copied()
            && due <= self.now.monotonic
        {
            let Some((errand, asker)) = self.take(number) else { return };
            self.advance(number, errand, asker, Errand::wake);
        }
    }

    fn abandon(&mut self, op: OpId) {
        if let Some(number) = self.desk.requests.remove(&op) {
            self.take(number);
        }
    }

    // ---- what is done besides ----

    fn see_to(&mut self, id: &ObjectId, job: ErrandJob) {
        match job {
            ErrandJob::Carry(carrying) => self.carry(id, carrying),
            job => {
                let deadline = self.now.monotonic.plus_us(self.desk.options.carry_us);
                let errand = Errand::new(id.clone(), job, None, None, deadline);
                self.start(errand, Asker::Nobody, Errand::begin);
            }
        }
    }

    /// Sees to objects of which nobody has asked for anything, a few at a time.
    fn go_on_unasked(&mut self) {
        while self.desk.carried.len() < UNASKED_MAX
            && let Some(id) = self.desk.unsettled.pop_front()
        {
            self.carry(&id, Carrying::default());
        }
    }

    /// Sees to an object that is on its way from here, has come from elsewhere, or lives elsewhere too, unless somebody does.
    fn carry(&mut self, id: &ObjectId, carrying: Carrying) {
        let is_full = self.desk.errands.len() >= self.desk.options.in_hand_max;
        if is_full || self.desk.carried.contains_key(id) {
            return;
        }
        self.desk.carried.insert(id.clone(), self.desk.numbers + 1);
        let deadline = self.now.monotonic.plus_us(self.desk.options.carry_us);
        let job = ErrandJob::Carry(carrying);
        let errand = Errand::new(id.clone(), job, None, None, deadline);
        self.start(errand, Asker::Nobody, Errand::begin);
    }

    // ---- what other groups ask ----

    fn asked(
        &mut self,
        op: OpId,
        from: &GroupName,
        request: Box<GroupRequest>,
        deadline: MonotonicUs,
    ) {
        if let Err(reason) = request.check(self.now.wall, from) {
            let answer = GroupAnswer::NotDone(HomeRefusal::Malformed { reason: reason.to_owned() });
            return self.out.push(HomeEffect::Answer { op, answer });
        }
        let id = request.id().clone();
        let name = match &*request {
            GroupRequest::Run { name, .. } | GroupRequest::Host { name, .. } => *name,
            _ => None,
        };
        if let Some(order) = serving::order_for(&request, self.desk.options.faults()) {
            let ticket = self.desk.tickets.draw();
            self.desk.asked.insert(ticket, For::Answer(op, request));
            return self.out.push(HomeEffect::Run { ticket, id, order, name, deadline });
        }
        let job = match *request {
            GroupRequest::Install(parcel) => ErrandJob::Arrive(parcel),
            GroupRequest::Run { order: HomeOrder::Move { to }, .. } => {
                ErrandJob::Carry(Carrying::from_here(to))
            }
            GroupRequest::Host { order, .. } => ErrandJob::Order(order),
            _ => return,
        };
        let errand = Errand::new(id, job, name, None, deadline).placed();
        self.start(errand, Asker::Group(op), Errand::begin);
    }

    fn answer(&mut self, op: OpId, request: &GroupRequest, outcome: RegisterOutcome) {
        let tenure = match &outcome {
            RegisterOutcome::Elsewhere(tenure) => Some(&**tenure),
            RegisterOutcome::Stands(standing) => Some(&standing.tenure),
            _ => None,
        };
        let is_on_its_way =
            tenure.is_some_and(|tenure| matches!(tenure.stance, Stance::Sealed { .. }));
        let answer = serving::answer(self.shelf, &self.desk.options.group, request, outcome);
        self.out.push(HomeEffect::Answer { op, answer });
        if is_on_its_way {
            self.carry(request.id(), Carrying::default());
        }
    }
}
