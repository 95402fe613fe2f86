//! Simulated clients: safe operations, fast writes and transfers.

use bytes::Bytes;
use rand::RngExt as _;

use super::{S, World, WorldEvent, events::SimEvent, objects};
use crate::{
    home::{
        GroupName,
        event::{HomeEvent, HomeOutcome},
        group_message::{HomeError, ObjectOp},
    },
    model::{
        change::{Change, Condition, Content, WriteDecision},
        hlc::HybridClock,
        object::{ObjectId, Version},
        position::Spot,
        time::MonotonicUs,
    },
    register::{OpId, RegisterOutcome, Value},
    sim::linearizability::{Action, Condition as ModelCondition, Token},
    world::Position,
};

/// The origin of a request in flight.
#[derive(Debug, Clone)]
pub enum PendingRequest {
    Client {
        id: ObjectId,
        index: usize,
    },
    Report {
        id: ObjectId,
        index: usize,
        token: Token,
    },
    Drain(usize),
    Transfer,
    /// The record of a delete, after which its group purges the tombstone.
    Purge(usize, ObjectId, Version),
    /// A read after healing, with its result once it has completed.
    FinalRead(Option<Option<Token>>),
}

/// An object, as one generation of a member knows it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HintKey {
    group: usize,
    member: usize,
    generation: u64,
    id: ObjectId,
}

/// A durable value that awaits delivery to the object's home: a fast write, or a value salvaged
/// from a former group.
#[derive(Debug)]
pub struct OutboxEntry {
    pub group: usize,
    pub id: ObjectId,
    pub operation: ObjectOp,
    pub is_done: bool,
}

pub fn content(token: Token) -> Content {
    let value = Bytes::copy_from_slice(&token.to_le_bytes());
    // Every second value has a position.
    let spot =
        token.is_multiple_of(2).then(|| Spot::of(Position { x: (token / 2 % 3) as f64, y: 0.0 }));
    Content { spot, ..Content::of(value) }
}

impl World {
    pub fn schedule_clients(&mut self) {
        let length = self.length();
        for n in 0..self.plan.operations {
            // Some operations overlap.
            let from = if n % 3 == 0 { 0 } else { length * (n as u64) / 24 };
            let at = self.now + self.rng.random_range(from..length.max(from + S));
            self.schedule(at, SimEvent::World(WorldEvent::Client));
        }
        for _ in 0..self.plan.transfers {
            let at = self.now + self.rng.random_range(0..length);
            self.schedule(at, SimEvent::World(WorldEvent::Transfer));
        }
    }

    pub fn draw_group(&mut self) -> Option<usize> {
        // Until the others discover the first group, it is the only one with clients.
        let is_standalone =
            !self.groups[0].is_known && !self.groups[0].is_published && !self.plan.has_forks;
        let count = if is_standalone { 1 } else { self.groups.len() };
        let is_up =
            |group: &super::Group| group.is_up(self.now) && (group.is_known || !group.is_published);
        let up: Vec<_> = (0..count).filter(|n| is_up(&self.groups[*n])).collect();
        (!up.is_empty()).then(|| up[self.rng.random_range(0..up.len())])
    }

    /// Submits a request to the coordinator of a random member of `group`.
    pub fn begin(
        &mut self,
        group: usize,
        id: ObjectId,
        operation: ObjectOp,
        pending: PendingRequest,
    ) -> OpId {
        self.next_op += 1;
        let op = self.next_op;
        self.requests.insert(op, pending);
        let member = self.draw_member();
        let wait = if self.is_healed { 100 * S } else { self.rng.random_range(S..10 * S) };
        let deadline = MonotonicUs(self.now + wait);
        let key = HintKey {
            group,
            member,
            generation: self.address(group, member).generation,
            id: id.clone(),
        };
        let hint = self.draw_hint(&key);
        self.hinted.insert(op, key);
        let event = HomeEvent::Begin {
            op,
            hint,
            id,
            operation,
            trace: Default::default(),
            ownership: None,
            deadline,
        };
        self.tell(self.address(group, member), event);
        op
    }

