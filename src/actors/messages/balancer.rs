//! The messages of the `balancer` actor.

use nomad_core::balance::balancer::BalancerEvent;
use nomad_runtime::{Traceable, actor_message, driver::DriverMessage};

/// The balancer receives only its own completions and ticks.
#[derive(Debug)]
pub enum BalancerMsg {
    Driver(DriverMessage<BalancerEvent>),
}

impl Traceable for BalancerMsg {
    fn kind(&self) -> &'static str {
        let Self::Driver(driver_message) = self;
        driver_message.kind()
    }
}

actor_message!(BalancerMsg, completion: BalancerEvent);
