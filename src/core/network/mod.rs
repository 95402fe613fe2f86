//! The network of groups: the table that lists them, and the directory of homes that they keep.
//!
//! Invariant: at most one group serves a directory slot at a time, and it knows every claim that
//! can still make a home. "Network rule N" in comments refers to the protocol below.
//!
//! | module | job |
//! |---|---|
//! | `table`, `command`, `balance` | the table, its changes, and the distribution of the slots |
//! | `update` | signed tables and the deltas between them |
//! | `directory` | the entries of a slot, and the requests that its owner serves |
//! | `node` | the state machine that keeps a node's table and does its group's duties |
//! | `scan` | what a member reports of its store |
//!
#![doc = include_str!("network.md")]

mod balance;
pub mod command;
pub mod directory;
mod encoded_header;
pub mod event;
mod faults;
pub mod message;
pub mod node;
pub mod scan;
pub mod slot;
pub mod status;
pub mod table;
#[cfg(test)]
pub(crate) mod tests;
pub mod update;
mod version;

pub use faults::NetworkFaults;
pub use version::{FloorChange, NetworkId, TableVersion};
