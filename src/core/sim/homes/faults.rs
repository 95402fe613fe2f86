//! What happens to the world, and what groups do by themselves: publish, and forget.

use rand::Rng;

use super::{
    Group, HOUR, Holder, Member, S, World,
    clients::{Draft, Purpose},
    events::{Happening, Sender},
    holder_id, objects,
    register::AtomicRegister,
};
use crate::{
    home::{
        HomeEpoch, Stance,
        event::HomeEvent,
        holder::{HolderPage, RECORD_MS, answer_with},
        losses::{LossWord, LostGroups},
        message::{
            Entry, EntryRefusal, GRANTS, HOLDERS, HolderRequest, ObjectEntry, Record, RecordCopy,
            Signed,
        },
        publisher::Farewell,
        request::{GroupRequest, HomeOrder},
        roster::Roster,
    },
    machine::Ticket,
    model::{
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
    },
    register::{Carried, Value},
};

#[derive(Debug)]
pub enum Happened {
    Client,
    Move,
    Drain(usize),
    Crash,
    Sleep,
    Gone,
    /// An operator says that a group is lost.
    Declared(usize),
    /// Holders look for its objects, so often.
    Orphans(usize),
    /// The members of a group that was declared lost come back.
    Returned(usize),
    /// A holder is replaced by one that knows nothing.
    Replaced,
    /// The others have handed over what they have.
    HandedOver(usize),
    /// A holder starts again.
    Restarted,
    Publish {
        group: usize,
        id: ObjectId,
        is_regular: bool,
    },
    Drop,
    /// A group begins to end.
    Close,
    /// It gives away what it has.
    GiveAway(usize),
    /// It has nothing any more.
    Ended(usize),
    /// A group that was alone is found by the others, hears of them, and has published all.
    Known(usize),
    Opened(usize),
    Published(usize),
}

impl World {
    pub fn schedule_faults(&mut self) {
        let length = self.length();
        let some: [(usize, fn() -> Happened); 7] = [
            (self.plan.crashes, || Happened::Crash),
            (self.plan.sleeps, || Happened::Sleep),
            (self.plan.losses, || Happened::Gone),
            (self.plan.replacements, || Happened::Replaced),
            (if self.mistakes.holders_forget { 20 } else { 0 }, || Happened::Restarted),
            (12, || Happened::Drop),
            (self.plan.ends, || Happened::Close),
        ];
        for (count, happened) in some {
            for _ in 0..count {
                let at = self.now + self.rng.random_range(0..length);
                self.at(at, Happening::World(happened()));
            }
        }
        for (group, id) in (0..self.groups.len()).flat_map(|n| objects().map(|id| (n, id))) {
            let at = self.now + self.rng.random_range(0..8 * HOUR);
            self.at(at, Happening::World(Happened::Publish { group, id, is_regular: true }));
        }
        let alone: Vec<_> = (0..self.groups.len()).filter(|n| !self.groups[*n].is_known).collect();
        for n in alone {
            let mut times = [0; 3].map(|_| self.rng.random_range(0..length));
            times.sort_unstable();
            let steps = [Happened::Known(n), Happened::Opened(n), Happened::Published(n)];
            for (at, happened) in times.into_iter().zip(steps) {
                self.at(self.now + at, Happening::World(happened));
            }
        }
    }

