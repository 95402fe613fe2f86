//! Deterministic simulation of the protocol between groups, with the real coordinator and holder
//! logic. Clients at all groups create, change, transfer and delete objects; groups are lost and
//! their objects adopted.
//!
//! Registers are atomic here, since `sim/registers` covers the inside of a group. Everything else
//! is asynchronous: messages are delayed, duplicated or lost, members crash between any two steps,
//! groups pause, and up to two of five holders are replaced before the handoff. A run spans seconds
//! or days of simulated time.

mod clients;
mod events;
mod faults;
mod oracle;
mod register;
mod schedules;
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use rand::{Rng, SeedableRng, rngs::SmallRng};

use crate::{
    group::{clock_skew::ClockStatus, credentials::GroupCredentials},
    home::{
        GroupName, HomeEpoch, HomeFaults,
        coordinator::HomeCoordinator,
        event::{HomeEnv, HomeOptions},
        holder::LocationRecord,
        holder_message::{ClaimRefusal, HOLDERS, HomeClaim, ObjectClaim, Signed},
    },
    model::{
        hlc::{HybridClock, Skew},
        node_id::NodeId,
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
    },
    register::OpId,
    state_machine::Now,
    world::Position,
};
use clients::{OutboxEntry, PendingRequest};
use events::{Sender, SimEvent};
use faults::WorldEvent;
use oracle::Oracle;
use register::AtomicRegister;

const MS: u64 = 1_000;
const S: u64 = 1_000 * MS;
const HOUR: u64 = 3_600 * S;
/// The wall clock at the start of a run.
const START_MS: u64 = 1_000_000 * 3_600_000;
/// Number of members per group that run a coordinator.
const MEMBERS: usize = 2;

/// Planted bugs, both in the real state machines and in the parts that this simulation models.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlantedBugs {
    pub faults: HomeFaults,
    /// Home rule 3: a register accepts an arriving object regardless of its top.
    pub takes_any_epoch: bool,
    /// Home rule 4: members do not scan for interrupted transfers.
    pub abandons_transfers: bool,
    /// Home rule 8: a receipt is dropped before the source group has acknowledged the transfer.
    pub forgets_receipts: bool,
    /// Home rule 9: purging a register does not raise the floor.
    pub no_floor: bool,
    /// Home rule 9: a tombstone is purged before a quorum of holders has its record.
    pub drops_unpublished: bool,
    /// Home rule 5: a holder forgets its grants on restart.
    pub holders_forget: bool,
    /// Home rule 12: an unreachable group is treated as lost.
    pub adopts_unreachable: bool,
    /// Home rule 12: holders do not trigger the adoption of orphans.
    pub leaves_orphans: bool,
    /// Home rule 14: a value that returns from a lost group overwrites later changes.
    pub returns_win: bool,
    /// Home rule 14: a group that was declared lost resumes serving when it returns.
    pub returns_serving: bool,
    /// Home rule 19: a group ends before it has transferred all its objects.
    pub ends_early: bool,
    /// Home rule 19: a draining group creates objects.
    pub creates_while_draining: bool,
    /// The implied claims of groups that have not published all their objects are ignored.
    pub ignores_unpublished: bool,
}

impl PlantedBugs {
    /// All bugs off.
    pub const NONE: Self = Self {
        faults: HomeFaults::NONE,
        takes_any_epoch: false,
        abandons_transfers: false,
        forgets_receipts: false,
        no_floor: false,
        drops_unpublished: false,
        holders_forget: false,
        adopts_unreachable: false,
        leaves_orphans: false,
        returns_win: false,
        returns_serving: false,
        ends_early: false,
        creates_while_draining: false,
        ignores_unpublished: false,
    };
}

