//! The events of a watch.

use std::time::SystemTime;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    Position,
    clock::from_unix_ms,
    operator::{Point, WatchEvent},
};

/// The kind of an [`Event`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum EventKind {
    /// A new value. Without an area, also the snapshot and new objects.
    Put,
    /// Only the position has changed.
    Move,
    Delete,
    Expire,
    /// An object has come into the area, or is part of its snapshot.
    Enter,
    /// An object has left the area, or is gone.
    Exit,
    /// Replaces `Enter` in the snapshot, if the watch's kinds list it.
    Inside,
    /// The watch has its snapshot, or has caught up after `Disconnected`.
    SnapshotEnd,
    /// A new snapshot follows. At its end, drop the objects that it lacks.
    Gap,
    /// Changes may be late or missing until `Recovered`.
    Degraded,
    Recovered,
    /// The connection is lost, and the watch reconnects.
    Disconnected,
}

/// An event of a [`Watch`](crate::Watch).
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Event {
    pub kind: EventKind,
    /// Empty if the event is not about an object.
    pub id: String,
    pub version: Option<String>,
    pub position: Option<Position>,
    /// When the position was recorded, or else when a node took it.
    pub position_time: Option<SystemTime>,
    /// The payload of the position.
    pub detail: Option<Bytes>,
    /// In `Put`, `Enter` and `Inside`, if values were asked for and it has at most 16 KiB.
    pub value: Option<Bytes>,
    /// From the centre, if the area has one.
    pub distance: Option<f64>,
    /// Of an `Exit`: `moved`, `area`, `filter`, `deleted` or `expired`. Of a `Move`: `rewound`, or none.
    pub cause: Option<String>,
    /// Of `Degraded`: the groups or members that do not respond.
    pub missing: Vec<String>,
}

impl Event {
    pub(crate) fn new(kind: EventKind, event: WatchEvent, with_values: bool) -> Self {
        let object = event.object.unwrap_or_default();
        let is_state = matches!(kind, EventKind::Put | EventKind::Enter | EventKind::Inside);
        // A node omits an empty value.
        let has_value = with_values && is_state && !event.value_omitted;
        Self {
            kind,
            id: event.id.unwrap_or_default(),
            version: object.version,
            position: object.position.map(|Point { x, y, z }| Position { x, y, z }),
            position_time: object.position_time.and_then(from_unix_ms),
            detail: object.position_detail.map(|detail| detail.0),
            value: has_value.then(|| object.value.unwrap_or_default().0),
            distance: event.distance,
            cause: event.cause,
            missing: event.missing,
        }
    }

    pub(crate) fn bare(kind: EventKind) -> Self {
        Self::new(kind, WatchEvent::default(), false)
    }
}
