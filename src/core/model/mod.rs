//! Basic value types: objects and their changes, versions and time, node ids, trace contexts.
//!
//! Invariant: nothing here depends on groups, registers or any protocol.

pub mod address;
pub mod backoff;
pub mod change;
pub mod checksum;
pub mod durability;
mod hex;
pub mod hlc;
pub mod log_limiter;
pub mod node_id;
pub mod object;
pub mod position;
pub mod time;
pub mod trace;
pub mod truncate;
