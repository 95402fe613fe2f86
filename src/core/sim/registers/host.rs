//! A simulated machine: its disk, its pending disk jobs, and its process, if one runs.

use std::collections::{BTreeMap, VecDeque};

use crate::{
    boot::BootRegistry,
    group::table::Configuration,
    home::{HomeEpoch, OwnershipChange},
    model::{
        hlc::{HybridClock, Skew},
        node_id::NodeId,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
        trace::TraceContext,
    },
    register::{
        Ballot, Declined, OpId, PaxosMessage, Register, RegisterEffect, RegisterEnv, RegisterEvent,
        RegisterOp, RegisterOutcome, Registers, ShardOwner, ShardState, Value, is_replica,
        is_rescanned,
    },
    sim::disk::store,
    state_machine::{StateMachine, Ticket},
};
use rand::RngExt as _;

use super::{
    GROUP, MS, SimEvent, World,
    clones::{BootBugs, BootRecords},
};

pub struct Machine {
    pub id: NodeId,
    pub incarnation: u64,
    /// Whether it has lost its disk while its old incarnation is still in the group table.
    pub is_lost: bool,
    pub disk: Disk,
    pub jobs: VecDeque<Job>,
    /// Completion time of the newest job.
    pub busy_until: u64,
    pub process: Option<Box<Process>>,
    pub generation: u64,
    pub wall_offset_ms: i64,
    pub monotonic_offset: u64,
    /// Fast writes that are not replicated yet. They are durable at once.
    pub outbox: BTreeMap<ObjectId, Value>,
    pub fast_clock: HybridClock,
    /// This machine will never submit a fast write at or below this version.
    pub watermark: Version,
    /// Whether the disk is known to be as the last process left it.
    pub has_boot_marker: bool,
}

#[derive(Default, Clone)]
pub struct Disk {
    pub state: Option<ShardState>,
    pub registers: BTreeMap<ObjectId, Register>,
    /// The configuration that a node restarts with if it forgets later ones.
    pub first: Option<Configuration>,
    pub boots: Option<BootRecords>,
}

/// A pending disk write. Jobs complete in order.
pub enum Job {
    Persist(Ticket, Option<ShardState>, Vec<(ObjectId, Option<Register>)>),
    InstallConfiguration(ShardState),
}

pub struct Process {
    pub registers: Registers,
    pub boots: Option<BootRegistry>,
    pub tick_at: u64,
    pub ops: BTreeMap<OpId, PendingRequest>,
    pub next_op: OpId,
    pub next_ticket: Ticket,
}

/// The purpose of an operation in flight.
pub enum PendingRequest {
    /// A client operation, with its index in the object's history.
    Client(ObjectId, usize),
    /// The merge of a fast write.
    Merge(ObjectId, Version),
    /// A tombstone purge.
    Purge(ObjectId, Version),
    /// An ownership change, with its start time and the highest home epoch that the register had
    /// reported by then.
    ChangeOwnership(ObjectId, OwnershipChange, (u64, HomeEpoch)),
    Move(ObjectId),
    /// An operation that no history records.
    Other,
}

/// A process's view of its disk. It must never read a register with a pending write, which it has
/// in memory.
pub struct DiskEnv<'a> {
    disk: &'a Disk,
    jobs: &'a VecDeque<Job>,
    declines: Option<Declined>,
}

impl RegisterEnv for DiskEnv<'_> {
    fn register(&self, id: &ObjectId) -> Result<Option<Register>, String> {
        let is_pending = |job: &Job| match job {
            Job::Persist(_, _, writes) => writes.iter().any(|(written, _)| written == id),
            Job::InstallConfiguration(_) => true,
        };
        assert!(!self.jobs.iter().any(is_pending), "{id} is read while it is being written");
        Ok(self.disk.registers.get(id).cloned())
    }

    /// Like the store, it does not notice a corrupt value.
    fn accepted_ballot(&self, id: &ObjectId) -> Option<Ballot> {
        let register = self.register(id).ok()??;
        let is_known =
            register.accepted != Ballot::NONE && !matches!(register.value, Value::Unrecoverable(_));
        is_known.then_some(register.accepted)
    }

    fn store_refusal(&self) -> Option<(Declined, String)> {
        self.declines.map(|what| (what, "the disk is full".into()))
    }
}

impl Machine {
    pub fn new(id: NodeId, wall_offset_ms: i64) -> Self {
        Self {
            fast_clock: HybridClock::for_outbox(id.tag(), None),
            id,
            incarnation: 1,
            is_lost: false,
            disk: Disk::default(),
            jobs: VecDeque::new(),
            busy_until: 0,
            process: None,
            generation: 0,
            wall_offset_ms,
            monotonic_offset: wall_offset_ms as u64 * 7_919 * MS,
            outbox: BTreeMap::new(),
            watermark: Version::default(),
            has_boot_marker: false,
        }
    }

