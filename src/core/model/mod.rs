//! Basic value types: objects and their changes, versions and time, node ids, trace contexts.
//!
//! Invariant: nothing here depends on groups, registers or any protocol.

pub mod address;
pub mod backoff;
pub mod byte_order_mark;
#[deny(missing_docs, reason = "part of the library API")]
pub mod change;
pub mod checksum;
pub mod concurrency_limit;
pub mod durability;
#[deny(missing_docs, reason = "part of the library API")]
pub mod edit;
mod hex;
pub mod hlc;
pub mod log_limiter;
pub mod node_id;
#[deny(missing_docs, reason = "part of the library API")]
pub mod object;
#[deny(missing_docs, reason = "part of the library API")]
pub mod position;
#[deny(missing_docs, reason = "part of the library API")]
pub mod time;
pub mod trace;
pub mod truncate;
pub mod wire;