/// The parameters of a run.
#[derive(Debug)]
struct Scenario {
    /// Whether the run spans days instead of seconds.
    is_long: bool,
    operations: usize,
    transfers: usize,
    /// Probabilities that a message is lost, and that it is duplicated.
    loss: f64,
    duplicates: f64,
    crashes: usize,
    sleeps: usize,
    /// Maximum pause of a group, in microseconds.
    sleep: u64,
    /// Number of groups that are permanently lost.
    losses: usize,
    /// Number of groups that drain and end. Zero if a group is lost, since that could be the
    /// successor.
    ends: usize,
    /// Number of holder replacements.
    replacements: usize,
    /// Whether the first group starts standalone.
    begins_standalone: bool,
    fast: f64,
    /// A holder that receives no published records.
    deaf_holder: Option<usize>,
    /// Whether forks are possible: several groups start standalone, or more holders are replaced at
    /// once than claims tolerate. The run then checks only that one home yields and that no value
    /// is silently lost (home rule 18).
    has_forks: bool,
}

pub struct World {
    pub seed: u64,
    rng: SmallRng,
    plan: Scenario,
    bugs: PlantedBugs,
    now: u64,
    sequence: u64,
    queue: BTreeMap<(u64, u64), SimEvent>,
    groups: Vec<Group>,
    holders: Vec<Holder>,
    requests: BTreeMap<OpId, PendingRequest>,
    /// The sender of each group request in flight.
    group_requests: BTreeMap<OpId, Sender>,
    next_op: OpId,
    outbox: Vec<OutboxEntry>,
    pub oracle: Oracle,
    pub steps: u64,
    is_healed: bool,
    /// Whether every event is printed.
    is_traced: bool,
}

struct Group {
    name: GroupName,
    members: Vec<Member>,
    registers: BTreeMap<ObjectId, AtomicRegister>,
    floor: HomeEpoch,
    clock: HybridClock,
    /// Offset of the group's wall clock.
    skew_ms: i64,
    is_federated: bool,
    /// Whether the holders have all its objects.
    is_published: bool,
    /// Whether other groups know of it.
    is_known: bool,
    sleeps_until: u64,
    is_gone: bool,
    declared_lost: Option<UnixMs>,
    /// Set once the group is draining.
    successor: Option<usize>,
    /// Whether it has ended; all groups learn that at once.
    has_ended: bool,
}

struct Member {
    coordinator: HomeCoordinator,
    /// Number of restarts.
    generation: u64,
    /// Time of its next tick.
    alarm: Option<u64>,
}

#[derive(Default)]
struct Holder {
    locations: BTreeMap<ObjectId, LocationRecord>,
    /// When the holder received each object's current record.
    since: BTreeMap<ObjectId, u64>,
    /// Whether it has replaced another holder and awaits the handoff.
    is_new: bool,
}

/// The environment of a member's coordinator.
struct SimEnv {
    lost: BTreeMap<String, UnixMs>,
    ended: BTreeSet<GroupName>,
    successor: Option<GroupName>,
    /// The cell owners, indexed by x coordinate.
    cells: Vec<GroupName>,
    implied: Vec<HomeClaim>,
}

impl HomeEnv for SimEnv {
    fn lost_at(&self, group: &str) -> Option<UnixMs> {
        self.lost.get(group).copied()
    }

    fn has_ended(&self, group: &str) -> bool {
        self.ended.contains(group)
    }

    fn successor(&self) -> Option<GroupName> {
        self.successor.clone()
    }

    fn cell_owner(&self, index: Position) -> Option<GroupName> {
        self.cells.get(index.x as usize).cloned()
    }

    fn implied_claims(&self) -> Vec<HomeClaim> {
        self.implied.clone()
    }

    fn credentials(&self) -> Option<&GroupCredentials> {
        None
    }

    fn sign_claim(&self, claim: ObjectClaim) -> Option<Signed<ObjectClaim>> {
        Some(Signed::unsigned(claim))
    }

    fn sign_refusal(&self, refusal: ClaimRefusal) -> Option<Signed<ClaimRefusal>> {
        Some(Signed::unsigned(refusal))
    }
}

fn objects() -> [ObjectId; 2] {
    ["a", "b"].map(|id| ObjectId::parse(id).unwrap())
}

