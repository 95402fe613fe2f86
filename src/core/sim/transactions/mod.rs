//! Simulation of transactions: groups of real registers and coordinators, under crashes, partitions,
//! transfers, expiry, and messages that are lost, late or duplicated.
//!
//! The code between the state machines is modelled (`calls.rs`): routing to an object's home, and
//! the steps of a transfer. At rest no intent may be left, and what the clients have seen must be
//! strictly serializable (`history.rs`) for a sequential store (`model.rs`).

mod calls;
mod clients;
mod history;
mod model;
mod node;
mod schedules;
mod tests;
mod workload;

use std::collections::{BTreeMap, BTreeSet};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use self::{
    calls::{Call, Caller, Transfer},
    history::{History, Moment},
    node::{Node, Process},
};
use crate::{
    home::GroupName,
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        time::UnixMs,
    },
    register::{RegisterMessage, RegisterOutcome, Value},
    sim::kernel::{
        self, Addressed, Counts, Cuts, MS, Queue, S, count_step, delay_across_cut, pair,
    },
    transaction::{StepError, TransactionEvent, TransactionFaults, TransactionStep},
};

/// The objects. Their order decides which is a transaction's primary.
const NAMES: [&str; 4] = ["a", "b", "c", "d"];
/// The most by which a node's wall clock is ahead.
const CLOCK_LEAD_MAX_MS: u64 = 200;

/// Planted bugs.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlantedBugs {
    pub rules: TransactionFaults,
    /// The network may deliver a commit twice.
    pub duplicates_commits: bool,
}

/// The parameters of a run.
#[derive(Debug, Default)]
struct Plan {
    /// The number of members of each group.
    sizes: &'static [usize],
    delay_us: u64,
    /// The probability that a message between replicas is lost or late.
    loss: f64,
    /// The same for a call or its response, and the probability that a call is duplicated.
    call_loss: f64,
    /// The probability that an operation has a condition, and that a write sets an expiry.
    condition_rate: f64,
    expiry_rate: f64,
}

/// A process: its node and generation.
type Origin = (usize, u64);

#[derive(Debug)]
enum SimEvent {
    Tick,
    Sweep,
    /// The oldest disk job completes.
    Stored,
    Register(NodeId, RegisterMessage),
    Coordinator(TransactionEvent),
    /// A call arrives at the home.
    Call(Call),
    /// A call's response or timeout. The first one counts.
    Returned(u64, Result<RegisterOutcome, StepError>),
    /// A client sends this request again.
    Repeat(usize),
    Transfer(Transfer),
    Restart,
    Heal,
}

struct World {
    rng: SmallRng,
    plan: Plan,
    bugs: PlantedBugs,
    now: u64,
    queue: Queue<Addressed<SimEvent>>,
    steps: u64,
    nodes: Vec<Node>,
    cuts: Cuts,
    /// Each object's home, as the directory has it.
    homes: BTreeMap<ObjectId, usize>,
    transferring: BTreeSet<ObjectId>,
    lost_groups: BTreeSet<GroupName>,
    /// The lost-and-found; `None` = it cannot be written.
    saved: Option<Vec<(ObjectId, Option<Value>)>>,
    /// The calls in flight.
    calls: BTreeMap<u64, (Origin, Caller)>,
    /// Selects the steps that a schedule holds back.
    holds: fn(&TransactionStep) -> bool,
    held: Vec<(Origin, Call)>,
    history: History,
    /// The version of each object that a client has seen last.
    versions: BTreeMap<ObjectId, Version>,
    counts: Counts,
}

fn object(index: usize) -> ObjectId {
    NAMES[index].parse().unwrap()
}

fn group_name(group: usize) -> GroupName {
    format!("g{group}").into()
}

