//! Seeded simulations of the state machines: many nodes, lost and delayed messages, crashes, and an
//! oracle that checks every step. They are unit tests of this crate because the fault flags are
//! compiled only for its tests.
#![allow(
    dead_code,
    reason = "the linearizability checker is shared with the tests of real processes"
)]

mod homes;
#[path = "../../../tests/support/linearizability.rs"]
mod linearizability;
mod membership;
mod outbox;
mod registers;
mod transactions;
mod watches;

use rand::{TryRngCore as _, rngs::OsRng};

/// More steps than any terminating run needs.
const STEPS_MAX: u64 = 200_000;

/// Counts a step. A run that does not terminate fails here, before it exhausts memory.
pub fn count_step(steps: &mut u64) {
    *steps += 1;
    assert!(*steps < STEPS_MAX, "the run has not terminated after {steps} steps");
}

/// Returns how many of `all` seeds a test runs: all with `NOMAD_LONG`, otherwise a tenth.
pub fn seed_count(all: u64) -> u64 {
    if std::env::var_os("NOMAD_LONG").is_some() { all } else { all.div_ceil(10) }
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| {
        text.parse::<u64>().unwrap_or_else(|_| panic!("{name}={text} is not an unsigned number"))
    })
}

/// Returns one part of a range of `all` seeds, or of those that the environment asks for. The parts
/// are separate tests, so that they run in parallel.
pub fn seeds(all: u64, part: u64, parts: u64) -> Vec<u64> {
    if let Some(seed) = number("NOMAD_SEED") {
        return if part == 0 { vec![seed] } else { Vec::new() };
    }
    match number("NOMAD_SOAK") {
        Some(count) => (0..count / parts).map(|_| OsRng.try_next_u64().unwrap()).collect(),
        None => {
            let count = seed_count(all);
            (part * count / parts..(part + 1) * count / parts).collect()
        }
    }
}
