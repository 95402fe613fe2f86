//! Ledger messages between members. Each member reports only its own objects; digests detect lost
//! notifications.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use super::{HeldObject, Inventory, LedgerPage};
use crate::{
    model::{node_id::NodeId, object::ObjectId, time::Expiry},
    register::Value,
    repair::digest::{BucketSet, Sum},
};

/// Maximum number of entries in one notification, page or inventory.
pub const ENTRIES_MAX: usize = 1_000;

/// A change in a member's inventory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LedgerChange {
    /// The member now holds the object at this version.
    Held(HeldObject),
    /// The member no longer holds the object.
    Dropped(ObjectId),
}

impl LedgerChange {
    /// Returns the change for a register's new value; `None` = the register was deleted.
    pub fn of(id: &ObjectId, value: Option<&Value>) -> Self {
        match value {
            Some(Value::Live(object)) => {
                let (version, expires_at) = (object.version, object.expires_at.map(Expiry::whole));
                Self::Held(HeldObject { id: id.clone(), version, expires_at })
            }
            _ => Self::Dropped(id.clone()),
        }
    }

    pub fn id(&self) -> &ObjectId {
        match self {
            Self::Held(held) => &held.id,
            Self::Dropped(id) => id,
        }
    }
}

/// A one-way ledger message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LedgerNotification {
    /// Changes at the sender, oldest first.
    Changed {
        group: String,
        /// Identifies one run of the sender's ledger.
        generation: u64,
        /// Sequence number within the generation. A gap means that a notification was lost.
        seq: u64,
        /// At most [`ENTRIES_MAX`].
        changes: Vec<LedgerChange>,
    },
    /// From the super-peer: drop the entries of an unreachable member.
    Forget { group: String, member: NodeId },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
pub enum LedgerRequest {
    /// Requests the root sum of the member's digest.
    Root { group: String },
    /// Requests the bucket sums of the member's digest.
    Buckets { group: String },
    /// Requests the member's objects in these buckets.
    Inventory {
        group: String,
        buckets: BucketSet,
        /// Exclusive cursor.
        after: Option<ObjectId>,
    },
    /// Asks whether the member holds an object.
    Holds { group: String, id: ObjectId },
    /// Requests a page of the full ledger from a super-peer.
    Pages {
        group: String,
        /// Exclusive cursor.
        after: Option<String>,
        /// Maximum number of replicas in the page.
        limit: u32,
    },
    /// Asks a super-peer to record that a member holds an object.
    Refer { group: String, id: ObjectId, member: NodeId },
    /// Asks the super-peer to drop all entries of a member.
    Forget { group: String, member: NodeId },
}

impl LedgerRequest {
    pub fn group(&self) -> &str {
        match self {
            Self::Root { group }
            | Self::Buckets { group }
            | Self::Inventory { group, .. }
            | Self::Holds { group, .. }
            | Self::Pages { group, .. }
            | Self::Refer { group, .. }
            | Self::Forget { group, .. } => group,
        }
    }

    pub fn kind(&self) -> &'static str {
        self.into()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LedgerResponse {
    /// The root sum as of notification `seq` of `generation`.
    Root { generation: u64, seq: u64, root: Sum },
    /// The bucket sums as of notification `seq` of `generation`.
    Buckets {
        generation: u64,
        seq: u64,
        /// In bucket order.
        buckets: Vec<Sum>,
    },
    /// A page of the member's inventory.
    Inventory(Inventory),
    /// The member's copy of the object, if any.
    Holds(Option<HeldObject>),
    /// A page of the ledger.
    Page(LedgerPage),
    /// Whether the ledger changed. `false` if it was already up to date, or the member is unknown.
    Done(bool),
    /// The member does not hold the object.
    NotHeld,
    /// The member is alive, so its entries stay.
    Alive,
    /// The member is still scanning its store. Retry shortly.
    NotYet,
    /// The receiver is in another group, does not know the sender as a member, or has no full
    /// ledger.
    WrongScope,
}
