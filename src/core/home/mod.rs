//! Object homes: each object is a register of one group, its home, and can be transferred between
//! groups.
//!
//! Invariant: a group is an object's home only at a [`HomeEpoch`] that the directory has
//! granted, unless it knew no other group when it created the object. "Home rule N" in
//! comments refers to the protocol below.
//!
//! | module | job |
//! |---|---|
//! | `directory` | the entries of a slot, and the requests that its owner serves |
//! | `holder` | the published copy that a holder stores |
//! | `coordinator` | runs all cross-group operations of a node |
//! | `operation` | one such operation |
//! | `group_message`, `request_handler` | requests between groups and their handling |
//! | `batching` | sends several such requests as one |
//! | `resumption` | schedules the interrupted transfers |
//! | `settler` | counts the objects, and transfers those that belong to another group |
//! | `publisher` | schedules what a node sends to holders |
//! | `holder_message`, `signed_batch`, `chunks` | messages to holders, their signatures and their transport |
//! | `overlay_read`, `hedge_budget` | finds an object's published copies, and limits how often |
//! | `hints` | where a node has last found other groups' objects |
//!
#![doc = include_str!("homes.md")]

pub mod batching;
pub mod chunks;
pub mod coordinator;
pub mod directory;
pub mod event;
mod faults;
pub mod group_message;
pub mod hedge_budget;
pub mod hints;
pub mod holder;
pub mod holder_message;
pub mod inventory;
pub mod known_peers;
pub mod lost_groups;
mod operation;
pub mod overlay_read;
pub mod publisher;
pub(crate) mod queues;
pub mod refresh;
pub mod remote_groups;
mod request_handler;
pub mod resumption;
pub mod settler;
pub mod signed_batch;
mod unreachable_groups;

pub use crate::{
    model::{GroupName, HomeEpoch},
    register::{
        Adopted, Ownership, OwnershipChange, OwnershipPhase, OwnershipState, TransferReceipt,
    },
};
pub use faults::HomeFaults;
