//! Simulation of triggers: groups of real registers, replicated sets of rules, followers and dispatchers, under
//! crashes, joins, partitions, lost messages, transfers, purges, changing rules and fences, and failing consumers.
//!
//! The code between the state machines is modelled: membership, routing to a subject's home, the steps of a
//! transfer, the watch of the fences, and the gathering of reports. `oracle.rs` checks what the consumer has received.
//! `history.rs` runs another workload on the same nodes.

mod fences;
mod history;
mod history_tests;
mod node;
mod oracle;
mod rules;
mod tests;
mod workload;

use std::{collections::BTreeMap, sync::Arc};

use rand::{RngExt as _, SeedableRng, rngs::SmallRng};

use self::{
    node::Node,
    oracle::{FenceState, Oracle},
    rules::Check,
};
use super::kernel::{self, Addressed, Counts, Cuts, MS, Queue, S, count_step, pair};
use crate::{
    filter::Filter,
    fixtures::id,
    group::table::Configuration,
    history_jobs::Request,
    model::{
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
    },
    register::{OwnershipChange, RegisterMessage},
    replicated_set::{RosterDigest, SetEvent},
    state_machine::{Now, Ticket},
    trigger::{
        DispatcherEvent, Doubt, FollowerEvent, JoinRecord, Rule, RuleExchange, RuleSet, RuleSpec,
        TriggerFaults, Webhook,
    },
};

const START_MS: u64 = 1_800_000_000_000;
const FENCES: &str = "f";
const TRIGGER: Version = Version { time: 1, node: 1 };

/// The parameters of a run, drawn from its seed.
#[derive(Debug)]
struct Plan {
    loss: f64,
    delay_us: u64,
    /// The probability that the consumer drops an event or its acknowledgement.
    consumer_failure: f64,
    changes_fences: bool,
    fault_interval_us: u64,
}

#[derive(Debug)]
enum SimEvent {
    Tick,
    /// The oldest disk job completes.
    Stored,
    Register(usize, RegisterMessage),
    Dispatcher(DispatcherEvent),
    /// The node has read its fences from its disk.
    Loaded,
    /// The node's watch reports the present fences.
    Follow,
    Read {
        id: ObjectId,
        snapshot: u64,
    },
    Follower(FollowerEvent),
    Rules(SetEvent<RuleSet>),
    RuleRequest {
        from: usize,
        generation: u64,
        exchange: Ticket,
        request: RuleExchange,
    },
    RulesStored(Vec<Arc<Rule>>, JoinRecord),
    /// A request for a report on the trigger. A relay passes it on to its group.
    Report {
        number: u64,
        digest: RosterDigest,
        is_relay: bool,
    },
    Confirm(ObjectId, Doubt),
    /// The node notices which members are alive.
    Liveness,
    /// A request of a job reaches the home of its object.
    JobRequest {
        job: u64,
        index: usize,
        request: Box<Request>,
    },
    Restart,
    Heal,
}

/// Who waits for an operation.
#[derive(Debug)]
enum Purpose {
    /// The operation with this index in the oracle.
    Client(usize),
    Task,
    Acknowledgement,
    Transfer(OwnershipChange),
    /// The report with this index in the recorder.
    Report(usize),
    Job {
        job: u64,
        index: usize,
    },
    Nobody,
}

/// A transfer to the group `to`, with its next step.
struct Transfer {
    to: usize,
    step: OwnershipChange,
    is_running: bool,
}

struct World {
    rng: SmallRng,
    plan: Plan,
    bugs: TriggerFaults,
    now: u64,
    queue: Queue<Addressed<SimEvent>>,
    steps: u64,
    is_faulty: bool,
    nodes: Vec<Node>,
    groups: Vec<Configuration>,
    cuts: Cuts,
    /// The trigger as it is created.
    rule: Arc<Rule>,
    check: Option<Check>,
    homes: BTreeMap<ObjectId, usize>,
    transfers: BTreeMap<ObjectId, Transfer>,
    /// The fences as their homes have them.
    fences: BTreeMap<ObjectId, FenceState>,
    oracle: Oracle,
    recorder: history::Recorder,
    counts: Counts,
}

