//! The messages of a `link:ID` actor.

use strum::IntoStaticStr;

use nomad_ports::peer_transport::LinkEnd;
use nomad_runtime::{ActorMessage, Traceable};

#[derive(Debug, IntoStaticStr)]
pub enum LinkMsg {
    /// Timer: the backoff has elapsed.
    Connect,
    /// Tell: the peer has a new address.
    AddressChanged,
    /// Tell, from the actor's own task: the link went down or could not be established.
    Ended {
        /// Identifies the connection attempt.
        attempt: u64,
        end: LinkEnd,
    },
}

impl ActorMessage for LinkMsg {}

impl Traceable for LinkMsg {
    fn kind(&self) -> &'static str {
        self.into()
    }

    fn detail(&self) -> String {
        match self {
            Self::Ended { end, .. } => format!("uptime {:?}: {}", end.uptime, end.error),
            other => other.kind().to_owned(),
        }
    }
}
