//! The edges: gRPC and REST. They decode, admit, ask and encode; they decide nothing.
//!
//! Invariants: an edge never touches the store: it asks the room `service`, as programs that embed a node do; every request
//! holds a permit until it is answered, or is refused at once; REST and gRPC answer from one table of error codes; protobuf
//! types stop here.

pub mod backend;
mod batch;
pub mod error;
pub mod grpc;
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
