//! One client holds one object through kills, partitions and reconnections. The object is a linearizable register, which
//! applies the nodes' touches with the real change function: late, or never, if their outcome is unknown.

use std::{collections::BTreeMap, num::NonZeroU32};

use bytes::Bytes;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{
    kernel::Counts,
    seeds::{self, planted},
};
use crate::{
    fixtures::id,
    hold::{Hold, HoldEffect, HoldEvent},
    model::{
        change::{Change, Condition, Content, WriteDecision, WriteRefusal},
        hold::{HoldNumber, HoldStep},
        object::{Object, Version},
        time::{Expiry, MonotonicUs, UnixMs, UnixSecs},
    },
    state_machine::{Now, StateMachine as _},
};

const STEP_MS: u64 = 100;
const START_MS: u64 = 1_800_000_000_000;
const FAULTS_END_MS: u64 = 300_000;
const END_MS: u64 = 600_000;
/// How far a node's clock is from the true time at most.
const SKEW_MS: u64 = 500;
/// The time after which a touch without a quorum fails.
const ROUND_MS: u64 = 1_900;
/// The time after which a client leaves a silent node, and a node ends the stream of a silent client.
const CLIENT_SILENCE_MS: u64 = 15_000;
const NODE_SILENCE_MS: u64 = 75_000;

#[derive(Debug, Clone, Copy, Default)]
pub struct HoldBugs {
    pub end_ignores_number: bool,
    pub renewal_ignores_number: bool,
    pub take_ignores_order: bool,
    pub late_touch_shortens: bool,
    pub put_removes_expiry: bool,
    pub merge_trusts_put: bool,
}

/// A stream of the client, at its node. The index in [`Sim::streams`] is the client's order.
struct Stream {
    /// `None` once the hold has finished, or its node is dead.
    hold: Option<Hold>,
    /// When the node reads the request, and when it notices the stream's end.
    starts_at: u64,
    ends_at: u64,
    /// Until then, the node reaches no quorum.
    cut_until: u64,
    clock_offset_ms: u64,
    /// The result of the touch in flight, and when it arrives.
    result: Option<(u64, HoldEvent)>,
    is_taken: bool,
    /// The start of the last touch that has taken or renewed the hold.
    renewed_at: Option<u64>,
}

struct Touch {
    stream: usize,
    step: HoldStep,
    change: Change,
    began_at: u64,
    lands_at: u64,
    is_awaited: bool,
}

struct Sim {
    rng: SmallRng,
    bugs: HoldBugs,
    now: u64,
    grace_ms: u64,
    object: Option<Object>,
    /// The expiries that a replica may still have.
    expiries: Vec<Option<Expiry>>,
    streams: Vec<Stream>,
    touches: Vec<Touch>,
    number: u32,
    /// When the client leaves its stream, unless it hears from the node.
    gives_up_at: u64,
    has_quit: bool,
    /// When the last hold has stopped renewing.
    last_active_at: u64,
    counts: Counts,
}

impl Sim {
    fn count(&mut self, kind: &'static str) {
        *self.counts.entry(kind).or_default() += 1;
    }

    fn ahead_ms(&self) -> u64 {
        30_000.max(self.grace_ms + 10_000)
    }

    fn connect(&mut self) {
        self.number = self.number.wrapping_add(1).max(1);
        let number = HoldNumber(NonZeroU32::new(self.number).unwrap());
        let is_paused = self.now < FAULTS_END_MS && self.rng.random_bool(0.15);
        self.streams.push(Stream {
            hold: Some(Hold::new(number, self.grace_ms as u32)),
            starts_at: self.now + if is_paused { self.rng.random_range(0..40_000) } else { 0 },
            ends_at: u64::MAX,
            cut_until: 0,
            clock_offset_ms: self.rng.random_range(0..=2 * SKEW_MS),
            result: None,
            is_taken: false,
            renewed_at: None,
        });
        self.gives_up_at = self.now + 5_000;
    }

    /// Ends the client's stream. Its node notices that after `unnoticed_ms`.
    fn leave(&mut self, unnoticed_ms: u64) {
        let stream = self.streams.last_mut().unwrap();
        stream.ends_at = stream.ends_at.min(self.now.max(stream.starts_at) + unnoticed_ms);
    }

    fn inject_fault(&mut self) {
        let (now, long_ms) = (self.now, self.rng.random_range(0..NODE_SILENCE_MS));
        let short_ms = self.rng.random_range(0..=self.grace_ms + 1_000);
        // A late first touch of another process cannot be told from a new one, so none may be on its way.
        let is_settled = self.streams.iter().all(|it| it.is_taken || it.hold.is_none())
            && self.touches.iter().all(|touch| touch.step != HoldStep::Take);
        let stream = self.streams.last_mut().unwrap();
        match self.rng.random_range(0..7) {
            0 => {
                stream.hold = None;
                self.gives_up_at = self.gives_up_at.min(now + short_ms);
                self.count("kills");
            }
            1 => {
                stream.cut_until = now + long_ms;
                self.count("partitions");
            }
            2 => {
                self.leave(0);
                self.gives_up_at = now + short_ms;
                self.count("resets");
            }
            3 if is_settled => {
                self.leave(long_ms);
                self.number = self.rng.random();
                self.connect();
                self.count("restarts");
            }
            4 => {
                self.leave(long_ms);
                self.connect();
                self.count("half-open streams");
            }
            5 => self.put(),
            _ => self.merge_fast_put(),
        }
    }

