//! What is done about one object across groups, from its begin to its end: a request for an object that lives elsewhere, a birth, a move,
//! an arrival. Each is a walk through a few questions, of which each may be answered late, twice or never.
//!
//! Invariant: an errand may end between any two steps, and another one go on from what registers and holders remember.
//!
//! Where to look: `search` finds the home (home rule 10), `claim` makes this group one (home rules 5, 12 and 13), `carry` takes an
//! object to another group, `arrive` takes one in, `fork` ends one of two homes (home rule 18).

mod arrive;
mod carry;
mod claim;
mod fork;
mod found;
mod search;

use std::{collections::BTreeSet, mem};

use super::{
    Adopted, GroupName, HomeEpoch, HomeFaults, HomeReceipt, HomeStep, Tenure,
    desk::ErrandCounts,
    event::{GroupSilence, HomeEffect, HomeEnd, HomeOptions, HomeShelf},
    message::{HolderAnswer, HolderRequest},
    request::{GroupAnswer, GroupRequest, GroupStanding, HomeOrder, HomeRefusal, Parcel},
    silence::SilentGroups,
};
use crate::{
    machine::{NoAnswer, Now, Ticket},
    model::{
        hlc::HybridClock, node_id::NodeId, object::ObjectId, pause, time::MonotonicUs,
        trace::RequestName,
    },
    register::{RegisterOrder, RegisterOutcome},
};
pub(super) use carry::Carrying;
use found::{HolderTally, Knowledge};

/// One errand.
#[derive(Debug)]
pub(super) struct Errand {
    id: ObjectId,
    job: ErrandJob,
    /// What the client calls its request.
    name: Option<RequestName>,
    deadline: MonotonicUs,
    step: ErrandStep,
    /// The questions whose answers count now.
    pending: BTreeSet<Ticket>,
    /// When it wants to go on by itself.
    due: Option<MonotonicUs>,
    found: Knowledge,
    /// Where the object was last, as far as this node remembers.
    known: Option<GroupName>,
    /// Whether the group that is asked now was asked first since the object was there last.
    is_short_cut: bool,
    /// How often it has begun anew.
    tries: u32,
    /// Whether a change may have taken effect that nobody has told of.
    is_offered: bool,
    /// What was taken over from a lost group on the way.
    adopted: Option<Adopted>,
    /// Whether another group is not to be asked any more to have the object because it stands in that one's cell: that is done once.
    is_placed: bool,
    /// Since when it looks the object up, and how often it has waited for other nodes since.
    look_up: Option<(MonotonicUs, u64)>,
}

/// What an errand is for.
#[derive(Debug, Clone)]
pub(super) enum ErrandJob {
    /// Something is wanted of the object, wherever it lives.
    Order(HomeOrder),
    /// The object is to leave this group, or is on its way.
    Carry(Carrying),
    /// The object comes from another group.
    Arrive(Box<Parcel>),
    /// This group has claimed a number in vain: it gives it back, so that nobody has to ask for it.
    Withdraw(HomeEpoch),
    /// The object came from these groups, and it is not known whether they have heard that it is here.
    Settle(Vec<HomeReceipt>),
}

/// What an errand waits for.
#[derive(Debug, Default)]
enum ErrandStep {
    /// For nothing.
    #[default]
    Idle,
    /// For its time, to begin anew.
    Restart,
    /// For its time, to ask the groups for the last time. What they are about to do may be done until then.
    AskAgain,
    /// For a group that is probably the home.
    Try(GroupName),
    /// For a group that is to have the object if there is none: since this one ends, or since it stands in that one's cell.
    Host { group: GroupName, is_heir: bool },
    /// For the names of the holders.
    Find(HolderPurpose),
    /// For what the holders know.
    Look(HolderTally),
    /// For a group that may be the home: the one of the entry at this place. The last time it is to refuse.
    Ask { at: usize, is_last: bool },
    /// For the holders to grant a number.
    Claim { epoch: HomeEpoch, tally: HolderTally },
    /// For the own register to become the home.
    Begin,
    /// For the own register, in the order of a move.
    Carry(carry::CarryStage),
    /// For the own register, about an arrival.
    Arrive { has_claimed: bool },
    /// For the own register to refuse.
    Withdraw,
    /// For a group whence the object came.
    Settle,
}

/// What the holders are looked up for.
#[derive(Debug, Clone)]
enum HolderPurpose {
    Look,
    Claim(HomeEpoch),
    Strike,
}

/// What an errand hears.
#[derive(Debug)]
pub(super) enum Input {
    Holders { nodes: Vec<NodeId>, are_new: bool },
    Holder(Result<HolderAnswer, NoAnswer>),
    Group(Result<GroupAnswer, GroupSilence>),
    Own(RegisterOutcome),
    Kept(bool),
}

