//! The errors of requests about triggers and history.

use thiserror::Error;

use crate::model::object::ObjectId;

/// Maximum number of triggers in a network.
pub const TRIGGERS_MAX: usize = 32;

/// The reason why a request about a trigger or about history failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TriggerError {
    /// `field` is the name in the APIs.
    #[error("{field} {reason}")]
    Invalid { field: &'static str, reason: String },
    #[error("there is no trigger {name:?}; `nomad trigger list` shows those that there are")]
    Missing { name: String },
    #[error("the network has {TRIGGERS_MAX} triggers, which is the limit; delete one first")]
    Full,
    #[error(
        "the trigger {name:?} exists with the subjects {subjects:?} and the fences {fences:?}, \
         which cannot change; delete it first, which drops its events, or use another name"
    )]
    OtherPrefixes { name: String, subjects: String, fences: String },
    #[error("no majority of this group responds, so no trigger or history rule can change")]
    NoMajority,
    #[error(
        "no majority of this group has confirmed the change, so it may not last; repeat the request"
    )]
    Unconfirmed,
    #[error(
        "{} did not respond, or still examine their subjects after a start; try again in a moment",
        .missing.join(", ")
    )]
    Incomplete { missing: Vec<String> },
    #[error("there is no history rule {name:?}; `nomad history rules` shows those that there are")]
    NoHistoryRule { name: String },
    #[error("no history rule covers {:?}; create one with `nomad history record`", .id.as_str())]
    Unrecorded { id: ObjectId },
    #[error(
        "no history rule covers an object with the prefix {prefix:?}; create one with `nomad history record`"
    )]
    UnrecordedPrefix { prefix: String },
    /// A rule cannot exist beside the other rules, or beside the stored objects.
    #[error("{reason}")]
    Conflict { reason: String },
    #[error("the object {:?} is no segment of history; delete it, and restore it from a snapshot", .id.as_str())]
    NoSegment { id: ObjectId },
}

impl TriggerError {
    pub fn invalid(field: &'static str, reason: impl Into<String>) -> Self {
        Self::Invalid { field, reason: reason.into() }
    }

    /// Returns the refusal of what a node of the previous release cannot do.
    pub fn before_upgrade(what: &str) -> Self {
        let reason = format!("{what} needs 0.6.0 on all nodes; finish the upgrade first");
        Self::Conflict { reason }
    }
}
