//! Simulates a group of register shards under a seeded schedule. Messages are lost, duplicated,
//! delayed and reordered. Nodes crash and lose non-durable state, lose their disks, and come back.
//! Clocks jump, members join and leave, and the replication factor changes.

pub mod bulk_copy;
mod clients;
mod clocks;
mod clone_schedules;
pub mod clones;
pub mod combined_rounds;
mod contracts;
pub mod corruption;
pub mod faults;
pub mod final_checks;
pub mod full_disks;
pub mod group;
mod homes;
pub mod host;
mod increments;
mod moves;
mod notices;
pub mod oracle;
pub mod rounds;
pub mod scenario;
pub mod schedules;
mod store_refusals;
mod tests;
pub mod transfers;

use std::collections::BTreeSet;

use super::kernel::count_step;
use crate::{
    group::table::GroupTable,
    model::{
        hlc::{ClockStatus, Skew},
        node_id::NodeId,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
        trace::TraceContext,
    },
    register::{RegisterEvent, RegisterFaults, RegisterMessage, RegisterOptions},
    sim::kernel::{self, Addressed, Cuts, Key, MS, Queue, S, pair},
    state_machine::{Now, StateMachine, Ticket},
};
use rand::{RngExt as _, SeedableRng, rngs::SmallRng};

use clones::{BootBugs, DiskClones, Stamp};
use corruption::Corruption;
use full_disks::FullDisks;
use host::Machine;
use moves::Moves;
use oracle::Oracle;
use transfers::Transfers;

pub const GROUP: &str = "group-x";
/// Rounds are combined (rule 26) from this seed on, and so with nearly every random one.
pub const FIRST_COMBINED_SEED: u64 = 1 << 32;
/// Maximum difference between right clocks.
pub const CLOCK_SPREAD_MS: u64 = 400;

/// Fault flags for the state machine and for the runtime around it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PlantedBugs {
    pub core: RegisterFaults,
    /// A node forgets its installed configurations.
    pub epoch_is_not_durable: bool,
    /// A node does not delete the registers of which it is no longer a replica.
    pub no_purge: bool,
    /// A node that lost its disk comes back under the same incarnation.
    pub amnesia: bool,
    /// Tombstones are purged although older fast writes may still arrive.
    pub no_watermark: bool,
    /// Disables the durability check on outgoing responses, so that the oracle has to find the bug.
    pub blind: bool,
    pub boots: BootBugs,
}

impl PlantedBugs {
    /// Returns whether these bugs need store refusals to show. Runs for other bugs have none.
    pub fn needs_full_disks(&self) -> bool {
        self.core.declined_by_some
    }

    /// Returns whether these bugs need rollbacks or clones to show.
    pub fn needs_clones(&self) -> bool {
        self.boots != BootBugs::default()
            || self.core.eligible_at_once
            || self.core.eligible_by_majority
    }

    /// Returns whether these bugs need transfers between groups to show.
    pub fn needs_transfers(&self) -> bool {
        let core = self.core;
        core.sealed_serves
            || core.arrives_any_time
            || core.refusal_is_not_written
            || core.no_home_floor
            || core.forgets_homes
    }

    /// Returns whether these bugs need moves to show.
    pub fn needs_moves(&self) -> bool {
        self.core.moves_any_base || self.core.same_value_unchecked
    }

    /// Returns whether these bugs need corruption in transit to show. Runs for other bugs have
    /// none.
    pub fn needs_transit_corruption(&self) -> bool {
        self.core.unchecked_value
    }

    /// Returns whether these bugs need corruption on disk to show.
    pub fn needs_disk_corruption(&self) -> bool {
        self.core.damage_is_absence || self.core.damage_counts
    }

    /// Returns whether these bugs lose fast writes. The run then has more of them.
    pub fn needs_fast_writes(&self) -> bool {
        self.no_watermark || self.core.expire_as_newest
    }
}

/// The parameters of a run, drawn from its seed.
#[derive(Debug, Clone)]
pub struct Plan {
    pub machines: usize,
    pub replication_factor: u32,
    pub loss: f64,
    pub dup: f64,
    /// Probability of a long message delay.
    pub late: f64,
    pub late_us: u64,
    pub delay_us: u64,
    pub fsync_us: u64,
    /// Relative weights of the fault kinds.
    pub crash: u32,
    pub cut: u32,
    pub change: u32,
    pub clock: u32,
    pub wipe: u32,
    pub factor: u32,
    /// Probability of choosing the hot object.
    pub hot: f64,
    pub operations_max: usize,
    pub steps: usize,
    pub step_delay_us: u64,
    /// Enables rollback and clone faults, with this seed.
    pub clone_seed: Option<u64>,
    /// Whether joins are abandoned while the joiners go on running (rule 14).
    pub abandons_joins: bool,
    pub options: RegisterOptions,
}