/// How an errand ends.
#[derive(Debug)]
pub(super) enum ErrandEnd {
    Order(HomeEnd),
    /// An arrival, for the group that it comes from.
    Arrival(GroupAnswer),
    /// Nobody waits for it.
    Quiet,
}

/// What a step of an errand has at hand.
pub(super) struct ErrandContext<'a> {
    pub now: Now,
    pub shelf: &'a dyn HomeShelf,
    pub options: &'a HomeOptions,
    pub clock: &'a mut HybridClock,
    pub tickets: &'a mut Ticket,
    pub silent: &'a mut SilentGroups,
    pub counts: &'a mut ErrandCounts,
    pub out: &'a mut Vec<HomeEffect>,
    /// The questions of this step whose answers are for this errand.
    pub asked: Vec<Ticket>,
    /// Errands about the same object that have to be done besides.
    pub besides: Vec<ErrandJob>,
}

impl ErrandContext<'_> {
    fn faults(&self) -> HomeFaults {
        self.options.faults()
    }

    /// Takes note whether a group has answered.
    fn heard_of(&mut self, group: &GroupName, answers: bool) {
        match answers {
            true => self.silent.hear(group),
            false => self.silent.miss(self.now.monotonic, group),
        }
    }

    /// Tells whether nobody will ever answer for a group: it was declared lost, or has ended.
    fn is_gone(&self, group: &GroupName) -> bool {
        self.shelf.lost(group).is_some() || self.shelf.has_ended(group)
    }
}

impl Errand {
    pub fn new(
        id: ObjectId,
        job: ErrandJob,
        name: Option<RequestName>,
        known: Option<GroupName>,
        deadline: MonotonicUs,
    ) -> Self {
        Self {
            id,
            job,
            name,
            deadline,
            step: ErrandStep::Idle,
            pending: BTreeSet::new(),
            due: None,
            found: Knowledge::default(),
            known,
            is_short_cut: false,
            tries: 0,
            is_offered: false,
            adopted: None,
            is_placed: false,
            look_up: None,
        }
    }

    /// Returns the same for another group, which has chosen this one for the object.
    pub fn placed(self) -> Self {
        Self { is_placed: true, ..self }
    }

    /// Returns the object that it is about.
    pub fn id(&self) -> &ObjectId {
        &self.id
    }

    /// Returns when it wants to be woken.
    pub fn next_due(&self) -> MonotonicUs {
        self.due.map_or(self.deadline, |due| due.min(self.deadline))
    }

    /// Counts its look-up, if it had one, for it has ended.
    pub fn count_look_up(&self, now: MonotonicUs, counts: &mut ErrandCounts) {
        if let Some((since, hops)) = self.look_up {
            counts.look_ups += 1;
            counts.look_up_hops += hops;
            counts.look_up_us += now.since(since);
        }
    }

    /// Begins, or begins anew.
    pub fn begin(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        self.found = Knowledge::default();
        let own = cx.options.group.clone();
        match &self.job {
            ErrandJob::Order(_) => self.try_at(cx, own),
            ErrandJob::Carry(_) => self.seal(cx),
            ErrandJob::Arrive(_) => self.inspect(cx),
            ErrandJob::Settle(_) => self.ask_whence(cx),
            ErrandJob::Withdraw(epoch) => {
                let refuse = HomeStep::Refuse { epoch: *epoch };
                self.run(cx, ErrandStep::Withdraw, RegisterOrder::Home(refuse))
            }
        }
    }

    /// Begins where the object was last, if that is known: the own register has nothing to say then. If the object is there no more, all goes
    /// as if nothing had been known.
    pub fn begin_there(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        let is_move = matches!(self.job, ErrandJob::Order(HomeOrder::Move { .. }));
        let now = cx.now.monotonic;
        let is_there = |group: &GroupName| !cx.is_gone(group) && !cx.silent.rests(now, group);
        match self.known.take_if(|group| !is_move && is_there(group)) {
            Some(group) => {
                self.is_short_cut = true;
                self.try_at(cx, group)
            }
            None => self.begin(cx),
        }
    }

    /// Begins with what the own register has said.
    pub fn go_on_from(&mut self, cx: &mut ErrandContext<'_>, tenure: &Tenure) -> Option<ErrandEnd> {
        if matches!(self.job, ErrandJob::Order(HomeOrder::Move { .. })) {
            return self.begin(cx);
        }
        let own = cx.options.group.clone();
        self.stands(cx, &own, None, tenure, None)
    }

