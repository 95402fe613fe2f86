//! A simulated node: its disk, its state machines, and the execution of their effects.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;

use super::{MS, Origin, S, SimEvent, World, calls::Caller, group_name};
use crate::{
    group::table::Configuration,
    home::{GroupName, HomeEpoch, group_message::ObjectOp},
    model::{
        hlc::ClockStatus,
        node_id::NodeId,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
        trace::TraceContext,
    },
    register::{
        OpId, RegisterEffect, RegisterEvent, RegisterMessage, RegisterOp, RegisterOptions,
        Registers, ShardOwner,
    },
    sim::disk::Disk,
    state_machine::{Now, StateMachine as _},
    transaction::{
        TransactionCoordinator, TransactionEffect, TransactionEnv, TransactionEvent,
        TransactionOptions, TransactionStats, TransactionStep,
    },
};

const SWEEP_INTERVAL_US: u64 = 2 * S;

pub struct Node {
    id: NodeId,
    pub group: usize,
    clock_lead_ms: u64,
    pub disk: Disk,
    pub process: Option<Box<Process>>,
    pub generation: u64,
}

pub struct Process {
    registers: Registers,
    pub coordinator: TransactionCoordinator,
    tick_at: u64,
    /// The caller of each register operation, with the number and the request of its call.
    pub callers: BTreeMap<OpId, (Origin, u64, Option<usize>)>,
    /// A planned death: after how many more effects of the coordinator, and for how long.
    pub death: Option<(u32, u64)>,
}

impl Node {
    pub fn new(n: usize, group: usize, clock_lead_ms: u64) -> Self {
        Self {
            id: NodeId::from_key([n as u8 + 1; 32]),
            group,
            clock_lead_ms,
            disk: Disk::default(),
            process: None,
            generation: 0,
        }
    }

    /// Returns the intents on the disk, with their lock numbers.
    pub fn intents(&self) -> Vec<(ObjectId, Version)> {
        let registers = self.disk.registers.iter();
        registers.filter_map(|(id, it)| Some((id.clone(), it.lineage.intent()?.lock))).collect()
    }
}

struct LostGroups<'a>(&'a BTreeSet<GroupName>);

impl TransactionEnv for LostGroups<'_> {
    fn is_lost(&self, group: &GroupName) -> bool {
        self.0.contains(group)
    }
}

impl World {
    pub(super) fn time(&mut self, n: usize) -> Now {
        Now {
            wall: UnixMs(self.wall().0 + self.nodes[n].clock_lead_ms),
            clock: ClockStatus::InSync,
            entropy: self.rng.random(),
            ..Now::at(MonotonicUs(self.now))
        }
    }

    pub(super) fn start(&mut self, n: usize) {
        let group = self.nodes[n].group;
        let configuration = Configuration {
            epoch: 1,
            members: self.nodes.iter().filter(|it| it.group == group).map(|it| it.id).collect(),
            replication_factor: 3,
            federated: (self.plan.sizes.len() > 1).then_some(HomeEpoch::NONE),
            ..Configuration::empty().clone()
        };
        let mut registers = RegisterOptions::default();
        registers.faults.transactions = self.bugs.rules;
        let options = TransactionOptions { faults: self.bugs.rules, ..Default::default() };
        let node = &mut self.nodes[n];
        let owner = ShardOwner { node: node.id, group: group_name(group), incarnation: 1 };
        node.generation += 1;
        node.process = Some(Box::new(Process {
            registers: Registers::new(owner, node.disk.state.clone(), None, registers),
            coordinator: TransactionCoordinator::new(options, TransactionStats::default()),
            tick_at: u64::MAX,
            callers: BTreeMap::new(),
            death: None,
        }));
        self.trace(n, || "starts".into());
        self.step_registers(n, RegisterEvent::Configured { chain: vec![configuration] });
        let delay_us = self.rng.random_range(0..SWEEP_INTERVAL_US);
        self.post(delay_us, self.origin(n), SimEvent::Sweep);
    }

    /// Kills a process. Some of its oldest disk jobs complete.
    pub(super) fn crash(&mut self, n: usize, downtime_us: u64) {
        self.trace(n, || "crashes".into());
        for job in self.nodes[n].disk.crash(&mut self.rng) {
            self.write(n, job);
        }
        self.nodes[n].process = None;
        self.count("crashes");
        self.schedule(downtime_us, n, SimEvent::Restart);
    }

    /// Makes a job durable, and returns its completion.
    fn write(&mut self, n: usize, job: RegisterEffect) -> RegisterEvent {
        let (completion, stored) = self.nodes[n].disk.write(job);
        for (id, register) in stored {
            self.trace(n, || format!("stores {id} {register:?}"));
            let (majority, moment) = (self.plan.sizes[self.nodes[n].group] / 2 + 1, self.moment());
            self.history.on_accepted(&register, (n, majority), moment);
        }
        completion
    }

    pub(super) fn on_stored(&mut self, n: usize) {
        let Some(job) = self.nodes[n].disk.jobs.pop_front() else { return };
        let event = self.write(n, job);
        self.step_registers(n, event);
    }