    /// Returns the home that a member has last found. A wrong hint is any federated group, also one that is lost or
    /// has ended.
    fn draw_hint(&mut self, key: &HintKey) -> Option<GroupName> {
        if self.plan.has_wrong_hints && self.rng.random_ratio(1, 3) {
            let any = &self.groups[self.rng.random_range(0..self.groups.len())];
            return any.is_federated.then(|| any.name.clone());
        }
        self.hints.get(key).cloned()
    }

    pub fn record_hint(&mut self, op: OpId, outcome: &HomeOutcome) {
        let Some(key) = self.hinted.remove(&op).filter(|_| outcome.result.is_ok()) else { return };
        match &outcome.home {
            Some(home) => self.hints.insert(key, home.clone()),
            None => self.hints.remove(&key),
        };
    }

    pub fn client(&mut self) {
        let Some(group) = self.draw_group() else { return };
        let objects = objects();
        let id = objects[usize::from(self.rng.random_bool(0.2))].clone();
        if self.groups[group].is_federated && self.rng.random_bool(self.plan.fast) {
            return self.write_fast(group, &id);
        }
        let action = self.draw_action(&id);
        self.submit(group, &id, action);
    }

    /// Submits a client's safe operation.
    pub fn submit(&mut self, group: usize, id: &ObjectId, action: Action) {
        let condition = |expected: ModelCondition| match expected {
            ModelCondition::Any => Condition::Any,
            ModelCondition::Absent => Condition::Absent,
            ModelCondition::Present => Condition::Present,
            ModelCondition::Is(token) => Condition::Version(self.written_version(id, token)),
        };
        let operation = match action {
            Action::Write { token, condition: expected } => ObjectOp::Change(Change::Write {
                content: content(token),
                condition: condition(expected),
            }),
            Action::Delete { condition: expected } => {
                ObjectOp::Change(Change::Delete { condition: condition(expected) })
            }
            _ => ObjectOp::Read,
        };
        let index = self.oracle.on_invoke(id, group, action);
        if self.groups[group].is_federated {
            self.begin(
                group,
                id.clone(),
                operation,
                PendingRequest::Client { id: id.clone(), index },
            );
            return;
        }
        // A standalone group uses only its local register.
        let operation = operation.to_register_op().unwrap();
        let outcome = self.run_register(group, id, &operation, None);
        let result = match outcome {
            RegisterOutcome::NotHome(_) => Err(HomeError::TimedOut),
            outcome => Ok(outcome),
        };
        self.oracle.on_complete(id, index, &HomeOutcome { home: None, result, adopted: None });
    }

    fn written_version(&self, id: &ObjectId, token: Token) -> Version {
        let observed = self.oracle.observed[id].iter();
        observed.rev().find(|(_, known)| *known == token).unwrap().0
    }

    fn draw_action(&mut self, id: &ObjectId) -> Action {
        let known = self.oracle.observed.get(id).and_then(|known| known.last()).map(|last| last.1);
        let token = self.oracle.token();
        let condition = match self.rng.random_range(0..14) {
            0..4 => ModelCondition::Absent,
            4 | 5 => ModelCondition::Any,
            6 => ModelCondition::Present,
            7 => known.map_or(ModelCondition::Absent, ModelCondition::Is),
            8..10 => return Action::Delete { condition: ModelCondition::Any },
            _ => return Action::Read,
        };
        Action::Write { token, condition }
    }

    pub fn write_fast(&mut self, group: usize, id: &ObjectId) {
        let (wall, token) = (self.wall(group), self.oracle.token());
        let mut clock = HybridClock::for_outbox(5_000 + self.outbox.len() as u64, None);
        let change = Change::Write { content: content(token), condition: Condition::Any };
        let decided = change.apply(id, None, wall.secs(), clock.tick(wall));
        let WriteDecision::Store { object, .. } = decided else { return };
        let operation = ObjectOp::Merge(Value::Live(object));
        self.outbox.push(OutboxEntry { group, id: id.clone(), operation, is_done: false });
        self.drain(self.outbox.len() - 1);
    }

