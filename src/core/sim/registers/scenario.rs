//! Harness for scripted schedules, for cases that random runs rarely reach. The test decides when
//! each message is delivered. Every write is durable at once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::{
    group::table::{Configuration, OldConfiguration},
    model::{
        change::{Change, Condition, Content},
        hlc::ClockStatus,
        node_id::NodeId,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs, UnixSecs},
        trace::TraceContext,
    },
    register::{
        Ballot, Declined, OpId, PaxosMessage, Register, RegisterEffect, RegisterEnv, RegisterEvent,
        RegisterFaults, RegisterMessage, RegisterOp, RegisterOptions, RegisterOutcome, Registers,
        ShardOwner, ShardState, ShardStats, Value, is_replica, is_rescanned,
    },
    sim::disk::store,
    state_machine::{Now, StateMachine},
    trigger::Tracking,
};
use bytes::Bytes;

use super::{GROUP, S, oracle::token_of};
use crate::sim::linearizability::{
    Action, Condition as ModelCondition, History, Operation, Outcome, Seen, Token, Verdict,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Prepare,
    Promise,
    Accept,
    PrepareAccept,
    Accepted,
    Conflict,
    Query,
    Reading,
    Drop,
    Declined,
    Move,
    MissingBase,
    Bulk,
    BulkResponse,
    Chosen,
}

fn message_kind(body: &PaxosMessage) -> Kind {
    match body {
        PaxosMessage::Prepare { .. } => Kind::Prepare,
        PaxosMessage::Promise { .. } | PaxosMessage::PromiseSameValue { .. } => Kind::Promise,
        PaxosMessage::Accept { .. } => Kind::Accept,
        PaxosMessage::PrepareAccept { .. } | PaxosMessage::PrepareAcceptDelta { .. } => {
            Kind::PrepareAccept
        }
        PaxosMessage::Accepted { .. } => Kind::Accepted,
        PaxosMessage::Conflict { .. } => Kind::Conflict,
        PaxosMessage::Query { .. } => Kind::Query,
        PaxosMessage::Reading { .. }
        | PaxosMessage::NotHome { .. }
        | PaxosMessage::Locked { .. } => Kind::Reading,
        PaxosMessage::Drop { .. } => Kind::Drop,
        PaxosMessage::Declined { .. } => Kind::Declined,
        PaxosMessage::AcceptDelta { .. } => Kind::Move,
        PaxosMessage::Move(retired) | PaxosMessage::RecordedMove(retired) => match *retired {},
        PaxosMessage::Chosen { .. } => Kind::Chosen,
        PaxosMessage::MissingBase { .. } => Kind::MissingBase,
        PaxosMessage::Bulk { .. } => Kind::Bulk,
        PaxosMessage::BulkResponse { .. } => Kind::BulkResponse,
    }
}

/// A node. Its writes are durable at once.
pub struct Actor {
    pub registers: Registers,
    pub disk: BTreeMap<ObjectId, Register>,
    pub state: Option<ShardState>,
}

struct ActorEnv<'a> {
    disk: &'a BTreeMap<ObjectId, Register>,
    cut_off: &'a BTreeSet<usize>,
    declines: Option<Declined>,
}

impl RegisterEnv for ActorEnv<'_> {
    fn register(&self, id: &ObjectId) -> Result<Option<Register>, String> {
        Ok(self.disk.get(id).cloned())
    }

    fn store_refusal(&self) -> Option<(Declined, String)> {
        self.declines.map(|what| (what, "full".into()))
    }

    fn is_reachable(&self, other: NodeId) -> bool {
        self.cut_off.iter().all(|n| node(*n) != other)
    }
}

