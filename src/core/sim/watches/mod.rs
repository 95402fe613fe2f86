//! Simulation of watches and live moves: groups of real registers, feeds, watchers and live tables,
//! under crashes, partitions, lost and delayed messages, removals and transfers.
//!
//! The code between the state machines is modelled: routing to an object's home, the safe query of
//! a group, and the steps of a transfer. Clients apply their events and check each (`clients.rs`).
//! At rest, each client must hold what safe reads return.

mod clients;
mod faults;
mod links;
mod node;
mod requests;
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use self::{
    clients::Client,
    node::{Node, Process},
    requests::{Origin, Purpose},
};
use crate::{
    feed::{FeedRequest, ScopeRange},
    group::table::Configuration,
    home::{GroupName, HomeEpoch},
    live::LiveMove,
    model::{
        object::{ObjectId, Version},
        position::Spot,
        time::UnixMs,
    },
    register::{Ballot, RegisterMessage, RegisterOp, RegisterOutcome, Value},
    sim::kernel::{
        self, Addressed, Counts, Cuts, MS, Queue, S, count_step, delay_across_cut, pair,
    },
    state_machine::Ticket,
    watch::{ScopePage, Topology, WatchFaults, WatcherEvent},
    world::{self, Position},
};

const WORLD: world::World = world::World::plane(8.0, 8.0);

/// Planted bugs.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlantedBugs {
    pub watcher: WatchFaults,
    pub reports_on_accept: bool,
    /// Changes leave a feed's buffer without a gap.
    pub evicts_silently: bool,
    /// Rounds with an unknown outcome are not resolved.
    pub ignores_unknown: bool,
    /// A feed reports that its node has no link.
    pub denies_links: bool,
    /// A feed does not count its node's links.
    pub forgets_links: bool,
}

/// The parameters of a run, drawn from its seed.
#[derive(Debug)]
struct Plan {
    loss: f64,
    delay_us: u64,
    buffer_len: usize,
    batch_bytes: usize,
    /// Whether objects move in mode live too.
    has_live_moves: bool,
    fault_interval_us: u64,
    /// Whether a cut closes a link, feeds name their links, and reads find live positions. Otherwise a message may
    /// outlast a cut, and no member counts as isolated.
    has_links: bool,
}

#[derive(Debug)]
struct Group {
    name: GroupName,
    configuration: Configuration,
    /// The members and the epoch that the feeds report. A removal changes only these.
    members: Vec<usize>,
    epoch: u64,
}

#[derive(Debug)]
enum SimEvent {
    Tick,
    /// The oldest disk job completes.
    Stored,
    /// A message from a process.
    Register(Origin, RegisterMessage),
    Ask(Origin, Ticket, FeedRequest),
    Query(Origin, Ticket, ScopeRange, Option<ObjectId>),
    /// The coordinator of a query has examined its replicas.
    Queried(Origin, Ticket, Option<ScopePage>),
    /// An operation arrives, and later its outcome.
    Execute(Origin, u64, ObjectId, RegisterOp),
    Executed(u64, Option<RegisterOutcome>),
    /// A response to the watcher, or its timeout.
    Watcher(Ticket, WatcherEvent),
    Topology(Topology),
    Forwarded(Vec<LiveMove>),
    /// Events that do not belong to a process.
    Restart,
    Remove,
    Heal,
    Connect(usize),
}