    /// Takes in an answer. One that comes late is of no use any more.
    pub fn hear(
        &mut self,
        cx: &mut ErrandContext<'_>,
        ticket: Ticket,
        input: Input,
    ) -> Option<ErrandEnd> {
        if !self.pending.remove(&ticket) {
            return None;
        }
        match (mem::take(&mut self.step), input) {
            // They know nothing yet (home rule 15).
            (ErrandStep::Find(_), Input::Holders { are_new: true, .. }) => {
                self.fail(cx, HomeRefusal::NewHolders)
            }
            (ErrandStep::Find(purpose), Input::Holders { nodes, .. }) => {
                self.holders(cx, purpose, &nodes)
            }
            (ErrandStep::Look(tally), Input::Holder(answer)) => self.looked_at(cx, tally, answer),
            (ErrandStep::Claim { epoch, tally }, Input::Holder(answer)) => {
                self.claimed(cx, epoch, tally, answer)
            }
            (ErrandStep::Begin, Input::Own(outcome)) => self.begun(cx, outcome),
            (ErrandStep::Try(group), input) => self.heard(cx, &group, None, as_answer(input)?),
            (ErrandStep::Host { group, is_heir }, input) => {
                self.hosted(cx, &group, is_heir, as_answer(input)?)
            }
            (ErrandStep::Ask { at, is_last }, input) => {
                let group = self.found.entries.get(at)?.group.clone();
                self.heard(cx, &group, Some((at, is_last)), as_answer(input)?)
            }
            (ErrandStep::Carry(stage), input) => self.carried(cx, stage, input),
            (ErrandStep::Arrive { has_claimed }, Input::Own(outcome)) => {
                self.inspected(cx, has_claimed, outcome)
            }
            (ErrandStep::Withdraw, Input::Own(outcome)) => self.withdrawn(cx, outcome),
            (ErrandStep::Settle, Input::Group(answer)) => self.told_whence(cx, answer),
            (ErrandStep::Settle, Input::Own(_)) => self.ask_whence(cx),
            (step, _) => {
                self.step = step;
                None
            }
        }
    }

    /// Goes on if its time has come.
    pub fn wake(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        let now = cx.now.monotonic;
        if now >= self.deadline {
            return Some(self.late(cx));
        }
        if self.due.is_none_or(|due| now < due) {
            return None;
        }
        self.due = None;
        match mem::take(&mut self.step) {
            ErrandStep::Restart => self.begin(cx),
            ErrandStep::AskAgain => self.ask(cx, 0, true),
            ErrandStep::Carry(stage) => self.carry_on(cx, stage),
            step => {
                self.step = step;
                None
            }
        }
    }

    /// Its time is over.
    fn late(&mut self, cx: &mut ErrandContext<'_>) -> ErrandEnd {
        if let ErrandStep::Claim { epoch, .. } = self.step {
            cx.besides.push(ErrandJob::Withdraw(epoch));
        }
        match self.is_offered {
            true => self.end(None, Ok(RegisterOutcome::Unknown)),
            false => self.end(None, Err(HomeRefusal::Late)),
        }
    }

    fn end(
        &self,
        home: Option<GroupName>,
        ended: Result<RegisterOutcome, HomeRefusal>,
    ) -> ErrandEnd {
        match (&self.job, ended) {
            (ErrandJob::Arrive(_), Err(refusal)) => {
                ErrandEnd::Arrival(GroupAnswer::NotDone(refusal))
            }
            (ErrandJob::Arrive(_) | ErrandJob::Withdraw(_) | ErrandJob::Settle(_), _) => {
                ErrandEnd::Quiet
            }
            (ErrandJob::Order(_) | ErrandJob::Carry(_), ended) => {
                ErrandEnd::Order(HomeEnd { home, ended, adopted: self.adopted.clone() })
            }
        }
    }

    /// Ends, for it cannot go on. What is on its way must not stay there: that is tried again.
    fn fail(&mut self, cx: &ErrandContext<'_>, refusal: HomeRefusal) -> Option<ErrandEnd> {
        match self.job {
            ErrandJob::Carry(_) => self.restart(cx),
            _ => Some(self.end(None, Err(refusal))),
        }
    }

    /// Waits and begins anew. The others who want the same wait as long as chance will have it.
    fn restart(&mut self, cx: &ErrandContext<'_>) -> Option<ErrandEnd> {
        self.pause(cx, ErrandStep::Restart)
    }

    fn pause(&mut self, cx: &ErrandContext<'_>, next: ErrandStep) -> Option<ErrandEnd> {
        let most = pause::doubled(cx.options.pause_us, self.tries, cx.options.pause_max_us);
        self.tries = self.tries.saturating_add(1);
        self.wait(cx.now.monotonic.plus_us(cx.now.entropy % most.max(1)), next)
    }

