//! Repair: finds replicas that lag behind, objects that have expired, and tombstones that can be removed, and starts rounds for
//! them.
//!
//! Quorums alone leave laggards (rule 12). So each member compares a digest of its registers with each other member: now and
//! then, and soon after a change of the group. A round writes back what differs. If two members are equal, they exchange only a
//! sum. The same pass over the registers finds tombstones. A tombstone is removed once every replica has it and every member has
//! promised to submit nothing older (rules 10 and 12).
//!
//! [`Sweeper`] decides; [`survey`] reads the registers for it. All work is limited: the rounds at a time, the bytes per second,
//! and the memory.

mod anti_entropy;
mod corruption;
pub mod digest;
mod gc;
mod message;
pub mod scan;
mod scheduler;
mod sweeper;

pub use gc::EXPIRED_MAX;
pub use message::{
    HEADS_MAX, PART_MAX, RegisterCursor, RepairRequest, RepairResponse, ReplicaHead, SharedPart,
    SharedRegister,
};
pub use scan::{GcCandidate, RegisterScan, RepairScope, ScanHead, walk};
pub use scheduler::RepairStatus;
pub use sweeper::{Expired, RepairEffect, RepairEvent, RepairOptions, Sweeper};

use crate::state_machine::{NoResponse, Now, Ticket};
