//! A value that has to go because another one stays: the lost-and-found. Two groups had both changed an object when one went over to the
//! other, say. What is told and kept of it, and under which names: a group keeps it as objects of its own, which no client can
//! name.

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

/// For how long what has lost is kept, in seconds.
pub const RETENTION_SECS: u64 = 7 * 24 * 60 * 60;

/// What is told of such an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflict {
    /// The object.
    pub id: ObjectId,
    /// When it was found out.
    pub found_at: UnixSecs,
    /// What has lost.
    #[serde(rename = "lost")]
    pub loser: ConflictSide,
    /// What has stayed.
    #[serde(rename = "stayed")]
    pub winner: ConflictSide,
    /// Why one of the two had to go.
    pub cause: ConflictCause,
}

/// Why a value cannot stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConflictCause {
    /// Two groups that became one had both changed the object.
    Merged,
    /// It comes from a group that was declared lost, and others have changed the object since.
    Returned,
    /// Nobody can tell any more whether the object was deleted after this write.
    Outdated,
    /// The object had two homes, and the other one stays.
    Forked,
}

impl ConflictCause {
    /// Says it in one word.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Merged => "merged",
            Self::Returned => "returned",
            Self::Outdated => "outdated",
            Self::Forked => "forked",
        }
    }

    /// Says it for people.
    pub fn description(self) -> &'static str {
        match self {
            Self::Merged => {
                "two groups that became one had both changed an object: the newer version stays"
            }
            Self::Returned => {
                "a group that was declared lost has come back with an object that others have changed since: theirs stays"
            }
            Self::Outdated => {
                "a write is more than a day old, and its object is not there: nobody can tell whether it was deleted since"
            }
            Self::Forked => {
                "two groups that did not know of each other both had an object: that of the other group stays"
            }
        }
    }
}

/// What one of the groups had.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictSide {
    /// The group.
    pub group: Arc<str>,
    /// The version of its last change.
    pub version: Version,
    /// The bytes of its value; `None` = it had deleted the object.
    pub size_bytes: Option<u64>,
}

impl ConflictSide {
    /// Describes what a group had; `None` = nothing.
    pub fn from_value(group: Arc<str>, value: &Value) -> Option<Self> {
        let size_bytes = match value {
            Value::Live(object) => Some(object.value.len() as u64),
            _ => None,
        };
        value.version().map(|version| Self { group, version, size_bytes })
    }
}

/// Names a conflict: by the version that has lost, and the object. So whoever finds it gives it the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConflictKey(String);

impl ConflictKey {
    /// What the names of all that is told of conflicts start with.
    const REPORT: &str = "conflict/";
    /// What the names of the values start with.
    const VALUE: &str = "lost/";

    /// Names a conflict.
    pub fn new(id: &ObjectId, loser: Version) -> Self {
        Self(format!("{loser}-{:016x}", xxh3_64(id.as_str().as_bytes())))
    }

    /// Takes a text as the name of a conflict; `None` = it can be none.
    pub fn parse(description: &str) -> Option<Self> {
        let (loser, object) = description.rsplit_once('-')?;
        let is_one = loser.parse::<Version>().is_ok()
            && object.len() == 16
            && object.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        is_one.then(|| Self(description.to_owned()))
    }

    /// Returns what all ids start with under which something is told of a conflict.
    pub fn prefix() -> String {
        [ObjectId::HIDDEN, Self::REPORT].concat()
    }

    /// Reads the name back from the id under which something is told of it.
    pub fn from_report_id(id: &ObjectId) -> Option<Self> {
        id.as_str().strip_prefix(&Self::prefix()).and_then(Self::parse)
    }

    /// Returns the id under which the group keeps what is told of it.
    pub fn report_id(&self) -> ObjectId {
        ObjectId::hidden(Self::REPORT, &self.0)
    }

    /// Returns the id under which it keeps the value that has lost.
    pub fn value_id(&self) -> ObjectId {
        ObjectId::hidden(Self::VALUE, &self.0)
    }

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}
