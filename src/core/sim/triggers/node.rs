//! A simulated node: its disk, its process, and the execution of their effects.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use rand::RngExt as _;

use super::{FENCES, Purpose, SimEvent, World, fences::Watch, rules::Caller};
use crate::{
    fixtures::node,
    group::table::Configuration,
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs, trace::TraceContext},
    register::{
        OpId, Register, RegisterEffect, RegisterEnv, RegisterEvent, RegisterFaults, RegisterOp,
        RegisterOptions, RegisterOutcome, Registers, ShardOwner, ShardState, Value, is_replica,
    },
    replicated_set::{ReplicatedSet, Roster, SetEvent},
    sim::kernel::{MS, S, pair},
    state_machine::{NoResponse, StateMachine, Ticket},
    trigger::{
        Catalog, Dispatcher, DispatcherEffect, DispatcherEnv, DispatcherEvent, FenceRecord,
        Follower, FollowerEvent, JoinRecord, PostFailure, RULE_OPTIONS, Replica, Rule, RuleSet,
        Sweep, TriggerStep,
    },
};

pub struct Node {
    pub id: NodeId,
    pub group: usize,
    pub generation: u64,
    pub process: Option<Process>,
    state: Option<ShardState>,
    pub registers: BTreeMap<ObjectId, Register>,
    /// `None` while it is no member. Its registers stay, as a rescan would fill them.
    pub incarnation: Option<u64>,
    /// It cannot reach the fences' home until then.
    pub lacks_fences_until: u64,
    /// What its disk has.
    pub rules: Vec<Arc<Rule>>,
    join: JoinRecord,
    pub fences: BTreeMap<ObjectId, FenceRecord>,
    pub has_all_fences: bool,
}

pub struct Process {
    registers: Registers,
    pub dispatcher: Dispatcher,
    pub catalog: Catalog,
    pub rules: ReplicatedSet<RuleSet>,
    pub roster: Roster,
    pub callers: BTreeMap<Ticket, Caller>,
    pub follower: Option<Follower>,
    pub watch: Option<Watch>,
    /// The fences of which the promise lets it use an older version.
    pub may_lag: BTreeSet<ObjectId>,
    alive: BTreeSet<NodeId>,
    jobs: VecDeque<RegisterEffect>,
    operations: BTreeMap<OpId, (ObjectId, Purpose)>,
    tick_at: u64,
}

struct Env<'a> {
    this: NodeId,
    registers: &'a BTreeMap<ObjectId, Register>,
    catalog: &'a Catalog,
    alive: &'a BTreeSet<NodeId>,
    group: &'a Configuration,
}

impl RegisterEnv for Env<'_> {
    fn register(&self, id: &ObjectId) -> Result<Option<Register>, String> {
        Ok(self.registers.get(id).cloned())
    }

    fn catalog(&self) -> Option<&Catalog> {
        Some(self.catalog)
    }
}

impl DispatcherEnv for Env<'_> {
    fn catalog(&self) -> &Catalog {
        self.catalog
    }

    fn replica(&self, id: &ObjectId) -> Result<Option<Replica>, NoResponse> {
        let stored = self.registers.get(id).filter(|_| is_replica(self.this, id, self.group));
        Ok(stored.cloned().and_then(Register::into_subject))
    }

    fn this(&self) -> NodeId {
        self.this
    }

    fn responsible(&self, id: &ObjectId) -> Option<NodeId> {
        self.group.layout().replicas(id).into_iter().find(|it| self.alive.contains(it))
    }
}

impl Node {
    pub fn new(n: usize, group: usize) -> Self {
        let (registers, fences) = Default::default();
        Self {
            id: node(n as u8 + 1),
            group,
            generation: 0,
            process: None,
            state: None,
            registers,
            incarnation: Some(1),
            lacks_fences_until: 0,
            rules: Vec::new(),
            join: JoinRecord::default(),
            fences,
            has_all_fences: false,
        }
    }
}

impl World {
    pub(super) fn process(&mut self, n: usize) -> &mut Process {
        self.nodes[n].process.as_mut().unwrap()
    }