    /// Issues a fast write's version, above `base`.
    pub fn fast_version(&mut self, wall: UnixMs, base: Option<Version>) -> Version {
        self.fast_clock.tick_above(wall, base, Skew::default())
    }

    pub fn env(&self, declines: Option<Declined>) -> DiskEnv<'_> {
        DiskEnv { disk: &self.disk, jobs: &self.jobs, declines }
    }

    /// Makes a job durable, together with the registry's records of other members' boots.
    fn apply(&mut self, job: &Job, no_purge: bool, bugs: BootBugs) {
        let registry = self.process.as_ref().and_then(|process| process.boots.as_ref());
        if let Some(records) = &mut self.disk.boots {
            records.on_batch_persisted(registry, bugs);
        }
        match job {
            Job::Persist(_, state, writes) => {
                if let Some(state) = state {
                    self.disk.state = Some(state.clone());
                }
                store(&mut self.disk.registers, writes.iter().cloned());
            }
            Job::InstallConfiguration(state) => {
                let configuration = &state.configuration;
                self.disk.first.get_or_insert_with(|| configuration.clone());
                // A purge ends at some time before the next installation. Even nodes take the earliest.
                let last = self.disk.state.as_ref().map(|state| &state.configuration);
                let due = [last, self.id.tag().is_multiple_of(2).then_some(configuration)];
                for stable in due.into_iter().flatten().filter(|it| !it.is_joint() && !no_purge) {
                    self.disk.registers.retain(|id, _| is_replica(self.id, id, stable));
                }
                self.disk.state = Some(state.clone());
            }
        }
    }

    /// Returns the objects that a rescan must cover.
    fn to_rescan(&self, configuration: &Configuration) -> Vec<ObjectId> {
        let held = self.disk.registers.iter();
        let is_accepted = |held: &Register| held.accepted > Ballot::NONE || held.value.is_damaged();
        let accepted = held.filter(|(_, held)| is_accepted(held)).map(|(id, _)| id);
        accepted.filter(|id| is_rescanned(id, configuration)).cloned().collect()
    }
}

impl World {
    /// Starts a machine's process.
    pub fn start(&mut self, n: usize) {
        let machine = &mut self.machines[n];
        if machine.process.is_some() {
            return;
        }
        machine.generation += 1;
        let boots = self.begin_boot(n);
        let machine = &mut self.machines[n];
        let owner =
            ShardOwner { node: machine.id, group: GROUP.into(), incarnation: machine.incarnation };
        let state = machine.disk.state.clone();
        let greatest = machine.disk.registers.values().filter_map(|r| r.value.version()).max();
        let registers = Registers::new(owner, state, greatest, self.plan.options.clone());
        let due = registers.next_due();
        machine.process = Some(Box::new(Process {
            registers,
            boots,
            tick_at: u64::MAX,
            ops: BTreeMap::new(),
            next_op: 0,
            next_ticket: Ticket(1),
        }));
        self.print_trace(n, || "starts".into());
        self.report_boot_acks(n);
        if due.is_some() {
            let generation = Some(self.machines[n].generation);
            self.schedule(0, n, generation, SimEvent::Tick);
        }
        let soon = self.rng.random_range(0..50 * MS);
        self.schedule(soon, n, None, SimEvent::Learn);
    }

    /// Kills a machine's process. Some of its oldest jobs are durable, the others are lost.
    pub fn crash(&mut self, n: usize) {
        let persisted = self.rng.random_range(0..=self.machines[n].jobs.len());
        self.print_trace(n, || format!("crashes, {persisted} pending jobs survive"));
        let no_purge = self.bugs.no_purge;
        let forgets = self.bugs.epoch_is_not_durable && self.rng.random_bool(0.5);
        let is_refused = self.is_refused_by_all(n);
        let machine = &mut self.machines[n];
        let jobs = std::mem::take(&mut machine.jobs);
        for job in jobs.iter().take(persisted) {
            self.oracle.on_persisted(job, is_refused);
            machine.apply(job, no_purge, self.bugs.boots);
        }
        if let (true, Some(state), Some(first)) =
            (forgets, &mut machine.disk.state, &machine.disk.first)
        {
            state.configuration = first.clone();
        }
        machine.generation += 1;
        machine.busy_until = 0;
        let walls = self.wall_bounds();
        if let Some(process) = self.machines[n].process.take() {
            // Their outcomes stay unknown.
            self.oracle.observe_clocks(process.ops.values(), walls);
        }
        self.oracle.crashes += 1;
    }

