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

pub mod desk;
mod epoch;
mod errand;
pub mod event;
mod faults;
pub mod holder;
pub mod losses;
pub mod message;
pub mod near_read;
pub mod neighbour;
pub mod publisher;
pub mod request;
pub mod roster;
mod serving;
pub mod settling;
mod silence;
pub mod survey;
pub mod tenure;

pub use epoch::HomeEpoch;
pub use faults::HomeFaults;
pub use tenure::{
    Adopted, GroupName, Ownership, OwnershipChange, OwnershipPhase, OwnershipState, TransferReceipt,
};
