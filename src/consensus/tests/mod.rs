//! Tests of the Raft log, with clusters on an in-memory network.

pub(crate) mod cluster;
pub(crate) mod hostile;
pub(crate) mod incarnations;
mod latency;
mod released_log;
pub(crate) mod rpc;
pub(crate) mod store;
