//! What happens, and what the desks want done.

use rand::Rng;

use super::{
    Group, Happened, S, World, holder_id,
    register::{AtomicRegister, Rules},
};
use crate::{
    home::{
        HomeStep,
        event::{GroupSilence, HomeEffect, HomeEvent},
        holder::{ADOPTION_MS, answer_with},
        message::{GRANTS, HOLDERS, HolderRequest, RecordCopy},
        publisher::PublicationEnd,
        request::{GroupAnswer, GroupRequest, HomeOrder},
    },
    machine::{Core as _, NoAnswer, Ticket},
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs, trace::RequestName},
    register::{OpId, RegisterOrder, RegisterOutcome},
};

/// Who waits for an answer: a start of a member, and what it has asked.
#[derive(Debug, Clone, Copy)]
pub struct Sender {
    pub group: usize,
    pub member: usize,
    pub life: u64,
    pub ticket: Ticket,
}

#[derive(Debug)]
pub enum Happening {
    /// The desk of a member learns of something.
    Desk { to: Sender, event: HomeEvent },
    /// A register does what it is told.
    Register { by: Sender, id: ObjectId, order: RegisterOrder, name: Option<RequestName> },
    /// A holder is asked.
    Holder { n: usize, request: HolderRequest, by: Option<Sender> },
    /// A group is asked.
    Group { n: usize, request: Box<GroupRequest>, by: Sender },
    /// A client, or what happens to the world.
    World(Happened),
}

impl World {
    pub fn happen(&mut self, happening: Happening) {
        let at = match &happening {
            Happening::Desk { to, .. } => Some(to.group),
            Happening::Register { by, .. } => Some(by.group),
            Happening::Group { n, .. } => Some(*n),
            Happening::Holder { .. } | Happening::World(_) => None,
        };
        if let Some(group) = at.map(|n| &self.groups[n]) {
            if group.is_gone {
                return;
            }
            if group.sleeps_until > self.now {
                let later = group.sleeps_until + self.rng.random_range(0..S);
                return self.at(later, happening);
            }
        }
        match happening {
            Happening::Desk { to, event } => self.tell(to, event),
            Happening::Register { by, id, order, name } => {
                let outcome = self.run_register(by.group, &id, &order, name);
                let delay = self.delay() / 4;
                let event = HomeEvent::Ran { ticket: by.ticket, outcome };
                self.at(self.now + delay, Happening::Desk { to: by, event });
            }
            Happening::Holder { n, request, by } => self.ask_holder(n, &request, by),
            Happening::Group { n, request, by } => self.ask_group(n, request, by),
            Happening::World(happened) => self.befall(happened),
        }
    }

    /// A register does what it is told, at once.
    pub fn run_register(
        &mut self,
        n: usize,
        id: &ObjectId,
        order: &RegisterOrder,
        name: Option<RequestName>,
    ) -> RegisterOutcome {
        let now = self.moment(n);
        let group = &mut self.groups[n];
        let register = group.registers.entry(id.clone()).or_default();
        let before = register.clone();
        let mut rules = Rules {
            group: &group.name,
            is_open: group.is_open,
            floor: group.floor,
            clock: &mut group.clock,
            takes_any_epoch: self.mistakes.takes_any_epoch,
            returns_win: self.mistakes.returns_win,
        };
        let outcome = register.run(now, id, order, name, &mut rules);
        if let (RegisterOrder::Carry(carried), RegisterOutcome::Done) = (order, &outcome) {
            self.oracle.keep(id, &carried.value);
        }
        self.oracle.changed(id, order, &before, register);
        let register = register.clone();
        self.check_heritage(id, order, &before, &register);
        if before.value != register.value && register.is_home() {
            self.publish_soon(n, id);
        }
        outcome
    }

