//! Homes: each object is a register of one group, its home, and may move from group to group.
//!
//! Invariants: a group is the home of an object only under a number ([`HomeEpoch`]) that enough of the object's holders have granted,
//! unless no other group was known when it was born. The rules that comments call "home rule N" are those of the protocol below.
//!
//! Where to look: `tenure` says how a register stands towards other groups, and which steps there are; `holder` what a holder keeps and
//! grants; `desk` has all errands of a node, `errand` what is done in one, `request` what groups ask each other, `serving` what
//! they answer; `settling` when an object moves to the group of its cell; `near_read` what a fast read makes of the copies that holders have.
//!
#![doc = include_str!("homes.md")]

pub mod coordinator;
mod epoch;
pub mod event;
mod faults;
pub mod group_message;
pub mod holder;
pub mod holder_message;
pub mod inventory;
pub mod known_peers;
pub mod lost_groups;
mod operation;
pub mod overlay_read;
pub mod ownership;
pub mod publisher;
pub mod remote_groups;
mod request_handler;
pub mod settler;
mod unreachable_groups;

pub use epoch::HomeEpoch;
pub use faults::HomeFaults;
pub use ownership::{
    Adopted, GroupName, Ownership, OwnershipChange, OwnershipPhase, OwnershipState, TransferReceipt,
};
