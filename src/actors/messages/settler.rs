//! The messages of the `settler` actor.

use nomad_core::{home::settler::SettlerEvent, model::object::ObjectId};
use nomad_runtime::{Traceable, actor_message, driver::DriverMessage};

/// The settler receives only its own completions and ticks.
#[derive(Debug)]
pub enum SettlerMsg {
    Driver(DriverMessage<SettlerEvent>),
}

impl SettlerMsg {
    fn driver_message(&self) -> &DriverMessage<SettlerEvent> {
        let Self::Driver(driver_message) = self;
        driver_message
    }
}

impl Traceable for SettlerMsg {
    fn kind(&self) -> &'static str {
        self.driver_message().kind()
    }

    fn object(&self) -> Option<&ObjectId> {
        self.driver_message().object()
    }

    fn detail(&self) -> String {
        self.driver_message().detail()
    }
}

actor_message!(SettlerMsg, completion: SettlerEvent);
