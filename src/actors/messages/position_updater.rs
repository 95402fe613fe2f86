//! The messages of the `position_updater` actor.

use strum::IntoStaticStr;

use nomad_core::position::Surroundings;
use nomad_runtime::{
    Traceable, actor_message,
    driver::{DriverMessage, NoCompletion},
};

#[derive(Debug, IntoStaticStr)]
pub enum PositionUpdaterMsg {
    /// The node's position, its group or the known groups have changed.
    SurroundingsChanged(Option<Surroundings>),
    Driver(DriverMessage<NoCompletion>),
}

impl Traceable for PositionUpdaterMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Driver(message) => message.kind(),
            other => other.into(),
        }
    }

    fn detail(&self) -> String {
        format!("{self:?}")
    }
}

actor_message!(PositionUpdaterMsg, completion: NoCompletion);