    fn merge_fast_put(&mut self) {
        let copied = self.expiries[self.rng.random_range(0..self.expiries.len())];
        let Some(object) = &mut self.object else { return };
        let merged = Expiry::after_fast_put(object, copied).filter(|_| !self.bugs.merge_trusts_put);
        object.expires_at = merged.or(copied);
    }

    fn put(&mut self) {
        let Some(mut current) = self.object.clone() else { return };
        current.expires_at.take_if(|_| self.bugs.put_removes_expiry);
        self.store(
            Change::Write { content: Content::of(Bytes::new()), condition: Condition::Present },
            &current,
        );
    }

    fn store(&mut self, put: Change, current: &Object) {
        let version = Version { time: current.version.time + 1, node: 1 };
        let WriteDecision::Store { object, .. } =
            put.apply(&current.id, Some(current), UnixSecs(0), version)
        else {
            panic!("a put has removed the object")
        };
        self.expiries.push(object.expires_at);
        self.object = Some(object);
    }

    fn apply(&mut self, Touch { step, change, .. }: &Touch) -> Result<(), WriteRefusal> {
        let is_unguarded = match step {
            HoldStep::Take => self.bugs.take_ignores_order,
            HoldStep::Renew => self.bugs.renewal_ignores_number,
            HoldStep::End => self.bugs.end_ignores_number,
        };
        if is_unguarded { change.unguarded() } else { change }.check_fully(self.object.as_ref())?;
        let current = self.object.clone().unwrap();
        let change = if self.bugs.late_touch_shortens { change.unguarded() } else { change };
        self.store(change.resolve(Some(&current))?.0, &current);
        Ok(())
    }

    fn land(&mut self, touch: Touch) {
        let result = self.apply(&touch);
        let is_newest = touch.stream + 1 == self.streams.len();
        assert!(
            !is_newest || touch.step == HoldStep::End || result != Err(WriteRefusal::HeldElsewhere),
            "the object is lost to an earlier hold"
        );
        self.count(match (&result, touch.is_awaited) {
            (Err(WriteRefusal::HeldElsewhere), _) => "touches of replaced holds",
            (Err(_), _) => "touches after the expiry",
            (Ok(()), true) => "touches",
            (Ok(()), false) => "late touches",
        });
        let stream = &mut self.streams[touch.stream];
        if result.is_ok() && touch.step != HoldStep::End {
            stream.renewed_at = stream.renewed_at.max(Some(touch.began_at));
        } else if result.is_ok() {
            let latest = UnixMs(START_MS + stream.ends_at + self.grace_ms + SKEW_MS + STEP_MS);
            assert!(
                self.object.as_ref().unwrap().is_expired(latest),
                "the object outlives its grace"
            );
        }
        if touch.is_awaited {
            stream.result = Some((self.now, HoldEvent::Touched(result)));
        }
    }

    fn begin(&mut self, index: usize, step: HoldStep, change: Change) {
        let is_faulty = self.now < FAULTS_END_MS;
        let stream = &mut self.streams[index];
        let is_awaited = self.now >= stream.cut_until && !(is_faulty && self.rng.random_bool(0.1));
        if !is_awaited {
            stream.result = Some((self.now + ROUND_MS, HoldEvent::TouchFailed));
        }
        if is_awaited || self.rng.random_bool(0.3) {
            let lands_at =
                self.now + self.rng.random_range(0..if is_awaited { 300 } else { 60_000 });
            self.touches.push(Touch {
                stream: index,
                step,
                change,
                began_at: self.now,
                lands_at,
                is_awaited,
            });
        }
    }

