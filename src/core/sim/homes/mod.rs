//! Deterministic simulation of the protocols between groups, with the real coordinator, directory
//! and network state machines. Clients at all groups create, change, transfer and delete objects.
//! Groups join, shrink, end and are lost, so slots are handed over and rebuilt, the root is taken
//! over, and networks merge.
//!
//! Registers are atomic here, since `sim/registers` covers the inside of a group. Everything else
//! is asynchronous: messages are delayed, duplicated or lost, members crash between any two steps
//! and restart with an older table, and groups pause or are partitioned. A run spans seconds or
//! days of simulated time.

mod bursts;
mod clients;
mod events;
mod faults;
mod loss_schedules;
mod network;
mod network_schedules;
mod oracle;
mod overlay;
mod register;
mod reports;
mod schedules;
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use rand::{RngExt as _, SeedableRng, rngs::SmallRng};

use crate::sim::{
    kernel::{self, Key, MS, Queue, S, count_step},
    linearizability::{Action, Condition},
};
use crate::{
    home::{
        GroupName, HomeEpoch, HomeFaults,
        batching::BatchKind,
        coordinator::HomeCoordinator,
        event::{HomeEnv, HomeOptions},
        holder_message::{HomeClaim, PublishedObject},
    },
    model::{
        hlc::HybridClock,
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
    },
    network::{NetworkFaults, TableVersion, table::NetworkTable},
    network_node::{NetworkNode, update::SignedTable},
    register::OpId,
    state_machine::Now,
    world::Position,
};
use clients::{HintKey, OutboxEntry, PendingRequest};
use events::{Sender, SimEvent};
use faults::WorldEvent;
use network::REPLICATION_FACTOR;
use oracle::Oracle;
use overlay::{HOLDERS, Holder};
use register::AtomicRegister;

const HOUR: u64 = 3_600 * S;
/// The wall clock at the start of a run.
const START_MS: u64 = 1_000_000 * 3_600_000;
/// Number of members per group that run a coordinator.
const MEMBERS: usize = 2;

/// Planted bugs, both in the real state machines and in the parts that this simulation models.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlantedBugs {
    pub faults: HomeFaults,
    pub network: NetworkFaults,
    /// Home rule 3: a register accepts an arriving object regardless of its top.
    pub takes_any_epoch: bool,
    /// Home rule 4: members do not scan for interrupted transfers.
    pub abandons_transfers: bool,
    /// Home rule 8: a receipt is dropped before the source group has acknowledged the transfer.
    pub forgets_receipts: bool,
    /// Home rule 9: purging a register does not raise the floor.
    pub no_floor: bool,
    /// Home rule 9: a tombstone is purged before the overlay and the directory know of it.
    pub drops_unpublished: bool,
    /// Home rule 12: an unreachable group is treated as lost.
    pub adopts_unreachable: bool,
    /// Home rule 12: holders do not trigger the adoption of orphans.
    pub leaves_orphans: bool,
    /// Home rule 14: a value that returns from a lost group overwrites later changes.
    pub returns_win: bool,
    /// Home rule 14: a group that was declared lost resumes serving when it returns.
    pub returns_serving: bool,
    /// Home rule 16: published tombstones expire by the clock, while a group is silent.
    pub tombstones_expire_by_clock: bool,
    /// Home rule 19: the last group goes on draining after the loss of all others.
    pub drains_without_successor: bool,
    /// Home rule 19: a group ends before it has transferred all its objects.
    pub ends_early: bool,
    /// Home rule 19: a draining group creates objects.
    pub creates_while_draining: bool,
    /// Home rule 22: a batch of reports is sent again, as other batches are.
    pub repeats_reports: bool,
    /// No bug: the seed of the delays in a directed schedule.
    pub timing: u64,
}