/// A few nodes and their undelivered messages.
pub struct Scenario {
    pub actors: Vec<Actor>,
    pub net: VecDeque<(usize, usize, RegisterMessage)>,
    pub chain: Vec<Configuration>,
    /// The nodes that have reported a missed write.
    pub missed: Vec<usize>,
    /// What the nodes have passed to their dispatchers.
    pub learned: Vec<Tracking>,
    /// While this is set, no node is told that a write is durable.
    pub withheld_completions: Option<Vec<RegisterEvent>>,
    pub ended: BTreeMap<(usize, OpId), RegisterOutcome>,
    pub rescanned: BTreeSet<(usize, u64)>,
    pub left_behind: BTreeSet<usize>,
    /// The trace context of all submitted operations.
    pub trace: TraceContext,
    /// Unreachable nodes.
    pub cut_off: BTreeSet<usize>,
    /// For each affected node: what its store refuses, and whether the node knows in advance.
    pub full: BTreeMap<usize, (Declined, bool)>,
    /// The object that the schedule uses.
    pub id: ObjectId,
    pub sent: usize,
    pub now: u64,
    pub wall_s: u64,
    /// Clock offsets by node.
    pub ahead_s: BTreeMap<usize, i64>,
    /// Planted runtime bug: a node does not delete the registers of which it is no longer a
    /// replica.
    pub no_purge: bool,
    /// Whether the test calls [`Self::list_rescan`] itself.
    pub delays_rescan_lists: bool,
    options: RegisterOptions,
    next_op: OpId,
    history: History,
    history_indices: BTreeMap<(usize, OpId), usize>,
    /// History indices of the operations that did not happen.
    undone: BTreeSet<usize>,
    versions: BTreeMap<Version, Token>,
    time: u64,
}

pub fn node(n: usize) -> NodeId {
    NodeId::from_key([n as u8 + 1; 32])
}

pub const ALL: [usize; 3] = [0, 1, 2];

/// Returns three members without a planted bug.
pub fn scenario() -> Scenario {
    Scenario::new(3, &ALL, RegisterFaults::default())
}

pub fn put(token: Token) -> Action {
    Action::Write { token, condition: ModelCondition::Any }
}

pub fn nodes(which: &[usize]) -> BTreeSet<NodeId> {
    which.iter().map(|n| node(*n)).collect()
}

/// Returns an object id with these replicas, in rank order, among `members` at replication factor
/// 3.
pub fn object_on(replicas: &[usize], members: &[usize]) -> ObjectId {
    let names = (0..).map(|n| ObjectId::parse(&format!("o{n}")).unwrap());
    let wanted: Vec<_> = replicas.iter().map(|n| node(*n)).collect();
    let mut fitting =
        names.filter(|id| crate::register::replicas(id, &nodes(members), 3) == wanted);
    fitting.next().unwrap()
}

impl Scenario {
    /// Nodes 0 to `count - 1`. The first configuration has these `members` and three replicas.
    /// Rounds are not combined, so that a schedule can order the messages of both phases.
    pub fn new(count: usize, members: &[usize], faults: RegisterFaults) -> Self {
        let options =
            RegisterOptions { faults, combine_window_us: 0, ..RegisterOptions::default() };
        Self::with_options(count, members, options)
    }

    pub fn with_options(count: usize, members: &[usize], options: RegisterOptions) -> Self {
        Self::with_replication_factor(count, members, 3, options)
    }

    pub fn with_replication_factor(
        count: usize,
        members: &[usize],
        factor: u32,
        options: RegisterOptions,
    ) -> Self {
        let first = Configuration::stable(1, nodes(members), factor);
        let actors = (0..count).map(|n| Actor {
            registers: Registers::new(owner(n), None, None, options.clone()),
            disk: BTreeMap::new(),
            state: None,
        });
        let mut scenario = Self {
            actors: actors.collect(),
            net: VecDeque::new(),
            chain: vec![first],
            missed: Vec::new(),
            learned: Vec::new(),
            withheld_completions: None,
            ended: BTreeMap::new(),
            rescanned: BTreeSet::new(),
            left_behind: BTreeSet::new(),
            trace: TraceContext::default(),
            cut_off: BTreeSet::new(),
            full: BTreeMap::new(),
            id: ObjectId::parse("o").unwrap(),
            sent: 0,
            now: S,
            wall_s: 1_000,
            ahead_s: BTreeMap::new(),
            no_purge: false,
            delays_rescan_lists: false,
            options,
            next_op: 0,
            history: History::default(),
            history_indices: BTreeMap::new(),
            undone: BTreeSet::new(),
            versions: BTreeMap::new(),
            time: 0,
        };
        for n in members {
            scenario.configure(*n);
        }
        scenario
    }