fn holder_id(n: usize) -> NodeId {
    NodeId::from_key([n as u8 + 1; 32])
}

impl World {
    pub fn new(seed: u64, bugs: PlantedBugs) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let is_long = rng.random_bool(0.4);
        let has_losses = rng.random_bool(0.5);
        let few = |rng: &mut SmallRng, max: usize| rng.random_range(0..=max);
        let mut plan = Scenario {
            is_long,
            operations: rng.random_range(4..24),
            transfers: if rng.random_bool(0.7) { few(&mut rng, 6) } else { 0 },
            loss: [0.0, 0.02, 0.1][rng.random_range(0..3)],
            duplicates: [0.0, 0.05, 0.2][rng.random_range(0..3)],
            crashes: few(&mut rng, 3),
            sleeps: few(&mut rng, 2),
            sleep: if is_long { [6, 30, 110][rng.random_range(0..3)] * HOUR } else { 6 * S },
            losses: usize::from(has_losses && rng.random_bool(0.6)),
            ends: 0,
            replacements: few(&mut rng, 4),
            begins_standalone: rng.random_bool(0.2),
            fast: if rng.random_bool(0.4) { 0.3 } else { 0.0 },
            deaf_holder: rng.random_bool(0.3).then(|| rng.random_range(0..HOLDERS)),
            has_forks: false,
        };
        let count = if rng.random_bool(0.7) { 3 } else { 2 };
        plan.ends = usize::from(plan.losses == 0 && rng.random_bool(0.3));
        let mut world = Self::with_plan(seed, rng, plan, count, bugs);
        world.schedule_faults();
        world.schedule_clients();
        world
    }

    /// Creates a world in which forks occur.
    pub fn forked(seed: u64, bugs: PlantedBugs) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let is_long = rng.random_bool(0.3);
        let plan = Scenario {
            is_long,
            operations: rng.random_range(4..24),
            transfers: rng.random_range(0..=3),
            loss: [0.0, 0.02, 0.1][rng.random_range(0..3)],
            duplicates: [0.0, 0.05][rng.random_range(0..2)],
            crashes: rng.random_range(0..=3),
            sleeps: rng.random_range(0..=2),
            sleep: if is_long { 6 * HOUR } else { 6 * S },
            losses: 0,
            ends: usize::from(rng.random_bool(0.3)),
            replacements: if rng.random_bool(0.5) { rng.random_range(3..12) } else { 0 },
            begins_standalone: rng.random_bool(0.8),
            fast: if rng.random_bool(0.4) { 0.3 } else { 0.0 },
            deaf_holder: None,
            has_forks: true,
        };
        let count = rng.random_range(2..=3);
        let mut world = Self::with_plan(seed, rng, plan, count, bugs);
        world.schedule_faults();
        world.schedule_clients();
        world
    }

    /// Creates three groups without faults or clients, for directed schedules.
    fn quiet(bugs: PlantedBugs) -> Self {
        Self::fault_free(bugs, false)
    }

    fn fault_free(bugs: PlantedBugs, has_forks: bool) -> Self {
        let plan = Scenario {
            is_long: true,
            operations: 0,
            transfers: 0,
            loss: 0.0,
            duplicates: 0.0,
            crashes: 0,
            sleeps: 0,
            sleep: 0,
            losses: 0,
            ends: 0,
            replacements: 0,
            begins_standalone: false,
            fast: 0.0,
            deaf_holder: None,
            has_forks,
        };
        Self::with_plan(0, SmallRng::seed_from_u64(0), plan, 3, bugs)
    }

    fn with_plan(
        seed: u64,
        mut rng: SmallRng,
        plan: Scenario,
        count: usize,
        bugs: PlantedBugs,
    ) -> Self {
        let groups = (0..count).map(|n| Group::new(n, &plan, bugs, &mut rng)).collect();
        let has_forks = plan.has_forks;
        Self {
            seed,
            rng,
            plan,
            bugs,
            now: S,
            sequence: 0,
            queue: BTreeMap::new(),
            groups,
            holders: (0..HOLDERS).map(|_| Holder::default()).collect(),
            requests: BTreeMap::new(),
            group_requests: BTreeMap::new(),
            next_op: 0,
            outbox: Vec::new(),
            oracle: Oracle::new(has_forks),
            steps: 0,
            is_healed: false,
            is_traced: std::env::var_os("NOMAD_TRACE").is_some(),
        }
    }

    /// Returns the duration of the run in microseconds.
    fn length(&self) -> u64 {
        if self.plan.is_long { 120 * HOUR } else { 20 * S }
    }

    fn wall(&self, group: usize) -> UnixMs {
        let wall = (START_MS + self.now / MS) as i64;
        UnixMs((wall + self.groups[group].skew_ms) as u64)
    }

    fn clock_reading(&mut self, group: usize) -> Now {
        Now {
            monotonic: MonotonicUs(self.now),
            wall: self.wall(group),
            clock: ClockStatus::Standalone,
            skew: Skew::default(),
            entropy: self.rng.random(),
        }
    }

    /// Returns the implied claims, as seen by a holder or by the group `except`.
    fn implied(&self, except: Option<usize>) -> Vec<HomeClaim> {
        let groups = self
            .groups
            .iter()
            .enumerate()
            .filter(|(n, group)| Some(*n) != except && group.is_known && !group.is_published);
        let claim = |(_, group): (usize, &Group)| HomeClaim {
            epoch: HomeEpoch::FIRST,
            group: group.name.clone(),
        };
        if self.bugs.ignores_unpublished { Vec::new() } else { groups.map(claim).collect() }
    }

    fn env(&self, of: usize) -> SimEnv {
        let lost = |group: &Group| {
            let is_silent = self.bugs.adopts_unreachable && group.sleeps_until > self.now;
            let at = group.declared_lost.or(is_silent.then(|| self.wall(of)));
            at.map(|at| (group.name.to_string(), at))
        };
        let ended = self.groups.iter().filter(|group| group.has_ended);
        let names = self.groups.iter().map(|group| group.name.clone());
        SimEnv {
            lost: self.groups.iter().filter_map(lost).collect(),
            ended: ended.map(|group| group.name.clone()).collect(),
            successor: self.groups[of]
                .successor
                .map(|successor| self.groups[successor].name.clone()),
            cells: if self.has_cells() { names.collect() } else { Vec::new() },
            implied: self.implied(Some(of)),
        }
    }

    /// Returns whether objects are created in the group that owns their cell.
    fn has_cells(&self) -> bool {
        self.seed % 5 == 4
    }

    fn schedule(&mut self, time: u64, sim_event: SimEvent) {
        self.sequence += 1;
        self.queue.insert((time.max(self.now), self.sequence), sim_event);
    }

    /// Draws a message delay.
    fn delay(&mut self) -> u64 {
        match self.rng.random_range(0..20) {
            0 if !self.is_healed => self.rng.random_range(50 * MS..3 * S),
            1..4 => self.rng.random_range(10 * MS..100 * MS),
            _ => self.rng.random_range(MS / 2..10 * MS),
        }
    }

    /// Processes all events up to `end`.
    fn run_until(&mut self, end: u64) {
        while let Some(next) = self.queue.first_entry().filter(|next| next.key().0 <= end) {
            super::count_step(&mut self.steps);
            self.now = next.key().0;
            let sim_event = next.remove();
            if self.is_traced {
                println!("{:>9} ms {sim_event:?}", self.now / MS);
            }
            self.dispatch(sim_event);
            if !self.plan.has_forks {
                self.check_homes();
            }
        }
        self.now = end;
    }

    /// Checks that each object has at most one home.
    fn check_homes(&self) {
        for id in objects() {
            let is_home = |group: &&Group| {
                !group.is_gone && group.registers.get(&id).is_some_and(AtomicRegister::is_home)
            };
            let homes: Vec<_> =
                self.groups.iter().filter(is_home).map(|group| &group.name).collect();
            assert!(homes.len() < 2, "{id} has two homes: {homes:?}");
        }
    }

    /// Checks that every transfer and drain finishes, even without client requests.
    fn check_transfers_finished(&self) {
        for group in self.groups.iter().filter(|group| !group.is_gone) {
            assert!(group.successor.is_none(), "the drain of {} never finishes", group.name);
            for (id, register) in &group.registers {
                let is_finished = register.has_no_transfer();
                assert!(is_finished, "{id}: its transfer from or to {} never finishes", group.name);
            }
        }
    }

    /// Checks that every object of a lost group is adopted, even without client requests.
    fn check_orphans(&self) {
        for n in 0..HOLDERS {
            for id in self.orphans(n, HOLDERS) {
                let is_home = |group: &Group| {
                    !group.is_gone && group.registers.get(&id).is_some_and(AtomicRegister::is_home)
                };
                assert!(self.groups.iter().any(is_home), "no group has adopted {id}");
            }
        }
    }

    /// Stops all faults, then checks that all surviving groups read the same values and that
    /// nothing is stuck.
    fn heal_and_check(&mut self) {
        self.is_healed = true;
        self.wake_all();
        self.schedule(self.now + 10 * S, SimEvent::World(WorldEvent::ScanOrphans(1)));
        for pass in 1..=3 {
            self.schedule(self.now + pass * 100 * S, SimEvent::World(WorldEvent::CollectGarbage));
        }
        self.run_until(self.now + 400 * S);
        if self.plan.has_forks {
            // Wait until every group has republished all objects and the forks are resolved.
            self.run_until(self.now + 17 * HOUR);
            self.check_homes();
        }
        self.check_transfers_finished();
        self.check_orphans();
        for (n, outbox_entry) in self.outbox.iter().enumerate() {
            let is_lost = self.groups[outbox_entry.group].is_gone;
            assert!(
                outbox_entry.is_done || is_lost,
                "the fast write {n} is stuck: {outbox_entry:?}"
            );
        }
        let objects: BTreeSet<_> = objects().into_iter().collect();
        for _ in 0..2 {
            for id in &objects {
                let mut found = Vec::new();
                for group in 0..self.groups.len() {
                    if !self.groups[group].is_gone {
                        found.push(self.read_now(group, id));
                    }
                }
                assert!(
                    found.iter().all(|value| *value == found[0]),
                    "{id}: the groups read different values at rest: {found:?}"
                );
            }
        }
        self.oracle.check();
    }
}