impl World {
    /// The nodes that run from the start have `stored` on their disks.
    fn new(seed: u64, bugs: TriggerFaults, stored: &[Arc<Rule>]) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let plan = Plan {
            loss: [0.0, 0.003, 0.03][rng.random_range(0..3)],
            delay_us: [MS, 10 * MS, 50 * MS][rng.random_range(0..3)],
            consumer_failure: [0.0, 0.1, 0.6, 1.0][rng.random_range(0..4)],
            changes_fences: rng.random_bool(0.6),
            fault_interval_us: [500 * MS, 2 * S, 10 * S][rng.random_range(0..3)],
        };
        let sizes: &[usize] = [&[3][..], &[3, 1], &[3, 3], &[4]][rng.random_range(0..4)];
        let (mut nodes, mut groups) = (Vec::<Node>::new(), Vec::new());
        for (group, size) in sizes.iter().enumerate() {
            let first = nodes.len();
            nodes.extend((first..first + size).map(|n| Node::new(n, group)));
            groups.push(Configuration::stable(
                1,
                nodes[first..].iter().map(|it| it.id).collect(),
                3,
            ));
        }
        let spec = RuleSpec {
            filter: rng.random_bool(0.5).then(|| Filter::parse("busy = true").unwrap()),
            webhook: rng.random_bool(0.5).then(|| Webhook::new(String::new(), Vec::new())),
            ..RuleSpec::new("s", FENCES)
        };
        let rule = RuleSet::default().put("t", spec, TRIGGER).unwrap();
        let homes =
            ["s1", "s2", "s3"].map(|name| (id(name), rng.random_range(0..groups.len()))).into();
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
            cuts: Cuts::new(),
            rule: Arc::new(rule),
            check: None,
            homes,
            transfers: BTreeMap::new(),
            fences: BTreeMap::new(),
            oracle: Oracle::default(),
            recorder: history::Recorder::default(),
            counts: Counts::new(),
        };
        for name in ["f1", "f2", "f3"] {
            let fence = world.new_fence(true);
            world.fences.insert(id(name), fence);
        }
        // The last node joins later, or its whole group does.
        let last = world.nodes.len() - 1;
        let first_late = [last + 1, last, sizes[0]][world.rng.random_range(0..3)];
        for n in first_late..=last {
            world.nodes[n].incarnation = None;
            world.queue.push(world.rng.random_range(0..5 * S), (n, None, SimEvent::Restart));
        }
        for n in 0..first_late {
            world.nodes[n].rules = stored.to_vec();
            world.start(n);
        }
        world
    }

    fn wall(&self) -> UnixMs {
        UnixMs(START_MS + self.now / MS)
    }

    fn time(&mut self) -> Now {
        Now { wall: self.wall(), entropy: self.rng.random(), ..Now::at(MonotonicUs(self.now)) }
    }

    fn trace(&self, n: usize, text: impl FnOnce() -> String) {
        kernel::trace(self.now, n, text);
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// Schedules an event for a node's present process, within the given time.
    fn post(&mut self, within_us: u64, n: usize, event: SimEvent) {
        let at = self.now + self.rng.random_range(0..=within_us);
        self.queue.push(at, (n, Some(self.nodes[n].generation), event));
    }

    fn send(&mut self, from: usize, to: usize, message: SimEvent) {
        let is_disturbed = self.is_faulty && self.rng.random_bool(self.plan.loss);
        if !(self.cuts.contains(&pair(from, to)) || is_disturbed && self.rng.random_bool(0.5)) {
            let within_us = if is_disturbed { 2_500 * MS } else { self.plan.delay_us };
            self.post(within_us, to, message);
        }
    }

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
}
