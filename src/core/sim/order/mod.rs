//! Simulation of the order of one node's writes (trigger rule 4): a real outbox, live positions, write order
//! and register, with one sequential client that mixes the modes live and safe on one subject. A transaction is a
//! safe write here. The node is outside the home, whose clock is ahead. It starts with fast writes of 0.5.0 in its outbox.
//!
//! At rest, the register must have exactly the entries and exits of the acknowledged writes.

mod arrival;
mod home;
mod node;

use std::collections::{BTreeMap, VecDeque};

use rand::{RngExt as _, SeedableRng, rngs::SmallRng, seq::IteratorRandom};

use self::{
    home::Home,
    node::{Job, Merge},
};
use super::{
    kernel::{Counts, MS, S},
    seeds::{assert_occurred, assert_pass, assert_some_seed_fails, cases, seeds},
};
use crate::{
    filter::Filter,
    fixtures::{catalog, id},
    live::{LiveEvent, LiveOptions, LivePositions},
    model::{
        change::{Change, Condition, Content},
        hlc,
        moves::{Move, Report},
        object::{Object, ObjectId, Version},
        position::{ObjectPosition, Position, Spot},
        time::{MonotonicUs, UnixMs, UnixSecs},
    },
    order::WriteOrder,
    outbox::{self, Outbox, OutboxEffect, OutboxEvent, OutboxLimits},
    register::{OpId, RegisterOp, Value},
    state_machine::Now,
    trigger::{Catalog, EventKind, RuleSpec},
    write::{ExpiryChange, Write},
};

const SEEDS: u64 = 2_000;
const EVENTS_DIFFER: &str = "the events differ";
const WRITES: usize = 120;
/// Longer than the outbox's longest backoff.
const REST_US: u64 = 40 * S;

/// A step that the node leaves out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    SkipsFlush,
    OvertakesLiveMoves,
}

/// The subject, as the acknowledged writes leave it. The fence spans x = 0 to 10.
#[derive(Debug, Clone, Copy, PartialEq)]
struct State {
    x: f64,
    is_busy: bool,
}

impl State {
    fn is_inside(self) -> bool {
        self.is_busy && self.x < 10.0
    }

    fn spot(self) -> Spot {
        Spot::of(Position { x: self.x, y: 5.0 })
    }

    fn value(self) -> bytes::Bytes {
        format!(r#"{{"busy":{}}}"#, self.is_busy).into()
    }
}

struct World {
    rng: SmallRng,
    bug: Option<Bug>,
    loss: f64,
    home_lead_ms: u64,
    now_us: u64,
    id: ObjectId,
    catalog: Catalog,
    home: Home,
    /// Requests that will reach the home after their senders have given up.
    delayed: Vec<RegisterOp>,

    outbox: Outbox,
    live: LivePositions,
    order: WriteOrder,
    disk: BTreeMap<ObjectId, Value>,
    disk_jobs: VecDeque<OutboxEffect>,
    merges: Vec<Merge>,
    jobs: BTreeMap<OpId, Job>,
    last_op: OpId,
    /// The highest version that the node has acknowledged.
    latest: Version,
    /// What the node believes to be stored.
    cached: Object,