    fn run_node(&mut self, index: usize) {
        let (time, is_current) = (self.now, index + 1 == self.streams.len());
        let stream = &mut self.streams[index];
        let Some(hold) = stream.hold.as_mut().filter(|_| stream.starts_at <= time) else { return };
        let wall = UnixMs(START_MS + time + stream.clock_offset_ms - SKEW_MS);
        let now = Now { wall, entropy: self.rng.random(), ..Now::at(MonotonicUs(time * 1_000)) };
        let result = stream.result.take_if(|(at, _)| *at <= time).map(|(_, event)| event);
        let has_ended = stream.ends_at <= time;
        let events = [Some(HoldEvent::Tick), has_ended.then_some(HoldEvent::StreamEnded), result];
        let effects = Vec::from_iter(
            events.into_iter().flatten().flat_map(|event| hold.step(now, event, &())),
        );
        stream.hold.take_if(|hold| hold.is_finished());
        if time < stream.ends_at.saturating_add(STEP_MS) {
            self.last_active_at = time;
        }
        for effect in effects {
            match effect {
                HoldEffect::Touch(step, change) => self.begin(index, step, change),
                HoldEffect::Report(result) => {
                    self.streams[index].is_taken = true;
                    if is_current && self.streams[index].ends_at == u64::MAX {
                        self.gives_up_at = time + CLIENT_SILENCE_MS;
                        self.has_quit |= result.is_err();
                    }
                }
                HoldEffect::ReportRelease => panic!("the client releases nothing"),
            }
        }
    }

    fn check(&mut self) {
        self.object.take_if(|object| object.is_expired(UnixMs(START_MS + self.now)));
        let newest = self.streams.iter().rev().find_map(|it| Some((it.renewed_at?, it.ends_at)));
        let Some((renewed_at, ends_at)) = newest else { return };
        let promised = (renewed_at + self.ahead_ms()).min(ends_at.saturating_add(self.grace_ms));
        assert!(
            self.object.is_some() || self.now + SKEW_MS >= promised,
            "the object is lost before {promised} ms"
        );
        let latest = self.last_active_at + self.ahead_ms() + SKEW_MS;
        assert!(self.object.is_none() || self.now <= latest, "the object outlives its client");
    }
}

fn run(seed: u64, bugs: HoldBugs) -> Counts {
    let mut rng = SmallRng::seed_from_u64(seed);
    let grace_ms = [0, 2_000, 10_000, 20_000, 60_000][rng.random_range(0..5)];
    let (number, quits_at) = (rng.random(), rng.random_range(1_000..FAULTS_END_MS + 60_000));
    let object = Some(Object::plain(id("player"), Bytes::new(), Version::default(), UnixSecs(0)));
    let mut sim = Sim {
        rng,
        bugs,
        now: 0,
        grace_ms,
        object,
        expiries: vec![None],
        streams: Vec::new(),
        touches: Vec::new(),
        number,
        gives_up_at: 0,
        has_quit: false,
        last_active_at: 0,
        counts: BTreeMap::new(),
    };
    sim.connect();
    while sim.now < END_MS {
        let unnoticed_ms = if sim.rng.random_bool(0.5) { 0 } else { NODE_SILENCE_MS };
        if sim.has_quit || sim.now >= quits_at {
            if !std::mem::replace(&mut sim.has_quit, true) && sim.object.is_some() {
                sim.count("clients that have retained their object");
            }
            sim.leave(unnoticed_ms);
        } else if sim.now >= sim.gives_up_at {
            sim.leave(unnoticed_ms);
            sim.connect();
        } else if sim.now < FAULTS_END_MS && sim.rng.random_bool(0.004) {
            sim.inject_fault();
        }
        (0..sim.streams.len()).for_each(|index| sim.run_node(index));
        let now = sim.now;
        for touch in Vec::from_iter(sim.touches.extract_if(.., |touch| touch.lands_at <= now)) {
            sim.land(touch);
        }
        sim.check();
        sim.now += STEP_MS;
    }
    assert!(sim.streams.iter().all(|stream| stream.hold.is_none()), "a hold has not finished");
    sim.counts
}

#[test]
fn held_object_stays_while_its_client_does() {
    let sums = seeds::assert_pass(seeds::all_seeds(1_000), |seed| run(seed, HoldBugs::default()));
    seeds::assert_occurred(
        &sums,
        &[
            "kills",
            "partitions",
            "resets",
            "restarts",
            "half-open streams",
            "late touches",
            "touches of replaced holds",
            "clients that have retained their object",
        ],
    );
}

fn assert_detected(symptom: &str, plant: fn(&mut HoldBugs)) {
    seeds::assert_some_seed_fails(0, 1_000, &[symptom], |seed| run(seed, planted(plant)));
}

#[test]
fn detects_end_that_ignores_the_number() {
    assert_detected("is lost", |bugs| bugs.end_ignores_number = true);
}

#[test]
fn detects_renewal_that_ignores_the_number() {
    assert_detected("is lost", |bugs| bugs.renewal_ignores_number = true);
}

#[test]
fn detects_take_that_ignores_the_order() {
    assert_detected("is lost", |bugs| bugs.take_ignores_order = true);
}

#[test]
fn detects_late_touch_that_shortens_the_expiry() {
    assert_detected("is lost before", |bugs| bugs.late_touch_shortens = true);
}

#[test]
fn detects_put_that_removes_the_expiry() {
    assert_detected("outlives its client", |bugs| bugs.put_removes_expiry = true);
}

#[test]
fn detects_fast_put_that_replaces_the_expiry() {
    assert_detected("is lost", |bugs| bugs.merge_trusts_put = true);
}
