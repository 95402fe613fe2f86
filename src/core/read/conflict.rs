//! Conflict records: values that lost a conflict, for example because two groups had both changed
//! an object before they merged.
//!
//! A group stores the report and the losing value as hidden objects, which clients cannot address
//! directly.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    model::{
        object::{ObjectId, Version},
        time::UnixSecs,
    },
    register::Value,
};

/// The report of one conflict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflict {
    pub id: ObjectId,
    /// When the conflict was detected.
    pub found_at: UnixSecs,
    #[serde(rename = "lost")]
    pub loser: ConflictSide,
    #[serde(rename = "stayed")]
    pub winner: ConflictSide,
    pub cause: ConflictCause,
}

/// The reason why a value lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConflictCause {
    /// Two groups had both changed the object before they merged.
    Merged,
    /// The value comes from a group that was declared lost, and the object has changed since.
    Returned,
    /// The write is too old to tell whether the object was deleted after it.
    Outdated,
    /// The object had two homes, and this value's home yielded.
    Forked,
    /// The value is that of a transaction whose deciding group was lost, or did not have its commit.
    RolledBack,
}

impl ConflictCause {
    /// Returns the cause's name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Merged => "merged",
            Self::Returned => "returned",
            Self::Outdated => "outdated",
            Self::Forked => "forked",
            Self::RolledBack => "rolled-back",
        }
    }

    /// Returns an explanation for people.
    pub fn description(self) -> &'static str {
        match self {
            Self::Merged => {
                "two groups had both changed an object before they merged: the newer version wins. Or a \
                 former member has a copy that no quorum may have accepted: the group's value stays"
            }
            Self::Returned => {
                "a group that was declared lost has returned with an object that others have \
                 changed since: their version wins"
            }
            Self::Outdated => {
                "a write or a copy is more than a day old, or from before its node's removal, and its \
                 object does not exist: it may have been deleted since"
            }
            Self::RolledBack => {
                "a transaction was rolled back, because the group that knew whether it had \
                 committed is lost, or did not have the commit that a former member brought"
            }
            Self::Forked => {
                "two groups that did not know of each other both had an object: the other \
                 group's version wins"
            }
        }
    }
}

/// One group's side of a conflict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictSide {
    pub group: Arc<str>,
    /// Version of its last change.
    pub version: Version,
    /// Size of its value; `None` if it had deleted the object.
    pub size_bytes: Option<u64>,
}

impl ConflictSide {
    /// Describes a group's value; `None` if the value is absent.
    pub fn from_value(group: Arc<str>, value: &Value) -> Option<Self> {
        let size_bytes = match value {
            Value::Live(object) => Some(object.value.len() as u64),
            _ => None,
        };
        value.version().map(|version| Self { group, version, size_bytes })
    }
}

/// Identifies a conflict by the losing version and the object, so that every node that detects it
/// derives the same key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConflictKey(String);

impl ConflictKey {
    /// Id prefix of conflict reports.
    const REPORT: &str = "conflict/";
    /// Id prefix of losing values.
    const VALUE: &str = "lost/";

    pub fn new(id: &ObjectId, loser: Version) -> Self {
        Self(format!("{loser}-{:016x}", xxh3_64(id.as_str().as_bytes())))
    }

    /// Parses a conflict key; `None` if it is malformed.
    pub fn parse(description: &str) -> Option<Self> {
        let (loser, object) = description.rsplit_once('-')?;
        let is_one = loser.parse::<Version>().is_ok()
            && object.len() == 16
            && object.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        is_one.then(|| Self(description.to_owned()))
    }

    /// Returns the common prefix of all report ids.
    pub fn prefix() -> String {
        [ObjectId::HIDDEN, Self::REPORT].concat()
    }

    /// Extracts the key from a report's id.
    pub fn from_report_id(id: &ObjectId) -> Option<Self> {
        id.as_str().strip_prefix(&Self::prefix()).and_then(Self::parse)
    }

    /// Returns the hidden id of the conflict's report.
    pub fn report_id(&self) -> ObjectId {
        ObjectId::hidden(Self::REPORT, &self.0)
    }

    /// Returns the hidden id of the losing value.
    pub fn value_id(&self) -> ObjectId {
        ObjectId::hidden(Self::VALUE, &self.0)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}
