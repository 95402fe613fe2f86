//! What an acceptor keeps: for each object, and for a shard as a whole. It is durable before a reply depends on it.

use serde::{Deserialize, Serialize};

use super::{Ballot, History};
use crate::{
    group::table::Configuration,
    model::{
        checksum::Checksum,
        object::{Object, Version},
        position::ObjectPosition,
        time::UnixMs,
    },
};

/// What a register holds.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Value {
    /// Nothing, ever.
    #[default]
    Absent,
    /// An object. Whether it has expired is the reader's to see.
    Live(Object),
    /// An object was deleted.
    Tombstone(Tombstone),
    /// Something was here, and no replica has it any more. Its version; the default one = not even that is known.
    Unrecoverable(Version),
    /// As a replica says it of its own copy: it does not read back. Others may have it. Never accepted.
    Damaged(Version),
}

/// What is left of a deleted object until every replica knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Tombstone {
    /// The version of the deletion.
    pub version: Version,
}

/// An acceptor's state of one object. If its value is [`Value::Damaged`] and nothing was accepted, not even the ballots are known.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Register {
    /// No ballot below this one is taken part in.
    pub promised: Ballot,
    /// The ballot under which `value` was accepted; [`Ballot::NONE`] = nothing was.
    pub accepted: Ballot,
    /// The accepted value.
    pub value: Value,
    /// What led to it.
    pub history: History,
}

/// What a node has promised for a whole shard of its registers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardState {
    /// The group that the registers belong to.
    pub group: String,
    /// The claim under which this node is its member: under another one the registers are not its own any more (rule 13).
    pub incarnation: u64,
    /// The configuration adopted last (rules 2 and 3).
    pub configuration: Configuration,
    /// Counters below this one may have been used.
    pub counter_limit: u64,
    /// Versions with a time below this one may have been given by this node.
    pub version_limit: u64,
    /// What an unknown object counts as promised (rule 10).
    pub floor: Ballot,
    /// No ballot above this one was promised unless a register says so: after a restart, all objects count as promised up to it.
    pub ceiling: Ballot,
}

impl Value {
    /// Returns the object, unless there is none or it has expired at `now`.
    pub fn live(&self, now: UnixMs) -> Option<&Object> {
        match self {
            Self::Live(object) if !object.is_expired(now) => Some(object),
            _ => None,
        }
    }

    /// Returns the same under another version. What was intact stays so.
    #[must_use]
    pub fn with_version(self, version: Version) -> Self {
        match self {
            Self::Live(object) => {
                let has_checksum = object.checksum.is_some() && object.is_intact();
                let Object { id, position, .. } = &object;
                let position = match position {
                    // A move that is even later is from the future too.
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

    /// Tells whether it is known as it was written.
    pub fn is_readable(&self) -> bool {
        !matches!(self, Self::Unrecoverable(_) | Self::Damaged(_))
    }

    /// Tells whether it is a replica's word that its copy does not read back.
    pub fn is_damaged(&self) -> bool {
        matches!(self, Self::Damaged(_))
    }

    /// Returns the bytes of value that it carries.
    pub fn len_bytes(&self) -> usize {
        match self {
            Self::Live(object) => object.value.len(),
            _ => 0,
        }
    }

    /// Returns the checksum of the object, if it has one.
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