    fn wait(&mut self, due: MonotonicUs, next: ErrandStep) -> Option<ErrandEnd> {
        self.pending.clear();
        self.step = next;
        self.due = Some(due);
        None
    }

    // ---- questions ----

    /// From now on it waits for something else.
    fn turn(&mut self, step: ErrandStep) {
        self.pending.clear();
        self.due = None;
        self.step = step;
    }

    /// The same where it waits for other nodes.
    fn hop(&mut self, step: ErrandStep) {
        self.turn(step);
        if let Some((_, hops)) = &mut self.look_up {
            *hops += 1;
        }
    }

    fn ticket(&mut self, cx: &mut ErrandContext<'_>) -> Ticket {
        let ticket = cx.tickets.draw();
        self.pending.insert(ticket);
        cx.asked.push(ticket);
        ticket
    }

    /// Lets the own register do something.
    fn run(
        &mut self,
        cx: &mut ErrandContext<'_>,
        step: ErrandStep,
        order: RegisterOrder,
    ) -> Option<ErrandEnd> {
        self.turn(step);
        let (ticket, deadline) = (self.ticket(cx), self.deadline);
        let (id, name) = (self.id.clone(), self.name);
        cx.out.push(HomeEffect::Run { ticket, id, order, name, deadline });
        None
    }

    /// Asks another group.
    fn ask_group(
        &mut self,
        cx: &mut ErrandContext<'_>,
        step: ErrandStep,
        group: GroupName,
        request: GroupRequest,
    ) -> Option<ErrandEnd> {
        self.hop(step);
        let ticket = self.ticket(cx);
        // A move takes as long as it takes.
        let is_long = matches!(request, GroupRequest::Run { order: HomeOrder::Move { .. }, .. });
        let soon = cx.now.monotonic.plus_us(cx.options.answer_us);
        let deadline = if is_long { self.deadline } else { self.deadline.min(soon) };
        let request = Box::new(request);
        cx.out.push(HomeEffect::AskGroup { ticket, group, request, deadline });
        None
    }

    /// Finds out who holds the object.
    fn find_holders(
        &mut self,
        cx: &mut ErrandContext<'_>,
        purpose: HolderPurpose,
    ) -> Option<ErrandEnd> {
        self.turn(ErrandStep::Find(purpose));
        let (ticket, id) = (self.ticket(cx), self.id.clone());
        cx.out.push(HomeEffect::FindHolders { ticket, id });
        None
    }

    /// Asks each holder the same.
    fn ask_holders(
        &mut self,
        cx: &mut ErrandContext<'_>,
        step: ErrandStep,
        nodes: &[NodeId],
        request: &HolderRequest,
    ) -> Option<ErrandEnd> {
        self.hop(step);
        for node in nodes {
            let (ticket, request) = (self.ticket(cx), request.clone());
            cx.out.push(HomeEffect::AskHolder { ticket, node: *node, request });
        }
        None
    }

    fn holders(
        &mut self,
        cx: &mut ErrandContext<'_>,
        purpose: HolderPurpose,
        nodes: &[NodeId],
    ) -> Option<ErrandEnd> {
        if nodes.is_empty() {
            return self.fail(cx, HomeRefusal::FewHolders { answered: 0, needed: 1 });
        }
        let tally = HolderTally::of(nodes.len());
        match purpose {
            HolderPurpose::Look => {
                let with_value = self.wants_copies();
                let request = HolderRequest::Look { id: self.id.clone(), with_value };
                self.found.holders = nodes.to_vec();
                self.found.voices.clear();
                self.ask_holders(cx, ErrandStep::Look(tally), nodes, &request)
            }
            HolderPurpose::Claim(epoch) => self.send_claims(cx, epoch, tally, nodes),
            HolderPurpose::Strike => {
                self.found.holders = nodes.to_vec();
                self.strike(cx);
                Some(ErrandEnd::Quiet)
            }
        }
    }
}

/// Takes what the own register says as the answer of any other group.
fn as_answer(input: Input) -> Option<Result<GroupAnswer, GroupSilence>> {
    match input {
        Input::Group(answer) => Some(answer),
        Input::Own(RegisterOutcome::Stands(standing)) => {
            Some(Ok(GroupAnswer::Stands(Box::new(GroupStanding::of(*standing, None)))))
        }
        Input::Own(outcome) => Some(Ok(GroupAnswer::Ran(Box::new(outcome)))),
        Input::Holders { .. } | Input::Holder(_) | Input::Kept(_) => None,
    }
}
