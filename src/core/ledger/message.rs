//! Ledger messages between the members of a group.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use super::Inventory;
use crate::model::{object::ObjectId, time::UnixMs};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
pub enum LedgerRequest {
    /// Requests a part of the member's inventory.
    Inventory {
        /// Exclusive cursor.
        after: Option<ObjectId>,
        /// Maximum number of objects.
        limit: u32,
    },
    /// Asks whether the member holds an object.
    Holds { id: ObjectId },
    /// Requests the super-peer's last count.
    Count {
        /// Whether the sender has written since its last such request.
        has_changed: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LedgerResponse {
    Inventory(Inventory),
    Holds(bool),
    Count(crate::model::wire::Retired),
    /// The member cannot read its store now, or does not count.
    Unavailable,
    CountWithSegments {
        count: LedgerCount,
        /// Whether no further count is due.
        is_current: bool,
        segments: Option<u64>,
    },
}

/// The result of one walk over the ledger.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerCount {
    /// Whether all members have responded.
    pub is_complete: bool,
    pub objects: u64,
    /// Number of replicas over all objects.
    pub replicas: u64,
    /// `None` = not known yet.
    pub under_replicated: Option<UnderReplication>,
}

/// The objects whose newest version is on too few members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnderReplication {
    pub objects: u64,
    /// The first few of them.
    pub sample: Vec<ObjectId>,
    /// Since when every count has found some.
    pub since: Option<UnixMs>,
}
