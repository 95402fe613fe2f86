//! Pure protocol logic: value types and state machines.
//!
//! Invariants: nothing here awaits, reads a clock, draws a random number, logs or does IO. Time and
//! randomness arrive as arguments; effects leave as data. `core` depends on no other crate of the
//! workspace.

pub mod access;
pub mod balance;
pub mod boot;
pub mod feed;
#[deny(missing_docs, reason = "part of the library API")]
pub mod filter;
#[cfg(test)]
mod fixtures;
pub mod group;
pub mod history;
pub mod history_jobs;
pub mod hold;
pub mod home;
pub mod ledger;
pub mod live;
pub mod membership;
pub mod model;
pub mod network;
pub mod network_node;
pub mod order;
pub mod outbox;
pub mod overlay;
pub mod position;
pub mod read;
pub mod register;
pub mod repair;
pub mod replicated_set;
pub mod revocation;
pub mod salvage;
pub mod session;
#[cfg(test)]
mod sim;
pub mod spatial;
pub mod state_machine;
pub mod tracker;
pub mod transaction;
pub mod trigger;
pub mod watch;
#[deny(missing_docs, reason = "part of the library API")]
pub mod world;
pub mod write;
