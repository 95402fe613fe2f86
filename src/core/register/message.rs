//! CASPaxos messages between members. The protocol tolerates their loss, duplication, delay and
//! reordering.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use super::{
    Ballot, BulkEntry, BulkState, Lineage, Ownership, Value, ValueDelta,
    state::intent::LockedObject,
};
use crate::{
    model::wire::Retired,
    model::{GroupName, object::ObjectId, time::UnixMs},
};

/// Exclusive upper bound of counters. No round comes near it.
pub(super) const COUNTER_MAX: u64 = 1 << 62;
/// Exclusive upper bound of version times, some thousand years ahead.
pub(super) const VERSION_TIME_MAX: u64 = 1 << 63;

/// Maximum length of the reason in a [`PaxosMessage::Declined`].
pub(super) const REASON_BYTES_MAX: usize = 512;

/// A message from one member to another. The link authenticates the sender.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterMessage {
    pub group: GroupName,
    /// The sender's installed epoch.
    pub epoch: u64,
    pub body: PaxosMessage,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
pub enum PaxosMessage {
    /// Phase 1a: requests a promise.
    Prepare {
        id: ObjectId,
        ballot: Ballot,
        /// The ballot of a value that the proposer already has and the promise may omit;
        /// [`Ballot::NONE`] = none.
        held: Ballot,
    },
    /// Phase 1b: the promise, with the last accepted value.
    Promise {
        id: ObjectId,
        ballot: Ballot,
        /// The ballot of `value`.
        accepted: Ballot,
        value: Value,
        lineage: Lineage,
        /// The sender's floor: its promise for objects without a register.
        floor: Ballot,
        /// The sender's wall clock (rules 21 and 23).
        now: UnixMs,
    },
    /// Phase 2a: proposes a value.
    Accept {
        id: ObjectId,
        ballot: Ballot,
        value: Value,
        lineage: Lineage,
    },
    /// Phase 2b: the value is accepted.
    Accepted {
        id: ObjectId,
        ballot: Ballot,
    },
    /// Rejection: the sender has promised a higher ballot.
    Conflict {
        id: ObjectId,
        ballot: Ballot,
        promised: Ballot,
    },
    /// Quorum read: requests the accepted value (rule 8).
    Query {
        id: ObjectId,
        /// Identifies the query.
        query: u64,
    },
    /// The response to a query.
    Reading {
        id: ObjectId,
        query: u64,
        /// The ballot of `value`.
        accepted: Ballot,
        value: Value,
    },
    /// Every replica has accepted a tombstone under this ballot, so it can be dropped (rule 10).
    Drop {
        id: ObjectId,
        ballot: Ballot,
    },
    /// The sender's store refuses a write (rule 4). A member that does not know this message kind
    /// drops it.
    Declined {
        id: ObjectId,
        ballot: Ballot,
        what: Declined,
        /// Human-readable.
        reason: String,
    },
    /// The response to a query for an object whose home is not this group. A member that does not
    /// know this message kind drops it.
    NotHome {
        id: ObjectId,
        query: u64,
        /// The register's accepted ballot.
        accepted: Ballot,
        ownership: Ownership,
    },
    Move(Retired),
    /// The sender's value is not the base of a delta or a combined round. It needs a plain accept.
    MissingBase {
        id: ObjectId,
        ballot: Ballot,
    },
    /// A promise without the value, from a replica that has accepted the same one as the proposer
    /// (rule 24).
    PromiseSameValue {
        id: ObjectId,
        ballot: Ballot,
        /// As in [`Promise`](Self::Promise).
        floor: Ballot,
        /// As in [`Promise`](Self::Promise).
        now: UnixMs,
    },
    /// The response to a query for an object that a transaction has locked.
    Locked {
        id: ObjectId,
        query: u64,
        /// The register's accepted ballot.
        accepted: Ballot,
        locked: Box<LockedObject>,
    },
    /// A batch of a rescan's bulk copy (rule 25).
    Bulk {
        /// The first of the objects, which all belong to one shard.
        id: ObjectId,
        /// Identifies the request.
        number: u64,
        entries: Vec<BulkEntry>,
    },
    /// The sender's state for each entry of a [`Bulk`](Self::Bulk), in order.
    BulkResponse {
        id: ObjectId,
        number: u64,
        states: Vec<BulkState>,
    },
    /// Phases 1a and 2a at once, from a replica that has promised the ballot itself (rule 26).
    PrepareAccept {
        id: ObjectId,
        ballot: Ballot,
        /// The sender's accepted ballot. The proposal derives from its value.
        base: Ballot,
        value: Value,
        lineage: Lineage,
        /// Asks for a promise ahead of the acceptance, so that the sender can write meanwhile.
        wants_promise: bool,
    },
    RecordedMove(Retired),
    /// Phase 2a as the differences from the value accepted under `base` (rule 24).
    AcceptDelta {
        id: ObjectId,
        ballot: Ballot,
        base: Ballot,
        delta: Arc<ValueDelta>,
    },
    /// A [`PrepareAccept`](Self::PrepareAccept) in that form.
    PrepareAcceptDelta {
        id: ObjectId,
        ballot: Ballot,
        base: Ballot,
        delta: Arc<ValueDelta>,
        wants_promise: bool,
    },
    /// A quorum has accepted the value of this ballot (trigger rule 5). With `wants_flush`, the sender
    /// is no replica, and leaves a list that is due to the receiver (history rule 2).
    Chosen {
        id: ObjectId,
        ballot: Ballot,
        wants_flush: bool,
    },
}

