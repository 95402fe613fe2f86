//! The edges: gRPC and REST. They decode, admit, call the service and encode; they make no
//! decisions.
//!
//! Invariants:
//! - An edge never touches the store. It calls the `service` crate, as embedding programs do.
//! - Every request holds an admission permit until its response is sent, or is rejected at once.
//! - REST and gRPC share one table of error codes.
//! - Protobuf types go no further than this crate.

pub mod backend;
mod batch;
pub mod error;
pub mod groups;
pub mod grpc;
mod listing;
pub mod metrics;
pub mod request_id;
pub mod rest;
pub mod server;
mod spatial;
pub mod startup;
pub mod status;
#[cfg(test)]
pub mod test_backend;
mod world;
