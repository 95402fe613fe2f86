//! The messages between members about registers. Lost, doubled, late and reordered messages do no harm.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use super::{Ballot, History, PositionDelta, Value};
use crate::{
    home::Ownership,
    model::{object::ObjectId, time::UnixMs},
};

/// Counters reach from 0 to below this one. No round comes near it.
pub(super) const COUNTER_MAX: u64 = 1 << 62;
/// Times of versions reach from 0 to below this one, which lies some thousand years ahead.
pub(super) const VERSION_TIME_MAX: u64 = 1 << 63;

/// The most bytes of the reason of a [`PaxosMessage::Declined`].
pub(super) const REASON_BYTES_MAX: usize = 512;

/// A message from one member to another. Who sent it is proved by the link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterMessage {
    /// The group that both belong to.
    pub group: String,
    /// The epoch that the sender has adopted.
    pub epoch: u64,
    /// What it says.
    pub body: PaxosMessage,
}

/// What a message says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
pub enum PaxosMessage {
    /// Phase 1: asks for a promise.
    Prepare {
        /// The object.
        id: ObjectId,
        /// The round.
        ballot: Ballot,
        /// The ballot of what the sender has accepted itself, which need not be said again; or none.
        held: Ballot,
    },
    /// The promise, with what was accepted before.
    Promise {
        /// The object.
        id: ObjectId,
        /// The round.
        ballot: Ballot,
        /// The ballot of `value`.
        accepted: Ballot,
        /// What was accepted.
        value: Value,
        /// What led to it.
        history: History,
        /// What an unknown object counts as promised at the sender.
        floor: Ballot,
        /// What the sender's clock shows (rules 21 and 23).
        now: UnixMs,
    },
    /// Phase 2: asks to accept.
    Accept {
        /// The object.
        id: ObjectId,
        /// The round.
        ballot: Ballot,
        /// The value.
        value: Value,
        /// What led to it.
        history: History,
    },
    /// It is accepted.
    Accepted {
        /// The object.
        id: ObjectId,
        /// The round.
        ballot: Ballot,
    },
    /// The sender has promised more than this round.
    Conflict {
        /// The object.
        id: ObjectId,
        /// The round.
        ballot: Ballot,
        /// What it has promised.
        promised: Ballot,
    },
    /// Asks for what was accepted (rule 8).
    Query {
        /// The object.
        id: ObjectId,
        /// Names the question.
        query: u64,
    },
    /// The answer.
    Reading {
        /// The object.
        id: ObjectId,
        /// The question.
        query: u64,
        /// The ballot of `value`.
        accepted: Ballot,
        /// What was accepted.
        value: Value,
    },
    /// Every replica has accepted a tombstone under this ballot: it need not be kept (rule 10).
    Drop {
        /// The object.
        id: ObjectId,
        /// The ballot.
        ballot: Ballot,
    },
    /// The sender's store does not take something (rule 4). A member that does not know this kind of message drops it.
    Declined {
        /// The object.
        id: ObjectId,
        /// The round.
        ballot: Ballot,
        /// What it does not take.
        what: Declined,
        /// Why, for people.
        reason: String,
    },
    /// The answer to a question about an object that does not live in this group. A member that does not know this kind of message
    /// drops it.
    NotHome {
        /// The object.
        id: ObjectId,
        /// The question.
        query: u64,
        /// The ballot of what is known of it.
        accepted: Ballot,
        /// How the register stands.
        ownership: Ownership,
    },
    /// Phase 2 of a move: asks to accept what was accepted under another ballot, with a new position (rule 24).
    Move {
        /// The object.
        id: ObjectId,
        /// The round.
        ballot: Ballot,
        /// The ballot of what it builds on.
        base: Ballot,
        /// What changes.
        step: PositionDelta,
    },
    /// The sender has not accepted what a move builds on: it needs all of it.
    MissingBase {
        /// The object.
        id: ObjectId,
        /// The round.
        ballot: Ballot,
    },
    /// A promise of who has accepted the same as the one that asks (rule 24).
    PromiseSameValue {
        /// The object.
        id: ObjectId,
        /// The round.
        ballot: Ballot,
        /// As in a promise.
        floor: Ballot,
        /// As in a promise.
        now: UnixMs,
    },
}

/// What a replica does not take, because its store is full or fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Declined {
    /// An object; it would take a tombstone. Said along with a promise.
    Objects,
    /// Anything. Said along with a promise.
    Writes,
    /// The promise: it would have to be written.
    Promise,
    /// The value of this round, for good.
    Value,
}

impl PaxosMessage {
    /// Returns the object that it is about.
    pub fn object(&self) -> &ObjectId {
        match self {
            Self::Prepare { id, .. }
            | Self::Promise { id, .. }
            | Self::Accept { id, .. }
            | Self::Accepted { id, .. }
            | Self::Conflict { id, .. }
            | Self::Query { id, .. }
            | Self::Reading { id, .. }
            | Self::Drop { id, .. }
            | Self::Declined { id, .. }
            | Self::NotHome { id, .. }
            | Self::Move { id, .. }
            | Self::MissingBase { id, .. }
            | Self::PromiseSameValue { id, .. } => id,
        }
    }

    /// Returns the value that it carries.
    fn value(&self) -> Option<&Value> {
        match self {
            Self::Promise { value, .. } | Self::Accept { value, .. } => Some(value),
            Self::Reading { value, .. } => Some(value),
            _ => None,
        }
    }

    /// Returns the bytes of the value that it carries.
    pub fn value_bytes(&self) -> usize {
        self.value().map_or(0, Value::len_bytes)
    }

    /// Tells whether the value that it carries is the one that was written, as far as its checksum says.
    pub(super) fn is_intact(&self) -> bool {
        match self {
            Self::Move { id, step, .. } => step.is_valid_for(id),
            _ => !matches!(self.value(), Some(Value::Live(object)) if !object.is_intact()),
        }
    }

    /// Returns the bytes of value of a request that may wait; `None` = the message is no such request.
    pub(super) fn request_bytes(&self) -> Option<usize> {
        match self {
            Self::Prepare { .. } | Self::Query { .. } | Self::Drop { .. } | Self::Move { .. } => {
                Some(0)
            }
            Self::Accept { value, .. } => Some(value.len_bytes()),
            _ => None,
        }
    }
}

impl Value {
    /// Tells whether this can be the value of an object.
    pub(super) fn is_valid_for(&self, id: &ObjectId) -> bool {
        let is_its_own = !matches!(self, Self::Live(object) if object.id != *id);
        is_its_own && self.latest_version().is_none_or(|version| version.time < VERSION_TIME_MAX)
    }
}
