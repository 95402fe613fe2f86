//! The group's Raft log: [`Consensus`](nomad_ports::Consensus) on openraft, stored in its own
//! database and replicated over peer links.
//!
//! # Invariants
//!
//! - No openraft type appears in the public API.
//! - Writes are fsynced before they are reported to openraft as durable.
//! - Peer messages are validated before openraft sees them, so no peer can cause a panic or
//!   unbounded growth.
//! - Senders are authenticated, and a message is accepted only by the participant it addresses.
//! - The crate depends on `core` and `ports`, and on `storage` only to open an engine safely.
//!
//! # Design decisions
//!
//! A Raft participant is a node in one incarnation. A node deletes its vote and log when its
//! incarnation ends, so the next incarnation must be a different participant. Otherwise a voter
//! that missed the removal would count its vote.
//!
//! Elections are triggered here, not by openraft. Openraft's timer requests votes immediately, so a
//! partitioned node would return with a higher term and depose a healthy leader. The `election`
//! module runs a pre-vote first (Ongaro's thesis, section 9.6), in a fixed order without random
//! delays.
//!
//! Members recognize each other by the group token, not only by their tables. A returning member
//! may know none of the remaining ones; if it refused them, a group that has a majority would
//! stall.

mod codec;
mod database;
mod election;
mod eligibility;
mod handler;
mod leader_transfer;
mod log_store;
mod membership_change;
mod network;
mod observer;
mod options;
mod raft_consensus;
mod records;
mod recovery;
mod rpc;
mod snapshot_receiver;
mod state_machine;
mod store;
#[cfg(test)]
mod tests;
mod types;
mod validation;

pub use options::{CredentialsFactory, LogOpenError, RaftOptions, RaftTimes};
pub use raft_consensus::RaftConsensus;

#[cfg(test)]
mod golden;