/// The parameters of a run.
#[derive(Debug, Default)]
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
    /// Number of groups that are permanently lost, at the same time.
    losses: usize,
    /// Number of groups that drain and end. Zero if a group is lost, since that could be the
    /// successor.
    ends: usize,
    cold_starts: usize,
    partitions: usize,
    stale_members: usize,
    resizes: usize,
    forces: usize,
    start: Start,
    /// Whether the last group is founded during the run.
    has_late_group: bool,
    fast: f64,
    /// Whether a third of the requests get a random hint.
    has_wrong_hints: bool,
    /// Whether the bursts consist of reports instead of transfers.
    has_reports: bool,
    /// Whether forks are possible from the start. The run then checks only that one home yields and
    /// that no value is silently lost (home rule 18).
    has_forks: bool,
}

/// The state in which the groups begin.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Start {
    /// Empty, at the same time.
    #[default]
    Together,
    /// The first one is standalone; with forks, all are.
    Standalone,
    /// With objects of a release without a table.
    Upgraded,
    /// In two partitions, so that they form two networks.
    Apart,
}

pub struct World {
    pub seed: u64,
    rng: SmallRng,
    plan: Scenario,
    bugs: PlantedBugs,
    now: u64,
    queue: Queue<SimEvent>,
    groups: Vec<Group>,
    objects: [ObjectId; 2],
    holders: Vec<Holder>,
    /// Every table that any member has had.
    tables: BTreeMap<TableVersion, Arc<NetworkTable>>,
    /// The keys of the events that were postponed for a paused group.
    paused: Vec<Key>,
    /// The member that serves all requests about objects; `None` for a random one.
    serving_member: Option<usize>,
    requests: BTreeMap<OpId, PendingRequest>,
    /// The sender of each group request in flight.
    group_requests: BTreeMap<OpId, Sender>,
    next_op: OpId,
    /// The home that each member has last found of an object, and the key for each request in flight.
    hints: BTreeMap<HintKey, GroupName>,
    hinted: BTreeMap<OpId, HintKey>,
    outbox: Vec<OutboxEntry>,
    pub oracle: Oracle,
    pub steps: u64,
    /// The number of batches sent, by kind.
    batches: BTreeMap<BatchKind, u64>,
    reports: reports::ReportLog,
    is_healed: bool,
    has_long_delays: bool,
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
    /// Whether it was founded among others, or has imported its objects.
    is_published: bool,
    /// Whether other groups know of it.
    is_known: bool,
    sleeps_until: u64,
    is_gone: bool,
    declared_lost: Option<UnixMs>,
    /// The simulated time of that declaration.
    declared_at: u64,
    /// Set once the group is draining.
    successor: Option<usize>,
    is_drained: bool,
    has_ended: bool,
    /// Whether it was in the network before there was a table.
    is_upgraded: bool,
    began_standalone: bool,
    /// Groups of different sides cannot reach each other.
    side: u8,
    leader: usize,
    /// The size that it reports. It always runs [`MEMBERS`] members.
    member_count: u32,
    is_permanent: bool,
    forced: u64,
    epoch: u64,
    layout_epoch: u64,
    is_stable: bool,
    table_floor: Option<TableVersion>,
}

struct Member {
    coordinator: HomeCoordinator,
    /// Number of restarts.
    generation: u64,
    /// Time of its next tick.
    alarm: Option<u64>,
    network: Option<NetworkNode>,
    network_generation: u64,
    network_alarm: Option<u64>,
    /// Its table in memory, and the possibly older one on its disk.
    table: Option<Arc<SignedTable>>,
    disk: Option<Arc<SignedTable>>,
    deaf_until: u64,
}

/// The environment of a member's coordinator.
struct SimEnv {
    table: Option<Arc<NetworkTable>>,
    floor: Option<TableVersion>,
    forced: u64,
    is_undersized: bool,
    /// The groups that a planted bug treats as lost.
    presumed_lost: BTreeMap<GroupName, UnixMs>,
    successor: Option<GroupName>,
    /// The cell owners, indexed by x coordinate.
    cells: Vec<GroupName>,
    unlisted: Vec<HomeClaim>,
}

impl HomeEnv for SimEnv {
    fn table(&self) -> Option<&Arc<NetworkTable>> {
        self.table.as_ref()
    }

    fn floor(&self) -> Option<TableVersion> {
        self.floor
    }

    fn forced(&self) -> u64 {
        self.forced
    }

    fn is_undersized(&self) -> bool {
        self.is_undersized
    }