impl World {
    /// Starts the nodes. No object exists yet; their homes are assigned in turn.
    fn new(seed: u64, plan: Plan, bugs: PlantedBugs) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let groups = plan.sizes.iter().enumerate().flat_map(|(group, size)| vec![group; *size]);
        let node = |(n, group)| Node::new(n, group, rng.random_range(0..CLOCK_LEAD_MAX_MS));
        let nodes = groups.enumerate().map(node).collect();
        let mut world = Self {
            homes: (0..NAMES.len()).map(|it| (object(it), it % plan.sizes.len())).collect(),
            rng,
            plan,
            bugs,
            now: 0,
            queue: Queue::new(),
            steps: 0,
            nodes,
            cuts: BTreeSet::new(),
            transferring: BTreeSet::new(),
            lost_groups: BTreeSet::new(),
            saved: Some(Vec::new()),
            calls: BTreeMap::new(),
            holds: |_| false,
            held: Vec::new(),
            history: History::default(),
            versions: BTreeMap::new(),
            counts: BTreeMap::new(),
        };
        world.trace(0, || format!("{:?}", world.plan));
        (0..world.nodes.len()).for_each(|n| world.start(n));
        world.run(20 * MS);
        world
    }

    /// Returns the true time. No node's clock is behind it.
    fn wall(&self) -> UnixMs {
        UnixMs(1_800_000_000_000 + self.now / MS)
    }

    fn moment(&mut self) -> Moment {
        Moment {
            order: self.queue.number(),
            latest_wall: UnixMs(self.wall().0 + CLOCK_LEAD_MAX_MS),
        }
    }

    fn trace(&self, n: usize, text: impl FnOnce() -> String) {
        kernel::trace(self.now, n, text);
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn process(&mut self, n: usize) -> &mut Process {
        self.nodes[n].process.as_mut().unwrap()
    }

    fn origin(&self, n: usize) -> Origin {
        (n, self.nodes[n].generation)
    }

    fn is_running(&self, (n, generation): Origin) -> bool {
        self.nodes[n].generation == generation && self.nodes[n].process.is_some()
    }

    /// Returns a running node, of this group if one is given.
    fn some_running(&mut self, group: Option<usize>) -> Option<usize> {
        let (first, count) = (self.rng.random_range(0..self.nodes.len()), self.nodes.len());
        let fits = |node: &Node| node.process.is_some() && group.is_none_or(|it| it == node.group);
        (first..first + count).map(|n| n % count).find(|n| fits(&self.nodes[*n]))
    }

    /// Schedules an event that does not belong to a process.
    fn schedule(&mut self, delay_us: u64, n: usize, event: SimEvent) {
        self.queue.push(self.now + delay_us, (n, None, event));
    }

    /// Schedules an event for a process, without the network.
    fn post(&mut self, delay_us: u64, (n, generation): Origin, event: SimEvent) {
        self.queue.push(self.now + delay_us, (n, Some(generation), event));
    }

    /// Sends an event to a process over the network.
    fn send(&mut self, from: usize, to: Origin, loss: f64, event: SimEvent) {
        let most_us = if from == to.0 { MS / 10 } else { self.plan.delay_us };
        let mut delay_us = self.rng.random_range(0..most_us);
        if self.rng.random_bool(loss) {
            let most_us = match self.rng.random_range(0..4) {
                0 => return,
                1 => 100 * MS,
                2 => 600 * MS,
                _ => 3 * S,
            };
            delay_us += self.rng.random_range(0..most_us);
        }
        if self.cuts.contains(&pair(from, to.0)) {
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
            if generation.is_none_or(|generation| self.is_running((n, generation))) {
                self.handle(n, event);
            }
        }
    }

    fn handle(&mut self, n: usize, event: SimEvent) {
        match event {
            SimEvent::Tick => self.on_tick(n),
            SimEvent::Sweep => self.on_sweep(n),
            SimEvent::Stored => self.on_stored(n),
            SimEvent::Register(from, message) => self.on_register_message(n, from, message),
            SimEvent::Coordinator(event) => self.step_coordinator(n, event),
            SimEvent::Call(call) => self.on_call(n, call),
            SimEvent::Returned(number, result) => self.on_returned(number, result),
            SimEvent::Repeat(request) => self.repeat(request),
            SimEvent::Transfer(transfer) => self.continue_transfer(transfer),
            SimEvent::Restart => self.start(n),
            SimEvent::Heal => self.cuts.retain(|(a, b)| *a != n && *b != n),
        }
    }
}
