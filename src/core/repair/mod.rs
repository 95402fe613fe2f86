//! Background repair: finds lagging replicas, expired objects and collectable tombstones, and
//! schedules rounds for them.
//!
//! Quorum writes leave some replicas behind (rule 12). So each member runs anti-entropy with every
//! other member, periodically and soon after a membership change. A round writes back each object
//! that differs. Members without differences exchange only a root sum. The same scan of the
//! registers finds tombstones. A tombstone is purged once every replica has it and every member's
//! watermark has passed it (rules 10 and 12).
//!
//! [`Sweeper`] is the state machine; [`scan`] reads the registers for it. Concurrent rounds, bytes
//! per second and memory are all bounded.

mod anti_entropy;
mod corruption;
pub mod digest;
mod gc;
mod merge_join;
mod message;
pub mod scan;
mod scheduler;
mod sweeper;

pub use crate::register::RegisterCursor;
pub use gc::EXPIRED_MAX;
pub use message::{
    HEADS_MAX, PART_MAX, RepairRequest, RepairResponse, ReplicaHead, SharedPart, SharedRegister,
};
pub use scan::{GcCandidate, RegisterScan, RepairScope, ScanHead, walk};
pub use scheduler::RepairStatus;
pub use sweeper::{
    Expired, RepairEffect, RepairEvent, RepairOptions, SCAN_AGE_US_MAX, SLOW_SCAN_US, Sweeper,
};

use crate::state_machine::{NoResponse, Now, Ticket};