    pub fn befall(&mut self, happened: Happened) {
        match happened {
            Happened::Client => self.client(),
            Happened::Move => self.move_object(),
            Happened::Drain(n) => self.drain_again(n),
            Happened::Publish { group, id, is_regular } => self.publish(group, &id, is_regular),
            Happened::Orphans(looks) => self.look_for_orphans(looks),
            Happened::Declared(n) => {
                self.groups[n].declared_lost = Some(self.holder_wall());
                self.at(self.now + 10 * S, Happening::World(Happened::Orphans(1)));
                if self.rng.random_bool(0.7) {
                    let at = self.now + self.rng.random_range(0..self.length() / 2);
                    self.at(at, Happening::World(Happened::Returned(n)));
                }
            }
            Happened::Returned(n) => self.come_back(n),
            Happened::HandedOver(n) => self.hand_over(n),
            Happened::Known(n) => self.groups[n].is_known = true,
            Happened::Opened(n) => self.groups[n].is_open = true,
            Happened::Published(n) => self.look_whether_published(n),
            Happened::Drop => self.drop_registers(),
            Happened::GiveAway(n) => self.give_away(n),
            Happened::Ended(n) => self.end_group(n),
            _ if self.is_healed => {}
            Happened::Crash => {
                let n = self.rng.random_range(0..self.groups.len());
                let member = self.rng.random_range(0..self.groups[n].members.len());
                let group = &mut self.groups[n];
                let life = group.members[member].life + 1;
                let faults = (self.mistakes, self.plan.has_forks);
                group.members[member] = Member::new(&group.name, (n, member), faults, life);
            }
            Happened::Sleep => {
                let n = self.rng.random_range(0..self.groups.len());
                self.groups[n].sleeps_until = self.now + self.rng.random_range(0..self.plan.sleep);
            }
            Happened::Gone => {
                let n = self.rng.random_range(0..self.groups.len());
                self.groups[n].is_gone = true;
                let is_late = self.plan.is_long && self.rng.random_bool(0.7);
                let most = if is_late { 20 * HOUR } else { 5 * S };
                let at = self.now + self.rng.random_range(S / 2..most);
                self.at(at, Happening::World(Happened::Declared(n)));
            }
            Happened::Close => self.close_group(),
            Happened::Replaced => self.replace_holder(),
            Happened::Restarted => {
                let n = self.rng.random_range(0..HOLDERS);
                self.holders[n].pages.values_mut().for_each(|page| page.entries.clear());
            }
        }
    }

    /// The members of a lost group come back. They are told so, join another group, and offer what they have to the present homes.
    pub fn come_back(&mut self, n: usize) {
        if self.mistakes.returns_serving {
            self.groups[n].is_gone = false;
            return;
        }
        let others: Vec<_> = (0..self.groups.len())
            .filter(|other| !self.groups[*other].is_gone && self.groups[*other].is_open)
            .collect();
        if others.is_empty() {
            return;
        }
        let (group, from) =
            (others[self.rng.random_range(0..others.len())], self.groups[n].name.clone());
        for (id, register) in self.groups[n].registers.clone() {
            let is_sealed = register
                .tenure
                .as_ref()
                .is_some_and(|tenure| matches!(tenure.stance, Stance::Sealed { .. }));
            let Some(version) = register.value.version() else { continue };
            if !register.is_home() && !is_sealed {
                continue;
            }
            let (value, mut ancestry) = (register.value, register.ancestry);
            ancestry.take_in(&from, version);
            let carried = Carried { value, ancestry, noted: None, returns: true };
            let order = HomeOrder::Carry(Box::new(carried));
            self.drafts.push(Draft { group, id, order, is_done: false });
            self.drain(self.drafts.len() - 1);
        }
    }

    /// Whoever sleeps wakes up, and operators have said which groups are lost.
    pub fn wake_all(&mut self) {
        for n in 0..self.drafts.len() {
            self.drain_again(n);
        }
        let wall = self.holder_wall();
        for n in 0..self.groups.len() {
            let group = &mut self.groups[n];
            if group.has_ended {
                continue;
            }
            if group.is_gone {
                group.declared_lost.get_or_insert(wall);
                continue;
            }
            group.sleeps_until = self.now;
            if group.heir.is_some() {
                // From now on it looks often.
                self.at(self.now, Happening::World(Happened::GiveAway(n)));
            }
            for member in 0..self.groups[n].members.len() {
                let life = self.groups[n].members[member].life;
                let to = Sender { group: n, member, life, ticket: Ticket(0) };
                self.at(self.now, Happening::Desk { to, event: HomeEvent::Tick });
            }
        }
    }

    pub fn holder_wall(&self) -> UnixMs {
        UnixMs(super::START_MS + self.now / super::MS)
    }

    // ---- holders ----

