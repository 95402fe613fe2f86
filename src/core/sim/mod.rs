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
