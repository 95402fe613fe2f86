//! The messages of the actors, one module for each actor. They depend on no actor, so any actor can send them.

pub mod balancer;
pub mod expiry;
pub mod feed;
pub mod group_table;
pub mod homes;
pub mod ledger;
pub mod live_positions;
pub mod local_store;
pub mod losses;
pub mod membership;
pub mod network_table;
pub mod outbox;
pub mod overlay;
pub mod peer_links;
pub mod position_updater;
pub mod publisher;
pub mod repair_sweeper;
pub mod replica_reader;
pub mod replica_writer;
pub mod replicated_set;
pub mod revocations;
pub mod settler;
pub mod starts;
pub mod transactions;
pub mod triggers;
pub mod watcher;