    pub(super) fn start(&mut self, n: usize) {
        self.trace(n, || "starts".into());
        let node = &mut self.nodes[n];
        let mut catalog = Catalog::restore(node.rules.clone(), node.join.clone());
        catalog.faults = self.bugs;
        let rules = ReplicatedSet::new(
            Arc::new(catalog.rules().clone()),
            node.join.membership.clone(),
            RULE_OPTIONS,
        );
        let owner =
            ShardOwner { node: node.id, group: format!("g{}", node.group).into(), incarnation: 1 };
        let faults = RegisterFaults { triggers: self.bugs, ..RegisterFaults::default() };
        let options = RegisterOptions { faults, ..RegisterOptions::default() };
        node.generation += 1;
        node.process = Some(Process {
            registers: Registers::new(owner, node.state.clone(), None, options),
            dispatcher: Dispatcher::with_faults(self.bugs),
            catalog,
            rules,
            roster: Roster::default(),
            callers: BTreeMap::new(),
            follower: None,
            watch: None,
            may_lag: BTreeSet::new(),
            alive: [node.id].into(),
            jobs: VecDeque::new(),
            operations: BTreeMap::new(),
            tick_at: u64::MAX,
        });
        let chain = vec![self.groups[node.group].clone()];
        self.step_registers(n, RegisterEvent::Configured { chain });
        let histories = self.process(n).catalog.histories().to_vec();
        if !histories.is_empty() {
            self.step_dispatcher(n, DispatcherEvent::Rules(histories));
        }
        self.update_roster(n);
        self.report_liveness();
    }

    pub(super) fn crash(&mut self, n: usize) {
        self.trace(n, || "crashes".into());
        let mut process = self.nodes[n].process.take().unwrap();
        let durable = self.rng.random_range(0..=process.jobs.len());
        process.jobs.drain(..durable).for_each(|job| drop(self.store(n, job)));
        for (id, purpose) in process.operations.into_values() {
            self.on_outcome(&id, purpose, RegisterOutcome::Unknown);
        }
        self.count("crashes");
        self.report_liveness();
    }

    pub(super) fn report_liveness(&mut self) {
        (0..self.nodes.len()).for_each(|n| self.post(700 * MS, n, SimEvent::Liveness));
    }

    pub(super) fn handle(&mut self, n: usize, event: SimEvent) {
        match event {
            SimEvent::Tick => {
                self.process(n).tick_at = u64::MAX;
                self.step_registers(n, RegisterEvent::Tick);
                self.step_dispatcher(n, DispatcherEvent::Tick);
                self.step_rules(n, SetEvent::Tick);
                if self.process(n).follower.as_ref().is_some_and(|it| it.next_due().is_some()) {
                    self.step_follower(n, FollowerEvent::Tick);
                }
            }
            SimEvent::Stored => {
                let job = self.process(n).jobs.pop_front().unwrap();
                let (event, ids) = self.store(n, job);
                self.step_registers(n, event);
                self.post(2 * MS, n, SimEvent::Dispatcher(DispatcherEvent::Stored(ids)));
            }
            SimEvent::Register(from, message) => {
                let (from, trace) = (self.nodes[from].id, TraceContext::default());
                self.step_registers(n, RegisterEvent::Received { from, message, trace });
            }
            SimEvent::Dispatcher(event) => self.step_dispatcher(n, event),
            SimEvent::Loaded => self.load_fences(n),
            SimEvent::Follow => self.follow(n),
            SimEvent::Read { id, snapshot } => self.read_fence(n, id, snapshot),
            SimEvent::Follower(event) => self.step_follower(n, event),
            SimEvent::Rules(event) => self.step_rules(n, event),
            SimEvent::RuleRequest { from, generation, exchange, request } => self.on_rule_request(
                n,
                from,
                Caller::Peer { node: from, generation, exchange },
                request,
            ),
            SimEvent::RulesStored(rules, join) => {
                (self.nodes[n].rules, self.nodes[n].join) = (rules, join);
                self.step_rules(n, SetEvent::Stored(Ok(())));
            }
            SimEvent::Report { number, digest, is_relay } => {
                self.on_report(n, number, digest, is_relay)
            }
            SimEvent::Confirm(id, doubt) => {
                let found = Some(&self.fences[&doubt.fence])
                    .filter(|it| it.area.is_some())
                    .map(|it| it.version);
                self.process(n).catalog.fences_mut(FENCES).unwrap().confirm(
                    &doubt.fence,
                    doubt.version,
                    found,
                );
                self.count("confirmations");
                self.step_dispatcher(n, DispatcherEvent::Finished { id, result: Ok(None) });
            }
            SimEvent::Liveness => {
                self.update_roster(n);
                let is_alive = |m: &usize| {
                    self.nodes[*m].process.is_some() && !self.cuts.contains(&pair(n, *m))
                };
                let alive =
                    (0..self.nodes.len()).filter(is_alive).map(|m| self.nodes[m].id).collect();
                if std::mem::replace(&mut self.process(n).alive, alive) != self.process(n).alive {
                    self.step_dispatcher(n, DispatcherEvent::Members);
                }
            }
            SimEvent::JobRequest { job, index, request } => {
                self.on_job_request(job, index, *request)
            }
            SimEvent::Restart => self.start_or_join(n),
            SimEvent::Heal => {
                self.cuts.retain(|(a, b)| *a != n && *b != n);
                self.report_liveness();
            }
        }
    }

