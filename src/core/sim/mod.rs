//! Seeded simulations of the state machines: many nodes, lost and delayed messages, crashes, and an
//! oracle that checks every step. They are unit tests of this crate because the fault flags are
//! compiled only for its tests.

mod balance;
mod disk;
mod holds;
mod homes;
pub mod kernel;
mod membership;
mod order;
mod outbox;
mod registers;
pub mod seeds;
mod transactions;
mod triggers;
mod watches;

use nomad_oracles::linearizability;