    /// Wipes the disk. The machine restarts under a new incarnation.
    pub fn wipe(&mut self, n: usize) {
        self.crash(n);
        self.print_trace(n, || "loses its disk".into());
        let lost: Vec<_> = std::mem::take(&mut self.machines[n].outbox).into_iter().collect();
        self.oracle.lost(lost);
        let machine = &mut self.machines[n];
        machine.disk = Disk::default();
        if !self.bugs.amnesia {
            machine.incarnation += 1;
            machine.is_lost = true;
        }
        self.oracle.wipes += 1;
        self.start(n);
    }

    /// Completes a machine's oldest job.
    pub fn on_stored(&mut self, n: usize) {
        let is_refused = self.is_refused_by_all(n);
        if let Some(ticket) = self.refuses_next(n) {
            self.machines[n].jobs.pop_front();
            return self.on_persist_refused(n, ticket);
        }
        let no_purge = self.bugs.no_purge;
        let machine = &mut self.machines[n];
        let Some(job) = machine.jobs.pop_front() else { return };
        if let Job::Persist(_, _, writes) = &job {
            for (id, register) in writes {
                let before = machine.disk.registers.get(id);
                if let (Some(before), Some(after)) = (before, register) {
                    assert!(before.promised <= after.promised, "{id} promises less than before");
                }
                if let (Some(Register { value: Value::Tombstone(it), .. }), None) =
                    (before, register)
                {
                    let last = self.oracle.dropped.entry(id.clone()).or_default();
                    *last = it.version.max(*last);
                }
            }
        }
        self.oracle.on_persisted(&job, is_refused);
        machine.apply(&job, no_purge, self.bugs.boots);
        match job {
            Job::Persist(ticket, ..) => self.step(n, RegisterEvent::Persisted { ticket }),
            Job::InstallConfiguration(state) => {
                let epoch = state.configuration.epoch;
                self.step(n, RegisterEvent::ConfigurationInstalled { epoch });
                if state.configuration.is_joint() {
                    self.list_rescan(n, epoch, None);
                }
            }
        }
    }

    /// Delivers a page of one or two objects, as they are on the disk now.
    pub fn list_rescan(&mut self, n: usize, epoch: u64, after: Option<&ObjectId>) {
        let machine = &self.machines[n];
        let Some(state) = &machine.disk.state else { return };
        let mut ids = machine.to_rescan(&state.configuration);
        ids.retain(|id| Some(id) > after);
        let len = 1 + n % 2;
        let next = (ids.len() > len).then(|| ids[len - 1].clone());
        ids.truncate(len);
        self.step(n, RegisterEvent::RescanListed { epoch, ids, next });
    }

    fn enqueue_job(&mut self, n: usize, job: Job) {
        let wait =
            if self.plan.fsync_us == 0 { 0 } else { self.rng.random_range(0..self.plan.fsync_us) };
        let machine = &mut self.machines[n];
        let done = (self.now + wait).max(machine.busy_until);
        machine.busy_until = done;
        machine.jobs.push_back(job);
        let generation = Some(machine.generation);
        self.schedule(done - self.now, n, generation, SimEvent::Stored);
    }

    /// Executes one effect of a process.
    pub fn execute(&mut self, n: usize, effect: RegisterEffect) {
        match effect {
            RegisterEffect::Persist { ticket, state, writes } => {
                let machine = &mut self.machines[n];
                let process = machine.process.as_mut().unwrap();
                assert_eq!(ticket, process.next_ticket, "tickets are given in order");
                process.next_ticket.issue();
                let is_installing =
                    machine.jobs.iter().any(|job| matches!(job, Job::InstallConfiguration(_)));
                assert!(!is_installing, "nothing is persisted during a configuration install");
                if self.is_queue_full(n) {
                    // Refused at once, before earlier jobs complete.
                    let generation = Some(self.machines[n].generation);
                    return self.schedule(0, n, generation, SimEvent::Refused(ticket));
                }
                self.enqueue_job(n, Job::Persist(ticket, state, writes.into_vec()));
            }
            RegisterEffect::InstallConfiguration { state } => {
                self.print_trace(n, || format!("installs {}", state.configuration.epoch));
                assert!(
                    self.machines[n].jobs.is_empty(),
                    "all writes are durable before an install"
                );
                self.enqueue_job(n, Job::InstallConfiguration(state));
            }
            RegisterEffect::Send { to, message, .. } => {
                if !self.bugs.blind {
                    self.assert_durable(n, &message.body);
                }
                if let PaxosMessage::Promise { id, .. }
                | PaxosMessage::PromiseSameValue { id, .. } = &message.body
                {
                    self.on_promised(n, id);
                }
                self.send(n, to, &message);
            }
            RegisterEffect::End { op, ended } => self.end(n, op, ended),
            // `sweep` repairs any object at any time.
            RegisterEffect::Changed(_)
            | RegisterEffect::Learned(_)
            | RegisterEffect::Missed { .. } => {}
            RegisterEffect::ListRescan { epoch, after } => {
                let wait = self.rng.random_range(0..30 * MS);
                let generation = Some(self.machines[n].generation);
                self.schedule(wait, n, generation, SimEvent::ListRescan { epoch, after });
            }
            RegisterEffect::Rescanned { epoch } => {
                self.print_trace(n, || format!("has rescanned {epoch}"));
                if self.is_unrecognized_clone(n) || self.is_refused_by_all(n) {
                    return;
                }
                let (wait, incarnation) =
                    (self.rng.random_range(0..30 * MS), self.machines[n].incarnation);
                self.schedule(wait, n, None, SimEvent::Acknowledge { incarnation, epoch });
            }
            RegisterEffect::LeftBehind { epoch, oldest } => {
                panic!("n{n} is left behind at {epoch}, the oldest is {oldest}")
            }
        }
    }

