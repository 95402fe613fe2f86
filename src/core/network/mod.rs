//! The network of groups: the table that lists them, and the directory of homes that they keep.
//!
//! Invariant: at most one group serves a directory slot at a time, and it knows every claim that
//! can still make a home. "Network rule N" in comments refers to the protocol below.
//!
//! This module has the table, its changes and the distribution of the slots. `home::directory` has the entries of
//! a slot, and `network_node` the state machine that follows the table.
//!
#![doc = include_str!("network.md")]

pub mod assignment;
pub mod command;
mod encoding;
mod faults;
pub mod slot;
mod slot_distribution;
pub mod status;
pub mod table;
#[cfg(test)]
pub(crate) mod tests;

pub use crate::model::{FloorChange, NetworkId, TableVersion};
pub use faults::NetworkFaults;