impl Plan {
    pub fn draw(rng: &mut SmallRng, seed: u64, bugs: PlantedBugs) -> Self {
        let mut pick = |from: &[u32]| from[rng.random_range(0..from.len())];
        let percent = |n: u32| f64::from(n) / 100.0;
        let mut options = RegisterOptions {
            resend_us: u64::from(pick(&[15, 30, 60])) * MS,
            resend_max_us: 100 * MS,
            hedge_delay_us: u64::from(pick(&[1, 5, 20])) * MS,
            straggler_timeout_us: 300 * MS,
            backoff_us: MS,
            backoff_max_us: 400 * MS,
            rescans_max: pick(&[1, 2, 64]) as usize,
            batch_max: pick(&[1, 2, 128]) as usize,
            prepared_max: pick(&[1, 4_096, 4_096]) as usize,
            buffered_max: pick(&[0, 4, 256]) as usize,
            ..RegisterOptions::default()
        };
        options.faults = bugs.core;
        if seed < FIRST_COMBINED_SEED && !bugs.core.combines_any_size {
            options.combine_window_us = 0;
        }
        options.bulk_max = if options.rescans_max == 2 { 0 } else { options.batch_max };
        // That bug has no effect on three replicas.
        let replicas_min = if bugs.core.combines_any_size { 5 } else { 1 };
        Self {
            machines: pick(&[3, 4, 5, 6, 6]).max(replicas_min) as usize,
            replication_factor: pick(&[2, 3, 3, 3, 3, 4, 5]).max(replicas_min),
            loss: percent(pick(&[0, 2, 8, 15])),
            dup: percent(pick(&[0, 3, 10])),
            late: percent(pick(&[0, 5, 20])),
            late_us: u64::from(pick(&[100, 1_000, 4_000])) * MS,
            delay_us: u64::from(pick(&[1, 5, 20])) * MS,
            fsync_us: u64::from(pick(&[0, 2, 10, 30])) * MS,
            crash: pick(&[0, 3, 10]),
            cut: pick(&[0, 3, 10]),
            change: pick(&[0, 6, 12, 20]),
            clock: pick(&[0, 3]),
            wipe: pick(&[0, 2, 6]),
            factor: pick(&[0, 0, 10, 30]),
            hot: percent(pick(&[0, 50, 80])),
            operations_max: pick(&[8, 14, 20]) as usize,
            steps: pick(&[60, 100, 160]) as usize,
            step_delay_us: u64::from(pick(&[5, 15, 40])) * MS,
            clone_seed: None,
            abandons_joins: false,
            options,
        }
    }
}

pub enum SimEvent {
    /// A message arrives.
    Deliver {
        from: usize,
        bytes: Vec<u8>,
        stamp: Option<Box<Stamp>>,
    },
    /// The oldest job of a process is durable.
    Stored,
    ListRescan {
        epoch: u64,
        after: ObjectId,
    },
    /// The store has refused a write.
    Refused(Ticket),
    /// A process's timer fires.
    Tick,
    /// A member receives the group table's configurations.
    Learn,
    /// The group table receives a member's rescan report.
    Acknowledge {
        incarnation: u64,
        epoch: u64,
    },
    /// A crashed process starts again.
    Start,
    /// A process sends its durable sequence numbers to the others.
    Heartbeat,
}

/// The simulated group, network and oracle.
pub struct World {
    pub now: u64,
    pub rng: SmallRng,
    pub plan: Plan,
    pub bugs: PlantedBugs,
    pub machines: Vec<Machine>,
    pub table: GroupTable,
    pub oracle: Oracle,
    pub cut: Cuts,
    /// For each machine, the time until which its messages are slow.
    pub slow_until: Vec<u64>,
    pub is_healed: bool,
    /// Offset added to all wall clocks.
    pub later_ms: i64,
    pub full_disks: FullDisks,
    pub clones: Option<DiskClones>,
    pub transfers: Option<Transfers>,
    pub moves: Option<Moves>,
    pub corruption: Corruption,
    pub steps: u64,
    queue: Queue<Addressed<SimEvent>>,
    /// Events held back for a frozen machine.
    held: Vec<(Key, Addressed<SimEvent>)>,
}

