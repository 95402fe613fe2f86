//! Whole nodes in a deterministic simulation: the production service, actors, state machines, links
//! and openraft, on one thread and tokio's paused clock. A seed determines a run.
//!
//! Modelled are the disk, TCP and libp2p's mechanisms. `docs/internals/simulation.md` has the details.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a failed unwrap is a failed run")]

mod links;
mod machine;
pub mod network;
mod random;
mod runtime;
mod swarm;
mod world;

pub use machine::Machine;
pub use random::Random;
pub use runtime::run;
pub use world::{World, base_config, until};

/// As in the binary.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