impl Group {
    fn new(n: usize, plan: &Scenario, bugs: PlantedBugs, rng: &mut SmallRng) -> Self {
        let name: GroupName = format!("g{n}").into();
        let is_standalone = plan.begins_standalone && (n == 0 || plan.has_forks);
        let member = |member| Member::new(&name, (n, member), (bugs, plan.has_forks), 0);
        Self {
            members: (0..MEMBERS).map(member).collect(),
            registers: BTreeMap::new(),
            floor: HomeEpoch::NONE,
            clock: HybridClock::new(1_000 + n as u64, None),
            skew_ms: rng.random_range(-1_500..1_500),
            is_federated: !is_standalone,
            is_published: !is_standalone,
            is_known: !is_standalone,
            sleeps_until: 0,
            is_gone: false,
            declared_lost: None,
            successor: None,
            has_ended: false,
            name,
        }
    }
}

impl Member {
    fn new(
        group: &GroupName,
        (n, member): (usize, usize),
        (bugs, has_forks): (PlantedBugs, bool),
        generation: u64,
    ) -> Self {
        // A unique tag makes epochs unique even if a clock was set back.
        let tag = (n * 1_000 + member * 100) as u64 + generation;
        let mut options = HomeOptions::new(group.clone(), tag);
        options.faults = bugs.faults;
        if !has_forks {
            options.skip_unreachable_after_us = u64::MAX;
        }
        Self { coordinator: HomeCoordinator::new(options), generation, alarm: None }
    }
}
