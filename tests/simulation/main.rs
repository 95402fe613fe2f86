//! The tests that run whole nodes in the simulation.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a failed unwrap is a failed run")]

mod fault_sim;
mod reference;

use nomad_simulation::{Machine, Random, World, base_config, network, run, until};