    /// Makes a job durable. Returns its completion, and the objects that it has written.
    fn store(&mut self, n: usize, job: RegisterEffect) -> (RegisterEvent, Vec<(ObjectId, bool)>) {
        let node = &mut self.nodes[n];
        match job {
            RegisterEffect::Persist { ticket, state, writes } => {
                node.state = state.or(node.state.take());
                let ids = writes
                    .iter()
                    .map(|(id, it)| (id.clone(), it.as_ref().is_some_and(Register::is_urgent)))
                    .collect();
                for (id, register) in writes {
                    match register {
                        Some(register) => node.registers.insert(id, register),
                        None => node.registers.remove(&id),
                    };
                }
                (RegisterEvent::Persisted { ticket }, ids)
            }
            RegisterEffect::InstallConfiguration { state } => {
                let epoch = node.state.insert(state).configuration.epoch;
                (RegisterEvent::ConfigurationInstalled { epoch }, Vec::new())
            }
            other => unreachable!("{other:?} is no job"),
        }
    }

    pub(super) fn begin(
        &mut self,
        n: usize,
        id: &ObjectId,
        operation: RegisterOp,
        purpose: Purpose,
    ) {
        self.trace(n, || format!("begins {purpose:?} on {id}: {operation:?}"));
        let (op, deadline) = (self.queue.number(), MonotonicUs(self.now + 2 * S));
        self.process(n).operations.insert(op, (id.clone(), purpose));
        let (id, trace) = (id.clone(), TraceContext::default());
        self.step_registers(n, RegisterEvent::Begin { op, id, operation, deadline, trace });
    }

    fn step_registers(&mut self, n: usize, event: RegisterEvent) {
        let now = self.time();
        let Node { id, group, process, registers, .. } = &mut self.nodes[n];
        let Process { registers: machine, catalog, alive, .. } = process.as_mut().unwrap();
        let env = Env { this: *id, registers, catalog, alive, group: &self.groups[*group] };
        for effect in machine.step(now, event, &env) {
            match effect {
                RegisterEffect::Persist { .. } | RegisterEffect::InstallConfiguration { .. } => {
                    self.process(n).jobs.push_back(effect);
                    self.post(5 * MS, n, SimEvent::Stored);
                }
                RegisterEffect::Send { to, message, .. } => {
                    let to = self.nodes.iter().position(|node| node.id == to).unwrap();
                    self.send(n, to, SimEvent::Register(n, message));
                }
                RegisterEffect::End { op, ended } => self.on_end(n, op, ended),
                RegisterEffect::Learned(chosen) => {
                    self.count("notices");
                    self.post(2 * MS, n, SimEvent::Dispatcher(DispatcherEvent::Chosen(chosen)));
                }
                _ => {}
            }
        }
        self.plan_tick(n);
    }