struct World {
    rng: SmallRng,
    plan: Plan,
    bugs: PlantedBugs,
    now: u64,
    queue: Queue<Addressed<SimEvent>>,
    steps: u64,
    is_faulty: bool,
    nodes: Vec<Node>,
    groups: Vec<Group>,
    cuts: Cuts,
    /// The member whose fault outlasts the run.
    faulty_member: Option<usize>,
    ids: Vec<ObjectId>,
    /// Each object's home, as the directory has it.
    homes: BTreeMap<ObjectId, usize>,
    transferring: BTreeSet<ObjectId>,
    /// The transfers whose last step has failed.
    stalled_transfers: BTreeMap<ObjectId, Purpose>,
    /// The operations in flight, each with the process that waits for it.
    operations: BTreeMap<u64, (Origin, ObjectId, Purpose)>,
    /// The replicas that have accepted each ballot of an object in a group.
    accepted: BTreeMap<(ObjectId, usize, Ballot), BTreeSet<usize>>,
    /// The last chosen value of an object in a group.
    values: BTreeMap<(ObjectId, usize), (Ballot, Value)>,
    /// The versions of the values and of the positions that were chosen, or taken as live moves.
    chosen: BTreeSet<(ObjectId, Version)>,
    positions: BTreeMap<(ObjectId, Version), Option<Spot>>,
    live: BTreeSet<(ObjectId, Version)>,
    deleted: BTreeSet<ObjectId>,
    clients: Vec<Client>,
    counts: Counts,
}

