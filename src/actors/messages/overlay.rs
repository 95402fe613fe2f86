//! The messages of the `overlay` actor.

use nomad_runtime::{ActorMessage, Traceable};

#[derive(Debug)]
pub enum OverlayMsg {
    /// Tell: the event loop of the given generation has ended.
    Ended { run_generation: u64, reason: String },
}

impl Traceable for OverlayMsg {
    fn kind(&self) -> &'static str {
        "Ended"
    }

    fn detail(&self) -> String {
        let Self::Ended { reason, .. } = self;
        format!("because {reason}")
    }
}

impl ActorMessage for OverlayMsg {}