    /// What is taken over from a lost group is no older than what its holders had for certain, and was not deleted.
    fn check_heritage(
        &self,
        id: &ObjectId,
        order: &RegisterOrder,
        before: &AtomicRegister,
        after: &AtomicRegister,
    ) {
        let RegisterOrder::Home(HomeStep::Adopt { adopted, .. }) = order else { return };
        if self.plan.has_forks {
            return;
        }
        let lost = self.groups.iter().filter_map(|group| group.declared_lost).max();
        let Some(lost) = lost.filter(|_| after.is_home() && !before.is_home()) else { return };
        // No errand takes longer.
        let begin = self.now.saturating_sub(110 * S);
        let is_in_time = self.holder_wall().0 < lost.0 + ADOPTION_MS;
        if let Some(certain) = self.certain_copy(id, lost, begin).filter(|_| is_in_time) {
            let taken = (adopted.epoch, adopted.version);
            assert!(taken >= certain, "{id}: an older copy was taken over than the holders had");
        }
        self.oracle.check_deleted(id, &after.value);
    }

    /// Tells the desk of a member, if it is the start that is meant, and does what it wants.
    pub fn tell(&mut self, to: Sender, event: HomeEvent) {
        let now = self.moment(to.group);
        let shelf = self.shelf(to.group);
        let member = &mut self.groups[to.group].members[to.member];
        if member.life != to.life {
            return;
        }
        if event == HomeEvent::Tick {
            member.alarm = None;
        }
        let effects = member.desk.step(now, event, &shelf);
        for effect in effects {
            self.carry_out(to, effect);
        }
        self.set_alarm(to);
    }

    fn set_alarm(&mut self, of: Sender) {
        let member = &mut self.groups[of.group].members[of.member];
        let Some(MonotonicUs(due)) = member.desk.next_due() else { return };
        if member.alarm.is_none_or(|alarm| due < alarm) {
            member.alarm = Some(due);
            self.at(due, Happening::Desk { to: of, event: HomeEvent::Tick });
        }
    }

    fn carry_out(&mut self, of: Sender, effect: HomeEffect) {
        match effect {
            HomeEffect::FindHolders { ticket, .. } => {
                let mut nodes: Vec<NodeId> = (0..HOLDERS).map(holder_id).collect();
                nodes.rotate_left(self.rng.random_range(0..HOLDERS));
                let event = HomeEvent::HoldersFound { ticket, nodes, are_new: false };
                self.answer(Sender { ticket, ..of }, event);
            }
            HomeEffect::AskHolder { ticket, node, request } => {
                let by = Sender { ticket, ..of };
                let n = (0..HOLDERS).find(|n| holder_id(*n) == node).unwrap();
                let event = HomeEvent::HolderAnswered { ticket, answer: Err(NoAnswer) };
                self.at(self.now + S, Happening::Desk { to: by, event });
                self.send(|by| Happening::Holder { n, request: request.clone(), by }, by, true);
            }
            HomeEffect::AskGroup { ticket, group, request, deadline } => {
                let by = Sender { ticket, ..of };
                let n = self.groups.iter().position(|other| other.name == group).unwrap();
                let is_unheard = self.groups[n].is_gone || self.rng.random_bool(self.loss() / 2.0);
                let (silence, at) = match is_unheard {
                    true => (GroupSilence::Unheard, self.now + self.delay()),
                    false => (GroupSilence::Unanswered, deadline.0),
                };
                let event = HomeEvent::GroupAnswered { ticket, answer: Err(silence) };
                self.at(at, Happening::Desk { to: by, event });
                if is_unheard {
                    return;
                }
                // Links deliver a change once, if at all.
                let may_double = !matches!(
                    &*request,
                    GroupRequest::Run { order: HomeOrder::Change(_) | HomeOrder::Move { .. }, .. }
                        | GroupRequest::Host { order: HomeOrder::Change(_), .. }
                );
                let send = |_| Happening::Group { n, request: request.clone(), by };
                self.send(send, by, may_double);
            }
            HomeEffect::Run { ticket, id, order, name, .. } => {
                let by = Sender { ticket, ..of };
                let at = self.now + self.delay() / 4;
                self.at(at, Happening::Register { by, id, order, name });
            }
            HomeEffect::Keep { ticket, id, value, .. } => {
                self.oracle.keep(&id, &value);
                self.answer(of, HomeEvent::Kept { ticket, is_kept: true });
            }
            HomeEffect::Yielded { .. } => self.oracle.forks += 1,
            HomeEffect::Adopted { .. } => {}
            HomeEffect::End { op, end } => self.ended(op, &end),
            HomeEffect::Answer { op, answer } => self.reply(op, answer),
        }
    }