    fn lost_at(&self, group: &str) -> Option<UnixMs> {
        self.presumed_lost.get(group).copied().or_else(|| self.table.as_ref()?.lost_at(group))
    }

    fn successor(&self) -> Option<GroupName> {
        self.successor.clone()
    }

    fn host_for(&self, _: &ObjectId, index: Option<Position>) -> Option<GroupName> {
        self.cells.get(index?.x as usize).cloned()
    }

    fn unlisted_claims(&self) -> Vec<HomeClaim> {
        self.unlisted.clone()
    }
}

/// The first is in a slot that a founder keeps, the second in one that it hands over.
fn objects() -> [ObjectId; 2] {
    ["a", "c"].map(|id| ObjectId::parse(id).unwrap())
}

impl World {
    pub fn new(seed: u64, bugs: PlantedBugs) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let is_long = rng.random_bool(0.4);
        let few = |rng: &mut SmallRng, max: usize| rng.random_range(0..=max);
        let sometimes = |rng: &mut SmallRng, p: f64, max| {
            if rng.random_bool(p) { rng.random_range(1..=max) } else { 0 }
        };
        let count = [2, 3, 3, 3, 4][rng.random_range(0..5)];
        let losses = sometimes(&mut rng, 0.4, 2).min(count - 1);
        let starts =
            [Start::Together, Start::Together, Start::Together, Start::Standalone, Start::Upgraded];
        let plan = Scenario {
            is_long,
            operations: rng.random_range(4..24),
            transfers: if rng.random_bool(0.7) { few(&mut rng, 6) } else { 0 },
            loss: [0.0, 0.02, 0.1][rng.random_range(0..3)],
            duplicates: [0.0, 0.05, 0.2][rng.random_range(0..3)],
            crashes: few(&mut rng, 3),
            sleeps: few(&mut rng, 2),
            sleep: if is_long { [6, 30, 110][rng.random_range(0..3)] * HOUR } else { 6 * S },
            losses,
            ends: usize::from(losses == 0 && rng.random_bool(0.3)),
            cold_starts: sometimes(&mut rng, 0.2, 1),
            partitions: sometimes(&mut rng, 0.3, 2),
            stale_members: sometimes(&mut rng, 0.4, 3),
            resizes: sometimes(&mut rng, 0.4, 3),
            forces: sometimes(&mut rng, 0.1, 1),
            start: starts[rng.random_range(0..starts.len())],
            has_late_group: count > 2 && rng.random_bool(0.3),
            fast: if rng.random_bool(0.4) { 0.3 } else { 0.0 },
            has_wrong_hints: false,
            has_reports: false,
            has_forks: false,
        };
        Self::with_plan(seed, rng, plan, count, bugs).with_schedule()
    }

    /// Creates a world in which networks meet.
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
            ends: usize::from(rng.random_bool(0.3)),
            stale_members: rng.random_range(0..=1),
            resizes: rng.random_range(0..=1),
            start: if rng.random_bool(0.5) { Start::Standalone } else { Start::Apart },
            fast: if rng.random_bool(0.4) { 0.3 } else { 0.0 },
            has_forks: true,
            ..Scenario::default()
        };
        let count = rng.random_range(2..=4);
        Self::with_plan(seed, rng, plan, count, bugs).with_schedule()
    }

    fn with_schedule(mut self) -> Self {
        if self.plan.start == Start::Upgraded {
            // Each object is in one group, and no directory knows of it.
            for id in objects() {
                let (n, token) = (self.rng.random_range(0..2), self.oracle.token());
                self.groups[n].is_federated = false;
                self.submit(n, &id, Action::Write { token, condition: Condition::Any });
                self.groups[n].is_federated = true;
            }
        }
        // Most faults should hit a network that has formed.
        if self.rng.random_bool(0.7) {
            self.run_until(self.now + 5 * S);
        }
        self.schedule_faults();
        self.schedule_clients();
        self
    }

    /// Creates a settled network of three groups without faults or clients, for directed schedules.
    fn quiet(bugs: PlantedBugs) -> Self {
        let plan = Scenario { is_long: true, ..Scenario::default() };
        let mut world = Self::with_plan(0, SmallRng::seed_from_u64(bugs.timing), plan, 3, bugs);
        world.groups.iter_mut().for_each(|group| group.is_permanent = true);
        world.has_long_delays = false;
        world.run_until(world.now + 20 * S);
        world.check_network_settled();
        world
    }

    fn with_plan(
        seed: u64,
        mut rng: SmallRng,
        plan: Scenario,
        count: usize,
        bugs: PlantedBugs,
    ) -> Self {
        let groups = (0..count).map(|n| Group::new((n, count), &plan, &mut rng)).collect();
        let has_forks = plan.has_forks;
        let mut world = Self {
            seed,
            rng,
            plan,
            bugs,
            now: S,
            queue: Queue::new(),
            groups,
            objects: objects(),
            holders: (0..HOLDERS).map(|_| Holder::default()).collect(),
            tables: BTreeMap::new(),
            paused: Vec::new(),
            serving_member: None,
            requests: BTreeMap::new(),
            group_requests: BTreeMap::new(),
            next_op: 0,
            hints: BTreeMap::new(),
            hinted: BTreeMap::new(),
            outbox: Vec::new(),
            oracle: Oracle::new(has_forks),
            steps: 0,
            batches: BTreeMap::new(),
            reports: reports::ReportLog::default(),
            is_healed: false,
            has_long_delays: true,
        };
        for (n, member) in (0..count).flat_map(|n| (0..MEMBERS).map(move |member| (n, member))) {
            world.start_member(n, member);
        }
        world
    }

    fn start_member(&mut self, n: usize, member: usize) {
        let Group { name, members, .. } = &mut self.groups[n];
        // A unique tag makes epochs unique even if a clock was set back.
        let tag = (n * 1_000 + member * 100) as u64 + members[member].generation;
        let mut options = HomeOptions::new(name.clone(), tag);
        options.faults = (self.bugs.faults, self.bugs.network);
        members[member].coordinator = HomeCoordinator::new(options);
        self.start_network_node(n, member);
    }

    fn index_of(&self, name: &str) -> usize {
        self.groups.iter().position(|group| *group.name == *name).unwrap()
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
        Now { wall: self.wall(group), entropy: self.rng.random(), ..Now::at(MonotonicUs(self.now)) }
    }

    /// Returns the other groups whose adverts reach a group.
    fn advertised(&self, to: usize) -> impl Iterator<Item = &Group> {
        let own = &self.groups[to];
        self.groups
            .iter()
            .filter(|it| it.name != own.name && it.is_known && !it.is_gone && it.side == own.side)
    }

    fn env(&self, of: usize, member: usize) -> SimEnv {
        let group = &self.groups[of];
        let table = group.members[member].table.as_ref().map(|signed| Arc::clone(&signed.table));
        let is_unlisted =
            |it: &&Group| table.as_ref().is_none_or(|table| table.entry(&it.name).is_none());
        let unlisted = self.advertised(of).filter(is_unlisted).filter(|it| !it.is_published);
        let claim = |it: &Group| HomeClaim { epoch: HomeEpoch::FIRST, group: it.name.clone() };
        let silent = self
            .groups
            .iter()
            .filter(|it| self.bugs.adopts_unreachable && it.sleeps_until > self.now);
        let names = self.groups.iter().map(|group| group.name.clone());
        SimEnv {
            unlisted: unlisted.map(claim).collect(),
            table,
            floor: group.table_floor,
            forced: group.forced,
            is_undersized: group.member_count < REPLICATION_FACTOR && !group.is_permanent,
            presumed_lost: silent.map(|it| (it.name.clone(), self.wall(of))).collect(),
            successor: group.successor.map(|successor| self.groups[successor].name.clone()),
            cells: if self.has_cells() { names.collect() } else { Vec::new() },
        }
    }

    /// Returns whether objects are created in the group that owns their cell.
    fn has_cells(&self) -> bool {
        self.seed % 5 == 4
    }

    fn schedule(&mut self, time: u64, sim_event: SimEvent) {
        self.queue.push(time.max(self.now), sim_event);
    }

    /// Draws a message delay.
    fn delay(&mut self) -> u64 {
        match self.rng.random_range(0..20) {
            0 if self.has_long_delays && !self.is_healed => self.rng.random_range(50 * MS..3 * S),
            1..4 => self.rng.random_range(10 * MS..100 * MS),
            _ => self.rng.random_range(MS / 2..10 * MS),
        }
    }

    /// Processes all events up to `end`.
    fn run_until(&mut self, end: u64) {
        while let Some((_, sim_event)) = self.queue.pop(&mut self.now, end) {
            count_step(&mut self.steps);
            kernel::trace(self.now, 0, || format!("{sim_event:?}"));
            self.dispatch(sim_event);
            if !self.oracle.counts_forks {
                self.check_homes();
            }
        }
    }

    /// Checks that each object has at most one home.
    fn check_homes(&self) {
        for id in &self.objects {
            let is_home = |group: &&Group| {
                !group.is_gone && group.registers.get(id).is_some_and(AtomicRegister::is_home)
            };
            let homes = || self.groups.iter().filter(is_home).map(|group| &group.name);
            assert!(homes().count() < 2, "{id} has two homes: {:?}", Vec::from_iter(homes()));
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
        // A copy that arrives after the declaration may miss the rebuild (network rule 5).
        let is_in_time = |(copy, since): &(PublishedObject, u64)| {
            *since < self.groups[self.index_of(&copy.claim.group)].declared_at
        };
        let is_due = |id: &ObjectId| !self.oracle.counts_forks && self.copies(id).any(is_in_time);
        for id in self.orphans().into_iter().filter(is_due) {
            let is_home = |group: &Group| {
                !group.is_gone && group.registers.get(&id).is_some_and(AtomicRegister::is_home)
            };
            assert!(self.groups.iter().any(is_home), "no group has adopted {id}");
        }
    }

    /// Stops all faults, then checks that all surviving groups read the same values and that
    /// nothing is stuck.
    fn heal_and_check(&mut self) {
        self.is_healed = true;
        self.wake_all();
        for pass in 0..5 {
            self.declare_lost();
            self.run_until(self.now + 60 * S);
            if pass > 0 {
                self.apply_world_event(WorldEvent::CollectGarbage);
            }
            for (n, id) in (0..self.groups.len()).flat_map(|n| objects().map(|id| (n, id))) {
                self.publish(n, &id, false);
            }
        }
        self.scan_orphans();
        self.run_until(self.now + 70 * S);
        self.check_network_settled();
        self.check_homes();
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
    fn new((n, count): (usize, usize), plan: &Scenario, rng: &mut SmallRng) -> Self {
        let name: GroupName = format!("g{n}").into();
        let is_standalone = plan.start == Start::Standalone && (n == 0 || plan.has_forks);
        let is_late = plan.has_late_group && n == count - 1;
        let member = |_| Member {
            coordinator: HomeCoordinator::new(HomeOptions::new(name.clone(), 0)),
            generation: 0,
            alarm: None,
            network: None,
            network_generation: 0,
            network_alarm: None,
            table: None,
            disk: None,
            deaf_until: 0,
        };
        Self {
            members: (0..MEMBERS).map(member).collect(),
            registers: BTreeMap::new(),
            floor: HomeEpoch::NONE,
            clock: HybridClock::new(1_000 + n as u64, None),
            skew_ms: rng.random_range(-1_500..1_500),
            is_federated: !is_standalone && !is_late,
            is_published: !is_standalone,
            is_known: !is_standalone && !is_late,
            sleeps_until: 0,
            is_gone: false,
            declared_lost: None,
            declared_at: 0,
            successor: None,
            is_drained: false,
            has_ended: false,
            is_upgraded: plan.start == Start::Upgraded && !is_late,
            began_standalone: is_standalone,
            side: if plan.start == Start::Apart { n as u8 % 2 } else { 0 },
            leader: 0,
            member_count: REPLICATION_FACTOR,
            is_permanent: rng.random_bool(0.5),
            forced: 0,
            epoch: 1,
            layout_epoch: 0,
            is_stable: true,
            table_floor: None,
            name,
        }
    }
}
