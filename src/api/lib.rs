//! The edges: gRPC and REST. They decode, admit, call the service and encode; they make no
//! decisions.
//!
//! Invariants:
//! - An edge never accesses the store. It calls the `service` crate, as embedding programs do.
//! - Every request holds an admission permit until its response is sent, or is rejected at once.
//!   A watch holds one while it opens, and one for each batch of moves.
//! - REST and gRPC share one table of error codes, and one of the permissions that calls need.
//! - Protobuf types go no further than this crate.

pub mod access;
mod area;
pub mod backend;
mod balance;
mod batch;
pub mod compaction;
pub mod csv;
mod cursor;
pub mod demo;
mod edit;
pub mod error;
mod filter;
pub mod groups;
pub mod grpc;
pub mod history_columns;
mod history_search;
mod inspection;
mod listing;
pub mod metrics;
mod moves;
mod new_trigger;
mod parsers;
pub mod phone;
mod pipeline;
pub mod request_id;
pub mod rest;
#[cfg(test)]
mod restriction_tests;
pub mod server;
mod spatial;
pub mod startup;
pub mod status;
mod summary;
#[cfg(test)]
pub mod test_backend;
mod transaction;
mod trigger;
mod warnings;
mod watch;
pub mod webhook;
mod world;
pub use self::rest::{history::tracks::track_feature, trackers::take_from_phone};