    /// Appends a joint configuration to the chain.
    pub fn enter_joint(&mut self, members: &[usize]) {
        let last = self.chain.last().unwrap();
        let old = OldConfiguration {
            members: last.members.clone(),
            replication_factor: last.replication_factor,
            lost: BTreeSet::new(),
            zones: Default::default(),
        };
        let (epoch, members) = (last.epoch + 1, nodes(members));
        self.chain.push(Configuration { epoch, members, old: Some(old), ..last.clone() });
    }

    /// Appends a forced configuration in which these members are lost.
    pub fn force(&mut self, lost: &[usize]) {
        let mut next = self.chain.last().unwrap().clone();
        next.epoch += 1;
        let old = next.old.as_mut().unwrap();
        for n in lost {
            old.lost.insert(node(*n));
            next.members.remove(&node(*n));
        }
        self.chain.push(next);
    }

    /// Appends the stable configuration to the chain.
    pub fn leave_joint(&mut self) {
        let last = self.chain.last().unwrap();
        let next = Configuration { epoch: last.epoch + 1, old: None, ..last.clone() };
        self.chain.push(next);
    }

    /// Delivers the chain to a node.
    pub fn configure(&mut self, n: usize) {
        self.step(n, RegisterEvent::Configured { chain: self.chain.clone() });
    }

    pub fn configure_all(&mut self, nodes: impl IntoIterator<Item = usize>) {
        nodes.into_iter().for_each(|n| self.configure(n));
    }

    pub fn list_rescan(&mut self, n: usize, configuration: &Configuration) {
        let held = self.actors[n].disk.iter().filter(|(_, held)| held.accepted > Ballot::NONE);
        let ids =
            held.map(|(id, _)| id.clone()).filter(|id| is_rescanned(id, configuration)).collect();
        self.step(n, RegisterEvent::RescanListed { epoch: configuration.epoch, ids, next: None });
    }

    pub fn step(&mut self, n: usize, event: RegisterEvent) {
        let ahead_s = self.ahead_s.get(&n).copied().unwrap_or_default();
        let now = Now {
            wall: UnixMs(self.wall_s.saturating_add_signed(ahead_s) * 1_000),
            clock: if ahead_s == 0 { ClockStatus::InSync } else { ClockStatus::Unchecked },
            entropy: self.now ^ n as u64,
            ..Now::at(MonotonicUs(self.now))
        };
        let known = self.full.get(&n).filter(|(_, is_known)| *is_known);
        let declines = known.map(|(what, _)| *what);
        let actor = &mut self.actors[n];
        let env = ActorEnv { disk: &actor.disk, cut_off: &self.cut_off, declines };
        let effects = actor.registers.step(now, event, &env);
        for effect in effects {
            self.execute(n, effect);
        }
    }

    fn refuses(&self, n: usize, writes: &[(ObjectId, Option<Register>)]) -> bool {
        let disk = &self.actors[n].disk;
        let is_new = |(id, register): &(ObjectId, Option<Register>)| {
            let stored = disk.get(id).map(|stored| &stored.value);
            let wanted = register.as_ref().map(|register| &register.value);
            matches!(wanted, Some(Value::Live(_))) && stored != wanted
        };
        self.full
            .get(&n)
            .is_some_and(|(what, _)| *what == Declined::Writes || writes.iter().any(is_new))
    }

    fn execute(&mut self, n: usize, effect: RegisterEffect) {
        match effect {
            RegisterEffect::Persist { ticket, writes, .. } if self.refuses(n, &writes) => {
                self.step(n, RegisterEvent::PersistRefused { ticket, reason: "full".into() });
            }
            RegisterEffect::Persist { ticket, state, writes } => {
                let actor = &mut self.actors[n];
                if state.is_some() {
                    actor.state = state;
                }
                store(&mut actor.disk, writes);
                match &mut self.withheld_completions {
                    Some(events) => events.push(RegisterEvent::Persisted { ticket }),
                    None => self.step(n, RegisterEvent::Persisted { ticket }),
                }
            }
            RegisterEffect::InstallConfiguration { state } => {
                let actor = &mut self.actors[n];
                let configuration = state.configuration.clone();
                if !configuration.is_joint() && !self.no_purge {
                    actor.disk.retain(|id, _| is_replica(node(n), id, &configuration));
                }
                actor.state = Some(state);
                self.step(n, RegisterEvent::ConfigurationInstalled { epoch: configuration.epoch });
                if configuration.is_joint() && !self.delays_rescan_lists {
                    self.list_rescan(n, &configuration);
                }
            }
            RegisterEffect::Send { to, message, .. } => {
                self.sent += 1;
                let to = (0..self.actors.len()).find(|m| node(*m) == to).unwrap();
                self.net.push_back((n, to, message));
            }
            RegisterEffect::End { op, ended } => self.end(n, op, ended),
            RegisterEffect::Changed(_) => {}
            RegisterEffect::Learned(chosen) => self.learned.push(chosen.tracking),
            RegisterEffect::Missed { .. } => self.missed.push(n),
            RegisterEffect::ListRescan { .. } => unreachable!("the rescan has one page"),
            RegisterEffect::Rescanned { epoch } => {
                self.rescanned.insert((n, epoch));
            }
            RegisterEffect::LeftBehind { .. } => {
                self.left_behind.insert(n);
            }
        }
    }