    /// Two of five may be new: then no third one goes before they have what the others have.
    fn replace_holder(&mut self) {
        let old: Vec<_> = (0..HOLDERS).filter(|n| !self.holders[*n].is_new).collect();
        if old.len() <= if self.plan.has_forks { 0 } else { HOLDERS - 2 } {
            return;
        }
        let n = old[self.rng.random_range(0..old.len())];
        self.holders[n] = Holder { is_new: true, ..Holder::default() };
        let at = self.now + self.rng.random_range(S / 10..30 * S);
        self.at(at, Happening::World(Happened::HandedOver(n)));
    }

    fn hand_over(&mut self, n: usize) {
        let now = self.holder_wall();
        let pages = |holder: &Holder| holder.pages.clone().into_iter().collect::<Vec<_>>();
        let others = (0..HOLDERS).filter(|other| *other != n);
        let all: Vec<_> = others.flat_map(|other| pages(&self.holders[other])).collect();
        for (id, page) in all {
            let HolderPage { entries, record } = page.aged(now).unwrap_or(page);
            let request = HolderRequest::HandOver { entries, record };
            if request.id().is_none() {
                continue;
            }
            let page = self.holders[n].pages.entry(id).or_default();
            if let Some(next) = answer_with(self.mistakes.core, now, page, &request, &[]).1 {
                *page = next;
                self.holders[n].since.insert(request.id().unwrap().clone(), self.now);
            }
        }
        self.holders[n].is_new = false;
    }

    /// Returns the newest copy that any look-up since `before` has met: two holders had it then already.
    pub fn certain_copy(
        &self,
        id: &ObjectId,
        lost: UnixMs,
        before: u64,
    ) -> Option<(HomeEpoch, Version)> {
        let mut known: Vec<_> = self
            .holders
            .iter()
            .filter_map(|holder| {
                let record = &holder.pages.get(id)?.record.as_deref()?.word;
                let is_valid = record.at.0 + RECORD_MS >= lost.0;
                (is_valid && *holder.since.get(id)? < before)
                    .then_some((record.entry.epoch, record.version))
            })
            .collect();
        known.sort_unstable();
        known.iter().rev().nth(1).copied()
    }

    /// Tells how many holders have a record of this version of a home, or a later one.
    fn published_at(&self, id: &ObjectId, epoch: HomeEpoch, value: &Value) -> usize {
        let has = |holder: &&Holder| {
            let record = holder.pages.get(id).and_then(|page| page.record.as_deref());
            record.is_some_and(|record| {
                (record.word.entry.epoch, Some(record.word.version)) >= (epoch, value.version())
            })
        };
        self.holders.iter().filter(has).count()
    }

    /// Returns the objects of lost groups that a holder sees to, as one of so many.
    pub fn orphans(&self, n: usize, among: usize) -> Vec<ObjectId> {
        let mut lost = LostGroups::default();
        let gone = self.groups.iter().filter_map(|group| Some((group, group.declared_lost?)));
        let words = gone.map(|(group, at)| {
            let (lost, by) = (group.name.clone(), "somebody".into());
            Signed::unsigned(LossWord { lost, by, node: holder_id(n), at })
        });
        lost.hear(words.collect());
        let (me, all) = (holder_id(n), (0..HOLDERS).map(holder_id));
        let roster = Roster::new(me, all);
        let pages = self.holders[n].pages.iter();
        let orphans = pages.filter(|page| lost.is_orphan(*page, (me, among), &roster));
        orphans.map(|(id, _)| id.clone()).collect()
    }

    fn look_for_orphans(&mut self, looks: usize) {
        if self.mistakes.leaves_orphans {
            return;
        }
        let up: Vec<_> = (0..self.groups.len())
            .filter(|n| self.groups[*n].is_up(self.now) && self.groups[*n].is_open)
            .collect();
        let mut is_done = true;
        for n in 0..HOLDERS {
            for id in self.orphans(n, looks.min(HOLDERS)) {
                is_done = false;
                if !up.is_empty() {
                    // Whoever reads it safely takes it over.
                    self.begin(up[n % up.len()], id, HomeOrder::Read, Purpose::Move);
                }
            }
        }
        let pause = if is_done && looks >= HOLDERS { HOUR } else { 60 * S };
        if self.now < self.length() || self.is_healed {
            self.at(self.now + pause, Happening::World(Happened::Orphans(looks + 1)));
        }
    }

