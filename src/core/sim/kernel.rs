//! What all simulations share: the queue of events in virtual time, partitions, the trace and the counts.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use rand::{RngExt as _, rngs::SmallRng};

/// Times are in microseconds.
pub const MS: u64 = 1_000;
pub const S: u64 = 1_000 * MS;

/// More steps than any terminating run needs.
const STEPS_MAX: u64 = 200_000;

/// An event's time and its number, which orders simultaneous events.
pub type Key = (u64, u64);

/// An event for a node, with the generation of the process that it is for; `None` = whichever runs then.
pub type Addressed<E> = (usize, Option<u64>, E);

/// How often each kind of event has occurred, to show that the runs are not trivial.
pub type Counts = BTreeMap<&'static str, u64>;

pub struct Queue<E> {
    pub events: BTreeMap<Key, E>,
    last_number: u64,
}

impl<E> Queue<E> {
    pub fn new() -> Self {
        Self { events: BTreeMap::new(), last_number: 0 }
    }

    /// Returns a number above all earlier ones.
    pub fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub fn push(&mut self, at: u64, event: E) -> Key {
        let key = (at, self.number());
        self.events.insert(key, event);
        key
    }

    /// Takes the next event up to `end`, and advances `now` to its time. If there is none, `now` becomes `end`.
    pub fn pop(&mut self, now: &mut u64, end: u64) -> Option<(Key, E)> {
        let next = self.events.first_entry().filter(|entry| entry.key().0 <= end);
        *now = next.as_ref().map_or(end, |entry| entry.key().0);
        next.map(|entry| entry.remove_entry())
    }
}

/// Counts a step. A run that does not terminate fails here, before it exhausts memory.
pub fn count_step(steps: &mut u64) {
    *steps += 1;
    assert!(*steps < STEPS_MAX, "the run has not terminated after {steps} steps");
}

/// Prints a line about a node, if `NOMAD_TRACE` is set.
pub fn trace(now: u64, n: usize, text: impl FnOnce() -> String) {
    static IS_ON: LazyLock<bool> = LazyLock::new(|| std::env::var_os("NOMAD_TRACE").is_some());
    if *IS_ON {
        println!("{:>11.4} n{n} {}", now as f64 / S as f64, text());
    }
}

/// Pairs of nodes that cannot reach each other, each with the lower node first.
pub type Cuts = BTreeSet<(usize, usize)>;

pub fn pair(a: usize, b: usize) -> (usize, usize) {
    (a.min(b), a.max(b))
}

/// Divides `count` nodes into two sides at random.
pub fn split(rng: &mut SmallRng, count: usize) -> Cuts {
    let sides: Vec<bool> = (0..count).map(|_| rng.random_bool(0.5)).collect();
    let pairs = (0..count).flat_map(|a| (a + 1..count).map(move |b| (a, b)));
    pairs.filter(|(a, b)| sides[*a] != sides[*b]).collect()
}

/// Returns the further delay of a message across a partition; `None` if it is lost. A connection retransmits, so some
/// messages outlast the partition.
pub fn delay_across_cut(rng: &mut SmallRng) -> Option<u64> {
    (!rng.random_bool(0.7)).then(|| rng.random_range(2 * S..4 * S))
}
