//! The random workload and faults of a run, and its end at rest.

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

use super::{
    MS, NAMES, Plan, PlantedBugs, S, SimEvent, World,
    calls::Caller,
    clients::{content, increment, put, touch},
    history::{RequestKind, Response},
    object,
};
use crate::{
    fixtures,
    model::{
        change::{Change, Condition, Content},
        hlc::HybridClock,
        object::ObjectId,
        position::Spot,
        time::{Expiry, UnixMs},
    },
    register::RegisterOp,
    transaction::{Operation, OperationOutput},
    world::Position,
};

/// The number of actions in a run: requests and expiry rounds.
const ACTIONS: usize = 50;
/// The time for late messages, deadlines, transfers and sweeps to end.
const REST_US: u64 = 25 * S;

impl World {
    /// Runs a seed's workload and faults. Every tenth seed is calm: it has no faults and no
    /// transfers, so no request may fail.
    pub(super) fn random(seed: u64, bugs: PlantedBugs) -> Self {
        let (mut rng, is_calm) = (SmallRng::seed_from_u64(!seed), seed % 10 == 9);
        let sizes: [&[usize]; 6] = [&[3], &[3, 1], &[1, 3], &[3, 3], &[1, 3, 1], &[1, 1, 1]];
        let mut plan = Plan {
            sizes: sizes.choose(&mut rng).unwrap(),
            delay_us: *[MS, 5 * MS, 20 * MS].choose(&mut rng).unwrap(),
            loss: *[0.0, 0.003, 0.03].choose(&mut rng).unwrap(),
            call_loss: *[0.0, 0.02, 0.06, 0.15].choose(&mut rng).unwrap(),
            condition_rate: *[0.05, 0.3].choose(&mut rng).unwrap(),
            expiry_rate: *[0.0, 0.1, 0.5].choose(&mut rng).unwrap(),
        };
        if is_calm {
            plan = Plan { delay_us: MS, loss: 0.0, call_loss: 0.0, ..plan };
        }
        let fault_rate = *[0.0, 0.05, 0.2].choose(&mut rng).unwrap();
        let ids: Vec<_> = (0..rng.random_range(2..=NAMES.len())).map(object).collect();
        let pauses_us = &[5 * MS, 50 * MS, 300 * MS, S][..rng.random_range(2..=4)];
        let mut world = Self::new(seed, plan, bugs);
        for _ in 0..ACTIONS {
            if !is_calm && world.rng.random_bool(fault_rate) {
                world.inject_fault();
            }
            if !is_calm && world.rng.random_bool(0.1) {
                let (id, to) =
                    (world.pick(&ids), world.rng.random_range(0..world.plan.sizes.len()));
                world.transfer(id, to);
            }
            world.act(&ids);
            let most_us = world.pick(pauses_us);
            let pause_us = world.rng.random_range(0..most_us);
            world.run(pause_us);
        }
        if is_calm {
            world.run(REST_US);
            let has_failed = |it: &Response| matches!(it, Response::Failed | Response::Unknown);
            let failed = world.history.requests.iter().position(|it| has_failed(&it.response));
            assert_eq!(failed, None, "a request has failed without a fault");
        }
        world
    }

