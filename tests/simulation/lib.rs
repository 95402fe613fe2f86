//! Whole nodes in a deterministic simulation: the production service, actors, state machines, links
//! and openraft, on one thread and tokio's paused clock. A seed determines a run.
//!
//! Modelled are the disk, TCP and libp2p's mechanisms. `docs/internals/simulation.md` has the details.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a failed unwrap is a failed run")]

#[cfg(all(test, tokio_unstable))]
mod fault_sim;
mod links;
mod machine;
pub mod network;
mod random;
#[cfg(all(test, tokio_unstable))]
mod reference;
mod runtime;
mod swarm;
mod world;

pub use machine::Machine;
pub use random::Random;
pub use runtime::run;
pub use world::{World, base_config, until};

/// The gate, the long set, a seed and a soak must not pass without the simulation.
#[cfg(not(tokio_unstable))]
#[test]
fn guarantees_need_a_seeded_scheduler() {
    for variable in ["NOMAD_LONG", "NOMAD_NO_SKIP", "NOMAD_SEED", "NOMAD_SOAK"] {
        assert!(std::env::var_os(variable).is_none(), "{}", runtime::NO_SEEDED_SCHEDULER);
    }
    println!("SKIPPED: {}", runtime::NO_SEEDED_SCHEDULER);
}