    /// Restarts a node from its disk.
    pub fn restart(&mut self, n: usize) {
        let actor = &mut self.actors[n];
        actor.registers = Registers::new(owner(n), actor.state.clone(), None, self.options.clone());
        self.step(n, RegisterEvent::Tick);
    }

    /// Submits an operation without recording it in the history.
    pub fn submit(&mut self, n: usize, operation: RegisterOp) -> OpId {
        self.submit_with_timeout(n, operation, 1_000 * S)
    }

    pub fn submit_with_timeout(&mut self, n: usize, operation: RegisterOp, wait_us: u64) -> OpId {
        self.next_op += 1;
        let op = self.next_op;
        let deadline = MonotonicUs(self.now + wait_us);
        let (id, trace) = (self.id.clone(), self.trace);
        self.step(n, RegisterEvent::Begin { op, id, operation, deadline, trace });
        op
    }

    /// Submits a client operation and records it in the history.
    pub fn client(&mut self, n: usize, action: Action) -> OpId {
        self.client_with_expiry(n, action, None)
    }

    /// Like `client`, with an optional expiry for a write.
    pub fn client_with_expiry(&mut self, n: usize, action: Action, expires: Option<u64>) -> OpId {
        self.time += 1;
        let wall = (self.wall_s, self.wall_s);
        let operation = Operation { action, began: self.time, ended: None, wall, client: n };
        self.history.operations.push(operation);
        let index = self.history.operations.len() - 1;
        self.history_indices.insert((n, self.next_op + 1), index);
        let condition = |condition_spec: ModelCondition| match condition_spec {
            ModelCondition::Any => Condition::Any,
            ModelCondition::Absent => Condition::Absent,
            ModelCondition::Present => Condition::Present,
            ModelCondition::Is(token) => {
                let is_it = |(_, of): &(&Version, &Token)| **of == token;
                Condition::Version(*self.versions.iter().find(is_it).unwrap().0)
            }
        };
        let register_op = match action {
            Action::Read => RegisterOp::Read,
            Action::Expire => RegisterOp::Expire,
            Action::Write { token, condition: condition_spec } => {
                if let Some(at) = expires {
                    self.history.expiries.insert(token, at);
                }
                let content = Content {
                    expires_at: expires.map(|at| UnixSecs(at).into()),
                    ..Content::of(Bytes::copy_from_slice(&token.to_le_bytes()))
                };
                RegisterOp::Change(Change::Write { content, condition: condition(condition_spec) })
            }
            Action::Delete { condition: condition_spec } => {
                RegisterOp::Change(Change::Delete { condition: condition(condition_spec) })
            }
        };
        self.submit(n, register_op)
    }

    /// Like `client`, and delivers all messages.
    pub fn run(&mut self, n: usize, action: Action) -> OpId {
        let op = self.client(n, action);
        self.deliver_all();
        op
    }

    /// Like `submit`, and delivers all messages.
    pub fn run_op(&mut self, n: usize, operation: RegisterOp) -> OpId {
        let op = self.submit(n, operation);
        self.deliver_all();
        op
    }

    pub fn is_written(&self, n: usize, op: OpId) -> bool {
        matches!(
            self.ended.get(&(n, op)),
            Some(RegisterOutcome::Written { .. } | RegisterOutcome::Moved(_))
        )
    }

    pub fn create(&mut self, n: usize, token: Token) -> OpId {
        self.client(n, Action::Write { token, condition: ModelCondition::Absent })
    }