    /// Ends the faults, and checks the state at rest and the history.
    pub(super) fn check(&mut self) {
        (self.plan.loss, self.plan.call_loss) = (0.0, 0.0);
        self.nodes.iter_mut().flat_map(|node| &mut node.process).for_each(|it| it.death = None);
        self.run(REST_US);
        // A read may complete a minority's proposal, so the history is checked after these.
        let (n, wall) = (self.some_running(None).unwrap(), self.wall());
        let read = |index| vec![(object(index), Operation::Get(Condition::Any))];
        let reads = [0, 1, 2, 3].map(|index| self.request(n, RequestKind::Single, read(index)));
        self.run(S);
        self.history.check();
        for read in reads {
            let done = self.history.requests[read].done().expect("a read fails at rest");
            let is_expired =
                matches!(&done.outputs[0], OperationOutput::Read(Some(it)) if it.is_expired(wall));
            assert!(!is_expired, "an object has not expired at rest");
        }
        assert!(self.transferring.is_empty(), "transfers have not ended");
        for (n, node) in self.nodes.iter().enumerate() {
            let Some(process) = &node.process else { continue };
            assert_eq!(node.intents(), [], "node {n} has intents at rest");
            assert!(process.coordinator.is_idle(), "node {n} has jobs at rest");
        }
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.rng).unwrap().clone()
    }

    fn act(&mut self, ids: &[ObjectId]) {
        let (Some(n), id) = (self.some_running(None), self.pick(ids)) else { return };
        let (kind, operation) = match self.rng.random_range(0..22) {
            0..11 => return self.begin_transaction(n, ids),
            11..15 => (RequestKind::Single, Operation::Get(Condition::Any)),
            15..17 => {
                let condition = self.some_condition(&id);
                (RequestKind::Single, self.some_change(condition, Condition::Present))
            }
            17..19 => {
                let spot = Some(self.new_spot());
                (RequestKind::Single, Operation::Change(fixtures::move_to(spot)))
            }
            19 | 20 => {
                // It has waited in an outbox.
                let written_at = UnixMs(self.wall().0 - self.rng.random_range(0..500));
                let version = HybridClock::for_outbox(self.queue.number(), None).tick(written_at);
                (
                    RequestKind::Fast(version),
                    put(content(self.queue.number() as i64), Condition::Any),
                )
            }
            _ => return self.call_locally(n, Caller::Nobody, (id, RegisterOp::Expire)),
        };
        self.request(n, kind, vec![(id, operation)]);
    }

    fn begin_transaction(&mut self, n: usize, ids: &[ObjectId]) {
        let write_rate = self.pick(&[0.0, 0.6, 0.6, 1.0]);
        let operation = |world: &mut Self| {
            let id = world.pick(ids);
            let condition = world.some_condition(&id);
            let operation = match world.rng.random_bool(write_rate) {
                true => world.some_change(condition, condition),
                false => world.pick(&[Operation::Get, Operation::Get, Operation::Check])(condition),
            };
            (id, operation)
        };
        let operations: Vec<_> =
            (0..self.rng.random_range(2..=4)).map(|_| operation(self)).collect();
        let writes = operations.iter().any(|(_, operation)| operation.change().is_some());
        let key = (writes && self.rng.random_bool(0.4)).then(|| self.queue.number());
        let request = self.request(n, RequestKind::Transaction { key }, operations);
        if key.is_some() {
            let most_us = self.pick(&[10 * MS, 200 * MS, 3 * S]);
            let delay_us = self.rng.random_range(0..most_us);
            self.schedule(delay_us, n, SimEvent::Repeat(request));
        }
    }

    fn some_condition(&mut self, id: &ObjectId) -> Condition {
        if !self.rng.random_bool(self.plan.condition_rate) {
            return Condition::Any;
        }
        let seen = self.versions.get(id).map_or(Condition::Absent, |it| Condition::Version(*it));
        self.pick(&[Condition::Absent, Condition::Present, seen, seen, seen])
    }

    fn some_change(&mut self, condition: Condition, of_delete: Condition) -> Operation {
        let expires_at = UnixMs(self.wall().0 + self.rng.random_range(0..1_500));
        let expires_at =
            self.rng.random_bool(self.plan.expiry_rate).then(|| Expiry::after(expires_at, 0));
        match self.rng.random_range(0..10) {
            0..4 => {
                let spot = self.rng.random_bool(0.2).then(|| self.new_spot());
                put(Content { expires_at, spot, ..content(self.queue.number() as i64) }, condition)
            }
            4..8 => increment(self.rng.random_range(-300..1_000), condition),
            8 => touch(expires_at, condition),
            _ => Operation::Change(Change::Delete { condition: of_delete }),
        }
    }

    pub(super) fn new_spot(&mut self) -> Spot {
        Spot::of(Position { x: self.queue.number() as f64, y: 0.0 })
    }

    fn inject_fault(&mut self) {
        let Some(n) = self.some_running(None) else { return };
        let duration_us = self.rng.random_range(10 * MS..3 * S);
        match self.rng.random_range(0..5) {
            0 => self.crash(n, duration_us),
            1 => {
                self.trace(n, || format!("is cut off for {duration_us}"));
                for other in (0..self.nodes.len()).filter(|other| *other != n) {
                    if self.rng.random_bool(0.8) {
                        self.cuts.insert((n.min(other), n.max(other)));
                    }
                }
                self.count("partitions");
                self.schedule(duration_us, n, SimEvent::Heal);
            }
            _ => self.process(n).death = Some((self.rng.random_range(0..12), duration_us)),
        }
    }
}