/// The kind of write that a replica refuses because its store is full or failing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Declined {
    /// Objects, but not tombstones. A warning sent with a promise.
    Objects,
    /// All writes. A warning sent with a promise.
    Writes,
    /// This promise, which would need a write.
    Promise,
    /// This round's value, permanently.
    Value,
}

impl PaxosMessage {
    pub fn object(&self) -> &ObjectId {
        match self {
            Self::Prepare { id, .. }
            | Self::Promise { id, .. }
            | Self::Accept { id, .. }
            | Self::PrepareAccept { id, .. }
            | Self::Accepted { id, .. }
            | Self::Conflict { id, .. }
            | Self::Query { id, .. }
            | Self::Reading { id, .. }
            | Self::Drop { id, .. }
            | Self::Declined { id, .. }
            | Self::NotHome { id, .. }
            | Self::Locked { id, .. }
            | Self::AcceptDelta { id, .. }
            | Self::PrepareAcceptDelta { id, .. }
            | Self::Chosen { id, .. }
            | Self::MissingBase { id, .. }
            | Self::Bulk { id, .. }
            | Self::BulkResponse { id, .. }
            | Self::PromiseSameValue { id, .. } => id,
            Self::Move(retired) | Self::RecordedMove(retired) => match *retired {},
        }
    }

    /// Returns all objects that the message is about.
    pub fn objects(&self) -> impl Iterator<Item = &ObjectId> {
        std::iter::once(self.object()).chain(self.bulk_entries().iter().map(|entry| &entry.id))
    }

    fn bulk_entries(&self) -> &[BulkEntry] {
        if let Self::Bulk { entries, .. } = self { entries } else { &[] }
    }

    fn values(&self) -> impl Iterator<Item = &Value> {
        let copied = self.bulk_entries().iter().filter_map(|entry| Some(&entry.value.as_ref()?.0));
        self.value().into_iter().chain(copied)
    }

    fn value(&self) -> Option<&Value> {
        match self {
            Self::Promise { value, .. } | Self::Accept { value, .. } => Some(value),
            Self::Reading { value, .. } | Self::PrepareAccept { value, .. } => Some(value),
            Self::Locked { locked, .. } => Some(&locked.value),
            _ => None,
        }
    }

    pub fn value_bytes(&self) -> usize {
        match self {
            Self::AcceptDelta { delta, .. } | Self::PrepareAcceptDelta { delta, .. } => {
                delta.value_bytes()
            }
            _ => self.values().map(Value::len_bytes).sum(),
        }
    }

    /// Returns whether the payload matches its checksum.
    pub(super) fn is_intact(&self) -> bool {
        match self {
            Self::AcceptDelta { id, delta, .. } | Self::PrepareAcceptDelta { id, delta, .. } => {
                delta.is_valid_for(id)
            }
            _ => self.values().all(|it| !matches!(it, Value::Live(object) if !object.is_intact())),
        }
    }

    /// Returns the value size of a request, for buffer limits; `None` = the message is a response.
    pub fn request_bytes(&self) -> Option<usize> {
        match self {
            Self::Prepare { .. } | Self::Query { .. } | Self::Drop { .. } => Some(0),
            Self::Accept { value, lineage, .. } | Self::PrepareAccept { value, lineage, .. } => {
                Some(value.len_bytes() + lineage.payload_bytes())
            }
            Self::AcceptDelta { delta, .. } | Self::PrepareAcceptDelta { delta, .. } => {
                Some(delta.size_bytes())
            }
            Self::Bulk { .. } => Some(self.value_bytes()),
            _ => None,
        }
    }
}

impl Value {
    /// Returns whether this is a possible value of object `id`.
    pub(super) fn is_valid_for(&self, id: &ObjectId) -> bool {
        let is_its_own = !matches!(self, Self::Live(object) if object.id != *id);
        is_its_own && self.latest_version().is_none_or(|version| version.time < VERSION_TIME_MAX)
    }
}
