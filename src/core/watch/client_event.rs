//! The events that a client receives, and the reasons why a watch fails.

use std::sync::Arc;

use strum::IntoStaticStr;
use thiserror::Error;

use super::ResumeToken;
use crate::{access::Denied, feed::WatchedObject, model::object::ObjectId};

/// The reason why an object left an area. Its name in the APIs is in lower case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum ExitCause {
    /// The object moved.
    Moved,
    /// The area moved or changed.
    Area,
    /// The object was deleted.
    Deleted,
    /// The object expired.
    Expired,
}

/// An event of a watch. A `distance` is measured from the centre, if the watch has one.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are described with their variants")]
pub enum WatchEvent {
    /// An object has a new value, and perhaps a new position. Without an area, the snapshot and
    /// new objects are reported this way too.
    Put { object: Arc<WatchedObject>, distance: Option<f64> },
    /// Only the position has changed. If `is_rewound`, live moves were lost in a crash, and this is
    /// the older position that stands.
    Move { object: Arc<WatchedObject>, distance: Option<f64>, is_rewound: bool },
    /// An object was deleted. An area reports this as an exit.
    Delete { id: ObjectId },
    /// An object has expired. An area reports this as an exit.
    Expire { id: ObjectId },
    /// An object has come into the area, or is part of its snapshot.
    Enter { object: Arc<WatchedObject>, distance: Option<f64> },
    /// Replaces `Enter` in the snapshot, if the watch asks for this kind.
    Inside { object: Arc<WatchedObject>, distance: Option<f64> },
    /// An object is no longer in the area.
    Exit { id: ObjectId, cause: ExitCause },
    /// An object's value no longer matches the filter. The APIs report this as an exit with the cause `filter`.
    Mismatch { id: ObjectId },
    /// The snapshot is complete, unless the watch is degraded. A watch that resumes without a gap
    /// has an empty snapshot.
    SnapshotEnd,
    /// A token with which any node continues after this event.
    Bookmark(ResumeToken),
    /// The watch cannot continue from what the client has. A snapshot follows; at its end, the
    /// client drops the objects that it lacks.
    Gap,
    /// Changes may be late or missing, because these groups, or members as `group/node`, do not
    /// respond. Repeated when the list changes.
    Degraded { missing: Vec<String> },
    /// The watch is complete again.
    Recovered,
    /// The area may be another than was meant. A bookmark follows at once.
    Warning(String),
    /// The watch has ended.
    Failed(WatchError),
}

/// The reason why a watch was refused or has ended.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are described by the messages")]
pub enum WatchError {
    /// A field of the request is invalid. `field` is its name in the APIs.
    #[error("{field} {reason}")]
    Invalid { field: &'static str, reason: String },
    /// The client's grants do not allow the watch.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The node has reached `limits.watches`.
    #[error("this node has {max} watches, the limit set by limits.watches; use another node")]
    NodeFull { max: usize },
    /// The connection has reached `limits.connectionWatches`.
    #[error(
        "this connection has {max} watches, the limit set by limits.connectionWatches; cancel one, \
         or open another connection"
    )]
    ConnectionFull { max: usize },
    /// The watch needs more groups than `limits.watchGroups`.
    #[error(
        "the watch needs {groups} groups, but limits.watchGroups allows {max}; watch a smaller \
         area, or raise the limit"
    )]
    TooManyGroups { groups: usize, max: usize },
    /// The node's watches cover more than `limits.watchObjects`, and this one is among the largest.
    #[error(
        "the watches of this node need more than the {max} objects that limits.watchObjects \
         allows, and this one is among the largest; narrow it, or raise the limit"
    )]
    TooManyObjects { max: usize },
    /// The node's watches have too many large polygons.
    #[error(
        "the large polygons of this node's watches would have more than {max} vertices; simplify \
         the shape, or store it as a geofence, which its watches share"
    )]
    TooManyVertices { max: usize },
    /// The client has not read its events for `limits.watchStall`.
    #[error(
        "the client has not read its events for {after_ms} ms (limits.watchStall); resume from \
         the last bookmark"
    )]
    Stalled { after_ms: u64 },
    /// The node is stopping.
    #[error("the node is stopping; resume from the last bookmark at another node")]
    Stopping,
    /// The node's `watcher` actor is down, or was restarted.
    #[error("the node's watcher was restarted; resume from the last bookmark")]
    Interrupted,
}