    fn loss(&self) -> f64 {
        if self.is_healed { 0.0 } else { self.plan.loss }
    }

    /// Sends a message: it may get lost, and come twice, the second time long after the first.
    fn send(
        &mut self,
        message: impl Fn(Option<Sender>) -> Happening,
        by: Sender,
        may_double: bool,
    ) {
        if !self.rng.random_bool(self.loss()) {
            let at = self.now + self.delay();
            self.at(at, message(Some(by)));
        }
        if may_double && !self.is_healed && self.rng.random_bool(self.plan.doubles) {
            let most = if self.rng.random_bool(0.5) { self.length() / 2 } else { 5 * S };
            let at = self.now + self.rng.random_range(0..most);
            self.at(at, message(None));
        }
    }

    /// An answer comes, or gets lost.
    fn answer(&mut self, to: Sender, event: HomeEvent) {
        if !self.rng.random_bool(self.loss()) {
            let at = self.now + self.delay();
            self.at(at, Happening::Desk { to, event });
        }
    }

    fn ask_holder(&mut self, n: usize, request: &HolderRequest, by: Option<Sender>) {
        let is_record = matches!(request, HolderRequest::Publish { .. });
        if is_record && self.plan.deaf == Some(n) && !self.is_healed {
            return;
        }
        let (now, implied) = (self.holder_wall(), self.implied(None));
        let id = request.id().unwrap().clone();
        let page = self.holders[n].pages.entry(id.clone()).or_default();
        if let Some(aged) = page.aged_with(self.mistakes.core, now) {
            *page = aged;
        }
        let (answer, next) = answer_with(self.mistakes.core, now, page, request, &implied);
        if let Some(next) = next {
            let has_new_record = next.record != page.record;
            *page = next;
            if has_new_record {
                self.holders[n].since.insert(id.clone(), self.now);
                self.note_published_deletion(&id);
            }
        }
        if let HolderRequest::Publish { entry, .. } = request {
            let home = &entry.word.entry;
            if let Some(rival) = PublicationEnd::of(home, HOLDERS, [&answer]).rival {
                let n = self.groups.iter().position(|other| other.name == home.group).unwrap();
                let life = self.groups[n].members[0].life;
                let to = Sender { group: n, member: 0, life, ticket: Ticket(0) };
                self.answer(to, HomeEvent::Rival { id: id.clone(), home: rival });
            }
        }
        if let Some(by) = by {
            self.answer(by, HomeEvent::HolderAnswered { ticket: by.ticket, answer: Ok(answer) });
        }
    }

    fn note_published_deletion(&mut self, id: &ObjectId) {
        let records =
            self.holders.iter().filter_map(|holder| holder.pages.get(id)?.record.as_ref());
        let deletions = records.filter(|record| record.word.copy == RecordCopy::Tombstone);
        let mut versions: Vec<_> = deletions.map(|record| record.word.version).collect();
        versions.sort_unstable();
        if let Some(version) = versions.iter().rev().nth(GRANTS - 1) {
            self.oracle.deletion_is_published(id, *version);
        }
    }

    fn ask_group(&mut self, n: usize, request: Box<GroupRequest>, by: Sender) {
        self.next_op += 1;
        let op = self.next_op;
        self.questions.insert(op, by);
        let member = self.rng.random_range(0..self.groups[n].members.len());
        let life = self.groups[n].members[member].life;
        let deadline = MonotonicUs(self.now + 10 * S);
        let from = self.groups[by.group].name.clone();
        let event = HomeEvent::Asked { op, from, request, deadline };
        self.tell(Sender { group: n, member, life, ticket: Ticket(0) }, event);
    }

    fn reply(&mut self, op: OpId, answer: GroupAnswer) {
        let Some(by) = self.questions.remove(&op) else { return };
        self.answer(by, HomeEvent::GroupAnswered { ticket: by.ticket, answer: Ok(answer) });
    }
}

impl Group {
    /// Tells whether it can be asked now.
    pub fn is_up(&self, now: u64) -> bool {
        !self.is_gone && self.sleeps_until <= now
    }
}