    pub fn delete(&mut self, n: usize) -> OpId {
        self.client(n, Action::Delete { condition: ModelCondition::Any })
    }

    pub fn read(&mut self, n: usize) -> OpId {
        self.client(n, Action::Read)
    }

    /// Purges the tombstone that a node holds.
    pub fn purge(&mut self, n: usize) -> OpId {
        let version = self.actors[n].disk[&self.id].value.version().unwrap();
        self.submit(n, RegisterOp::PurgeTombstone(version))
    }

    fn end(&mut self, n: usize, op: OpId, ended: RegisterOutcome) {
        self.time += 1;
        self.ended.insert((n, op), ended.clone());
        let Some(index) = self.history_indices.get(&(n, op)) else { return };
        let operation = &mut self.history.operations[*index];
        operation.wall.1 = self.wall_s;
        let outcome = match ended {
            RegisterOutcome::Written { version: Some(version), created } => {
                if let Action::Write { token, .. } = operation.action {
                    self.versions.insert(version, token);
                }
                Outcome::Done { created: Some(created) }
            }
            RegisterOutcome::Written { version: None, .. } | RegisterOutcome::Done => {
                Outcome::Done { created: None }
            }
            RegisterOutcome::Refused(_) => Outcome::Refused(Seen::Unspecified),
            RegisterOutcome::Read(object) => {
                Outcome::Read(object.map(|object| token_of(&object.value)))
            }
            RegisterOutcome::Unknown => return,
            RegisterOutcome::Declined { .. } | RegisterOutcome::Unrecoverable => {
                self.undone.insert(*index);
                return;
            }
            _ => panic!("n{n} has no quorum for {op}"),
        };
        operation.ended = Some((self.time, outcome));
    }

    /// Removes the oldest matching message from the network, and returns it.
    pub fn lose(&mut self, from: usize, to: usize, kind: Kind) -> RegisterMessage {
        let is_it = |(f, t, message): &(usize, usize, RegisterMessage)| {
            (*f, *t) == (from, to) && message_kind(&message.body) == kind
        };
        let index = self.net.iter().position(is_it);
        let waiting: Vec<_> =
            self.net.iter().map(|(f, t, m)| (*f, *t, message_kind(&m.body))).collect();
        let index = index.unwrap_or_else(|| panic!("no {kind:?} {from} to {to} in {waiting:?}"));
        self.net.remove(index).unwrap().2
    }

    /// Delivers the oldest matching message.
    pub fn deliver(&mut self, from: usize, to: usize, kind: Kind) {
        let message = self.lose(from, to, kind);
        self.receive(from, to, message);
    }

    /// Delivers a message that was removed from the network before.
    pub fn receive(&mut self, from: usize, to: usize, message: RegisterMessage) {
        let trace = TraceContext::default();
        self.step(to, RegisterEvent::Received { from: node(from), message, trace });
    }

    /// Delivers a request and its response.
    pub fn round_trip(&mut self, from: usize, to: usize, kind: Kind) {
        let before = self.net.len();
        self.deliver(from, to, kind);
        let responses: Vec<_> = self.net.drain(before - 1..).collect();
        for (f, t, message) in responses {
            if (f, t) == (to, from) {
                self.receive(f, t, message);
            } else {
                self.net.push_back((f, t, message));
            }
        }
    }

    /// Delivers messages until none remain.
    pub fn deliver_all(&mut self) {
        while let Some((from, to, message)) = self.net.pop_front() {
            self.receive(from, to, message);
        }
    }

    /// Delivers all messages among these nodes; the rest wait.
    pub fn deliver_among(&mut self, which: &[usize]) {
        let is_among = |(from, to, _): &(usize, usize, RegisterMessage)| {
            which.contains(from) && which.contains(to)
        };
        while let Some(index) = self.net.iter().position(is_among) {
            let (from, to, message) = self.net.remove(index).unwrap();
            self.receive(from, to, message);
        }
    }

    /// Delivers all messages among these nodes, and loses the rest.
    pub fn deliver_only_among(&mut self, which: &[usize]) {
        self.deliver_among(which);
        self.lose_all();
    }

    pub fn lose_all(&mut self) {
        self.net.clear();
    }

    /// Advances time and ticks one node.
    pub fn advance(&mut self, n: usize, us: u64) {
        self.now += us;
        self.step(n, RegisterEvent::Tick);
    }

