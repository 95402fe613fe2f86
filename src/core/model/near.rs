//! The condition that an object is within a distance of another object or of a point. `world::near` checks it.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{
    object::{ObjectId, Version},
    position::Position,
};

/// The condition that an object is within a distance of another object or of a point. A put with a position needs both
/// the object's position and the new one to be near, and may create the object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Near {
    /// From where the distance is measured.
    pub anchor: Anchor,
    /// The greatest distance that is allowed; on Earth, in metres.
    pub distance: f64,
}

/// From where the distance of a [`Near`] is measured.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Anchor {
    /// The newest position of this object just before the write, which may be a live one.
    Object(ObjectId),
    /// A fixed point.
    Point(Position),
}

/// What a round needs to check a [`Near`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct NearCheck {
    pub near: Near,
    /// The anchor's position, if it has one.
    pub centre: Option<Position>,
    /// The object's newest position at the node that has taken the request, which may be a live one.
    pub known: Option<(Position, Version)>,
    pub is_on_earth: bool,
}

// A request with a number that is not finite is refused before anything compares it.
impl Eq for Near {}
impl Eq for NearCheck {}

impl fmt::Display for Anchor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Object(id) => write!(f, "{:?}", id.as_str()),
            Self::Point(Position { x, y }) => write!(f, "{x},{y}"),
        }
    }
}