    state: State,
    /// The state after the client's write in flight.
    next: Option<State>,
    expected: Vec<EventKind>,
    counts: Counts,
}

fn time(now_us: u64) -> Now {
    let wall = UnixMs(1_800_000_000_000 + now_us / MS);
    Now { wall, entropy: now_us, ..Now::at(MonotonicUs(now_us)) }
}

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let filter = Some(Filter::parse("busy = true").unwrap());
        let (catalog, id) = (catalog(RuleSpec { filter, ..RuleSpec::new("s", "f") }), id("s1"));
        let options = LiveOptions { tick_us: 50 * MS, persist_us: 2 * S, objects_max: 1 };
        let mut world = Self {
            bug,
            loss: [0.0, 0.1, 0.5][rng.random_range(0..3)],
            home_lead_ms: rng.random_range(0..200),
            rng,
            now_us: S,
            home: Home::new(time(S), &catalog),
            delayed: Vec::new(),
            outbox: Outbox::new(7, OutboxLimits { entries: 10, bytes: 1 << 20 }),
            live: LivePositions::new(options, 7),
            order: WriteOrder::default(),
            disk: BTreeMap::new(),
            disk_jobs: VecDeque::new(),
            merges: Vec::new(),
            jobs: BTreeMap::new(),
            last_op: 0,
            latest: Version::default(),
            cached: Object::plain(id.clone(), Default::default(), Version::default(), UnixSecs(0)),
            id,
            catalog,
            state: State { x: 20.0, is_busy: true },
            next: None,
            expected: Vec::new(),
            counts: Counts::default(),
        };
        world.at_home(RegisterOp::Change(put(world.state, true)));
        world.refresh_cache();
        world.fill_outbox();
        world
    }

    /// Stores fast moves and perhaps a fast put, which carries the last position, before the node starts.
    fn fill_outbox(&mut self) {
        let mut moves = Vec::new();
        for _ in 0..self.rng.random_range(1..8) {
            self.next = Some(State { x: self.some_x(), ..self.state });
            self.end_write(true);
            moves.push(Move::accepted(Some(self.state.spot()), self.next_version()));
        }
        let entry = outbox::entry_of_moves(&self.id, &moves);
        if self.rng.random() {
            self.next = Some(State { is_busy: false, ..self.state });
            self.end_write(true);
            let moved = ObjectPosition::new(&self.id, Some(self.state.spot()), self.latest);
            let (value, version) = (self.state.value(), self.next_version());
            let put =
                Object { value, version, position: Some(moved.into()), ..self.cached.clone() };
            self.disk.insert(self.id.clone(), Value::Live(put.with_checksum()));
        }
        self.disk.insert(self.id.of_move(), entry);
    }

    fn next_version(&mut self) -> Version {
        self.now_us += 250 * MS;
        self.latest = Version { time: hlc::from_wall(self.now().wall) | 1, node: 7 };
        self.latest
    }

    fn some_x(&mut self) -> f64 {
        f64::from(self.rng.random_range(0..200)) / 10.0 + 0.05
    }

    fn now(&self) -> Now {
        time(self.now_us)
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn begin_write(&mut self) {
        let x = self.some_x();
        let is_busy = self.rng.random_bool(0.7);
        let (moved, both) = (State { x, ..self.state }, State { x, is_busy });
        let move_to = |state: State, patch| {
            Write::move_to(Some(Report::now(state.spot())), patch, ExpiryChange::Keep, false)
                .into_change()
        };
        let (next, change) = match self.rng.random_range(0..12) {
            0..5 => {
                self.next = Some(moved);
                let is_taken = self.take_live(&moved.spot());
                return self.end_write(is_taken);
            }
            5..9 => (moved, move_to(moved, None)),
            9 => (both, move_to(both, Some(both.value()))),
            10 => (both, put(both, true)),
            _ => (State { is_busy, ..self.state }, put(both, false)),
        };
        self.next = Some(next);
        self.begin_client(change);
    }

    fn end_write(&mut self, is_acknowledged: bool) {
        let next = self.next.take().unwrap();
        self.count(if is_acknowledged { "acknowledged" } else { "refused" });
        if !is_acknowledged {
            return;
        }
        if next.is_inside() != self.state.is_inside() {
            self.expected.push(if next.is_inside() { EventKind::Enter } else { EventKind::Exit });
        }
        self.state = next;
    }

    /// Does one of the things that are in flight, or lets time pass.
    fn step(&mut self, pause_max_us: u64) {
        match self.rng.random_range(0..10) {
            0..2 => self.complete_disk_job(),
            2 if !self.merges.is_empty() => {
                let index = self.rng.random_range(0..self.merges.len());
                self.complete_merge(index);
            }
            3..8 => {
                let ready = self.jobs.iter().filter(|(_, job)| !job.is_waiting).map(|(op, _)| *op);
                if let Some(op) = ready.choose(&mut self.rng) {
                    self.advance(op);
                }
            }
            8 if !self.delayed.is_empty() && self.rng.random_bool(0.2) => {
                let operation =
                    self.delayed.swap_remove(self.rng.random_range(0..self.delayed.len()));
                self.at_home(operation);
            }
            _ => {
                self.now_us += self.rng.random_range(0..pause_max_us);
                self.step_outbox(OutboxEvent::Tick);
                self.step_live(LiveEvent::Tick);
            }
        }
    }

    fn run(mut self) -> Counts {
        let pause_max_us = [200, 5 * MS, 100 * MS][self.rng.random_range(0..3)];
        for _ in 0..WRITES {
            while self.next.is_some() || self.rng.random_bool(0.6) {
                self.step(pause_max_us);
            }
            self.begin_write();
        }
        self.loss = 0.0;
        let end_us = self.now_us + REST_US;
        while self.now_us < end_us {
            self.step(100 * MS);
        }
        let stored = self.home.stored.as_ref().unwrap();
        let events = stored.lineage.tracking().events(self.catalog.triggers()[0].created);
        let (kinds, object) =
            (Vec::from_iter(events.iter().map(|it| it.kind)), stored.value.object().unwrap());
        assert!(
            self.disk.is_empty() && self.jobs.is_empty(),
            "the node is not idle: {:?}",
            self.outbox
        );
        assert_eq!((object.spot(), &object.value), (Some(&self.state.spot()), &self.state.value()));
        assert!(
            kinds == self.expected,
            "{EVENTS_DIFFER}: {}, not {}",
            kinds.len(),
            self.expected.len()
        );
        self.counts
    }
}

fn put(state: State, has_spot: bool) -> Change {
    let content = Content { spot: has_spot.then(|| state.spot()), ..Content::of(state.value()) };
    Write::put(content, Condition::Any).into_change()
}

#[test]
fn mixed_modes_give_the_events_of_the_acknowledged_writes() {
    let sums = assert_pass(seeds(SEEDS, 0, 1), |seed| World::new(seed, None).run());
    assert_occurred(&sums, &["refused"]);
}

fn assert_detected(bug: Bug) {
    assert_some_seed_fails(0, SEEDS, &[EVENTS_DIFFER], |seed| World::new(seed, Some(bug)).run());
}

cases! {
    fn detects_round_that_overtakes_the_outbox: assert_detected(Bug::SkipsFlush);
    fn detects_write_that_overtakes_live_moves: assert_detected(Bug::OvertakesLiveMoves);
}