impl World {
    fn new(seed: u64, bugs: PlantedBugs) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let plan = Plan {
            loss: [0.0, 0.0, 0.003, 0.03][rng.random_range(0..4)],
            delay_us: [MS, 10 * MS, 80 * MS][rng.random_range(0..3)],
            buffer_len: [2, 8, 1_000, 1_000][rng.random_range(0..4)],
            batch_bytes: [200, 100_000][rng.random_range(0..2)],
            has_live_moves: rng.random_bool(0.5),
            fault_interval_us: [500 * MS, 2 * S, 10 * S][rng.random_range(0..3)],
            has_links: seed % 4 == 1,
        };
        let sizes: &[usize] = [&[3][..], &[3, 1], &[3, 3], &[1, 3, 1]][rng.random_range(0..4)];
        let (mut nodes, mut groups) = (Vec::new(), Vec::new());
        for (group, size) in sizes.iter().enumerate() {
            let members: Vec<_> = (nodes.len()..nodes.len() + size).collect();
            nodes.extend(members.iter().map(|n| Node::new(*n, group)));
            let configuration = Configuration {
                epoch: 1,
                members: members.iter().map(|n| nodes[*n].id).collect(),
                replication_factor: 3,
                ..Configuration::empty().clone()
            };
            groups.push(Group {
                name: format!("g{group}").into(),
                configuration,
                members,
                epoch: 1,
            });
        }
        let names = ["a1", "a2", "a3", "b1", "b2", "b3"];
        let ids: Vec<ObjectId> = names.iter().map(|name| name.parse().unwrap()).collect();
        let homes = ids.iter().map(|id| (id.clone(), rng.random_range(0..groups.len()))).collect();
        let mut world = Self {
            rng,
            plan,
            bugs,
            now: 0,
            queue: Queue::new(),
            steps: 0,
            is_faulty: true,
            nodes,
            groups,
            cuts: BTreeSet::new(),
            faulty_member: None,
            ids,
            homes,
            transferring: BTreeSet::new(),
            stalled_transfers: BTreeMap::new(),
            values: BTreeMap::new(),
            operations: BTreeMap::new(),
            accepted: BTreeMap::new(),
            chosen: BTreeSet::new(),
            positions: BTreeMap::new(),
            live: BTreeSet::new(),
            deleted: BTreeSet::new(),
            clients: Vec::new(),
            counts: BTreeMap::new(),
        };
        world.trace(0, || format!("{:?} {:?}", world.plan, world.homes));
        (0..world.nodes.len()).for_each(|n| world.start(n));
        world
    }

    fn wall(&self) -> UnixMs {
        UnixMs(1_800_000_000_000 + self.now / MS)
    }

    fn trace(&self, n: usize, text: impl FnOnce() -> String) {
        kernel::trace(self.now, n, text);
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// Returns a home epoch above all earlier ones.
    fn home_epoch(&mut self) -> HomeEpoch {
        HomeEpoch(Version { time: 1 + self.queue.number(), node: 1 })
    }

    fn point(&mut self) -> Position {
        let mut coordinate = || f64::from(self.rng.random_range(0..=16)) / 2.0;
        Position { x: coordinate(), y: coordinate() }
    }

    fn some_id(&mut self) -> ObjectId {
        self.ids[self.rng.random_range(0..self.ids.len())].clone()
    }

    fn process(&mut self, n: usize) -> &mut Process {
        self.nodes[n].process.as_mut().unwrap()
    }

    fn origin(&self, n: usize) -> Origin {
        (n, self.nodes[n].generation)
    }

    fn schedule(&mut self, delay_us: u64, n: usize, generation: Option<u64>, event: SimEvent) {
        self.queue.push(self.now + delay_us, (n, generation, event));
    }

    /// Schedules an event for a process, without the network.
    fn post(&mut self, delay_us: u64, (n, generation): Origin, event: SimEvent) {
        self.schedule(delay_us, n, Some(generation), event);
    }

    fn is_cut(&self, a: usize, b: usize) -> bool {
        self.cuts.contains(&(a.min(b), a.max(b)))
    }

    /// Sends an event to a process over the network.
    fn send(&mut self, from: usize, to: Origin, event: SimEvent) {
        if from == to.0 {
            let delay_us = self.rng.random_range(0..MS);
            return self.post(delay_us, to, event);
        }
        let mut delay_us = self.rng.random_range(0..self.plan.delay_us);
        if self.is_faulty && self.rng.random_bool(self.plan.loss) {
            if self.rng.random_bool(0.5) {
                return;
            }
            delay_us = self.rng.random_range(0..2_500 * MS);
        }
        if self.cuts.contains(&pair(from, to.0)) {
            if self.plan.has_links {
                return;
            }
            let Some(more_us) = delay_across_cut(&mut self.rng) else { return };
            delay_us += more_us;
        }
        self.post(delay_us, to, event);
    }

    /// Runs the events of the next `duration_us`.
    fn run(&mut self, duration_us: u64) {
        let until = self.now + duration_us;
        while let Some((_, (n, generation, event))) = self.queue.pop(&mut self.now, until) {
            count_step(&mut self.steps);
            let node = &self.nodes[n];
            if generation.is_none_or(|it| it == node.generation && node.process.is_some()) {
                self.handle(n, event);
            }
        }
    }

    fn handle(&mut self, n: usize, event: SimEvent) {
        match event {
            SimEvent::Tick => self.on_tick(n),
            SimEvent::Stored => self.on_stored(n),
            SimEvent::Register(from, message) => self.on_register_message(n, from, message),
            SimEvent::Ask(from, ticket, request) => self.on_ask(n, (from, ticket), request),
            SimEvent::Query(from, ticket, range, after) => {
                self.on_query(n, (from, ticket), &range, after)
            }
            SimEvent::Queried(from, ticket, page) => {
                self.send(
                    n,
                    from,
                    SimEvent::Watcher(ticket, WatcherEvent::Queried { ticket, page }),
                );
            }
            SimEvent::Execute(from, number, id, operation) => {
                self.on_execute(n, (from, number), id, operation)
            }
            SimEvent::Executed(number, outcome) => self.on_executed(n, number, outcome),
            SimEvent::Watcher(ticket, event) => {
                // The first of the response and the timeout counts.
                if self.process(n).tickets.remove(&ticket) {
                    self.step_watcher(n, event);
                }
            }
            SimEvent::Topology(topology) => self.step_watcher(n, WatcherEvent::Topology(topology)),
            SimEvent::Forwarded(moves) => {
                self.step_live(n, crate::live::LiveEvent::Forwarded(moves))
            }
            SimEvent::Restart => self.start(n),
            SimEvent::Remove => self.remove(n),
            SimEvent::Heal => {
                self.cuts.retain(|(a, b)| *a != n && *b != n);
                self.update_links();
            }
            SimEvent::Connect(client) => self.connect(client),
        }
    }
}
