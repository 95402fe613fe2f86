//! The actors of a node, one module each. `actors.md` lists them with their messages.
//!
//! Each implements [`Worker`](nomad_runtime::Worker), which `nomad_runtime` hosts as a ractor
//! actor. The runtime applies the deadline, the span, the trace record and the counters to every
//! message. Most actors are thin adapters around a state machine of `core`.
//!
//! Invariants:
//! - An actor is the sole owner of its state.
//! - Handlers only tell. They are synchronous, so the compiler ensures that none awaits another
//!   actor. Tasks, RPC handlers, `service`, `node` and tests may ask.
//! - Actors depend on ports, never on adapters.
//!
//! Actors reach each other through `messages` and `handles`, which import no actor. `group_view`, `rpc`, `shared`, `home_path`,
//! `write_order`, `conflicts` and `register_client` are common code that is no actor either. `tests/tree/tidy.rs` orders the modules.
//! The read and write paths run on the caller's task and are in the `service` crate.

pub mod balancer;
pub mod conflicts;
pub mod expiry;
pub mod feed;
pub mod group_table;
pub mod group_view;
pub mod handles;
pub mod held_copies;
pub mod home_path;
pub mod homes;
pub mod ledger;
pub mod live_positions;
pub mod local_store;
pub mod losses;
pub mod membership;
pub mod messages;
pub mod network_table;
pub mod outbox;
pub mod overlay;
pub mod peer_links;
pub mod position_updater;
pub mod publisher;
pub mod register_client;
pub mod repair_sweeper;
pub mod replica_reader;
pub mod replica_writer;
pub mod replicated_set;
pub mod revocations;
pub mod rpc;
pub mod settler;
pub mod shared;
pub mod starts;
#[cfg(test)]
mod test_group;
#[cfg(test)]
mod test_tree;
pub mod transactions;
pub mod triggers;
pub mod watcher;
pub mod write_order;

#[cfg(test)]
mod golden;