    // ---- what groups do by themselves ----

    pub fn publish_soon(&mut self, group: usize, id: &ObjectId) {
        let at = self.now + self.rng.random_range(S / 100..5 * S);
        let id = id.clone();
        self.at(at, Happening::World(Happened::Publish { group, id, is_regular: false }));
    }

    fn publish(&mut self, n: usize, id: &ObjectId, is_regular: bool) {
        if is_regular {
            // Within a third of the time for which it counts.
            let (at, id) = (self.now + 8 * HOUR, id.clone());
            self.at(at, Happening::World(Happened::Publish { group: n, id, is_regular }));
        }
        let group = &self.groups[n];
        let Some(register) = group.registers.get(id).filter(|register| register.is_home()) else {
            return;
        };
        if group.is_gone || !group.is_open {
            return;
        }
        if !group.is_up(self.now) {
            let (at, id) = (group.sleeps_until, id.clone());
            let later = Happened::Publish { group: n, id, is_regular: false };
            return self.at(at, Happening::World(later));
        }
        let version = register.value.version().unwrap_or_default();
        let copy = match &register.value {
            Value::Live(object) => RecordCopy::Whole(object.clone()),
            _ => RecordCopy::Tombstone,
        };
        let entry = Entry { epoch: register.tenure(group.floor).epoch, group: group.name.clone() };
        let record =
            Record { id: id.clone(), entry: entry.clone(), version, copy, at: self.wall(n) };
        let request = HolderRequest::Publish {
            entry: Signed::unsigned(ObjectEntry { id: id.clone(), entry }),
            record: Box::new(Signed::unsigned(record)),
        };
        for holder in 0..HOLDERS {
            self.send_to_holder(holder, &request);
        }
    }

    fn send_to_holder(&mut self, n: usize, request: &HolderRequest) {
        let loss = if self.is_healed { 0.0 } else { self.plan.loss };
        if !self.rng.random_bool(loss) {
            let at = self.now + self.delay();
            self.at(at, Happening::Holder { n, request: request.clone(), by: None });
        }
        if !self.is_healed && self.rng.random_bool(self.plan.doubles) {
            let at = self.now + self.rng.random_range(0..self.length());
            self.at(at, Happening::Holder { n, request: request.clone(), by: None });
        }
    }

    // ---- a group that ends (home rule 19) ----

    fn close_group(&mut self) {
        let n = self.rng.random_range(0..self.groups.len());
        let heir = (n + 1) % self.groups.len();
        let is_open = |n: usize| self.groups[n].is_open && self.groups[n].is_published;
        if !is_open(n) || !is_open(heir) {
            return;
        }
        self.groups[n].heir = Some(heir);
        if !self.mistakes.bears_at_end {
            self.groups[n].floor = HomeEpoch::LAST;
        }
        self.give_away(n);
    }

    /// Members give away what they find. What they have told of that takes a while to be known.
    fn give_away(&mut self, n: usize) {
        let Group { registers, members, heir, name, has_ended, floor, .. } = &self.groups[n];
        if *has_ended {
            return;
        }
        let to = self.groups[heir.unwrap()].name.clone();
        let (from, life) = (name.clone(), members[0].life);
        let farewell = |register: &AtomicRegister| Farewell::of(&register.standing(*floor));
        let is_over = registers.values().all(|register| farewell(register).is_over());
        let left = registers.iter().filter(|(_, register)| farewell(register).is_here);
        let left: Vec<_> = left.map(|(id, _)| id.clone()).collect();
        let most = if self.plan.is_long && !self.is_healed { 600 * S } else { 5 * S };
        let later = self.now + self.rng.random_range(S / 10..most);
        if is_over || self.mistakes.ends_early {
            return self.at(later, Happening::World(Happened::Ended(n)));
        }
        self.at(later, Happening::World(Happened::GiveAway(n)));
        if !self.groups[n].is_up(self.now) {
            return;
        }
        self.settle();
        for id in left {
            self.next_op += 1;
            let order = HomeOrder::Move { to: to.clone() };
            let request = Box::new(GroupRequest::Run { id, order, name: None });
            let deadline = MonotonicUs(self.now + 30 * S);
            let event =
                HomeEvent::Asked { op: self.next_op, from: from.clone(), request, deadline };
            self.tell(Sender { group: n, member: 0, life, ticket: Ticket(0) }, event);
        }
    }