impl World {
    pub fn new(seed: u64, bugs: PlantedBugs) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let plan = Plan::draw(&mut rng, seed, bugs);
        let mut world = Self::with_plan(rng, plan, bugs);
        world.full_disks = FullDisks::draw(seed, bugs);
        world.corruption = Corruption::draw(seed, bugs);
        world
    }

    pub fn with_plan(mut rng: SmallRng, plan: Plan, bugs: PlantedBugs) -> Self {
        let machines: Vec<_> = (0..plan.machines)
            .map(|n| {
                let mut key: [u8; 32] = rng.random();
                key[31] = n as u8;
                Machine::new(NodeId::from_key(key), rng.random_range(0..CLOCK_SPREAD_MS as i64))
            })
            .collect();
        let founder = group::member_entry(&machines[0]);
        let settings = group::settings(plan.replication_factor);
        let clones = plan.clone_seed.map(|seed| DiskClones::new(seed, machines.len()));
        let mut world = Self {
            now: S,
            rng,
            bugs,
            table: GroupTable::found(GROUP.into(), founder, settings, 64),
            slow_until: vec![0; machines.len()],
            machines,
            oracle: Oracle::default(),
            cut: BTreeSet::new(),
            is_healed: false,
            later_ms: 0,
            full_disks: FullDisks::default(),
            clones,
            transfers: None,
            moves: None,
            corruption: Corruption::default(),
            steps: 0,
            queue: Queue::new(),
            held: Vec::new(),
            plan,
        };
        for n in 0..world.machines.len() {
            world.start(n);
        }
        world
    }

    pub fn schedule(&mut self, in_us: u64, node: usize, generation: Option<u64>, what: SimEvent) {
        self.queue.push(self.now + in_us, (node, generation, what));
    }

    pub fn print_trace(&self, n: usize, what: impl FnOnce() -> String) {
        kernel::trace(self.now, n, what);
    }

    pub fn index_of(&self, node: NodeId) -> Option<usize> {
        self.machines.iter().position(|machine| machine.id == node)
    }

    /// Returns a machine's current clocks.
    pub fn clocks(&mut self, n: usize) -> Now {
        let machine = &self.machines[n];
        Now {
            wall: UnixMs(self.wall_ms(n)),
            clock: if self.has_wrong_clock(n) {
                ClockStatus::Unchecked
            } else {
                ClockStatus::InSync
            },
            entropy: self.rng.random(),
            ..Now::at(MonotonicUs(self.now + machine.monotonic_offset))
        }
    }

    pub fn wall_ms(&self, n: usize) -> u64 {
        let now_ms = Self::START_MS + self.later_ms + (self.now / MS) as i64;
        (now_ms + self.machines[n].wall_offset_ms) as u64
    }

    /// Initial wall-clock time.
    const START_MS: i64 = 100_000_000;

    /// Returns whether a machine's clock offset exceeds the allowed skew.
    pub fn has_wrong_clock(&self, n: usize) -> bool {
        self.machines[n].wall_offset_ms.unsigned_abs() > Skew::default().max_ms
    }

    /// Returns the oracle's wall-clock bounds in seconds: the earliest clock, and the latest that a
    /// right clock can show. An object may exist while any clock considers it alive, and only right
    /// clocks expire it (rule 21). The exception is a sole replica, which has no other clock to
    /// consult.
    pub fn wall_bounds(&self) -> (u64, u64) {
        let all = || (0..self.machines.len()).map(|n| self.wall_ms(n) / 1_000);
        let right = (Self::START_MS as u64 + self.now / MS + CLOCK_SPREAD_MS) / 1_000;
        let last = self.table.configuration();
        let is_one =
            |members: &BTreeSet<NodeId>, factor: u32| members.len().min(factor as usize) == 1;
        let old = last.old.as_ref();
        let is_sole_replica = is_one(&last.members, last.replication_factor)
            || old.is_some_and(|old| {
                is_one(&old.members, old.replication_factor) || !old.lost.is_empty()
            });
        let latest = if is_sole_replica { all().max().unwrap_or(right).max(right) } else { right };
        (all().min().unwrap_or(right), latest)
    }

    /// Runs until time `end`.
    pub fn run_until(&mut self, end: u64) {
        while let Some((key, (n, generation, event))) = self.queue.pop(&mut self.now, end) {
            let is_current =
                |machine: &Machine| generation.is_none_or(|it| it == machine.generation);
            if self.is_frozen(n) {
                self.held.push((key, (n, generation, event)));
            } else if self.machines.get(n).is_some_and(is_current) {
                self.handle(n, event);
            }
        }
    }

    /// Releases the events held back for a frozen machine.
    pub fn thaw(&mut self) {
        for ((at, number), event) in std::mem::take(&mut self.held) {
            self.queue.events.insert((at.max(self.now), number), event);
        }
    }

    /// Remaps the machine indices in all queued events.
    pub fn rename_machines(&mut self, other: impl Fn(usize) -> usize) {
        let held = self.held.iter_mut().map(|(_, event)| event);
        for (n, _, event) in self.queue.events.values_mut().chain(held) {
            *n = other(*n);
            if let SimEvent::Deliver { from, .. } = event {
                *from = other(*from);
            }
        }
    }

    fn handle(&mut self, n: usize, what: SimEvent) {
        match what {
            SimEvent::Deliver { from, bytes, stamp } => self.arrive(from, n, &bytes, stamp),
            SimEvent::Stored => self.on_stored(n),
            SimEvent::Refused(ticket) => self.on_persist_refused(n, ticket),
            SimEvent::Tick => {
                if let Some(process) = &mut self.machines[n].process {
                    process.tick_at = u64::MAX;
                    self.step(n, RegisterEvent::Tick);
                }
            }
            SimEvent::ListRescan { epoch, after } => self.list_rescan(n, epoch, Some(&after)),
            SimEvent::Learn => self.learn(n),
            SimEvent::Acknowledge { incarnation, epoch } => self.acknowledge(n, incarnation, epoch),
            SimEvent::Start => self.start(n),
            SimEvent::Heartbeat => self.heartbeat(n),
        }
    }

    /// Sends a message, which may be lost, duplicated or delayed.
    pub fn send(&mut self, from: usize, to: NodeId, message: &RegisterMessage) {
        let Some(mut to) = self.index_of(to) else { panic!("a message to an unknown node") };
        let stamp = self.stamp(from, false);
        if stamp.is_some() {
            to = self.original_or_clone(to);
        }
        // A link ends with its processes.
        let generation = stamp.is_some().then(|| self.machines[to].generation);
        assert_ne!(from, to, "a message to the sender itself");
        self.print_trace(from, || {
            format!("-> n{to} e{} {}", message.epoch, oracle::format_message(&message.body))
        });
        self.oracle.messages += 1;
        let bytes = postcard::to_vec(&self.corrupt_in_transit(message)).unwrap();
        let is_lost = !self.is_healed && self.rng.random_bool(self.plan.loss);
        if is_lost || self.cut.contains(&pair(from, to)) {
            return;
        }
        let is_doubled = !self.is_healed && self.rng.random_bool(self.plan.dup);
        if is_doubled {
            let delay = self.delay(from, to);
            let (bytes, stamp) = (bytes.clone(), stamp.clone());
            self.schedule(delay, to, generation, SimEvent::Deliver { from, bytes, stamp });
        }
        let delay = self.delay(from, to);
        self.schedule(delay, to, generation, SimEvent::Deliver { from, bytes, stamp });
    }

    fn delay(&mut self, from: usize, to: usize) -> u64 {
        let plain = self.rng.random_range(MS / 10..=self.plan.delay_us);
        if self.is_healed {
            return plain;
        }
        let is_slow = self.slow_until[from] > self.now || self.slow_until[to] > self.now;
        let is_late = is_slow || self.rng.random_bool(self.plan.late);
        if is_late { self.rng.random_range(0..self.plan.late_us) } else { plain }
    }

    fn arrive(&mut self, from: usize, to: usize, bytes: &[u8], stamp: Option<Box<Stamp>>) {
        if self.machines[to].process.is_none() || self.cut.contains(&pair(from, to)) {
            return;
        }
        let message: RegisterMessage = postcard::from_bytes(bytes).unwrap();
        let from = match stamp {
            Some(stamp) if !self.check_stamp(to, stamp.node, &stamp) => return,
            Some(stamp) => stamp.node,
            None => self.machines[from].id,
        };
        self.print_trace(to, || {
            format!("<- e{} {}", message.epoch, oracle::format_message(&message.body))
        });
        self.step(to, RegisterEvent::Received { from, message, trace: TraceContext::default() });
    }

    /// Steps a machine's process with an event, and executes the effects.
    pub fn step(&mut self, n: usize, event: RegisterEvent) {
        count_step(&mut self.steps);
        let now = self.clocks(n);
        let declines = self.reported_store_refusal(n);
        let machine = &mut self.machines[n];
        let Some(mut process) = machine.process.take() else { return };
        let effects = process.registers.step(now, event, &machine.env(declines));
        let due = process.registers.next_due();
        machine.process = Some(process);
        for effect in effects {
            self.execute(n, effect);
        }
        self.plan_tick(n, due);
    }

    fn plan_tick(&mut self, n: usize, due: Option<MonotonicUs>) {
        let machine = &mut self.machines[n];
        let (Some(due), Some(process)) = (due, &mut machine.process) else { return };
        let at = due.0.saturating_sub(machine.monotonic_offset).max(self.now);
        if at < process.tick_at {
            process.tick_at = at;
            let generation = Some(machine.generation);
            self.schedule(at - self.now, n, generation, SimEvent::Tick);
        }
    }
}

/// Returns the id of the `n`th object of one kind.
pub fn object(kind: char, n: usize) -> ObjectId {
    ObjectId::parse(&format!("{kind}{n}")).unwrap()
}

/// Returns the next lower version.
pub fn below(version: Version) -> Version {
    match version.node.checked_sub(1) {
        Some(node) => Version { node, ..version },
        None => Version { time: version.time.saturating_sub(1), node: u64::MAX },
    }
}