    pub(super) fn on_register_message(&mut self, n: usize, from: NodeId, message: RegisterMessage) {
        let trace = TraceContext::default();
        self.step_registers(n, RegisterEvent::Received { from, message, trace });
    }

    pub(super) fn on_sweep(&mut self, n: usize) {
        self.post(SWEEP_INTERVAL_US, self.origin(n), SimEvent::Sweep);
        self.step_coordinator(n, TransactionEvent::Sweep { intents: self.nodes[n].intents() });
    }

    pub(super) fn on_tick(&mut self, n: usize) {
        if self.process(n).tick_at == self.now {
            self.process(n).tick_at = u64::MAX;
            self.step_registers(n, RegisterEvent::Tick);
            self.step_coordinator(n, TransactionEvent::Tick);
        }
    }

    fn arm_timer(&mut self, n: usize) {
        let now = self.now;
        let Process { registers, coordinator, tick_at, .. } = self.process(n);
        let due = [registers.next_due(), coordinator.next_due()].into_iter().flatten().min();
        if let Some(due) = due.map(|due| due.0.max(now)).filter(|due| due < tick_at) {
            *tick_at = due;
            self.post(due - now, self.origin(n), SimEvent::Tick);
        }
    }

    pub(super) fn step_registers(&mut self, n: usize, event: RegisterEvent) {
        let now = self.time(n);
        let node = &mut self.nodes[n];
        for effect in node.process.as_mut().unwrap().registers.step(now, event, &node.disk) {
            match effect {
                RegisterEffect::Send { to, message, .. } => {
                    let to = self.nodes.iter().position(|node| node.id == to).unwrap();
                    let event = SimEvent::Register(self.nodes[n].id, message);
                    self.send(n, self.origin(to), self.plan.loss, event);
                }
                RegisterEffect::End { op, ended } => self.on_ended(n, op, ended),
                RegisterEffect::Changed(_)
                | RegisterEffect::Learned(_)
                | RegisterEffect::Missed { .. } => {}
                job => {
                    self.nodes[n].disk.jobs.push_back(job);
                    let delay_us = self.rng.random_range(0..2 * MS);
                    self.post(delay_us, self.origin(n), SimEvent::Stored);
                }
            }
        }
        self.arm_timer(n);
    }

    pub(super) fn step_coordinator(&mut self, n: usize, event: TransactionEvent) {
        let now = self.time(n);
        let coordinator = &mut self.nodes[n].process.as_mut().unwrap().coordinator;
        for effect in coordinator.step(now, event, &LostGroups(&self.lost_groups)) {
            self.trace(n, || format!("emits {effect:?}"));
            let death = kind_of_death(&effect);
            self.execute(n, effect);
            match &mut self.process(n).death {
                Some((0, downtime_us)) => {
                    let downtime_us = *downtime_us;
                    self.count(death);
                    return self.crash(n, downtime_us);
                }
                Some((effects, _)) => *effects -= 1,
                None => {}
            }
        }
        self.arm_timer(n);
    }

    fn execute(&mut self, n: usize, effect: TransactionEffect) {
        match effect {
            TransactionEffect::Execute { ticket, id, operation, deadline, trace } => {
                let request = trace.trace.0 as usize;
                let operation = match operation {
                    ObjectOp::Read => RegisterOp::Read,
                    ObjectOp::Transaction(step) => {
                        if let TransactionStep::Commit { lock, .. } = *step {
                            let at = self.queue.number();
                            self.history.on_commit_sent(request, lock, at);
                        }
                        RegisterOp::Transaction(step)
                    }
                    other => panic!("{other:?} is no operation of a coordinator"),
                };
                self.call_home(n, Caller::Coordinator(ticket, request), (id, operation), deadline);
            }
            TransactionEffect::SaveRolledBack { ticket, id, locked } => {
                let saved = self.saved.as_mut().map(|saved| saved.push((id, locked.intent.next)));
                let event = TransactionEvent::Saved { ticket, is_durable: saved.is_some() };
                self.post(MS, self.origin(n), SimEvent::Coordinator(event));
            }
            TransactionEffect::Repair { id } => {
                self.call_locally(n, Caller::Nobody, (id, RegisterOp::Repair))
            }
            TransactionEffect::Complete { op, result } => self.on_complete(op as usize, result),
            TransactionEffect::Resume { op, outcome } => self.on_resume(n, op as usize, outcome),
        }
    }
}

fn kind_of_death(last: &TransactionEffect) -> &'static str {
    match last {
        TransactionEffect::Execute { operation: ObjectOp::Transaction(step), .. } => match **step {
            TransactionStep::Lock(_) => "deaths after a lock",
            TransactionStep::Commit { .. } => "deaths after a commit",
            TransactionStep::Abort { .. } => "deaths after an abort",
            TransactionStep::Apply { .. } => "deaths after an apply",
            TransactionStep::Release { .. } => "deaths after a release",
        },
        _ => "other deaths",
    }
}
