//! What clients want: safe operations, fast writes, moves.

use bytes::Bytes;
use rand::Rng;

use super::{
    Happened, S, World,
    events::{Happening, Sender},
    objects,
};
use crate::{
    home::{
        event::{HomeEnd, HomeEvent},
        request::{HomeOrder, HomeRefusal},
    },
    machine::Ticket,
    model::{
        change::{Change, Condition, Content, WriteDecision},
        hlc::HybridClock,
        object::{ObjectId, Version},
        position::Spot,
        time::MonotonicUs,
    },
    register::{OpId, RegisterOutcome, Value},
    sim::linearizability::{Action, Condition as Told, Token},
    world::Position,
};

/// Who waits for a request.
#[derive(Debug, Clone)]
pub enum Purpose {
    Client {
        id: ObjectId,
        place: usize,
    },
    Drain(usize),
    Move,
    /// A read at the end. What it has found.
    Last(Option<Option<Token>>),
}

/// What is on a member's disk, on its way to the object's home: a fast write, or what its last group had.
#[derive(Debug)]
pub struct Draft {
    pub group: usize,
    pub id: ObjectId,
    pub order: HomeOrder,
    pub is_done: bool,
}

fn content(token: Token) -> Content {
    let value = Bytes::copy_from_slice(&token.to_le_bytes());
    // Every second one stands somewhere.
    let spot =
        token.is_multiple_of(2).then(|| Spot::of(Position { x: (token / 2 % 3) as f64, y: 0.0 }));
    Content { value, creation_time: None, expires_at: None, content_type: None, spot }
}

impl World {
    pub fn schedule_clients(&mut self) {
        let length = self.length();
        for n in 0..self.plan.operations {
            // Some come together.
            let from = if n % 3 == 0 { 0 } else { length * (n as u64) / 24 };
            let at = self.now + self.rng.random_range(from..length.max(from + S));
            self.at(at, Happening::World(Happened::Client));
        }
        for _ in 0..self.plan.moves {
            let at = self.now + self.rng.random_range(0..length);
            self.at(at, Happening::World(Happened::Move));
        }
    }

    fn draw_group(&mut self) -> Option<usize> {
        // Before the others have found the first group, that one is alone in the world.
        let is_alone = !self.groups[0].is_known && !self.plan.has_forks;
        let count = if is_alone { 1 } else { self.groups.len() };
        let up: Vec<_> = (0..count).filter(|n| self.groups[*n].is_up(self.now)).collect();
        (!up.is_empty()).then(|| up[self.rng.random_range(0..up.len())])
    }

    /// A member of a group takes a request to its desk.
    pub fn begin(
        &mut self,
        group: usize,
        id: ObjectId,
        order: HomeOrder,
        purpose: Purpose,
    ) -> OpId {
        self.next_op += 1;
        let op = self.next_op;
        self.requests.insert(op, purpose);
        let member = self.rng.random_range(0..self.groups[group].members.len());
        let life = self.groups[group].members[member].life;
        let wait = if self.is_healed { 100 * S } else { self.rng.random_range(S..10 * S) };
        let deadline = MonotonicUs(self.now + wait);
        let event = HomeEvent::Begin { op, id, order, name: None, tenure: None, deadline };
        self.tell(Sender { group, member, life, ticket: Ticket(0) }, event);
        op
    }

    pub fn client(&mut self) {
        let Some(group) = self.draw_group() else { return };
        let objects = objects();
        let id = objects[usize::from(self.rng.random_bool(0.2))].clone();
        if self.groups[group].is_open && self.rng.random_bool(self.plan.fast) {
            return self.write_fast(group, &id);
        }
        let action = self.draw_action(&id);
        self.operate(group, &id, action);
    }

    /// A client sends a safe operation.
    pub fn operate(&mut self, group: usize, id: &ObjectId, action: Action) {
        let condition = |told: Told| match told {
            Told::Any => Condition::Any,
            Told::Absent => Condition::Absent,
            Told::Present => Condition::Present,
            Told::Is(token) => Condition::Version(self.version_of(id, token)),
        };
        let order = match action {
            Action::Write { token, condition: told } => HomeOrder::Change(Change::Write {
                content: content(token),
                condition: condition(told),
            }),
            Action::Delete { condition: told } => {
                HomeOrder::Change(Change::Delete { condition: condition(told) })
            }
            _ => HomeOrder::Read,
        };
        let place = self.oracle.began(id, group, action);
        if self.groups[group].is_open {
            self.begin(group, id.clone(), order, Purpose::Client { id: id.clone(), place });
            return;
        }
        // A group that is alone asks nobody.
        let order = order.for_register().unwrap();
        let outcome = self.run_register(group, id, &order, None);
        let ended = match outcome {
            RegisterOutcome::Elsewhere(_) => Err(HomeRefusal::Late),
            outcome => Ok(outcome),
        };
        self.oracle.ended(id, place, &HomeEnd { home: None, ended, adopted: None });
    }

