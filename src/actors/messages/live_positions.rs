//! The messages of the `live_positions` actor.

use strum::IntoStaticStr;

use nomad_core::{
    live::{KnownObject, LiveMove, LiveRefusal, PersistOutcome},
    model::{
        object::{ObjectId, Version},
        position::Spot,
        speed::{SpeedLimit, Waypoint},
    },
};
use nomad_runtime::{Reply, Traceable, actor_message, driver::DriverMessage};

/// A valid move, with the result of a lookup of its object if the caller has made one.
pub type MoveRequest = (ObjectId, Spot, Option<KnownObject>);

/// Each move's version, or the move with the reason why it was not taken.
pub type MoveResults = Vec<Result<Version, Box<(MoveRequest, LiveRefusal)>>>;

#[derive(Debug, IntoStaticStr)]
pub enum LivePositionsMsg {
    /// Ask: takes moves, in order.
    Move { moves: Vec<MoveRequest>, limit: Option<SpeedLimit>, reply: Reply<MoveResults> },
    /// Ask: returns the position from which a move under a speed limit starts at this node.
    Locate { id: ObjectId, reply: Reply<Option<Waypoint>> },
    /// Tell: another group has taken moves of this group's objects.
    Forwarded(Vec<LiveMove>),
    /// Tell: this node has deleted an object.
    Deleted(ObjectId),
    /// Ask: persists all moves now. Replies once each has succeeded or failed.
    Stop { reply: Reply<()> },
    /// Tell: a completion or tick.
    Driver(DriverMessage<Persisted>),
}

/// The end of the round that persists an object's move.
#[derive(Debug)]
pub struct Persisted(pub(crate) ObjectId, pub(crate) PersistOutcome);

impl Traceable for Persisted {
    fn kind(&self) -> &'static str {
        "Persisted"
    }

    fn object(&self) -> Option<&ObjectId> {
        Some(&self.0)
    }
}

impl Traceable for LivePositionsMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Driver(driver_message) => driver_message.kind(),
            other => other.into(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Move { moves, .. } => moves.first().map(|(id, ..)| id),
            Self::Driver(driver_message) => driver_message.object(),
            Self::Deleted(id) | Self::Locate { id, .. } => Some(id),
            Self::Forwarded(_) | Self::Stop { .. } => None,
        }
    }
}

actor_message!(LivePositionsMsg, completion: Persisted, asks: Move | Locate);