    /// Its members go to the other group, with the fast writes that wait at them.
    fn end_group(&mut self, n: usize) {
        let heir = self.groups[n].heir.unwrap();
        (self.groups[n].is_gone, self.groups[n].has_ended) = (true, true);
        self.drafts
            .iter_mut()
            .filter(|draft| draft.group == n)
            .for_each(|draft| draft.group = heir);
    }

    /// Members look which objects other groups have still to hear of, and see to them.
    fn settle(&mut self) {
        for n in 0..self.groups.len() {
            let group = &self.groups[n];
            let unsettled = group.registers.iter().filter(|(_, register)| !register.is_settled());
            let ids: Vec<_> = unsettled.map(|(id, _)| id.clone()).collect();
            if !ids.is_empty() && group.is_open && group.is_up(self.now) {
                let life = group.members[0].life;
                let to = Sender { group: n, member: 0, life, ticket: Ticket(0) };
                self.tell(to, HomeEvent::Unsettled { ids });
            }
        }
    }

    /// Groups forget what is not needed any more. The floor keeps what it was about from coming back (home rule 9).
    fn drop_registers(&mut self) {
        if !self.mistakes.leaves_unsettled {
            self.settle();
        }
        for n in 0..self.groups.len() {
            for id in objects() {
                let shelf = self.shelf(n);
                let is_lost = |group: &str| shelf.lost.contains_key(group);
                let group = &self.groups[n];
                let Some(register) = group.registers.get(&id) else { continue };
                let tenure = register.tenure(group.floor);
                let is_tombstone = matches!(register.value, Value::Tombstone(_));
                let is_published = !is_tombstone
                    || self.published_at(&id, tenure.epoch, &register.value) >= GRANTS
                    || self.mistakes.drops_unpublished;
                let may = register.may_be_dropped(is_lost, self.mistakes.forgets_receipts);
                if !group.is_open || !group.is_up(self.now) {
                    continue;
                }
                if !may || !is_published {
                    continue;
                }
                let name = group.name.clone();
                let group = &mut self.groups[n];
                group.registers.remove(&id);
                if !self.mistakes.no_floor {
                    group.floor = group.floor.max(tenure.top);
                }
                if is_tombstone && self.rng.random_bool(0.5) {
                    let entry = Entry { epoch: tenure.epoch, group: name };
                    let refusal = Signed::unsigned(EntryRefusal { id, entry });
                    let request = HolderRequest::Strike(refusal);
                    (0..HOLDERS).for_each(|holder| self.send_to_holder(holder, &request));
                }
            }
        }
    }

    /// A group that was alone has published all that it has, if its holders have it.
    fn look_whether_published(&mut self, n: usize) {
        let Group { registers, floor, is_open, .. } = &self.groups[n];
        // What is on its way from here may be known to nobody else.
        let is_there = registers.iter().all(|(id, register)| {
            let tenure = register.tenure(*floor);
            register.value == Value::Absent
                || self.published_at(id, tenure.epoch, &register.value) >= GRANTS
        });
        if *is_open && is_there {
            self.groups[n].is_published = true;
            return;
        }
        if *is_open {
            for id in objects() {
                self.publish_soon(n, &id);
            }
        }
        let again = if self.plan.is_long { 600 * S } else { 7 * S };
        self.at(self.now + again, Happening::World(Happened::Published(n)));
    }
}
