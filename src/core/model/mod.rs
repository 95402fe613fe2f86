//! Basic value types: objects and their changes, versions and time, the names of nodes, groups and epochs, trace contexts.
//!
//! Invariant: nothing here depends on groups, registers or any protocol.

pub mod address;
pub mod backoff;
pub mod byte_order_mark;
#[deny(missing_docs, reason = "part of the library API")]
pub mod change;
pub mod checksum;
pub mod compact_bytes;
pub mod concurrency_limit;
pub mod conditional_change;
pub mod date_time;
pub mod durability;
#[deny(missing_docs, reason = "part of the library API")]
pub mod edit;
mod epoch;
pub(crate) mod hex;
pub mod hlc;
pub mod hold;
pub mod json;
pub mod log_limiter;
pub mod moves;
#[deny(missing_docs, reason = "part of the library API")]
pub mod near;
pub mod node_id;
#[deny(missing_docs, reason = "part of the library API")]
pub mod object;
#[deny(missing_docs, reason = "part of the library API")]
pub mod position;
pub mod speed;
mod table_version;
#[deny(missing_docs, reason = "part of the library API")]
pub mod time;
pub mod time_zone;
pub mod token_bucket;
pub mod trace;
pub mod trigger_error;
pub mod truncate;
pub mod wire;
pub mod work_budget;

pub use epoch::HomeEpoch;
pub use table_version::{FloorChange, NetworkId, TableVersion};

/// A group's name. Never reused.
pub type GroupName = std::sync::Arc<str>;

/// Maximum number of live groups in a network.
pub const GROUPS_MAX: usize = 4_096;
