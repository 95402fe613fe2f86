//! The acceptor's persistent state, per object and per shard. It is durable before any response
//! depends on it.

pub mod ballot;
pub mod intent;
pub mod lineage;
pub mod ownership;
pub mod version_vector;
pub(super) mod write_log;

use serde::{Deserialize, Serialize};

use super::{Ballot, Lineage};
use crate::{
    group::table::Configuration,
    model::{
        checksum::Checksum,
        object::{Object, ObjectId, Version},
        position::ObjectPosition,
        time::UnixMs,
    },
    trigger::Replica,
};

/// The value of a register.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Value {
    /// No value: the initial state.
    #[default]
    Absent,
    /// An object. The reader must check its expiry.
    Live(Object),
    /// A deleted object.
    Tombstone(Tombstone),
    /// No replica has a readable copy. Holds the version; the default version = that is unknown
    /// too.
    Unrecoverable(Version),
    /// A replica's report that its own copy is corrupt. Other replicas may be intact. Never
    /// accepted as a value.
    Damaged(Version),
}

/// Marks a deleted object until every replica knows of the deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Tombstone {
    /// The version of the deletion.
    pub version: Version,
}

/// An acceptor's state for one object. A [`Value::Damaged`] without an accepted ballot means that
/// the ballots are unreadable too.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Register {
    /// The acceptor rejects ballots below this one.
    pub promised: Ballot,
    /// The ballot under which `value` was accepted; [`Ballot::NONE`] = nothing was.
    pub accepted: Ballot,
    pub value: Value,
    pub lineage: Lineage,
}

/// An acceptor's persistent state for a whole shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardState {
    pub group: String,
    /// This node's incarnation. The registers are invalid under any other (rule 13).
    pub incarnation: u64,
    /// The last installed configuration (rules 2 and 3).
    pub configuration: Configuration,
    /// Counters below this one may have been used.
    pub counter_limit: u64,
    /// This node may have issued versions with a time below this one.
    pub version_limit: u64,
    /// The promise for objects without a register (rule 10).
    pub floor: Ballot,
    /// Upper bound of the promises not stored in a register. After a restart, all objects count as
    /// promised up to it.
    pub ceiling: Ballot,
}

impl Register {
    /// Returns whether the dispatcher should examine this subject at once: it has events, it is deleted and has samples,
    /// or it has just arrived from another group (trigger rule 3).
    pub fn is_urgent(&self) -> bool {
        let tracking = self.lineage.tracking();
        tracking.has_events()
            || self.value.object().is_none() && tracking.has_backlog()
            || self.lineage.ownership().is_some_and(|ownership| !ownership.receipts.is_empty())
    }

    /// Returns the state of a subject of triggers; `None` unless this group is its home.
    pub fn into_subject(self) -> Option<Replica> {
        let Self { value, lineage, .. } = self;
        if lineage.ownership().is_some_and(|ownership| !ownership.is_home(&value)) {
            return None;
        }
        let object = match value {
            Value::Live(object) => Some(object),
            Value::Tombstone(_) => None,
            Value::Absent | Value::Unrecoverable(_) | Value::Damaged(_) => return None,
        };
        Some(Replica { object, tracking: lineage.tracking().clone() })
    }
}

impl Value {
    /// Returns the value as that of another id.
    #[must_use]
    pub fn renamed(self, id: ObjectId) -> Self {
        match self {
            Self::Live(object) if object.id != id => Self::Live(object.renamed(id).with_checksum()),
            value => value,
        }
    }

    /// Returns the object, unless there is none or it has expired at `now`.
    pub fn live(&self, now: UnixMs) -> Option<&Object> {
        match self {
            Self::Live(object) if !object.is_expired(now) => Some(object),
            _ => None,
        }
    }

    /// Returns the value under another version. A valid checksum is recomputed.
    #[must_use]
    pub fn with_version(self, version: Version) -> Self {
        match self {
            Self::Live(object) => {
                let has_checksum = object.checksum.is_some() && object.is_intact();
                let Object { id, position, .. } = &object;
                let position = match position {
                    // An even later move is from the future too.
                    Some(moved) if moved.version > version => {
                        Some(Box::new(ObjectPosition::new(id, moved.spot.clone(), version)))
                    }
                    position => position.clone(),
                };
                let object = Object { version, position, ..object };
                Self::Live(if has_checksum { object.with_checksum() } else { object })
            }
            Self::Tombstone(_) => Self::Tombstone(Tombstone { version }),
            other => other,
        }
    }

    /// Returns the object, expired or not.
    pub fn object(&self) -> Option<&Object> {
        match self {
            Self::Live(object) => Some(object),
            _ => None,
        }
    }

    pub fn is_readable(&self) -> bool {
        !matches!(self, Self::Unrecoverable(_) | Self::Damaged(_))
    }

    /// Returns whether this reports a corrupt local copy.
    pub fn is_damaged(&self) -> bool {
        matches!(self, Self::Damaged(_))
    }

    /// Returns the size of the object's value.
    pub fn len_bytes(&self) -> usize {
        match self {
            Self::Live(object) => object.value.len(),
            _ => 0,
        }
    }

    pub fn checksum(&self) -> Option<Checksum> {
        match self {
            Self::Live(object) => object.checksum,
            _ => None,
        }
    }

    /// Returns the version of the last change; `None` = there was none.
    pub fn version(&self) -> Option<Version> {
        match self {
            Self::Absent => None,
            Self::Live(object) => Some(object.version),
            Self::Tombstone(tombstone) => Some(tombstone.version),
            Self::Unrecoverable(version) | Self::Damaged(version) => Some(*version),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        ownership::{Ownership, TransferReceipt},
        *,
    };
    use crate::model::HomeEpoch;

    #[test]
    fn subject_is_urgent_from_its_arrival_until_the_source_has_released_it() {
        let mut register = Register::default();
        let receipt = TransferReceipt { from: "source".into(), epoch: HomeEpoch::NONE };
        for (receipts, is_urgent) in [(vec![receipt], true), (Vec::new(), false)] {
            let ownership = Ownership { receipts, ..Ownership::implicit(&register.value) };
            register.lineage.record_change(&register.value, Some(ownership));
            assert_eq!(register.is_urgent(), is_urgent);
        }
    }
}