    /// Reads at a node that can reach only one other replica. That replica holds a different value,
    /// so a round has to decide.
    pub fn read_with(&mut self, n: usize, other: usize) {
        self.read(n);
        self.round_trip(n, other, Kind::Query);
        self.advance(n, 20_000);
        self.lose_all_except(n, other);
        self.deliver_among(&[n, other]);
    }

    /// Loses all messages except those between two nodes.
    pub fn lose_all_except(&mut self, a: usize, b: usize) {
        self.net.retain(|(from, to, _)| (*from, *to) == (a, b) || (*from, *to) == (b, a));
    }

    /// Advances time until a node starts a new ballot. Its resends until then are lost.
    pub fn retry(&mut self, n: usize) {
        for _ in 0..40 {
            let before: Vec<_> = self.net.iter().cloned().collect();
            self.now += 2 * S;
            self.step(n, RegisterEvent::Tick);
            let is_new = |(from, _, message): &&(usize, usize, RegisterMessage)| {
                *from == n && message_kind(&message.body) == Kind::Prepare
            };
            let ballots: BTreeSet<_> = before.iter().filter(is_new).map(prepare_ballot).collect();
            if self.net.iter().filter(is_new).any(|sent| !ballots.contains(&prepare_ballot(sent))) {
                let should_retain = |sent: &(usize, usize, RegisterMessage)| {
                    before.contains(sent) || !ballots.contains(&prepare_ballot(sent))
                };
                self.net.retain(should_retain);
                return;
            }
            self.net = before.into();
        }
        panic!("n{n} does not start a new ballot");
    }

    /// Responds to a node's oldest prepare to `other` with a conflict whose counter is far ahead,
    /// and lets the node retry.
    pub fn inject_high_conflict(&mut self, n: usize, other: usize) {
        let mut message = self.lose(n, other, Kind::Prepare);
        let PaxosMessage::Prepare { id, ballot, .. } = message.body else {
            panic!("not a prepare")
        };
        let promised = Ballot { counter: 1 << 40, ..ballot };
        message.body = PaxosMessage::Conflict { id, ballot, promised };
        self.lose_all();
        self.receive(other, n, message);
        self.retry(n);
    }

    /// Raises the counter of a node above those of the others.
    pub fn raise_counter(&mut self, n: usize) {
        let other = ObjectId::parse("other").unwrap();
        let waiting = self.net.len();
        for _ in 0..50 {
            self.next_op += 1;
            let (op, deadline) = (self.next_op, MonotonicUs(self.now + S));
            let trace = TraceContext::default();
            let operation = RegisterOp::Repair;
            self.step(
                n,
                RegisterEvent::Begin { op, id: other.clone(), operation, deadline, trace },
            );
            self.step(n, RegisterEvent::Abandon { op });
        }
        self.net.truncate(waiting);
    }

    /// Sets the wall clock, so that objects expire.
    pub fn expire(&mut self, wall_s: u64) {
        self.wall_s = wall_s;
        for operation in &mut self.history.operations {
            if operation.ended.is_none() {
                operation.wall.1 = wall_s;
            }
        }
    }

    pub fn counts(&self, n: usize) -> ShardStats {
        self.actors[n].registers.status().counts
    }

    /// Returns the value on a node's disk.
    pub fn held(&self, n: usize) -> Option<&Value> {
        self.actors[n].disk.get(&self.id).map(|register| &register.value)
    }

    /// Leaves the operations so far out of the verdict.
    pub fn forget_history(&mut self) {
        self.undone.extend(0..self.history.operations.len());
    }

    pub fn verdict(&self) -> Verdict {
        let mut history = History { operations: Vec::new(), ..self.history.clone() };
        for (index, operation) in self.history.operations.iter().enumerate() {
            if !self.undone.contains(&index) {
                history.operations.push(operation.clone());
            }
        }
        println!("{history}");
        history.check(100_000)
    }
}

fn owner(n: usize) -> ShardOwner {
    ShardOwner { node: node(n), group: GROUP.into(), incarnation: 1 }
}

fn prepare_ballot((_, _, message): &(usize, usize, RegisterMessage)) -> Option<Ballot> {
    match &message.body {
        PaxosMessage::Prepare { ballot, .. } => Some(*ballot),
        _ => None,
    }
}