    fn on_end(&mut self, n: usize, op: OpId, ended: RegisterOutcome) {
        let (id, purpose) = self.process(n).operations.remove(&op).unwrap();
        self.trace(n, || format!("ends {purpose:?} on {id}: {ended:?}"));
        let event = match (purpose, ended) {
            (Purpose::Task, ended) => {
                DispatcherEvent::Finished { id, result: ended.into_tracking() }
            }
            (Purpose::Acknowledgement, ended) => {
                DispatcherEvent::Acknowledged { id, chosen: ended.into_tracking().ok().flatten() }
            }
            (purpose, ended) => return self.on_outcome(&id, purpose, ended),
        };
        self.post(2 * MS, n, SimEvent::Dispatcher(event));
    }

    pub(super) fn step_dispatcher(&mut self, n: usize, event: DispatcherEvent) {
        let now = self.time();
        let Node { id, group, process, registers, .. } = &mut self.nodes[n];
        let Process { dispatcher, catalog, alive, .. } = process.as_mut().unwrap();
        let env = Env { this: *id, registers, catalog, alive, group: &self.groups[*group] };
        for effect in dispatcher.step(now, event, &env) {
            match effect {
                DispatcherEffect::Scan(sweep, _) => {
                    let page = DispatcherEvent::Scanned(Ok((self.scan(n, &sweep), None)));
                    self.post(20 * MS, n, SimEvent::Dispatcher(page));
                }
                DispatcherEffect::Run(id, step) => {
                    let is_task = step == TriggerStep::Evaluate;
                    let purpose = if is_task { Purpose::Task } else { Purpose::Acknowledgement };
                    self.begin(n, &id, RegisterOp::Trigger(step), purpose);
                }
                DispatcherEffect::Repair { id, responsible } => {
                    self.begin(n, &id, RegisterOp::RepairReplica(responsible), Purpose::Task)
                }
                DispatcherEffect::Confirm(id, doubt) => {
                    self.post(20 * MS, n, SimEvent::Confirm(id, doubt))
                }
                DispatcherEffect::CatchUp(id) => {
                    self.begin(n, &id, RegisterOp::Repair, Purpose::Nobody)
                }
                DispatcherEffect::Flush { id, chosen, .. } => self.flush(n, &id, chosen),
                DispatcherEffect::Post { rule, id, events } => {
                    let accepted = self.consume(&id, events);
                    let status = [None, Some(400)][self.rng.random_range(0..2)];
                    let failure =
                        PostFailure { status, retry_after_ms: None, reason: String::new() };
                    let failure = accepted.is_empty().then_some(failure);
                    let posted =
                        DispatcherEvent::Posted { trigger: rule.created, id, accepted, failure };
                    self.post(50 * MS, n, SimEvent::Dispatcher(posted));
                }
            }
        }
        self.plan_tick(n);
    }

    fn scan(&self, n: usize, Sweep { within, .. }: &Sweep) -> Vec<ObjectId> {
        let is_within = |value: &Value| {
            let spot = value.object().and_then(|object| object.spot());
            within.is_none_or(|within| spot.is_some_and(|spot| within.contains(spot.at)))
        };
        let found =
            self.nodes[n].registers.iter().filter(|(_, register)| is_within(&register.value));
        found.map(|(id, _)| id.clone()).collect()
    }

    pub(super) fn plan_tick(&mut self, n: usize) {
        let (now, generation) = (self.now, self.nodes[n].generation);
        let process = self.process(n);
        let due = [
            process.registers.next_due(),
            process.dispatcher.next_due(),
            process.rules.next_due(),
            process.follower.next_due(),
        ]
        .into_iter()
        .flatten()
        .min();
        if let Some(at) = due.map(|due| due.0.max(now)).filter(|at| *at < process.tick_at) {
            process.tick_at = at;
            self.queue.push(at, (n, Some(generation), SimEvent::Tick));
        }
    }
}