    /// Asserts that the state in a response is on disk.
    fn assert_durable(&self, n: usize, body: &PaxosMessage) {
        let disk = &self.machines[n].disk;
        let floor = disk.state.as_ref().map_or(Ballot::NONE, |state| state.floor);
        let held = |id: &ObjectId| disk.registers.get(id);
        let is_durable = match body {
            PaxosMessage::Promise { id, ballot, .. }
            | PaxosMessage::PromiseSameValue { id, ballot, .. }
            | PaxosMessage::PrepareAccept { id, ballot, .. }
            | PaxosMessage::PrepareAcceptDelta { id, ballot, .. } => {
                let ceiling = disk.state.as_ref().map_or(Ballot::NONE, |state| state.ceiling);
                held(id).map_or(floor, |held| held.promised).max(ceiling) >= *ballot
            }
            PaxosMessage::Accepted { id, ballot } => {
                held(id).map_or(floor, |held| held.accepted) >= *ballot
            }
            PaxosMessage::Reading { value, .. } if value.is_damaged() => true,
            PaxosMessage::Reading { id, accepted, .. } => {
                held(id).map_or(floor, |held| held.accepted) >= *accepted
            }
            _ => true,
        };
        assert!(is_durable, "n{n} reports state that is not durable: {body:?}");
    }

    /// Sends a request to a machine's process.
    pub fn begin(
        &mut self,
        n: usize,
        id: &ObjectId,
        operation: RegisterOp,
        wait_us: u64,
        pending: PendingRequest,
    ) -> Option<OpId> {
        if self.is_frozen(n) {
            return None;
        }
        let deadline = MonotonicUs(self.now + self.machines[n].monotonic_offset + wait_us);
        let process = self.machines[n].process.as_mut()?;
        process.next_op += 1;
        let op = process.next_op;
        process.ops.insert(op, pending);
        self.print_trace(n, || format!("begins {op} {id} {operation:?}"));
        let trace = TraceContext::default();
        self.step(n, RegisterEvent::Begin { op, id: id.clone(), operation, deadline, trace });
        Some(op)
    }

    fn end(&mut self, n: usize, op: OpId, ended: RegisterOutcome) {
        self.print_trace(n, || format!("ends {op} {ended:?}"));
        let process = self.machines[n].process.as_mut().unwrap();
        let Some(pending) = process.ops.remove(&op) else { panic!("n{n} ends {op} twice") };
        let (now, walls) = (self.now, self.wall_bounds());
        match pending {
            PendingRequest::Client(id, index) => {
                self.oracle.on_completed(&id, index, now, walls, &ended)
            }
            PendingRequest::Merge(id, version) => {
                let outbox = &mut self.machines[n].outbox;
                let is_it = outbox.get(&id).is_some_and(|held| held.version() == Some(version));
                // Sometimes the entry is not removed from the outbox in time, and is merged again.
                if ended == RegisterOutcome::Done
                    && is_it
                    && (self.is_healed || self.rng.random_bool(0.8))
                {
                    outbox.remove(&id);
                }
                if let RegisterOutcome::FutureVersion { here } = ended {
                    self.reversion(n, &id, version, here);
                }
            }
            PendingRequest::Purge(id, version) => {
                if ended == RegisterOutcome::Done {
                    self.oracle.on_purged(&id, version);
                }
            }
            PendingRequest::ChangeOwnership(id, step, before) => {
                self.on_ownership_changed(&id, &step, before, ended)
            }
            PendingRequest::Move(id) => self.on_moved(id, &ended),
            PendingRequest::Other => {}
        }
    }
}