    /// Delivers an outbox entry, retrying until a home has it (home rule 17).
    pub fn drain(&mut self, n: usize) {
        let OutboxEntry { group, id, operation, .. } = &self.outbox[n];
        let (group, id, operation) = (*group, id.clone(), operation.clone());
        if self.groups[group].is_up(self.now) {
            self.begin(group, id, operation, PendingRequest::Drain(n));
        }
        let again = if self.plan.is_long && !self.is_healed {
            self.rng.random_range(10 * S..8 * super::HOUR)
        } else {
            self.rng.random_range(10 * S..20 * S)
        };
        self.schedule(self.now + again, SimEvent::World(WorldEvent::Drain(n)));
    }

    pub fn drain_again(&mut self, n: usize) {
        if !self.outbox[n].is_done && !self.groups[self.outbox[n].group].is_gone {
            self.drain(n);
        }
    }

    pub fn transfer_object(&mut self) {
        let (Some(group), Some(to)) = (self.draw_group(), self.draw_group()) else { return };
        if !self.groups[group].is_federated || !self.groups[to].is_federated {
            return;
        }
        let objects = objects();
        let id = objects[usize::from(self.rng.random_bool(0.2))].clone();
        let to = self.groups[to].name.clone();
        self.begin(group, id, ObjectOp::Transfer { to }, PendingRequest::Transfer);
    }

    pub fn on_complete(&mut self, op: OpId, end: &HomeOutcome) {
        let Some(pending) = self.requests.remove(&op) else { return };
        match pending {
            PendingRequest::Client { id, index } => self.oracle.on_complete(&id, index, end),
            PendingRequest::Report { id, index, token } => {
                self.reports.on_complete(token, end);
                self.oracle.on_complete(&id, index, end);
            }
            PendingRequest::Drain(n) => {
                if let (Ok(RegisterOutcome::Concurrent(found)), ObjectOp::Salvage(salvaged)) =
                    (&end.result, &mut self.outbox[n].operation)
                {
                    // The value is now recorded as a conflict loser.
                    salvaged.recorded_conflict = found.version();
                    self.oracle.concurrent += 1;
                    return self.drain_again(n);
                }
                let is_done =
                    matches!(end.result, Ok(RegisterOutcome::Done) | Err(HomeError::Outdated));
                self.outbox[n].is_done |= is_done;
            }
            PendingRequest::Purge(group, id, version) if end.result.is_ok() => {
                self.purge(group, &id, Some(version));
            }
            PendingRequest::Transfer | PendingRequest::Purge(..) => {}
            PendingRequest::FinalRead(_) => {
                let found = match &end.result {
                    Ok(RegisterOutcome::Read(object)) => {
                        object.as_ref().map(|object| super::oracle::decode_token(&object.value))
                    }
                    other => panic!("a read fails after healing: {other:?}"),
                };
                self.requests.insert(op, PendingRequest::FinalRead(Some(found)));
            }
        }
    }

    /// Reads an object after all faults have healed.
    pub fn read_now(&mut self, group: usize, id: &ObjectId) -> Option<Token> {
        let action = Action::Read;
        let index = self.oracle.on_invoke(id, group, action);
        let op = self.begin(group, id.clone(), ObjectOp::Read, PendingRequest::FinalRead(None));
        for _ in 0..120 {
            if let Some(PendingRequest::FinalRead(Some(found))) = self.requests.get(&op) {
                let found = *found;
                self.oracle.read(id, index, found);
                return found;
            }
            self.run_until(self.now + S);
        }
        panic!("{id}: a read at group {group} does not complete after healing");
    }
}