    fn version_of(&self, id: &ObjectId, token: Token) -> Version {
        let observed = self.oracle.observed[id].iter();
        observed.rev().find(|(_, known)| *known == token).unwrap().0
    }

    fn draw_action(&mut self, id: &ObjectId) -> Action {
        let known = self.oracle.observed.get(id).and_then(|known| known.last()).map(|last| last.1);
        let token = self.oracle.token();
        let condition = match self.rng.random_range(0..14) {
            0..4 => Told::Absent,
            4 | 5 => Told::Any,
            6 => Told::Present,
            7 => known.map_or(Told::Absent, Told::Is),
            8..10 => return Action::Delete { condition: Told::Any },
            _ => return Action::Read,
        };
        Action::Write { token, condition }
    }

    // ---- fast writes (home rule 17) ----

    pub fn write_fast(&mut self, group: usize, id: &ObjectId) {
        let (wall, token) = (self.wall(group), self.oracle.token());
        let mut clock = HybridClock::for_outbox(5_000 + self.drafts.len() as u64, None);
        let change = Change::Write { content: content(token), condition: Condition::Any };
        let decided = change.apply(id, None, wall.secs(), clock.tick(wall));
        let WriteDecision::Keep { object, .. } = decided else { return };
        let order = HomeOrder::Merge(Value::Live(object));
        self.drafts.push(Draft { group, id: id.clone(), order, is_done: false });
        self.drain(self.drafts.len() - 1);
    }

    /// A fast write is on its way to the home, until there is one that has it.
    pub fn drain(&mut self, n: usize) {
        let Draft { group, id, order, .. } = &self.drafts[n];
        let (group, id, order) = (*group, id.clone(), order.clone());
        if self.groups[group].is_up(self.now) {
            self.begin(group, id, order, Purpose::Drain(n));
        }
        let again = if self.plan.is_long && !self.is_healed {
            self.rng.random_range(10 * S..8 * super::HOUR)
        } else {
            self.rng.random_range(10 * S..20 * S)
        };
        self.at(self.now + again, Happening::World(Happened::Drain(n)));
    }

    pub fn drain_again(&mut self, n: usize) {
        if !self.drafts[n].is_done && !self.groups[self.drafts[n].group].is_gone {
            self.drain(n);
        }
    }

    // ---- moves ----

    pub fn move_object(&mut self) {
        let (Some(group), Some(to)) = (self.draw_group(), self.draw_group()) else { return };
        if !self.groups[group].is_open || !self.groups[to].is_open {
            return;
        }
        let objects = objects();
        let id = objects[usize::from(self.rng.random_bool(0.2))].clone();
        let to = self.groups[to].name.clone();
        self.begin(group, id, HomeOrder::Move { to }, Purpose::Move);
    }

    /// A request has ended.
    pub fn ended(&mut self, op: OpId, end: &HomeEnd) {
        let Some(purpose) = self.requests.remove(&op) else { return };
        match purpose {
            Purpose::Client { id, place } => self.oracle.ended(&id, place, end),
            Purpose::Drain(n) => {
                if let (Ok(RegisterOutcome::Parted(found)), HomeOrder::Carry(carried)) =
                    (&end.ended, &mut self.drafts[n].order)
                {
                    // It is in the lost-and-found.
                    carried.noted = found.version();
                    self.oracle.parted += 1;
                    return self.drain_again(n);
                }
                let is_done =
                    matches!(end.ended, Ok(RegisterOutcome::Done) | Err(HomeRefusal::Outdated));
                self.drafts[n].is_done |= is_done;
            }
            Purpose::Move => {}
            Purpose::Last(_) => {
                let found = match &end.ended {
                    Ok(RegisterOutcome::Read(object)) => {
                        object.as_ref().map(|object| super::oracle::token_of(&object.value))
                    }
                    other => panic!("a read does not end though all has healed: {other:?}"),
                };
                self.requests.insert(op, Purpose::Last(Some(found)));
            }
        }
    }

    /// Reads an object when all has healed.
    pub fn read_now(&mut self, group: usize, id: &ObjectId) -> Option<Token> {
        let action = Action::Read;
        let place = self.oracle.began(id, group, action);
        let op = self.begin(group, id.clone(), HomeOrder::Read, Purpose::Last(None));
        for _ in 0..120 {
            if let Some(Purpose::Last(Some(found))) = self.requests.get(&op) {
                let found = *found;
                self.oracle.read(id, place, found);
                return found;
            }
            self.run_until(self.now + S);
        }
        panic!("{id}: a read at group {group} does not end though all has healed");
    }
}
